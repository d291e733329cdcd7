//! The checks of a master under sentinels.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::future::join_all;
use lock_any::store::redis::Access;
use lock_redis::redis::{Client, RedisError, RedisResult, cmd};

use super::server::{Known, Place, connect, known};
use super::{check_each, client_at, host_of, reason, unreachable, without_topology};
use crate::doctor::failover::Failover;
use crate::doctor::finding::Finding;

const DOWN_AFTER: &str = "down-after-milliseconds";
const DEFAULT_DOWN_AFTER: Duration = Duration::from_secs(30);
/// About a second each for the next ping, the election, the promotion, and notifying the other sentinels.
const ELECTION: Duration = Duration::from_secs(4);

/// Checks the sentinels, and the master that they name.
pub(super) async fn check(sentinels: &[String], master: &str, access: &Access) -> Vec<Finding> {
    let settings = match Client::open(master) {
        Ok(settings) => settings,
        Err(error) => return vec![unreachable("the master", &error)],
    };
    // In the URL of the master, its name stands in the place of the host.
    let name = host_of(&settings);
    let answers = join_all(sentinels.iter().map(|url| Sentinel::ask(url, &name, access))).await;
    let (named, silent): (Vec<_>, Vec<_>) = answers.into_iter().partition(Result::is_ok);
    let named: Vec<_> = named.into_iter().flatten().collect();
    let mut addresses: Vec<_> = named.iter().map(|sentinel| sentinel.master.clone()).collect();
    let silent: Vec<_> = silent.into_iter().filter_map(Result::err).collect();
    if let ([], [error, ..]) = (&*addresses, &*silent) {
        return without_topology(&format!("no sentinel names the master: {}", reason(error)));
    }
    let found = format!("{} of {} sentinels answer", addresses.len(), sentinels.len());
    addresses.sort_unstable();
    addresses.dedup();
    let no_quorum = named.iter().find_map(|sentinel| sentinel.no_quorum.as_ref());
    let topology = if addresses.len() > 1 {
        let meaning =
            format!("they name different masters ({}), and each may grant the same lock", addresses.join(", "));
        let finding = Finding::danger("topology", found, meaning).unless("there are two masters");
        finding.fix("wait until the failover has ended, then check the network between the sentinels")
    } else if let Some(error) = no_quorum {
        let meaning = format!("a sentinel cannot replace the master ({})", reason(error));
        Finding::note("topology", found, meaning).fix("check their quorum, and that they reach each other")
    } else if !silent.is_empty() || sentinels.len() < 3 {
        let meaning = "without a majority of the sentinels no replica takes over, and no lock can be acquired";
        Finding::note("topology", found, meaning).fix("name three sentinels that run on different machines")
    } else {
        Finding::ok("topology", found, "they agree on the master")
    };
    let mut findings = vec![topology];
    findings.extend(silent.first().map(|error| unreachable("a sentinel", error)));
    for address in addresses {
        match client_at(&settings, &address) {
            Ok(client) => findings.extend(check_each(&[client], Place::UnderSentinel, access).await),
            Err(error) => findings.push(unreachable(&address, &error)),
        }
    }
    let may_fail_over = no_quorum.is_none() && !named.iter().all(|sentinel| sentinel.knows_no_replica);
    findings.extend(may_fail_over.then(|| failover(&named, access)));
    findings
}

fn failover(sentinels: &[Sentinel], access: &Access) -> Finding {
    let after = |down_after| Failover::new(down_after + ELECTION, access.options().request_limit);
    let longest =
        sentinels.iter().try_fold(Duration::ZERO, |longest, one| one.down_after.clone().map(|own| own.max(longest)));
    match longest {
        Ok(longest) => after(longest).finding(format!("{DOWN_AFTER} {}", longest.as_millis())),
        Err(why) => after(DEFAULT_DOWN_AFTER).unreported(why, "the default down-after-milliseconds"),
    }
}

/// What a sentinel has answered.
#[derive(Debug)]
struct Sentinel {
    /// `host:port`.
    master: String,
    down_after: Known<Duration>,
    knows_no_replica: bool,
    /// Why it could not start a failover, if it says so.
    no_quorum: Option<RedisError>,
}

impl Sentinel {
    async fn ask(url: &str, name: &str, access: &Access) -> RedisResult<Self> {
        let mut connection = connect(&Client::open(url)?, access).await?;
        let question = |word| cmd("SENTINEL").arg(word).arg(name).clone();
        let (host, port): (String, u16) = question("GET-MASTER-ADDR-BY-NAME").query_async(&mut connection).await?;
        let settings = question("MASTER").query_async::<HashMap<String, String>>(&mut connection).await;
        let knows_no_replica =
            settings.iter().filter_map(|settings| settings.get("num-slaves")).any(|count| count == "0");
        let down_after = known("SENTINEL MASTER", settings).and_then(|settings| {
            let millis = settings.get(DOWN_AFTER).and_then(|millis| millis.parse().ok());
            millis.map(Duration::from_millis).ok_or_else(|| format!("SENTINEL MASTER has no `{DOWN_AFTER}`"))
        });
        let refusal = question("CKQUORUM").exec_async(&mut connection).await.err();
        let no_quorum = refusal.filter(|error| error.code() == Some("NOQUORUM"));
        Ok(Self { master: format!("{host}:{port}"), down_after, knows_no_replica, no_quorum })
    }
}
