//! Credentials and permissions.

use std::sync::Arc;

use lock_core::backend::Backend;
use lock_core::{ErrorKind, Release};
use lock_testkit::support::acquire;
use lock_zookeeper::{ZooKeeper, ZooKeeperOptions};
use zookeeper_client::Acls;

use crate::fixture::{Fixture, claim, connector, patient};

#[tokio::test(flavor = "multi_thread")]
async fn locks_with_creator_all_need_the_password() {
    let fixture = Fixture::new().await;
    let private = patient().with_prefix("/private").with_acls(&Acls::creator_all());
    let with = async |user: &str, config: &ZooKeeperOptions| {
        let connector = connector().with_auth("digest", user.as_bytes());
        let made = ZooKeeper::connect_with(&fixture.hosts(), config.clone().with_connector(connector)).await;
        Arc::new(made.unwrap()) as Arc<dyn Backend>
    };
    let (ours, also_ours) = (with("app:hunter2", &private).await, with("app:hunter2", &private).await);
    let held = acquire(&ours, &claim("door")).await;
    assert!(also_ours.try_acquire(&claim("door")).await.unwrap().is_none());

    let theirs = with("app:wrong", &patient().with_prefix("/private")).await;
    let error = theirs.try_acquire(&claim("door")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Rejected);
    assert!(error.to_string().contains("Connector::with_auth"), "{error}");
    assert_eq!(theirs.force_release(&held.claim.key).await.unwrap_err().kind(), ErrorKind::Rejected);
    assert!(!format!("{ours:?} {theirs:?} {private:?}").contains("hunter2"));

    assert_eq!(ours.release(&held).await.unwrap(), Release::Released);
    assert_eq!(also_ours.release(&acquire(&also_ours, &claim("door")).await).await.unwrap(), Release::Released);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_for_creator_all_without_credentials_says_what_to_do() {
    let fixture = Fixture::new().await;
    let config = patient().with_prefix("/no-credentials").with_acls(&Acls::creator_all());
    let ours = crate::fixture::open(&fixture.hosts(), config).await;
    let error = ours.try_acquire(&claim("door")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Rejected);
    assert!(error.to_string().contains("needs a session with credentials"), "{error}");
}
