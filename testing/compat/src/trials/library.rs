//! Two versions of the libraries share a lock, through the program `compat-client`.

use lock_testkit::{PgBouncer, PostgresServer};

use crate::group;
use crate::hasp::SharedLock;
use crate::running::Running;
use crate::servers::Servers;
use crate::version::Version;

/// The strategies that `hasp` does not offer, or offers only with a feature.
pub(crate) const STRATEGIES: &[&str] = &[
    "naive-setnx-expire",
    "naive-getset",
    "naive-blind-delete",
    "redis-token-watch",
    "redis-token-unfenced",
    "postgres-advisory",
    "kubernetes-library",
];

pub(crate) fn excludes(servers: &Servers, strategy: &str, first: Version, second: Version) {
    let url = match strategy {
        "postgres-advisory" => servers.postgres(),
        "kubernetes-library" => servers.kubeconfig(),
        _ => servers.redis(),
    };
    // Kubernetes takes this key as the name of the Lease. It hashes the keys of the other trials.
    let lock = [strategy, &url, &format!("{strategy}-{first}")];
    let mut holder = client(first, &lock);
    assert_eq!(holder.line(), "held");
    assert_eq!(client(second, &lock).line(), "busy");
    holder.exits_with(0);
    assert_eq!(client(second, &lock).line(), "held");
}

/// The versions migrate in turns, while a lock is held. After each turn both lock and fence, also through a pooler.
pub(crate) fn tables_serve_both(first: Version, second: Version) {
    let server = PostgresServer::start().unwrap();
    let pooler = PgBouncer::start(&server).unwrap();
    let (direct, pooled) = (server.url(), pooler.url());
    client(first, &["migrate", &direct]).exits_with(0);
    let lasting = ["postgres-pooler", &pooled, "lasting"];
    let mut holder = client(first, &lasting);
    assert_eq!(holder.line(), "held");
    for migrating in [first, second, first] {
        client(migrating, &["migrate", &direct]).exits_with(0);
        assert_eq!(client(second, &lasting).line(), "busy");
        assert_eq!(holder.ask(), "committed");
        for (first, second) in [(first, second), (second, first)] {
            let shared = |url: String| SharedLock { url, key: "a".to_owned(), first, second };
            fences(&["postgres-lease", &direct, "a"], &shared(format!("{pooled}?pooler=true")));
            fences(&["postgres-pooler", &pooled, "a"], &shared(direct.clone()));
        }
        if first.is_after_0_1_0() && second.is_after_0_1_0() {
            group::shares(&SharedLock { url: direct.clone(), key: "group".to_owned(), first, second }, group::PERMITS);
        }
    }
    holder.exits_with(0);
}

/// A client can write until the `hasp` of the other version takes its lock.
fn fences(arguments: &[&str], lock: &SharedLock) {
    let mut holder = client(lock.first, arguments);
    assert_eq!([holder.line(), holder.ask()], ["held", "committed"]);
    lock.refuses(lock.second, "");
    lock.start(lock.second, "unlock --force --yes", &[]).exits_with(0);
    // The minimum makes it renew the lease.
    lock.start(lock.second, "run --wait 9s --min-hold 200ms", &["true"]).exits_with(0);
    lock.start(lock.first, "run", &["true"]).exits_with(0);
    assert_eq!(holder.ask(), "Lost");
}

pub(crate) fn client(version: Version, arguments: &[&str]) -> Running {
    Running::start(version.program("compat-client").args(arguments))
}
