//! Passwords, users and tokens that change while a lock is held.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::stream::{self, Stream, StreamExt};
use lock_core::backend::Backend;
use lock_core::{Effect, ErrorKind, Release};
use lock_redis::{Connection, ConnectionOptions, Credentials, Token, TokenOptions};
use lock_testkit::support::{TEST_LIMIT, acquire, acquire_with_retries, eventually, fixed_claim, soon};
use lock_testkit::{RedisSentinel, RedisServer};
use redis::RedisResult;
use redis::auth::{BasicAuth, StreamingCredentialsProvider};

use crate::fixture::{
    LONG, SHORT_LIMIT, SHORT_TTL, command_after_failover, long_limit, millis, renewed, start_cluster, start_sentinel,
    until_promoted, until_renewed, without_lock_delay,
};

/// The provider, and a request timeout that is long enough for a busy machine.
fn with_provider(credentials: &Credentials) -> ConnectionOptions {
    long_limit().with_credentials(credentials.clone())
}

pub(crate) async fn token(connection: Connection) -> Arc<dyn Backend> {
    Arc::new(Token::from_connection(connection, TokenOptions::new()).await.unwrap())
}

pub(crate) fn set_user(server: &RedisServer, user: &str, password: &str) {
    let password = format!(">{password}");
    server.command::<()>(&["ACL", "SETUSER", user, "on", "resetpass", &password, "~*", "&*", "+@all"]).unwrap();
}

pub(crate) fn delete_user(server: &RedisServer, user: &str) {
    assert_eq!(server.command::<u64>(&["ACL", "DELUSER", user]).unwrap(), 1);
}

/// The ids of our connections, and the user of each.
pub(crate) fn sessions(server: &RedisServer) -> Vec<(String, String)> {
    let clients = server.command::<String>(&["CLIENT", "LIST"]).unwrap();
    let field = |line: &str, name| line.split(' ').find_map(|field| field.strip_prefix(name)).unwrap().to_owned();
    let ours = clients.lines().filter(|line| line.contains(" name=hasp "));
    let mut sessions: Vec<_> = ours.map(|line| (field(line, "id="), field(line, "user="))).collect();
    // The order of CLIENT LIST can change between two calls.
    sessions.sort();
    sessions
}

