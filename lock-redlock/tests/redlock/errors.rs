//! Errors of failed nodes: the text names the nodes and the reason, and says what to do.

use lock_core::backend::Backend;
use lock_core::{Effect, Error, ErrorKind};
use lock_redis::Connection;
use lock_redlock::{Redlock, RedlockOptions};
use lock_testkit::fault::WrongAddress;
use lock_testkit::support::fixed_claim;
use lock_testkit::{RedisNodes, RedisServer};

use crate::fixture::{NEVER, SHORT_TIMEOUT, connect, millis, options, without_lock_delay};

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
    let config = without_lock_delay().with_request_limit(SHORT_TIMEOUT).with_connect_limit(SHORT_TIMEOUT);
    let error = Redlock::connect_with(&urls, RedlockOptions::new().with_connection(config)).await.unwrap_err();
    let unanswered = format!("{silent} did not answer within ");
    check(&error, ErrorKind::Unavailable, &[&refused[0], &format!("the host name of {unknown}"), &unanswered]);
    assert_eq!(error.effect(), Effect::None);
}

#[tokio::test]
async fn an_invalid_url_is_refused_before_any_node_is_contacted() {
    let error =
        Redlock::connect([url(WrongAddress::closed().unwrap()), "redis://:hunter2#x@a".to_owned()]).await.unwrap_err();
    check(&error, ErrorKind::InvalidInput, &["percent-encode the password", "`%23` for `#`"]);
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
