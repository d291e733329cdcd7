//! Checks what the recipes for Rust and the examples claim.

use std::collections::BTreeSet;
use std::path::Path;

use lock_testkit::RedisServer;

use crate::repository::{files, read};

/// The doc tests cannot show this, because they can use every crate of the workspace.
#[test]
fn pages_and_examples_use_only_lock_any_unless_they_need_more() {
    let needs_more = [
        // A store for each test.
        ("docs/recipes.md", "lock_memory"),
        ("examples/examples/test_in_virtual_time.rs", "lock_memory"),
        // Fenced transactions.
        ("docs/stores/postgres.md", "lock_postgres"),
        ("examples/examples/fence_a_transaction.rs", "lock_core lock_postgres"),
        ("examples/examples/fence_any_client.rs", "lock_core lock_postgres"),
        ("examples/examples/migrate_once.rs", "lock_core lock_postgres"),
        // Backends without a URL.
        ("docs/drivers.md", "lock_redis"),
        ("docs/stores/naive.md", "lock_core lock_naive"),
        ("examples/examples/own_backend.rs", "lock_core"),
        ("examples/examples/why_not_del.rs", "lock_core lock_naive"),
    ];
    let pages = files(Path::new("docs")).into_iter().filter(|file| file.extension().is_some_and(|kind| kind == "md"));
    for file in pages.chain(files(Path::new("examples/examples"))).chain(["README.md".into()]) {
        let allowed = needs_more.iter().find(|(name, _)| file == Path::new(name)).map_or("", |(_, crates)| crates);
        assert_eq!(other_crates(&read(&file)), allowed, "in {}", file.display());
    }
}

/// The crates of Hasp at the start of a path, apart from `lock_any` and the servers of the testkit.
fn other_crates(text: &str) -> String {
    let code = text.lines().filter(|line| !line.starts_with("//!"));
    let paths = code.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c)));
    let crates = paths.filter_map(|path| Some(path.split_once("::")?.0)).filter(|name| name.starts_with("lock_"));
    let others: BTreeSet<_> = crates.filter(|name| !["lock_any", "lock_testkit"].contains(name)).collect();
    Vec::from_iter(others).join(" ")
}

/// `instance` must differ between your processes, as the name of a pod does.
async fn check_health(locks: &lock_any::Locks, instance: &str) -> lock_any::Result<()> {
    locks.lock(format!("health/{instance}"))?.run_within(std::time::Duration::from_secs(5), async |_| ()).await
}

#[tokio::test]
async fn the_health_check_fails_if_redis_is_full() {
    let recipe = include_str!("recipes.rs").split("\n\n").find(|item| item.starts_with("/// `instance`")).unwrap();
    assert!(read("docs/recipes.md").contains(recipe), "the page has another recipe");
    let server = RedisServer::start().unwrap();
    let locks = lock_core::Locks::new(lock_redis::Token::connect(&server.url()).await.unwrap());
    check_health(&locks, "web-1").await.unwrap();

    server.command::<()>(&["CONFIG", "SET", "maxmemory", "1"]).unwrap();
    check_health(&locks, "web-1").await.unwrap_err();
}