pub(crate) async fn until_all_are(server: &RedisServer, user: &str) {
    eventually("every connection has the new user", async || sessions(server).iter().all(|(_, is)| is == user)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_is_held_while_the_password_changes_and_every_connection_is_killed() {
    let server = RedisServer::start().unwrap();
    set_user(&server, "app", "first");
    let credentials = Credentials::new("app", "first");
    let backend = token(Connection::connect_with(&server.url(), with_provider(&credentials)).await.unwrap()).await;
    let locks = renewed(&backend, SHORT_TTL);
    let guard = locks.lock("held").unwrap().acquire().await.unwrap();
    for password in ["second", "third"] {
        set_user(&server, "app", password);
        credentials.replace("app", password);
        assert_eq!(server.command::<u64>(&["CLIENT", "KILL", "USER", "app"]).unwrap(), 1);
        until_renewed(&guard).await;
        let next = locks.lock("next").unwrap().acquire().await.unwrap();
        assert_eq!(next.release().await.unwrap(), Release::Released);
    }
    assert!(guard.is_held());
    assert_eq!(guard.release().await.unwrap(), Release::Released);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_changes_its_user_before_the_old_one_is_deleted() {
    let server = RedisServer::start().unwrap();
    set_user(&server, "old", "secret");
    let credentials = Credentials::new("old", "secret");
    let backend = token(Connection::connect_with(&server.url(), with_provider(&credentials)).await.unwrap()).await;
    let guard = renewed(&backend, SHORT_TTL).lock("held").unwrap().acquire().await.unwrap();
    let before = sessions(&server);
    assert!(before.len() == 1 && before[0].1 == "old", "{before:?}");

    // The provider may have the new user before the server. Then the connection keeps the old user and tries again.
    credentials.replace("new", "secret");
    eventually("the new user was refused", async || {
        !server.command::<Vec<redis::Value>>(&["ACL", "LOG"]).unwrap().is_empty()
    })
    .await;
    assert!(backend.try_acquire(&fixed_claim("held", millis(5_000))).await.unwrap().is_none());
    set_user(&server, "new", "secret");
    until_all_are(&server, "new").await;
    delete_user(&server, "old");
    until_renewed(&guard).await;
    assert!(backend.try_acquire(&fixed_claim("next", millis(5_000))).await.unwrap().is_some());
    assert_eq!(sessions(&server), [(before[0].0.clone(), "new".to_owned())], "the same connection");
    assert_eq!(guard.release().await.unwrap(), Release::Released);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_is_held_and_no_request_fails_while_tokens_replace_each_other() {
    let server = RedisServer::start().unwrap();
    set_user(&server, "token-0", "secret");
    let credentials = Credentials::new("token-0", "secret");
    let backend = token(Connection::connect_with(&server.url(), with_provider(&credentials)).await.unwrap()).await;
    let guard = renewed(&backend, LONG).lock("held").unwrap().acquire().await.unwrap();
    let id = sessions(&server).remove(0).0;

    for number in 1..=7 {
        let user = format!("token-{number}");
        set_user(&server, &user, "secret");
        credentials.replace(user.clone(), "secret");
        eventually("the same connection has the new user", async || {
            let grant = acquire(&*backend, &fixed_claim("other", LONG)).await;
            assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
            sessions(&server) == [(id.clone(), user.clone())]
        })
        .await;
        delete_user(&server, &format!("token-{}", number - 1));
        guard.extend(LONG).await.unwrap();
    }
    assert_eq!(guard.release().await.unwrap(), Release::Released);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acquisition_waits_until_the_provider_has_the_new_password() {
    let server = RedisServer::start().unwrap();
    set_user(&server, "app", "first");
    let credentials = Credentials::new("app", "first");
    let backend = token(Connection::connect_with(&server.url(), with_provider(&credentials)).await.unwrap()).await;
    set_user(&server, "app", "second");
    assert_eq!(server.command::<u64>(&["CLIENT", "KILL", "USER", "app"]).unwrap(), 1);
    let lock = renewed(&backend, millis(5_000)).lock("a").unwrap();
    let acquiring = tokio::spawn(async move { lock.acquire().await });
    eventually("the old password was refused", async || {
        !server.command::<Vec<redis::Value>>(&["ACL", "LOG"]).unwrap().is_empty()
    })
    .await;
    credentials.replace("app", "second");
    assert!(soon(acquiring).await.unwrap().unwrap().is_held());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_to_every_node_of_a_cluster_change_the_user() {
    let cluster = start_cluster();
    cluster.iter().for_each(|node| set_user(node, "old", "secret"));
    let credentials = Credentials::new("old", "secret");
    let backend =
        token(Connection::connect_cluster(&cluster.urls()[..1], with_provider(&credentials)).await.unwrap()).await;
    let names = ["a", "b", "c", "d"];
    for name in names {
        acquire(&*backend, &fixed_claim(name, millis(60_000))).await;
    }
    cluster.iter().for_each(|node| set_user(node, "new", "secret"));
    credentials.replace("new", "secret");
    for node in cluster.iter() {
        until_all_are(node, "new").await;
        delete_user(node, "old");
    }
    for name in names {
        assert!(backend.try_acquire(&fixed_claim(name, millis(5_000))).await.unwrap().is_none(), "{name} is held");
    }
    // The client reads the slots again, and connects to a node for the first time.
    let slot = cluster.slot("hasp:a").unwrap();
    cluster.move_slot(slot, (cluster.master_of(slot).unwrap() + 1) % 3).unwrap();
    assert!(backend.try_acquire(&fixed_claim("a", millis(5_000))).await.unwrap().is_none());
}

/// This includes the connections that wait for replicas.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_to_the_master_under_sentinel_change_the_user_also_after_a_failover() {
    let redis = start_sentinel();
    let [first, second] = redis.servers() else { panic!("there are two") };
    redis.servers().iter().for_each(|server| set_user(server, "old", "secret"));
    let credentials = Credentials::new("old", "secret");
    let master = format!("redis://{}", RedisSentinel::NAME);
    let connection = Connection::connect_sentinel(&redis.urls(), &master, with_provider(&credentials)).await.unwrap();
    let options = TokenOptions::new().with_min_replicas(1, TEST_LIMIT);
    let backend: Arc<dyn Backend> = Arc::new(Token::from_connection(connection, options).await.unwrap());
    let guard = renewed(&backend, LONG).lock("held").unwrap().acquire().await.unwrap();
    let before = sessions(first);
    assert_eq!(before.len(), 2, "one is for requests, and one waits for replicas: {before:?}");

    redis.servers().iter().for_each(|server| set_user(server, "new", "secret"));
    credentials.replace("new", "secret");
    until_all_are(first, "new").await;
    redis.servers().iter().for_each(|server| delete_user(server, "old"));
    assert!(backend.try_acquire(&fixed_claim("next", millis(60_000))).await.unwrap().is_some());
    let ids = |sessions: Vec<(String, String)>| sessions.into_iter().map(|(id, _)| id).collect::<Vec<_>>();
    assert_eq!(ids(sessions(first)), ids(before), "the same connections");

    redis.fail_over().unwrap();
    until_promoted(&redis).await;
    // The sentinels would do this some seconds later.
    command_after_failover::<()>(first, &["REPLICAOF", "127.0.0.1", &second.port().to_string()]).await;
    let extending = async {
        while let Err(error) = guard.extend(LONG * 2).await {
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
        }
    };
    soon(extending).await;
    assert_eq!(guard.release().await.unwrap(), Release::Released);
}

#[test]
fn credentials_still_change_after_the_runtime_of_the_first_connection_has_ended() {
    let runtime = || tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let server = RedisServer::start().unwrap();
    set_user(&server, "old", "secret");
    let credentials = Credentials::new("old", "secret");
    let options = with_provider(&credentials);
    let (first, second) = (runtime(), runtime());
    let connect = || async { token(Connection::connect_with(&server.url(), options.clone()).await.unwrap()).await };
    let (ended, lives) = (first.block_on(connect()), second.block_on(connect()));
    drop(first);
    set_user(&server, "new", "secret");
    credentials.replace("new", "secret");
    second.block_on(async {
        acquire_with_retries(&*ended, &fixed_claim("a", millis(5_000))).await;
        acquire_with_retries(&*lives, &fixed_claim("b", millis(5_000))).await;
        until_all_are(&server, "new").await;
    });
    assert_eq!(sessions(&server).len(), 2);
}

/// Returns these values, and then nothing more.
struct Provider(Vec<RedisResult<BasicAuth>>);

impl StreamingCredentialsProvider for Provider {
    fn subscribe(&self) -> Pin<Box<dyn Stream<Item = RedisResult<BasicAuth>> + Send + 'static>> {
        Box::pin(stream::iter(self.0.clone()).chain(stream::pending()))
    }
}

#[tokio::test]
async fn a_provider_that_fails_is_named_and_no_password_is_shown() {
    let server = RedisServer::start().unwrap();
    let table = [
        (vec![], "the credentials provider returned none within 1s"),
        (
            vec![Err((redis::ErrorKind::AuthenticationFailed, "no identity here").into())],
            "the credentials provider failed: no identity here",
        ),
        (
            vec![Ok(BasicAuth::new("app".to_owned(), "hunter2".to_owned()))],
            "the server refused the credentials of the provider: invalid username-password pair",
        ),
    ];
    for (values, message) in table {
        let limit = if values.is_empty() { millis(2_000) } else { TEST_LIMIT };
        let options = without_lock_delay().with_connect_limit(limit).with_credentials(Provider(values));
        let shown = format!("{options:?}");
        let error = Connection::connect_with(&server.url(), options).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");
        let text = error.to_string();
        assert!(text.contains(message) && text.contains(&server.addr().to_string()), "{text}");
        assert!(text.contains("; check the credentials provider"), "{text}");
        assert!(!format!("{text}{error:?}{shown}").contains("hunter2"), "{text}");
    }
    let credentials = Credentials::new("app", "hunter2");
    let shown = format!("{credentials:?}{:?}", with_provider(&credentials));
    assert!(shown.contains("app") && !shown.contains("hunter2"), "{shown}");
}

/// Returns one new token for each subscription, as many token services do.
struct OneToken(Arc<RedisServer>, AtomicUsize);

impl StreamingCredentialsProvider for OneToken {
    fn subscribe(&self) -> Pin<Box<dyn Stream<Item = RedisResult<BasicAuth>> + Send + 'static>> {
        let user = format!("token-{}", self.1.fetch_add(1, Ordering::Relaxed));
        set_user(&self.0, &user, "secret");
        Box::pin(stream::once(async { Ok(BasicAuth::new(user, "secret".to_owned())) }))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_provider_whose_stream_has_ended_is_subscribed_to_again() {
    let server = Arc::new(RedisServer::start().unwrap());
    let provider = OneToken(Arc::clone(&server), AtomicUsize::new(0));
    let options = long_limit().with_credentials(provider);
    let backend = token(Connection::connect_with(&server.url(), options).await.unwrap()).await;
    delete_user(&server, "token-0");
    drop(soon(renewed(&backend, SHORT_TTL).lock("a").unwrap().acquire()).await.unwrap());
}

/// Ends without any credentials.
struct Empty;

impl StreamingCredentialsProvider for Empty {
    fn subscribe(&self) -> Pin<Box<dyn Stream<Item = RedisResult<BasicAuth>> + Send + 'static>> {
        Box::pin(stream::empty())
    }
}

#[tokio::test]
async fn a_provider_that_ends_without_credentials_is_reported() {
    let server = RedisServer::start().unwrap();
    let options = long_limit().with_credentials(Empty);
    let error = Connection::connect_with(&server.url(), options).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(error.to_string().contains("the credentials provider ended without returning any"), "{error}");
}

#[test]
fn credentials_change_while_the_runtime_of_the_first_connection_is_stopped() {
    let server = RedisServer::start().unwrap();
    set_user(&server, "old", "secret");
    let credentials = Credentials::new("old", "secret");
    let stopped = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    // The connection of the stopped runtime does not answer, and is replaced after this timeout.
    let options = with_provider(&credentials).with_request_limit(SHORT_LIMIT);
    let backend =
        stopped.block_on(async { token(Connection::connect_with(&server.url(), options).await.unwrap()).await });
    set_user(&server, "new", "secret");
    credentials.replace("new", "secret");
    delete_user(&server, "old");
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        drop(renewed(&backend, SHORT_TTL).lock("a").unwrap().acquire_within(TEST_LIMIT).await.unwrap());
    });
}

/// Always has another value.
struct Endless;

impl StreamingCredentialsProvider for Endless {
    fn subscribe(&self) -> Pin<Box<dyn Stream<Item = RedisResult<BasicAuth>> + Send + 'static>> {
        Box::pin(stream::repeat_with(|| Ok(BasicAuth::new("app".to_owned(), "secret".to_owned()))))
    }
}

#[test]
fn a_provider_that_always_has_another_value_does_not_block_its_thread() {
    let server = RedisServer::start().unwrap();
    set_user(&server, "app", "secret");
    let (connected, is_connected) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let options = long_limit().with_credentials(Endless);
        connected.send(runtime.block_on(Connection::connect_with(&server.url(), options)).map(drop)).unwrap();
    });
    is_connected.recv_timeout(TEST_LIMIT).expect("connecting ends").unwrap();
}
