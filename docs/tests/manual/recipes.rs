//! Checks what the recipes for Rust claim.

use lock_testkit::RedisServer;

use crate::repository::read;

/// The doc tests cannot show this, because they can use every crate of the workspace.
#[test]
fn the_recipes_use_no_other_crate_of_hasp_than_lock_any() {
    let page = read("docs/recipes.md");
    let paths = page.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c));
    let crates = paths.filter_map(|path| Some(path.split_once("::")?.0)).filter(|name| name.starts_with("lock_"));
    let others: Vec<_> = crates.filter(|name| *name != "lock_any").collect();
    assert_eq!(others, ["lock_memory"], "only the recipe for tests needs another crate");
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
