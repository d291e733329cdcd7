//! Passwords and TLS under Sentinel and in a cluster.

use std::sync::Arc;

use lock_core::backend::{Backend, WakeUp};
use lock_core::{Effect, ErrorKind, Release};
use lock_redis::{Connection, Token, TokenOptions};
use lock_testkit::support::{acquire_with_retries, fixed_claim, soon};
use lock_testkit::{RedisCluster, RedisSentinel};

use crate::fixture::{command_after_failover, long_limit, millis, start_sentinel, until_promoted};

async fn token(connection: Connection) -> Arc<dyn Backend> {
    Arc::new(Token::from_connection(connection, TokenOptions::new()).await.unwrap())
}

async fn acquire_and_release(backend: &dyn Backend, names: &[&str]) {
    assert_eq!(backend.guarantees().wake_up, WakeUp::Push);
    for name in names {
        let grant = acquire_with_retries(backend, &fixed_claim(name, millis(60_000))).await;
        let releasing = async {
            loop {
                match backend.release(&grant).await {
                    Ok(release) => break release,
                    Err(error) => assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}"),
                }
            }
        };
        assert_eq!(soon(releasing).await, Release::Released);
    }
}

/// Promotes the replica, and makes the clients leave the old master. The sentinels would do that some seconds later.
async fn fail_over(redis: &RedisSentinel) {
    redis.fail_over().unwrap();
    until_promoted(redis).await;
    command_after_failover::<()>(&redis.servers()[0], &["CLIENT", "KILL", "TYPE", "normal"]).await;
}

