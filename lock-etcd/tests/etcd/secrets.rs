//! Users, passwords and certificates that change while locks are held.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use etcd_client::Client;
use lock_core::backend::Backend;
use lock_core::{ErrorKind, Login, Release, Secrets};
use lock_etcd::Etcd;
use lock_testkit::EtcdCluster;
use lock_testkit::support::{acquire, eventually, renewed_claim, soon};

use crate::fixture::{admin, answered, locks, one, patient, renew, secs};

#[tokio::test]
async fn a_user_may_be_dropped_or_lose_its_permissions_while_its_connections_stay_open() {
    let (cluster, mut root) = with_users().await;
    let delete = async { _ = root.user_delete("app").await.unwrap() };
    rotate(cluster.urls(), login("app", "first"), delete, login("next", "first")).await;
    let revoke = async { _ = root.user_revoke_role("next", "root").await.unwrap() };
    rotate(cluster.urls(), login("next", "first"), revoke, login("root", "first")).await;
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn a_new_certificate_and_ca_may_arrive_late() {
    use lock_testkit::{Certificates, TempFolder};

    let (directory, [old, new]) =
        (TempFolder::new("hasp-secrets-").unwrap(), [(); 2].map(|()| Certificates::new().unwrap()));
    let flags = ["trusted-ca-file", "cert-file", "key-file"];
    let install = |own: &Certificates| {
        for (flag, text) in flags.iter().zip([own.authority(), own.server(), own.key()]) {
            std::fs::write(directory.path().join(flag), text).unwrap();
        }
    };
    install(&old);
    let builder = crate::fixture::builder().tls(old.server(), old.key()).flag("client-cert-auth", "true");
    let builder =
        flags.iter().fold(builder, |builder, flag| builder.flag(flag, directory.path().join(flag).to_str().unwrap()));
    let cluster = builder.start().unwrap();
    let restart = async {
        install(&new);
        cluster.member(0).restart().unwrap();
    };
    let login =
        |own: &Certificates| Login::new().with_authority(own.authority()).with_certificate(own.server(), own.key());
    let urls = vec![cluster.member(0).tls_url().unwrap()];
    rotate(urls.clone(), login(&old), restart, login(&new)).await;

    let mixed = Secrets::new(login(&new).with_certificate(new.server(), old.key()));
    let error = Etcd::connect_with(&urls, patient().with_secrets(mixed.clone())).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
    assert!(error.to_string().contains("certificates that cannot be used"), "{error}");

    // A running client may read the new certificate before its key is written.
    let secrets = Secrets::new(login(&new));
    let holder = Etcd::connect_with(&urls, patient().with_secrets(secrets.clone())).await.unwrap();
    let held = acquire(&holder, &renewed_claim("b", secs(600))).await;
    secrets.replace(mixed.current());
    cluster.member(0).kill().unwrap();
    eventually("the mixed files are reported", async || {
        let error = renew(&holder, &held).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
        error.to_string().contains("certificates that cannot be used")
    })
    .await;
}

/// Otherwise the client would trust the system's CAs instead of the one that the program has named.
#[cfg(feature = "tls")]
#[tokio::test]
async fn certificates_never_silently_replace_the_options_for_tls() {
    use etcd_client::{Certificate, ConnectOptions, TlsOptions};

    let own = lock_testkit::Certificates::new().unwrap();
    let cluster = crate::fixture::builder().tls(own.server(), own.key()).start().unwrap();
    let tls = TlsOptions::new().ca_certificate(Certificate::from_pem(own.authority()));
    let connect = async |login| {
        let options = patient().with_client(ConnectOptions::new().with_tls(tls.clone()));
        Etcd::connect_with(cluster.member(0).tls_url(), options.with_secrets(Secrets::new(login))).await
    };
    connect(Login::new()).await.unwrap();
    let certificate = Login::new().with_certificate(own.server(), own.key());
    for login in [certificate, Login::new().with_authority(own.authority())] {
        let error = connect(login).await.unwrap_err();
        assert!(error.kind() == ErrorKind::InvalidInput && error.to_string().contains("would replace"), "{error}");
    }
}

#[tokio::test]
async fn wrong_or_unusable_secrets_fail_at_the_start() {
    let (cluster, root) = with_users().await;
    let options = |login| patient().with_secrets(Secrets::new(login));
    for (login, kind, message) in [
        (login("app", "hunter2"), ErrorKind::Rejected, "check user and password"),
        (Login::new().with_password("hunter2"), ErrorKind::InvalidInput, "set both"),
        (Login::new().with_certificate("", "hunter2"), ErrorKind::InvalidInput, "https://"),
    ] {
        for urls in [cluster.urls(), [cluster.urls(), cluster.urls()].concat()] {
            let error = Etcd::connect_with(urls, options(login.clone())).await.unwrap_err();
            assert!(error.kind() == kind && error.to_string().contains(message), "{error}");
            assert!(!format!("{error:?} {:?}", options(login.clone())).contains("hunter2"));
        }
    }
    let error = Etcd::from_client(root, options(login("app", "first"))).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
}

/// After `change`, the server refuses the `old` login. Only a reload finds the `new` one, and only after a holder and
/// a standby were refused.
#[allow(clippy::future_not_send, reason = "the test awaits it on its own thread")]
async fn rotate(urls: Vec<String>, old: Login, change: impl Future<Output = ()>, new: Login) {
    let source = Secrets::new(old);
    let connect = async |reads: Arc<AtomicUsize>| {
        let source = source.clone();
        let secrets = Secrets::new(source.current()).with_reload(move || {
            reads.fetch_add(1, Ordering::Relaxed);
            Ok(source.current())
        });
        Arc::new(Etcd::connect_with(&urls, patient().with_secrets(secrets)).await.unwrap())
    };
    let reads = Arc::new(AtomicUsize::new(0));
    let (holder, standby) = (connect(Arc::default()).await, locks(connect(Arc::clone(&reads)).await));
    let held = acquire(&holder, &renewed_claim("a", secs(600))).await;
    let lock = standby.lock("a").unwrap();
    let elected = tokio::spawn(async move { lock.elect(async |_| ()).await });
    eventually("the standby waits", async || holder.inspect(&held.claim.key).await.unwrap().waiters == Some(1)).await;

    change.await;
    for _ in 0..3 {
        let error = renew(&holder, &held).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    }
    eventually("the standby is refused", async || reads.load(Ordering::Relaxed) > 3 || elected.is_finished()).await;
    source.replace(new);
    answered(|| renew(&holder, &held)).await;
    assert!(!elected.is_finished() && !held.loss.as_ref().unwrap().is_fired());
    assert_eq!(answered(|| holder.release(&held)).await, Release::Released);
    soon(elected).await.unwrap().unwrap();
}

async fn with_users() -> (EtcdCluster, Client) {
    let cluster = one();
    let mut root = admin(&cluster).await;
    for user in ["root", "app", "next"] {
        root.user_add(user, "first", None).await.unwrap();
        root.user_grant_role(user, "root").await.unwrap();
    }
    root.auth_enable().await.unwrap();
    root.update_user(Some(("root".into(), "first".into()))).await.unwrap();
    (cluster, root)
}

fn login(user: &str, password: &str) -> Login {
    Login::new().with_user(user).with_password(password)
}
