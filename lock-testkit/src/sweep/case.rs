use std::fmt;
use std::str::FromStr;

use super::plot::Plot;
use crate::fault::Kind;

/// A plot with its disturbances. As text, `extend,a/EVALSHA/1/late:2` is the plot `extend`, in which the first EVALSHA
/// of client `a` arrives after step 2.
///
/// A step can take the place of the command: `a/step-2/1` is the first request of `a` from step 2 on, in any protocol.
/// Requests that only connect, subscribe, watch or read do not count there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case {
    pub(super) plot: &'static Plot,
    pub(super) faults: Vec<(Position, Disturbance)>,
}

impl Case {
    /// Its planned events.
    pub(super) fn events(&self) -> impl Iterator<Item = &str> {
        self.faults.iter().filter_map(|(_, disturbance)| match disturbance {
            Disturbance::Event(event) => Some(&**event),
            _ => None,
        })
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.plot.name)?;
        self.faults.iter().try_for_each(|(position, disturbance)| write!(f, ",{position}/{disturbance}"))
    }
}

impl FromStr for Case {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = text.trim().split(',');
        let plot = Plot::named(parts.next().unwrap_or_default())?;
        let fault = |text: &str| {
            let [client, command, number, disturbance] = text.split('/').collect::<Vec<_>>()[..] else { return None };
            let client = plot.steps.iter().find_map(|step| step.client().filter(|name| *name == client))?;
            let position = Position { client, command: command.to_owned(), number: number.parse().ok()? };
            Some((position, Disturbance::parse(disturbance)?))
        };
        let invalid = |text| format!("`{text}` is not CLIENT/COMMAND/NUMBER/DISTURBANCE, such as a/EVALSHA/1/late:2");
        let faults = parts.map(|text| fault(text).ok_or_else(|| invalid(text))).collect::<Result<_, _>>()?;
        Ok(Self { plot, faults })
    }
}

/// A message of a run. Each command of each client is counted by itself, so that a heartbeat moves no other position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) client: &'static str,
    pub(super) command: String,
    pub(super) number: usize,
}

impl Position {
    /// The command of all pushes.
    pub(super) const PUSH: &str = "push";

    /// Counts the client's [essential](Self::is_essential) requests from this step on, whatever their commands.
    pub(super) fn from_step(client: &'static str, step: usize, number: usize) -> Self {
        Self { client, command: format!("step-{step}"), number }
    }

    /// Whether this is a request that may acquire, renew, release or fence.
    pub(super) fn is_essential(&self, protocol: Kind) -> bool {
        const REDIS: &str = "CLIENT CLUSTER GET HELLO HGETALL HKEYS HSCAN MULTI PING PTTL PUBSUB SSUBSCRIBE SUBSCRIBE \
                             SUNSUBSCRIBE UNSUBSCRIBE UNWATCH WATCH ZRANGE";
        const ETCD: &str = "LeaseGrant LeaseTimeToLive Range Watch";
        const ZOOKEEPER: &str = "closeSession connect getChildren getData ping removeWatches sync";
        const POSTGRES: &str = "LISTEN Parse Sync UNLISTEN cancel connect hasp_inspect";
        const KUBERNETES: &str = "check get list watch";
        const MYSQL: &str = "CREATE SELECT SET SHOW";

        // In other protocols, SELECT and SET may acquire.
        let mysql = if matches!(protocol, Kind::MySql) { MYSQL } else { Self::PUSH };
        let others = [Self::PUSH, REDIS, ETCD, ZOOKEEPER, POSTGRES, KUBERNETES, mysql];
        !others.iter().flat_map(|list| list.split(' ')).any(|command| command == self.command)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.client, self.command, self.number)
    }
}

/// What happens at a position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Disturbance {
    /// The message never arrives, and the connection stays open.
    Lost,
    /// The connection is cut instead.
    Cut,
    /// The message arrives after this step.
    Late(usize),
    /// The request is applied, and the connection is cut instead of the reply.
    ReplyLost,
    /// The reply arrives after this step.
    ReplyLate(usize),
    /// The connection ends inside the reply or the push.
    Torn,
    /// The servers pause the client's writes from this one on, for longer than a request may take.
    Pause,
    /// For the same time, each request of the client ends its connection.
    Outage,
    /// The server answers with this transient error.
    Error(String),
    /// Redis refuses this command inside the script.
    Refused(String),
    /// The caller drops its future while the message travels.
    Cancel,
    /// This planned event happens while the message travels.
    Event(String),
}

impl Disturbance {
    fn parse(text: &str) -> Option<Self> {
        let is_command = |name: &str| !name.is_empty() && name.bytes().all(|letter| letter.is_ascii_uppercase());
        Some(match text.split_once(':').unwrap_or((text, "")) {
            ("lost", "") => Self::Lost,
            ("cut", "") => Self::Cut,
            ("late", step) => Self::Late(step.parse().ok()?),
            ("reply-lost", "") => Self::ReplyLost,
            ("reply-late", step) => Self::ReplyLate(step.parse().ok()?),
            ("torn", "") => Self::Torn,
            ("pause", "") => Self::Pause,
            ("outage", "") => Self::Outage,
            ("error", name) => Self::Error(name.to_owned()),
            ("refused", name) if is_command(name) => Self::Refused(name.to_owned()),
            ("cancel", "") => Self::Cancel,
            ("event", name) => Self::Event(name.to_owned()),
            _ => return None,
        })
    }
}

impl fmt::Display for Disturbance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lost => f.write_str("lost"),
            Self::Cut => f.write_str("cut"),
            Self::Late(step) => write!(f, "late:{step}"),
            Self::ReplyLost => f.write_str("reply-lost"),
            Self::ReplyLate(step) => write!(f, "reply-late:{step}"),
            Self::Torn => f.write_str("torn"),
            Self::Pause => f.write_str("pause"),
            Self::Outage => f.write_str("outage"),
            Self::Error(name) => write!(f, "error:{name}"),
            Self::Refused(name) => write!(f, "refused:{name}"),
            Self::Cancel => f.write_str("cancel"),
            Self::Event(name) => write!(f, "event:{name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_case_is_read_as_it_is_printed() {
        let all = "lost cut late:2 reply-lost reply-late:3 torn pause outage error:a refused:SET cancel event:b";
        for disturbance in all.split(' ') {
            let text = format!("queue,a/push/1/cut,c/EVALSHA/2/{disturbance}");
            assert_eq!(text.parse::<Case>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn a_wrong_part_of_a_case_is_named() {
        for part in ["", "a/GET/1", "c/GET/1/cut", "a/GET/x/cut", "a/GET/1/late", "a/EVAL/1/refused:A'"] {
            let error = format!("free,{part}").parse::<Case>().unwrap_err();
            assert!(error.starts_with(&format!("`{part}` is not")), "{error}");
        }
    }
}
