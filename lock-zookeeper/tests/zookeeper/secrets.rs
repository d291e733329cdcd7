//! Passwords that change while locks are held. The tests of `hasp` cover TLS.

use lock_core::backend::{Backend, Renew};
use lock_core::{ErrorKind, Login, Release, Secrets};
use lock_testkit::support::{acquire, eventually, soon};
use lock_zookeeper::{ZooKeeper, ZooKeeperOptions};
use zookeeper_client::Acls;

use crate::fixture::{Fixture, claim, connector, locks, open, patient};

#[tokio::test(flavor = "multi_thread")]
async fn a_password_may_arrive_after_the_old_one_has_lost_its_permissions() {
    let (fixture, source) = (Fixture::new().await, Secrets::new(login("first")));
    let options = || {
        let source = source.clone();
        patient().with_secrets(Secrets::new(source.current()).with_reload(move || Ok(source.current())))
    };
    let (holder, standby) = (open(&fixture.proxy_hosts(), options()).await, open(&fixture.hosts(), options()).await);
    let held = acquire(&holder, &claim("door")).await;
    assert!(standby.try_acquire(&claim("door")).await.unwrap().is_none());

    let operator = connector().with_auth("digest", b"app:second").connect(&fixture.hosts()).await.unwrap();
    operator.set_acl("/hasp/door", &Acls::creator_all(), None).await.unwrap();
    let lock = locks(&standby).lock("door").unwrap();
    let elected = tokio::spawn(async move { lock.elect(async |_| ()).await });
    assert_eq!(standby.try_acquire(&claim("door")).await.unwrap_err().kind(), ErrorKind::Unavailable);
    let newcomer = open(&fixture.hosts(), options()).await;
    assert_eq!(newcomer.try_acquire(&claim("door")).await.unwrap_err().kind(), ErrorKind::Rejected);

    source.replace(login("second"));
    let sees_standby = async || holder.inspect(&held.claim.key).await.is_ok_and(|seen| seen.waiters == Some(1));
    eventually("both have the new password", sees_standby).await;
    fixture.proxy.cut_connections();
    eventually("the holder has it after a reconnection", sees_standby).await;
    eventually("the lock is renewed", async || holder.renew(&[Renew::new(&held, held.ttl)]).await[0].is_ok()).await;
    assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
    soon(elected).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn private_nodes_admit_the_new_password_beside_the_old_one() {
    let (fixture, secrets) = (Fixture::new().await, Secrets::new(login("first")));
    let private =
        async |options: ZooKeeperOptions| open(&fixture.hosts(), options.with_acls(&Acls::creator_all())).await;
    let holder = private(patient().with_secrets(secrets.clone())).await;
    let held = acquire(&holder, &claim("door")).await;
    let (old, new) = (private(with(login("first"))).await, private(with(login("second"))).await);
    new.inspect(&held.claim.key).await.unwrap_err();

    secrets.replace(login("second"));
    eventually("the new password is admitted", async || new.inspect(&held.claim.key).await.is_ok()).await;
    for other in [&old, &new] {
        assert!(other.try_acquire(&claim("door")).await.unwrap().is_none());
    }
    private(with(login("third"))).await.try_acquire(&claim("door")).await.unwrap_err();
    assert_eq!(holder.release(&held).await.unwrap(), Release::Released);

    // A new session still has the old password.
    let _window = acquire(&old, &claim("window")).await;
    holder.close().await.unwrap();
    assert!(holder.try_acquire(&claim("window")).await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn unusable_secrets_fail_at_the_start() {
    let fixture = Fixture::new().await;
    for (options, message) in [
        (with(Login::new().with_password("hunter2")), "set both"),
        (with(Login::new().with_certificate("", "hunter2")), "with_tls"),
        #[cfg(feature = "tls")]
        (with(Login::new().with_certificate("", "hunter2")).with_tls(), "or its key cannot be read"),
        #[cfg(feature = "tls")]
        (with(Login::new().with_authority("none")).with_tls(), "the CA certificate of the secrets"),
    ] {
        let error = ZooKeeper::connect_with(&fixture.hosts(), options.clone()).await.unwrap_err();
        assert!(error.kind() == ErrorKind::InvalidInput && error.to_string().contains(message), "{error}");
        assert!(!format!("{error:?} {options:?}").contains("hunter2"));
    }
}

fn with(login: Login) -> ZooKeeperOptions {
    patient().with_secrets(Secrets::new(login))
}

fn login(password: &str) -> Login {
    Login::new().with_user("app").with_password(password)
}
