//! The checks of ZooKeeper.

mod ensembles;
mod timeouts;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use lock_any::store::zookeeper::ZooKeeper;
use lock_zookeeper::ZooKeeperOptions;

use super::finding::{Finding, Strategy};

/// The report has a note if there are at least this many nodes. A list of that many lock paths takes about 2 MB, which
/// is more than a Java client accepts.
const MANY_NODES: u64 = 100_000;

/// The oldest version that can keep locks.
const MIN_VERSION: (u32, u32) = (3, 5);

/// How the answer of a working server begins.
const VERSION: &str = "Zookeeper version: ";

/// The checks that need the state of a server.
const CHECKS: [&str; 4] = ["topology", "version", "nodes", "persistence"];

/// The strategies that can use ZooKeeper.
pub(super) const STRATEGIES: &[Strategy] = &[Strategy {
    name: "zookeeper",
    special: "waiters get it in order, and fencing tokens grow, unless the data is lost or restored",
}];

pub(super) async fn check(store: &ZooKeeper, connect_limit: Duration) -> Vec<Finding> {
    let hosts = &store.hosts;
    let mut answers = Vec::new();
    let options = store.options.clone().with_connect_limit(connect_limit);
    let states = join_all(hosts.iter().map(|host| state(host, &options)));
    let (states, mut findings) = tokio::join!(states, ensembles::check(store));
    let mut members = Vec::new();
    for (host, answer) in hosts.iter().zip(states) {
        match answer {
            Ok(answer) => {
                members.extend((!answer.contains("Mode: standalone")).then_some(host.as_str()));
                answers.push(answer);
            }
            Err(why) => findings.push(
                Finding::unchecked("endpoint", format!("{host}: {why}"))
                    .fix("check the server, and that 4lw.commands.whitelist allows srvr"),
            ),
        }
    }
    if answers.is_empty() {
        findings.extend(CHECKS.map(|check| Finding::unchecked(check, "no server reports its state")));
        return findings;
    }
    let field = |name: &'static str| {
        let found = answers.iter().filter_map(move |answer| answer.lines().find_map(|line| line.strip_prefix(name)));
        let mut counted = BTreeMap::new();
        for value in found {
            *counted.entry(value.trim().to_owned()).or_insert(0) += 1;
        }
        counted
    };
    findings.push(topology(&field("Mode: "), hosts.len()));
    findings.extend(timeouts::check(&members, &options).await);
    findings.extend(field(VERSION).keys().map(|found| version(found)));
    findings.push(nodes(field("Node count: ").keys().filter_map(|count| count.parse().ok()).max()));
    let meaning = "every write is on the disks of a majority, unless forceSync=no is set, which no client can see";
    findings.push(Finding::ok("persistence", "by consensus", meaning));
    findings.push(Finding::ok("clock", "not used", "the leader measures sessions without the time of day"));
    findings
}

fn topology(modes: &BTreeMap<String, usize>, named: usize) -> Finding {
    let answered: usize = modes.values().sum();
    if answered < named {
        let found = format!("{answered} of {named} servers answer `srvr`");
        let meaning = "locks work as long as a majority of the servers is up";
        return Finding::note("topology", found, meaning).fix("check the others");
    }
    if modes.contains_key("read-only") {
        let meaning = "a server without a majority grants and renews no lock";
        return Finding::note("topology", "a read-only server", meaning).fix("start or connect the other servers");
    }
    if modes.contains_key("standalone") {
        let meaning = "while this server is down, no lock can be acquired or renewed";
        return Finding::note("topology", "one server", meaning).fix("use an ensemble of three");
    }
    let found: Vec<_> = modes.iter().map(|(mode, count)| format!("{mode}: {count}")).collect();
    if ["leader", "follower"].iter().filter_map(|mode| modes.get(*mode)).sum::<usize>() < 3 {
        let meaning = "hasp has reached fewer than three voting servers, so one failure may stop all locks";
        return Finding::note("topology", found.join(", "), meaning).fix("use three or five, and name all in the URL");
    }
    Finding::ok("topology", found.join(", "), "all servers in the URL work, and locks need a majority of the ensemble")
}

fn version(found: &str) -> Finding {
    // The commit and the date follow the number.
    let number = found.split(['-', ',']).next().unwrap_or_default();
    let parts: Vec<u32> = number.split('.').map_while(|part| part.parse().ok()).collect();
    let meaning = "locks need 3.5 or newer";
    match *parts {
        [major, minor, ..] if (major, minor) < MIN_VERSION => {
            Finding::danger("version", number, meaning).fix("upgrade it")
        }
        [_, _, ..] => Finding::ok("version", number, meaning),
        _ => Finding::note("version", number, format!("this is not a version number, and {meaning}")),
    }
}

/// The nodes of all programs count, because the servers keep all of them in memory.
fn nodes(count: Option<u64>) -> Finding {
    let Some(count) = count else { return Finding::unchecked("nodes", "no server reports their number") };
    if count < MANY_NODES {
        return Finding::ok("nodes", count.to_string(), "the servers keep every node in memory");
    }
    let meaning = "the servers keep every node in memory, and the empty paths of locks may be piling up";
    Finding::note("nodes", count.to_string(), meaning).fix(
        "count the children of the prefix; if they are many, raise znode.container.maxPerMinute, or use fewer names \
         with kazoo's naming, whose paths stay",
    )
}

/// The state of a server, or why it reports none.
async fn state(host: &str, options: &ZooKeeperOptions) -> Result<String, String> {
    // This sends `srvr`, the only four-letter command that a server allows by default.
    let answer = lock_zookeeper::ZooKeeper::server_report(host, options).await.map_err(|error| error.to_string())?;
    if answer.contains(VERSION) {
        return Ok(answer);
    }
    // Such as "This ZooKeeper instance is not currently serving requests".
    let words: String = answer.chars().take_while(|letter| !letter.is_control()).take(100).collect();
    Err(if words.is_empty() { "no answer to `srvr`".to_owned() } else { words })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::Level;

    #[test]
    fn many_nodes_and_old_versions_are_reported() {
        assert_eq!([MANY_NODES - 1, MANY_NODES].map(|count| nodes(Some(count)).level), [Level::Ok, Level::Note]);
        assert!(!nodes(None).checked);
        let levels = ["3.4.14-4c25d, built", "3.5.0", "3.10.1-a", "4.0.0", "other"].map(|found| version(found).level);
        assert_eq!(levels, [Level::Danger, Level::Ok, Level::Ok, Level::Ok, Level::Note]);
    }
}
