//! Connect strings and options that cannot be used.

use lock_core::{Effect, ErrorKind, Release};
use lock_testkit::fault::WrongAddress;
use lock_testkit::support::acquire;
use lock_zookeeper::{ZooKeeper, ZooKeeperOptions};
use zookeeper_client::{Acls, CreateMode};

use crate::fixture::{Fixture, claim, millis, open, patient};

#[tokio::test]
async fn the_error_for_an_unreadable_connect_string_or_prefix_says_what_to_write() {
    let closed = WrongAddress::closed().unwrap();
    let closed = closed.to_string();
    for (hosts, prefix, message) in [
        ("localhost:port", "/hasp", "host:port"),
        ("", "/hasp", "host:port"),
        (&closed, "hasp", "must begin with `/`"),
        (&closed, "/hasp/", "write it as `/a/b`"),
    ] {
        let config = patient().with_prefix(prefix);
        let error = ZooKeeper::connect_with(hosts, config).await.unwrap_err();
        assert_eq!(
            (error.kind(), error.effect()),
            (ErrorKind::InvalidInput, Effect::None),
            "{hosts} {prefix}: {error}"
        );
        assert!(error.to_string().contains(message), "{error}");
    }
}

#[tokio::test]
async fn a_timeout_of_zero_is_refused() {
    let (options, closed) = (ZooKeeperOptions::new, WrongAddress::closed().unwrap());
    for (options, message) in [
        (options().with_request_limit(millis(0)), "`request_limit` is zero"),
        (options().with_connect_limit(millis(0)), "`connect_limit` is zero"),
    ] {
        let error = ZooKeeper::connect_with(&closed.to_string(), options).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
        assert!(error.to_string().contains(message), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_chroot_is_an_error_until_it_is_created() {
    let fixture = Fixture::new().await;
    let ours = open(&format!("{}/team/a", fixture.hosts()), patient()).await;
    let error = ours.try_acquire(&claim("rooted")).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None));
    assert!(error.to_string().contains("create it"), "{error}");
    let admin = fixture.admin().await;
    admin.mkdir("/team/a", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await.unwrap();
    let grant = acquire(&ours, &claim("rooted")).await;
    assert!(admin.check_stat("/team/a/hasp/rooted").await.unwrap().is_some());
    assert_eq!(ours.list("").await.unwrap().as_slice(), std::slice::from_ref(&grant.claim.key));
    assert_eq!(ours.release(&grant).await.unwrap(), Release::Released);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_of_another_backend_is_refused() {
    let fixture = Fixture::new().await;
    let ours = fixture.direct().await;
    let foreign = lock_core::backend::Grant::new(claim("foreign"), lock_core::Moment::now(), millis(1_000));
    assert_eq!(ours.release(&foreign).await.unwrap_err().kind(), ErrorKind::Backend);
    let renewed = ours.renew(&[lock_core::backend::Renew::new(&foreign, millis(1_000))]).await.remove(0);
    assert_eq!(renewed.unwrap_err().kind(), ErrorKind::Backend);
}
