//! A service that uses `lock-any`, beside a `hasp` with the same URL.

use std::fs;
use std::time::Duration;

use lock_any::Connector;
use lock_core::{Advice, ErrorKind, Lease, Locks, Login, Options, Remedy, Run, Secrets};
use lock_testkit::fault::WrongAddress;
use lock_testkit::support::TEST_LIMIT;
use lock_testkit::{Certificates, PostgresServer, RedisNodes, RedisServer, TempFolder};
use serde_json::json;

use crate::program::{Running, run};
use crate::servers::{ZOOKEEPER, local_store, quick_etcd, with_tables};

fn patient(url: &str) -> Connector {
    Connector::new(url).with_connect_limit(TEST_LIMIT).with_request_limit(TEST_LIMIT)
}

/// The same program for every store. It blocks its thread while `hasp` runs, so it needs a multi-threaded runtime.
pub(crate) fn take_turns(url: &str) {
    let program = async {
        let locks = patient(url).connect().await.unwrap();
        let lock = locks.lock("service/42").unwrap();
        let code = lock.run(async |_| run(url, "run -n service/42 -- true").code).await.unwrap();
        assert_eq!(code, 75, "{url}");
        let (holder, input) = Running::hold(url, "service/42");
        assert!(lock.try_acquire().await.unwrap().is_none(), "{url}");
        drop(input);
        assert_eq!(holder.end().code, 0, "{url}");
        locks.shutdown().await.unwrap();
    };
    tokio::runtime::Runtime::new().unwrap().block_on(program);
}

async fn lock_once(locks: &Locks) {
    locks.lock("job").unwrap().run_within(TEST_LIMIT, async |_| ()).await.unwrap();
}

#[test]
fn both_exclude_each_other_on_every_store() {
    let (nodes, etcd) = (RedisNodes::start(3).unwrap(), quick_etcd().start().unwrap());
    let (postgres, (_directory, local)) = (PostgresServer::start().unwrap(), local_store());
    patient(&(postgres.url() + "?prefix=jobs")).migrate_blocking().unwrap();
    for url in [
        local + "?prefix=jobs",
        nodes[0].url() + "?prefix=jobs:&db=1",
        nodes[0].url() + "?strategy=fair",
        nodes[0].url() + "?strategy=reentrant",
        format!("redlock:{}?prefix=jobs:", nodes.urls().join(",")),
        format!("etcd://{}?prefix=jobs/&names=raw", etcd.member(0).addr()),
        format!("zookeeper://{}?prefix=/service&naming=kazoo", ZOOKEEPER.hosts()),
        postgres.url() + "?prefix=jobs",
    ] {
        take_turns(&url);
    }
}

#[tokio::test]
async fn memory_is_one_store_for_a_process_and_none_for_hasp() {
    let options = Options::default().with_label("web-1").with_lease(Lease::fixed(Duration::from_secs(3_600)));
    let one = Connector::new("memory:").with_options(options).connect().await.unwrap();
    let guard = one.lock("job").unwrap().acquire().await.unwrap();
    let seen = lock_any::connect("memory:").await.unwrap().backend().inspect(guard.key()).await.unwrap();
    assert_eq!((seen.held, seen.label.as_deref()), (true, Some("web-1")));
    let refused = run("memory:", "run job -- true");
    assert!(refused.code == 64 && refused.messages.contains("write local"), "{refused:?}");
}

#[tokio::test]
async fn a_program_does_no_run_while_the_tables_are_missing() {
    let server = PostgresServer::start().unwrap();
    let options = Options::default().with_unavailable_after(Duration::from_millis(100));
    let connector = patient(&server.url()).with_options(options);
    let refused = connector.clone().connect().await.unwrap_err();
    assert!(!refused.is_temporary() && refused.to_string().contains("`lock_any::migrate(url).await?`"), "{refused}");

    connector.migrate().await.unwrap();
    let locks = connector.clone().connect().await.unwrap();
    let once = locks.lock("report").unwrap().once("1", Duration::from_secs(3_600)).unwrap();
    assert_eq!(once.at_most_once(async || ()).await.unwrap(), Run::Done(()));
    server.query("DROP SCHEMA public CASCADE; CREATE SCHEMA public").unwrap();
    assert!(once.is_recorded().await.unwrap_err().is_temporary());
    assert!(once.at_most_once(async || ()).await.unwrap_err().is_temporary());

    connector.migrate().await.unwrap();
    assert!(!once.is_recorded().await.unwrap());
}

#[tokio::test]
async fn a_lazy_start_checks_the_url_and_outlasts_a_store_that_is_down() {
    let wrong = Connector::new("redis://:hunter2@a?prefx=jobs:");
    let (shown, error) = (format!("{wrong:?}"), wrong.connect_lazy().unwrap_err());
    assert!(error.kind() == ErrorKind::InvalidInput && !format!("{shown}{error:#?}").contains("hunter2"), "{error}");

    let server = RedisServer::start().unwrap();
    server.kill().unwrap();
    let locks = patient(&server.url()).connect_lazy().unwrap();
    assert_eq!(locks.lock("job").unwrap().try_acquire().await.unwrap_err().kind(), ErrorKind::Unavailable);
    server.restart().unwrap();
    lock_once(&locks).await;
}

