//! Users and permissions, full servers, clients that the program provides, and runtimes that end.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::{Client, ConnectOptions, Permission, PermissionType, RoleRevokePermissionOptions};
use lock_core::backend::{Backend, Renew, Undone};
use lock_core::{Effect, ErrorKind, Mode, Release};
use lock_etcd::{Etcd, EtcdOptions};
use lock_testkit::support::{TEST_LIMIT, Waiter, acquire, block_until, fixed_claim, renewed_claim};

use crate::fixture::{admin, builder, etcd, keys, one, patient, revoke, secs};

/// The documented permissions are enough, and the error says which permission is missing.
#[tokio::test]
async fn a_user_with_permissions_on_the_prefix_can_lock() {
    let cluster = one();
    let mut root = admin(&cluster).await;
    root.user_add("root", "r", None).await.unwrap();
    root.user_grant_role("root", "root").await.unwrap();
    root.user_add("app", "secret", None).await.unwrap();
    root.role_add("locks").await.unwrap();
    let permission = Permission::new(PermissionType::Readwrite, "hasp/").with_prefix();
    root.role_grant_permission("locks", permission).await.unwrap();
    root.user_grant_role("app", "locks").await.unwrap();
    root.auth_enable().await.unwrap();

    let login = |user, password| ConnectOptions::new().with_user(user, password);
    let urls = || cluster.urls();
    let app = Arc::new(Etcd::connect_with(urls(), patient().with_client(login("app", "secret"))).await.unwrap());
    let held = acquire(&app, &renewed_claim("a", secs(30))).await;
    let waiter = Waiter::start(Arc::clone(&app), renewed_claim("a", secs(30))).await;
    app.renew(&[Renew::new(&held, held.ttl)]).await.remove(0).unwrap();
    assert_eq!(app.list("").await.unwrap().len(), 1);
    assert_eq!(app.release(&held).await.unwrap(), Release::Released);
    let held = waiter.granted().await;
    assert_eq!(app.force_release(&held.claim.key).await.unwrap(), Release::Released);
    let with_mode = |mode| renewed_claim("a", secs(30)).with_mode(mode);
    let reader = acquire(&app, &with_mode(Mode::Shared)).await;
    let waiter = Waiter::start(Arc::clone(&app), with_mode(Mode::permit(1).unwrap())).await;
    assert_eq!(app.force_release(&reader.claim.key).await.unwrap(), Release::Released);
    assert_eq!(app.release(&waiter.granted().await).await.unwrap(), Release::Released);
    app.close().await.unwrap();

    for (etcd, message) in [
        (Etcd::connect_with(urls(), patient().with_client(login("app", "wrong"))).await, "user and password"),
        (
            Etcd::connect_with(urls(), patient().with_prefix("other/").with_client(login("app", "secret"))).await,
            "grant readwrite",
        ),
        (Etcd::connect_with(urls(), patient()).await, "user and password"),
    ] {
        let error = etcd.expect_err("not allowed");
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
        assert!(error.to_string().contains(message), "{error}");
    }

    // The permission is revoked while the lock is held.
    let app = Etcd::connect_with(urls(), patient().with_client(login("app", "secret"))).await.unwrap();
    let held = acquire(&app, &renewed_claim("a", secs(30))).await;
    let root = Client::connect(urls(), Some(login("root", "r"))).await.unwrap();
    let all = RoleRevokePermissionOptions::new().with_prefix();
    root.auth_client().role_revoke_permission("locks", "hasp/", Some(all)).await.unwrap();
    let error = app.release(&held).await.expect_err("not allowed any more");
    assert_eq!(error.kind(), ErrorKind::Rejected, "{error}");
}

/// A signed token is valid for one state of the users, so a new user invalidates all tokens.
#[tokio::test]
async fn a_new_user_causes_no_loss() {
    let key_file = std::env::temp_dir().join(format!("hasp-token-{}", std::process::id()));
    std::fs::write(&key_file, "a key to sign tokens with").unwrap();
    let token = format!("jwt,priv-key={},sign-method=HS256,ttl=10m", key_file.display());
    let cluster = builder().flag("auth-token", &token).start().unwrap();
    let mut root = admin(&cluster).await;
    root.user_add("root", "r", None).await.unwrap();
    root.user_grant_role("root", "root").await.unwrap();
    root.auth_enable().await.unwrap();
    std::fs::remove_file(&key_file).unwrap();
    let login = || ConnectOptions::new().with_user("root", "r");
    let etcd = Arc::new(Etcd::connect_with(cluster.urls(), patient().with_client(login())).await.unwrap());
    let held = acquire(&etcd, &renewed_claim("a", secs(30))).await;
    let waiter = Waiter::start(Arc::clone(&etcd), renewed_claim("a", secs(30))).await;
    let root = Client::connect(cluster.urls(), Some(login())).await.unwrap();
    root.auth_client().user_add("another", "x", None).await.unwrap();
    etcd.renew(&[Renew::new(&held, held.ttl)]).await.remove(0).unwrap();
    assert_eq!(etcd.release(&held).await.unwrap(), Release::Released);
    let next = waiter.granted().await;
    assert_eq!(etcd.release(&next).await.unwrap(), Release::Released);
}

