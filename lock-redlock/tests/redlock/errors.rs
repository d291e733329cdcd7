//! Errors of failed nodes: the text names the nodes and the reason, and says what to do.

use lock_core::backend::{Backend, Renew};
use lock_core::{Effect, Error, ErrorKind};
use lock_redis::{Connection, ConnectionOptions};
use lock_redlock::{Redlock, RedlockOptions};
use lock_testkit::fault::WrongAddress;
use lock_testkit::support::{acquire, fixed_claim};
use lock_testkit::{RedisNodes, RedisServer};

use crate::fixture::{Fixture, NEVER, SHORT_TIMEOUT, connect, millis, options};

/// Every URL contains it, and no error may.
const PASSWORD: &str = "hunter2";

fn url(addr: impl std::fmt::Display) -> String {
    format!("redis://:{PASSWORD}@{addr}")
}

/// Checks the kind of an error and the words that its text must contain. No text may contain the password, or repeat
/// its prefix or its advice.
fn check(error: &Error, kind: ErrorKind, words: &[&str]) {
    let text = error.to_string();
    assert_eq!(error.kind(), kind, "{text}");
    for word in words {
        assert!(text.contains(word), "`{word}` is missing: {text}");
    }
    assert!(!format!("{text} {error:?}").contains(PASSWORD), "{text}");
    assert_eq!(text.matches("redlock: ").count() + text.matches("redis: ").count(), 1, "{text}");
    assert_eq!(text.matches("; ").count(), 1, "the text gives advice once: {text}");
}

#[tokio::test]
async fn a_failure_to_connect_names_each_node() {
    let server = RedisServer::start().unwrap();
    let closed = [(); 2].map(|()| WrongAddress::closed().unwrap());
    // The empty label fails without a query, so no name server can delay the answer.
    let unknown = "no..host.invalid:7000";
    let refused = closed.each_ref().map(|node| format!("{node} refused the connection"));
    let error = connect([server.url(), url(&closed[0]), url(&closed[1])]).await.unwrap_err();
    check(&error, ErrorKind::Unavailable, &["1 of 3 nodes answered and 2 are needed", &refused[0], &refused[1]]);
    assert_eq!(error.effect(), Effect::None);

    let silent = WrongAddress::silent().unwrap();
    let urls = [url(&closed[0]), url(unknown), url(&silent)];
    let config = ConnectionOptions::new().with_request_limit(SHORT_TIMEOUT).with_connect_limit(SHORT_TIMEOUT);
    let error = Redlock::connect_with(&urls, RedlockOptions::new().with_connection(config)).await.unwrap_err();
    let unanswered = format!("{silent} did not answer within ");
    check(&error, ErrorKind::Unavailable, &[&refused[0], &format!("the host name of {unknown}"), &unanswered]);
    assert_eq!(error.effect(), Effect::None);
}

#[tokio::test]
async fn the_error_names_a_node_that_refuses_the_password() {
    let servers = [1, 2, 3].map(|_| RedisServer::builder().password("right").start().unwrap());
    let urls: Vec<_> = servers.iter().map(|server| url(server.addr())).collect();
    let error = connect(urls).await.unwrap_err();
    check(&error, ErrorKind::Rejected, &[&servers[0].addr().to_string(), "check user and password"]);
}

#[tokio::test]
async fn an_invalid_url_is_refused_before_any_node_is_contacted() {
    let error =
        Redlock::connect([url(WrongAddress::closed().unwrap()), "redis://:hunter2#x@a".to_owned()]).await.unwrap_err();
    check(&error, ErrorKind::InvalidInput, &["percent-encode the password", "`%23` for `#`"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_operation_names_the_nodes_that_fail() {
    let fixture = Fixture::new(3);
    let redlock = fixture.redlock(NEVER).await;
    let grant = acquire(&redlock, &fixed_claim("a", millis(60_000))).await;
    for proxy in &fixture.proxies[1..] {
        proxy.refuse_connections();
        proxy.cut_connections();
    }
    let errors = every_operation(&redlock, &grant).await;
    for error in errors {
        let (first, second) = (fixture.proxies[1].addr().to_string(), fixture.proxies[2].addr().to_string());
        check(&error, ErrorKind::Unavailable, &["of 3 nodes answered and 2 are needed: ", &first, &second]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_also_name_nodes_of_the_programs_own_connections() {
    let nodes = RedisNodes::start(3).unwrap();
    let mut connections = Vec::new();
    for node in nodes.iter() {
        connections.push(Connection::connect_with(&node.url(), options(NEVER).connection).await.unwrap());
    }
    let redlock =
        Redlock::from_connections(connections, RedlockOptions::new().with_connection(options(NEVER).connection))
            .await
            .unwrap();
    nodes[0].kill().unwrap();
    nodes[2].stop().unwrap();
    let error = redlock.try_acquire(&fixed_claim("a", millis(5_000))).await.unwrap_err();
    let silent = format!("{} did not answer within 500ms", nodes[2].addr());
    check(&error, ErrorKind::Unavailable, &[&nodes[0].addr().to_string(), &silent]);
    nodes[2].cont().unwrap();
}

async fn every_operation(redlock: &Redlock, grant: &lock_core::backend::Grant) -> Vec<Error> {
    let (claim, key) = (&grant.claim, &grant.claim.key);
    vec![
        redlock.try_acquire(claim).await.map(drop).unwrap_err(),
        redlock.renew(&[Renew::new(grant, millis(60_000))]).await.remove(0).map(drop).unwrap_err(),
        redlock.inspect(key).await.map(drop).unwrap_err(),
        redlock.list("").await.map(drop).unwrap_err(),
        redlock.release(grant).await.map(drop).unwrap_err(),
        redlock.abandon(claim).await.map(drop).unwrap_err(),
        redlock.force_release(key).await.map(drop).unwrap_err(),
    ]
}
