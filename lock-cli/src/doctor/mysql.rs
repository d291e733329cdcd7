//! The checks of MySQL and MariaDB.

use lock_any::store::mysql::MySql;
use lock_mysql::cli::{Role, Settings, settings};

use super::finding::{Finding, Strategy};

/// The strategies that can use such a server.
pub(super) const STRATEGIES: &[Strategy] = &[Strategy {
    name: "mysql",
    special: "fencing tokens grow, unless the server loses a row and its clock is set back",
}];

/// If the locks refuse the server or the table, the test lock reports why.
pub(super) async fn check(store: &MySql) -> Vec<Finding> {
    let settings = match settings(&store.url(), &store.options).await {
        Ok(settings) => settings,
        Err(error) => {
            return ["version", "topology", "persistence", "replication"]
                .map(|check| Finding::unchecked(check, &error))
                .into();
        }
    };
    let version = settings.get("version").unwrap_or_default();
    let version = Finding::ok("version", version, "a lease ends early if the server's clock jumps forward");
    vec![
        version.unless("the server's clock jumps forward"),
        topology(&settings),
        persistence(&settings),
        replication(&settings),
    ]
}

fn topology(settings: &Settings) -> Finding {
    const CHECK: &str = "topology";

    if let Some((problem, fix)) = settings.refusal() {
        return Finding::danger(CHECK, "refused", format!("this server {problem}"))
            .unless("another server grants it")
            .fix(fix);
    }
    if settings.role() == Role::Hidden {
        return Finding::unchecked(CHECK, "this user cannot see whether the server is a writable replica")
            .fix("give the user REPLICATION CLIENT, or on MariaDB REPLICA MONITOR, and set read_only on all replicas");
    }
    Finding::ok(CHECK, "primary", "while it is down, no lock can be acquired or renewed")
}

fn persistence(settings: &Settings) -> Finding {
    match settings.lossy_setting() {
        None => Finding::ok("persistence", "fsync", "the server waits for its disk before it confirms a write"),
        Some(setting) => Finding::danger("persistence", setting, "a crash may undo the last grants and renewals")
            .unless("a crash loses it")
            .fix("set it to 1"),
    }
}

/// Never "ok" with a binary log, because an ordinary user cannot see the replicas.
fn replication(settings: &Settings) -> Finding {
    const CHECK: &str = "replication";

    if !settings.is_on("log_bin") {
        return Finding::ok(CHECK, "none", "the server has no binary log, and so no replica");
    }
    let is_semi_synchronous =
        settings.is_on("Rpl_semi_sync_master_status") || settings.is_on("Rpl_semi_sync_source_status");
    let finding = if is_semi_synchronous {
        let meaning = "each grant now waits for a replica, but the server stops waiting after its timeout";
        Finding::note(CHECK, "semi-synchronous", meaning).fix("raise that timeout, and promote the latest replica")
    } else {
        let meaning = "the server does not wait for replicas, so a failover to one may lose the last locks";
        Finding::note(CHECK, "asynchronous", meaning).fix("if two holders do damage, use semi-synchronous replication")
    };
    finding.unless("a failover loses it")
}