fn master(password: &str) -> String {
    format!("redis://:{password}@{}", RedisSentinel::NAME)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_and_sentinels_may_have_different_passwords() {
    let redis = RedisSentinel::builder().password("se:cret/%").sentinel_password("watch/men").start().unwrap();
    redis.set_automatic_failover(false).unwrap();
    let secret = master("se%3Acret%2F%25");
    let backend = token(Connection::connect_sentinel(&redis.urls(), &secret, long_limit()).await.unwrap()).await;
    acquire_and_release(&*backend, &["a"]).await;
    fail_over(&redis).await;
    acquire_and_release(&*backend, &["b"]).await;

    // If only one of the two passwords is right, the error says which is wrong.
    for master in [master("wrong"), format!("redis://{}", RedisSentinel::NAME)] {
        let error = Connection::connect_sentinel(&redis.urls(), &master, long_limit()).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
    }
    let without: Vec<_> = redis.sentinels().iter().map(|sentinel| format!("redis://{}", sentinel.addr())).collect();
    let wrong: Vec<_> = redis.sentinels().iter().map(|sentinel| format!("redis://:x@{}", sentinel.addr())).collect();
    for urls in [without, wrong] {
        let error = Connection::connect_sentinel(&urls, &secret, long_limit()).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
        assert!(error.to_string().contains("user and password"), "{error}");
    }
}

#[tokio::test]
async fn a_user_of_the_sentinels_needs_the_permission_for_one_command() {
    let permissions = "app on >watch +sentinel|get-master-addr-by-name";
    let redis = RedisSentinel::builder().sentinel_config("user", permissions).start().unwrap();
    redis.set_automatic_failover(false).unwrap();
    let urls: Vec<_> =
        redis.sentinels().iter().map(|sentinel| format!("redis://app:watch@{}", sentinel.addr())).collect();
    let master = format!("redis://{}", RedisSentinel::NAME);
    let backend = token(Connection::connect_sentinel(&urls, &master, long_limit()).await.unwrap()).await;
    acquire_and_release(&*backend, &["a"]).await;

    for sentinel in redis.sentinels() {
        sentinel.command::<()>(&["ACL", "SETUSER", "app", "-@all"]).unwrap();
    }
    let error = Connection::connect_sentinel(&urls, &master, long_limit()).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
}

/// Without the permission for ROLE the client cannot check that the server is the master. A replica still refuses each
/// request.
#[tokio::test]
async fn locks_work_without_the_permission_for_role() {
    let redis = start_sentinel();
    let [first, second] = redis.servers() else { panic!("there are two") };
    first.command::<()>(&["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", "-role"]).unwrap();
    let master = format!("redis://app:secret@{}", RedisSentinel::NAME);
    let backend = token(Connection::connect_sentinel(&redis.urls(), &master, long_limit()).await.unwrap()).await;
    acquire_and_release(&*backend, &["a"]).await;
    // With a long interval, the sentinels do not notice the change. They still name this server, which is a replica
    // now.
    for sentinel in redis.sentinels() {
        sentinel.command::<()>(&["SENTINEL", "DEBUG", "INFO-PERIOD", "600000"]).unwrap();
    }
    first.command::<()>(&["REPLICAOF", "127.0.0.1", &second.port().to_string()]).unwrap();
    for _ in 0..3 {
        let error = backend.try_acquire(&fixed_claim("b", millis(5_000))).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");
        assert!(error.to_string().contains("READONLY"), "{error}");
    }
}

#[tokio::test]
async fn a_cluster_with_a_password_works_also_while_slots_move() {
    let cluster = RedisCluster::builder().password("se:cret/%").start().unwrap();
    cluster.set_automatic_failover(false).unwrap();
    // One node is enough to find the others, and all nodes use its password.
    let backend = token(Connection::connect_cluster(&[cluster[1].url()], long_limit()).await.unwrap()).await;
    acquire_and_release(&*backend, &["a", "b", "c", "d"]).await;
    let slot = cluster.slot("hasp:a").unwrap();
    cluster.move_slot(slot, (cluster.master_of(slot).unwrap() + 1) % 3).unwrap();
    acquire_and_release(&*backend, &["a", "b", "c", "d"]).await;

    let without: Vec<_> = cluster.iter().map(|node| format!("redis://{}", node.addr())).collect();
    let error = Connection::connect_cluster(&without, long_limit()).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
}

#[cfg(feature = "tls")]
mod tls {
    use lock_testkit::{Certificates, RedisServer};

    use super::*;

    /// The certificate of the servers, followed by that of the CA. The servers also check each other's
    /// certificates.
    fn chain(certificates: &Certificates) -> String {
        format!("{}{}", certificates.server(), certificates.authority())
    }

    fn client(url: &str, certificates: &Certificates) -> redis::Client {
        let trusted = redis::TlsCertificates { client_tls: None, root_cert: Some(certificates.authority().into()) };
        redis::Client::build_with_tls(url, trusted).unwrap()
    }

    async fn assert_no_plain_connection(server: &RedisServer) {
        let clients: String = command_after_failover(server, &["CLIENT", "LIST"]).await;
        assert!(!clients.contains(&format!("laddr={} ", server.addr())), "{clients}");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn sentinels_and_servers_speak_tls_through_a_failover() {
        let certificates = Certificates::new().unwrap();
        let redis = RedisSentinel::builder()
            .password("secret")
            .sentinel_password("watch")
            .tls(&chain(&certificates), certificates.key())
            .start()
            .unwrap();
        redis.set_automatic_failover(false).unwrap();
        let sentinels: Vec<_> = redis.urls().iter().map(|url| client(url, &certificates)).collect();
        let master = format!("rediss://:secret@{}", RedisSentinel::NAME);
        let trusting_client = client(&master, &certificates);
        let connection = Connection::from_sentinel(sentinels.clone(), trusting_client, long_limit()).await.unwrap();
        let backend = token(connection).await;
        acquire_and_release(&*backend, &["a"]).await;
        fail_over(&redis).await;
        acquire_and_release(&*backend, &["b"]).await;
        for server in redis.servers().iter().chain(redis.sentinels()) {
            assert_no_plain_connection(server).await;
        }

        // The system does not trust the CA, so the client refuses the server, and the sentinels.
        let untrusting_client = redis::Client::open(master.as_str()).unwrap();
        let error = Connection::from_sentinel(sentinels, untrusting_client, long_limit()).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
        let error = Connection::connect_sentinel(&redis.urls(), &master, long_limit()).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
        assert!(error.to_string().contains("trust the server's CA"), "{error}");
    }

    #[tokio::test]
    async fn a_cluster_speaks_tls_also_while_slots_move() {
        let certificates = Certificates::new().unwrap();
        let cluster =
            RedisCluster::builder().password("secret").tls(&chain(&certificates), certificates.key()).start().unwrap();
        cluster.set_automatic_failover(false).unwrap();
        let seed = client(&cluster.urls()[1], &certificates);
        let backend = token(Connection::from_cluster(vec![seed], long_limit()).await.unwrap()).await;
        acquire_and_release(&*backend, &["a", "b", "c", "d"]).await;
        let slot = cluster.slot("hasp:a").unwrap();
        let from = cluster.master_of(slot).unwrap();
        cluster.move_slot(slot, (from + 1) % 3).unwrap();
        acquire_and_release(&*backend, &["a", "b", "c", "d"]).await;
        for node in cluster.iter() {
            assert_no_plain_connection(node).await;
        }

        let error = Connection::connect_cluster(&cluster.urls()[..1], long_limit()).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
        assert!(error.to_string().contains("trust the server's CA"), "{error}");
    }
}