/// A full server refuses new locks with an error that says what to do. Held locks can still be renewed and released.
#[tokio::test]
async fn a_full_server_lets_locks_be_renewed_and_released() {
    let cluster = builder().flag("quota-backend-bytes", "2000000").start().unwrap();
    let etcd = etcd(&cluster).await;
    let held = acquire(&etcd, &renewed_claim("a", secs(30))).await;
    // The wait is dropped, as after a lost reply, and leaves its key behind.
    let gone = renewed_claim("a", secs(30));
    Waiter::start(Arc::clone(&etcd), gone.clone()).await.cancel();
    let admin = admin(&cluster).await;
    let mut kv = admin.kv_client();
    let mut number = 0;
    while kv.put(format!("fill-{number}"), vec![0; 100_000], None).await.is_ok() {
        number += 1;
    }
    let error = etcd.try_acquire(&renewed_claim("b", secs(30))).await.expect_err("the server is full");
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
    assert!(error.to_string().contains("quota"), "{error}");
    etcd.renew(&[Renew::new(&held, held.ttl)]).await.remove(0).unwrap();
    // There is no room for the tombstone, so `Locks` has to repeat the abandon.
    assert_eq!(etcd.abandon(&gone).await.unwrap(), Undone::MayStillLand);
    assert_eq!(keys(&admin, "hasp/a/").await.len(), 1, "only the holder's key");
    assert_eq!(etcd.release(&held).await.unwrap(), Release::Released);
    // A refused fixed claim leaves no lease behind.
    etcd.try_acquire(&fixed_claim("b", secs(30))).await.expect_err("the server is full");
    assert_eq!(admin.lease_client().leases().await.unwrap().leases().len(), 1, "only the session");
}

/// The key was to move to another session. That session is not needed any more and ends, which must not affect the
/// lock.
#[tokio::test]
async fn an_extension_that_a_full_server_refuses_causes_no_later_loss() {
    let cluster = builder().flag("quota-backend-bytes", "2000000").start().unwrap();
    let (etcd, admin) = (etcd(&cluster).await, admin(&cluster).await);
    let longer = acquire(&etcd, &renewed_claim("longer", secs(600))).await;
    let held = acquire(&etcd, &renewed_claim("a", secs(300))).await;
    let unused = keys(&admin, "hasp/longer/").await[0].1;
    let mut kv = admin.kv_client();
    while kv.put(fastrand::u64(..).to_string(), vec![0; 100_000], None).await.is_ok() {}
    etcd.renew(&[Renew::new(&held, longer.ttl)]).await.remove(0).expect_err("the server is full");
    assert_eq!(etcd.release(&longer).await.unwrap(), Release::Released);
    revoke(&admin, unused).await;
    // Time for a wrong report of a loss.
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(!held.loss.as_ref().unwrap().is_fired());
    etcd.renew(&[Renew::new(&held, held.ttl)]).await.remove(0).unwrap();
}

