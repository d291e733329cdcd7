//! How long an ensemble needs to replace a silent leader, and whether it grants a session that outlasts this.

use std::time::Duration;

use futures_util::future::join_all;
use lock_zookeeper::{ZooKeeperOptions, cli};

use crate::doctor::failover::Failover;
use crate::doctor::finding::Finding;

/// The session that `hasp` asks for without `--ttl`. A lease is at most half of its session.
const DEFAULT_SESSION: Duration = Duration::from_secs(30);
/// How long the client stays with a server that does not answer.
const SILENT_SERVER: Duration = Duration::from_secs(4);
/// Until the followers have elected a leader, and have synchronised with it.
const ELECTION: Duration = Duration::from_secs(4);
/// The settings of `zoo_sample.cfg`.
const SAMPLE: Timeouts = Timeouts { silence: Duration::from_secs(10), max_session: Duration::from_secs(40) };

/// `members` are the hosts that work in an ensemble. Without any, there is no failover.
pub(super) async fn check(members: &[&str], options: &ZooKeeperOptions) -> Option<Finding> {
    let asked = join_all(members.iter().map(async |host| {
        let answer = cli::ask(host, "conf", options).await.map_err(|error| format!("{host}: {error}"))?;
        Timeouts::parse(&answer).ok_or_else(|| format!("{host} reports it only with conf in 4lw.commands.whitelist"))
    }));
    let worst = asked.await.into_iter().reduce(|one, other| Ok(one?.worst(other?)))?;
    Some(finding(worst, options.request_limit))
}

fn finding(reported: Result<Timeouts, String>, request_limit: Duration) -> Finding {
    let Timeouts { silence, max_session } = *reported.as_ref().unwrap_or(&SAMPLE);
    let failover = Failover::new(silence + ELECTION, request_limit.max(SILENT_SERVER));
    let failover = failover.with_default_ttl(max_session.min(DEFAULT_SESSION) / 2);
    let mut finding = match reported {
        Ok(_) => {
            let silence = silence.as_millis();
            let max_session = max_session.as_millis();
            failover.finding(format!("tickTime * syncLimit {silence}, maxSessionTimeout {max_session}"))
        }
        Err(why) => failover.unreported(why, "tickTime=2000 and syncLimit=5"),
    };
    let session = failover.ttl() * 2;
    if session > max_session {
        finding.fix = finding.fix.map(|fix| format!("{fix}, which needs maxSessionTimeout={}", session.as_millis()));
    }
    finding
}

#[derive(Clone, Copy, Debug)]
struct Timeouts {
    /// How long a follower waits for its leader.
    silence: Duration,
    max_session: Duration,
}

impl Timeouts {
    /// Reads the answer to `conf`.
    fn parse(answer: &str) -> Option<Self> {
        let number = |name| answer.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u32>().ok());
        let time = |name| number(name).map(|millis| Duration::from_millis(millis.into()));
        Some(Self { silence: time("tickTime=")? * number("syncLimit=")?, max_session: time("maxSessionTimeout=")? })
    }

    fn worst(self, other: Self) -> Self {
        Self { silence: self.silence.max(other.silence), max_session: self.max_session.min(other.max_session) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_names_the_ttl_and_the_session_that_it_needs() {
        for (answer, advice) in [
            (
                "tickTime=2000\nmaxSessionTimeout=40000\nsyncLimit=5",
                "use --ttl 45s, which needs maxSessionTimeout=90000",
            ),
            ("tickTime=2000\nmaxSessionTimeout=90000\nsyncLimit=5", "use --ttl 45s"),
            // The default lease is only 15 s here.
            ("tickTime=200\nmaxSessionTimeout=90000\nsyncLimit=2", "use --ttl 30s"),
            (
                "conf is not executed because it is not in the whitelist.",
                "with tickTime=2000 and syncLimit=5, use --ttl 45s, which needs maxSessionTimeout=90000",
            ),
        ] {
            let found = finding(Timeouts::parse(answer).ok_or_else(String::new), Duration::from_secs(2));
            assert_eq!((found.fix.as_deref(), found.checked), (Some(advice), true));
        }
    }
}
