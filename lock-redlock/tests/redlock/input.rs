//! Invalid URLs and options, locks of other libraries, and labels.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::Backend;
use lock_core::{ErrorKind, Lease, Locks, Options, Release};
use lock_redis::Connection;
use lock_redlock::{Redlock, RedlockOptions};
use lock_testkit::support::{acquire, fixed_claim};
use lock_testkit::{RedisNodes, RedisServer};

use crate::fixture::{NEVER, connect, millis, options};

async fn refused(urls: &[&str], options: RedlockOptions) -> lock_core::Error {
    let error = Redlock::connect_with(urls, options).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
    error
}

#[tokio::test]
async fn invalid_urls_and_options_are_refused() {
    let none = refused(&[], RedlockOptions::new()).await;
    assert!(none.to_string().contains("the list of nodes is empty"), "{none}");
    let twice = refused(&["redis://a", "redis://b", "redis://a"], RedlockOptions::new()).await;
    assert!(twice.to_string().contains("a URL is listed twice"), "{twice}");
    let zero = refused(&["redis://a"], RedlockOptions::new().with_node_limit(Duration::ZERO)).await;
    assert!(zero.to_string().contains("`node_limit`"), "{zero}");
    refused(&["http://a"], RedlockOptions::new()).await;
}

#[tokio::test]
async fn one_node_that_refuses_the_password_is_an_error() {
    let (open, locked) = (RedisNodes::start(2).unwrap(), RedisServer::builder().password("hunter2").start().unwrap());
    let mut urls = open.urls();
    urls.push(format!("redis://:wrong@{}", locked.addr()));
    let error = connect(urls).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Rejected, "{error}");
    let redlock = connect([locked.url()]).await.unwrap();
    assert!(!format!("{redlock:?}").contains("hunter2"), "{redlock:?}");
}

#[tokio::test]
async fn one_node_is_enough_and_the_programs_own_connections_can_be_used() {
    let nodes = RedisNodes::start(2).unwrap();
    for count in [1, 2] {
        let mut connections = Vec::new();
        for node in &nodes[..count] {
            connections.push(Connection::connect_with(&node.url(), options(NEVER).connection).await.unwrap());
        }
        let redlock = Redlock::from_connections(connections, options(NEVER)).await.unwrap();
        let grant = acquire(&redlock, &fixed_claim("a", NEVER)).await;
        assert!(redlock.try_acquire(&fixed_claim("a", NEVER)).await.unwrap().is_none());
        assert_eq!(redlock.release(&grant).await.unwrap(), Release::Released);
    }
}

/// node-redlock, redsync and redis-py write a lock as a plain string under the lock's own name.
#[tokio::test]
async fn locks_of_other_libraries_and_ours_exclude_each_other() {
    let nodes = RedisNodes::start(3).unwrap();

    let redlock = Redlock::connect_with(&nodes.urls(), options(NEVER).with_prefix("")).await.unwrap();
    for node in &nodes[..2] {
        node.command::<()>(&["SET", "a", "theirs", "NX", "PX", "60000"]).unwrap();
    }
    assert!(redlock.try_acquire(&fixed_claim("a", NEVER)).await.unwrap().is_none());
    let seen = redlock.inspect(&fixed_claim("a", NEVER).key).await.unwrap();
    assert_eq!(seen.holder.as_deref(), Some("theirs"));
    assert_eq!(redlock.list("").await.unwrap_err().kind(), ErrorKind::Unsupported);

    let _ours = acquire(&redlock, &fixed_claim("b", millis(60_000))).await;
    let taken = |node: &RedisServer| node.command::<Option<String>>(&["SET", "b", "x", "NX", "PX", "1000"]).unwrap();
    assert!(nodes.iter().filter(|node| taken(node).is_some()).count() <= 1);
}

#[tokio::test]
async fn inspect_shows_the_holders_label() {
    let nodes = RedisNodes::start(3).unwrap();
    let backend = Arc::new(connect(nodes.urls()).await.unwrap());
    let options = Options::new().with_label("web-1:4711").with_lease(Lease::fixed(millis(30_000)));
    let locks = Locks::with_options(Arc::clone(&backend) as Arc<dyn Backend>, options);
    let guard = locks.lock("a").unwrap().acquire().await.unwrap();
    let seen = backend.inspect(guard.key()).await.unwrap();
    assert_eq!(seen.label.as_deref(), Some("web-1:4711"));
    assert!(seen.remaining.is_some_and(|left| left <= millis(30_000) && left > millis(20_000)), "{seen:?}");
    assert_eq!(backend.list("").await.unwrap(), [guard.key().clone()]);
}