#[tokio::test]
async fn a_password_after_a_wrong_separator_is_not_shown() {
    for url in [
        "redis://a?strategy=fair;pass=hunter2",
        "redis+unix:///no/such/socket&pass=hunter2",
        "postgres://a/db?prefix=jobs;password=hunter2",
    ] {
        let error = format!("{:#?}", lock_any::connect(url).await.unwrap_err());
        assert!(error.contains("separate them by `&`") && !error.contains("hunter2"), "{error}");
    }
}

#[tokio::test]
async fn a_service_learns_of_a_missing_permission_at_its_start() {
    let server = RedisServer::start().unwrap();
    server.command::<()>(&["ACL", "SETUSER", "app", "on", ">hunter2", "~*", "&*", "+@all", "-set"]).unwrap();
    let error = patient(&format!("redis://app:hunter2@{}", server.addr())).connect().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Rejected, "{error}");
}

#[tokio::test]
async fn another_cluster_than_the_url_names_is_refused() {
    let etcd = quick_etcd().start().unwrap();
    let error = patient(&format!("etcd://{}?cluster-id=abc", etcd.member(0).addr())).connect().await.unwrap_err();
    assert!(error.to_string().contains("expected abc); correct the address or the member, or correct ?cluster-id"));
}

#[tokio::test]
async fn secrets_add_the_password_to_the_user_and_the_ca_of_the_url() {
    let (own, directory) = (Certificates::new().unwrap(), TempFolder::new("hasp-service-").unwrap());
    let ca = directory.path().join("ca.crt");
    fs::write(&ca, own.authority()).unwrap();
    let redis = RedisServer::builder().tls(own.server(), own.key()).start().unwrap();
    redis.command::<()>(&["ACL", "SETUSER", "app", "on", ">right", "~*", "&*", "+@all"]).unwrap();
    let postgres = with_tables(PostgresServer::builder().password("right").tls(own.server(), own.key()));
    let etcd = quick_etcd().tls(own.server(), own.key()).start().unwrap();
    etcd.call("/v3/auth/user/add", &json!({ "name": "root", "password": "right" })).unwrap();
    etcd.call("/v3/auth/user/grant", &json!({ "user": "root", "role": "root" })).unwrap();
    etcd.call("/v3/auth/enable", &json!({})).unwrap();
    for start in [
        redis.tls_url().unwrap().replace("//", "//app@") + "?",
        redis.tls_url().unwrap().replace("rediss://", "redlock:rediss://app:outdated@") + "?",
        etcd.member(0).tls_url().unwrap().replace("https://", "etcds://root@") + "?",
        format!("postgres://hasp@{}/hasp?sslmode=verify-full&", postgres.addr()),
    ] {
        let secrets = Secrets::new(Login::new().with_password("hunter2"));
        let connector = patient(&format!("{start}sslrootcert={}", ca.display())).with_secrets(secrets.clone());
        let error = connector.clone().connect().await.unwrap_err();
        assert_eq!(error.advice().and_then(Advice::remedy), Some(Remedy::Login), "{error}");
        assert!(!format!("{error:#?}").contains("hunter2"), "{error:#?}");

        let locks = connector.connect_lazy().unwrap();
        secrets.replace(Login::new().with_password("right"));
        lock_once(&locks).await;
    }
}

#[tokio::test]
async fn a_backend_names_the_option_for_the_prefix_in_a_url_of_hasp() {
    for error in [
        lock_redis::Token::connect("redis://a?prefix=jobs:").await.err(),
        lock_etcd::Etcd::connect(["etcd://a?prefix=jobs/"]).await.err(),
        lock_zookeeper::ZooKeeper::connect("zookeeper://a?prefix=/jobs").await.err(),
    ] {
        let message = error.unwrap().to_string();
        assert!(message.contains("`with_prefix`") && message.contains("lock_any::connect"), "{message}");
    }

    // These take such a URL, so they warn. No other test of this program has a subscriber.
    let (log, closed) = (tempfile::NamedTempFile::new().unwrap(), WrongAddress::closed().unwrap());
    tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(log.reopen().unwrap()).init();
    lock_redis::Token::connect("redis+unix:///no/such/socket?prefix=jobs:&batches=false&min-replicas=1")
        .await
        .unwrap_err();
    lock_postgres::Lease::connect(&format!("postgres://{closed}/db?prefix=jobs")).await.unwrap_err();
    let log = fs::read_to_string(log).unwrap();
    assert!(log.contains("the option `with_prefix`") && log.contains("`LeaseOptions::with_prefix`"), "{log}");
    assert!(log.contains("`with_batches`") && log.contains("`with_min_replicas`"), "{log}");
}