/// The watch on the leases starts again on the second runtime.
#[test]
fn a_loss_is_reported_on_a_second_runtime_too() {
    let cluster = one();
    let first = tokio::runtime::Runtime::new().unwrap();
    let etcd = first.block_on(etcd(&cluster));
    let held = first.block_on(acquire(&etcd, &renewed_claim("a", secs(60))));
    drop(first);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        etcd.renew(&[Renew::new(&held, held.ttl)]).await.remove(0).unwrap();
        let admin = admin(&cluster).await;
        revoke(&admin, keys(&admin, "hasp/a/").await[0].1).await;
        tokio::time::timeout(TEST_LIMIT, held.loss.as_ref().unwrap().fired())
            .await
            .expect("the watch reports the loss");
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_provided_client_goes_on_if_a_task_blocks_right_after_a_request() {
    let cluster = one();
    let etcd = Etcd::from_client(Client::connect(cluster.urls(), None).await.unwrap(), patient()).await.unwrap();
    let etcd = Arc::new(etcd);
    let blocked = tokio::spawn(async move {
        for _ in 0..10 {
            etcd.list("").await.unwrap();
            let (etcd, runtime) = (Arc::clone(&etcd), tokio::runtime::Handle::current());
            // From another thread, as the supervisor does it.
            let other = std::thread::spawn(move || runtime.spawn(async move { etcd.list("").await })).join().unwrap();
            block_until("the other request ends", || other.is_finished());
            other.await.unwrap().unwrap();
        }
    });
    blocked.await.unwrap();
}

#[tokio::test]
async fn a_provided_client_works_and_inspect_returns_the_label() {
    let cluster = one();
    let client = Client::connect(cluster.urls(), None).await.unwrap();
    let etcd = Etcd::from_client(client, patient()).await.unwrap();
    let claim = renewed_claim("a", secs(30)).with_label("host 7, pid 42");
    let held = acquire(&etcd, &claim).await;
    let seen = etcd.inspect(&claim.key).await.unwrap();
    assert_eq!(seen.label.as_deref(), Some("host 7, pid 42"));
    assert_eq!(seen.fencing_token, held.fencing_token);
    assert_eq!(seen.waiters, Some(0));
    assert!(seen.remaining.unwrap() <= Duration::from_secs(30));
    assert_eq!(etcd.release(&held).await.unwrap(), Release::Released);
}

#[tokio::test]
async fn unusable_options_are_refused() {
    let closed = lock_testkit::fault::WrongAddress::closed().unwrap();
    let none: [&str; 0] = [];
    let zero = EtcdOptions::new().with_request_limit(Duration::ZERO);
    let no_connect = EtcdOptions::new().with_connect_limit(Duration::ZERO);
    let control = EtcdOptions::new().with_prefix("a\nb");
    for (etcd, message) in [
        (Etcd::connect(none).await, "there is no endpoint"),
        (Etcd::connect_with([closed.to_string()], zero).await, "`request_limit` is zero"),
        (Etcd::connect_with([closed.to_string()], no_connect).await, "`connect_limit` is zero"),
        (Etcd::connect_with([closed.to_string()], control).await, "control character"),
    ] {
        let error = etcd.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
        assert!(error.to_string().contains(message), "{error}");
    }
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn tls_works_with_a_password_and_an_unknown_certificate_is_refused() {
    let certificates = lock_testkit::Certificates::new().unwrap();
    let cluster = crate::fixture::steady(3).tls(certificates.server(), certificates.key()).start().unwrap();
    let mut root = admin(&cluster).await;
    root.user_add("root", "r", None).await.unwrap();
    root.user_grant_role("root", "root").await.unwrap();
    root.auth_enable().await.unwrap();
    let urls: Vec<_> = cluster.members().iter().map(|member| member.tls_url().unwrap()).collect();
    let trusted = || {
        let authority = etcd_client::Certificate::from_pem(certificates.authority());
        let tls = etcd_client::TlsOptions::new().ca_certificate(authority);
        ConnectOptions::new().with_user("root", "r").with_tls(tls)
    };
    let client = Client::connect(&urls, Some(trusted())).await.unwrap();
    for etcd in [
        Etcd::connect_with(urls.clone(), patient().with_client(trusted())).await,
        Etcd::from_client(client, patient()).await,
    ] {
        let etcd = Arc::new(etcd.unwrap());
        let held = acquire(&etcd, &renewed_claim("a", secs(30))).await;
        let waiter = Waiter::start(Arc::clone(&etcd), renewed_claim("a", secs(30))).await;
        etcd.renew(&[Renew::new(&held, held.ttl)]).await.remove(0).unwrap();
        assert_eq!(etcd.release(&held).await.unwrap(), Release::Released);
        let held = waiter.granted().await;
        assert_eq!(etcd.release(&held).await.unwrap(), Release::Released);
    }

    // The system's certificates do not include this CA.
    let doubting = ConnectOptions::new().with_user("root", "r");
    let error = Etcd::connect_with(urls.clone(), patient().with_client(doubting)).await.expect_err("not trusted");
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
    assert!(error.to_string().contains("invalid peer certificate"), "{error}");

    // One untrusted server among the endpoints only costs a try.
    let foreign = lock_testkit::Certificates::new().unwrap();
    let stranger = builder().tls(foreign.server(), foreign.key()).start().unwrap();
    let urls = [vec![stranger.members()[0].tls_url().unwrap()], urls].concat();
    let etcd = Etcd::connect_with(urls, patient().with_client(trusted())).await.unwrap();
    assert!(etcd.try_acquire(&renewed_claim("a", secs(30))).await.unwrap().is_some());
}
