//! Logins from `Secrets`.

use lock_core::backend::Backend;
use lock_core::{ErrorKind, Login, Secrets};
use lock_redis::Connection;
use lock_testkit::RedisServer;
use lock_testkit::support::{eventually, fixed_claim, soon};

use crate::credentials::{sessions, set_user, token, until_all_are};
use crate::fixture::{LONG, long_limit};
use crate::relay::after_outages;

fn login(user: &str) -> Login {
    Login::new().with_user(user).with_password(format!("of-{user}"))
}

/// Until then, each error must be an outage.
async fn until_refused(backend: &dyn Backend) {
    eventually("the login is refused", async || {
        let error = backend.try_acquire(&fixed_claim("a", LONG)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
        error.to_string().contains("`Secrets`")
    })
    .await;
}

#[tokio::test]
async fn an_open_connection_changes_its_user_as_soon_as_the_server_has_it() {
    let server = RedisServer::start().unwrap();
    set_user(&server, "old", "of-old");
    let secrets = Secrets::new(login("old"));
    let _open = Connection::connect_with(&server.url(), long_limit().with_secrets(secrets.clone())).await.unwrap();
    let id = sessions(&server).remove(0).0;
    secrets.replace(login("new"));
    eventually("it is refused", async || !server.command::<Vec<redis::Value>>(&["ACL", "LOG"]).unwrap().is_empty())
        .await;
    set_user(&server, "new", "of-new");
    until_all_are(&server, "new").await;
    assert_eq!(sessions(&server), [(id, "new".to_owned())]);
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn each_login_checks_the_server_with_the_current_ca() {
    use lock_core::backend::WakeUp;
    use lock_testkit::Certificates;
    use redis::{Client, TlsCertificates};

    let (own, other) = (Certificates::new().unwrap(), Certificates::new().unwrap());
    let server = RedisServer::builder().tls(own.server(), own.key()).start().unwrap();
    set_user(&server, "app", "of-app");
    let (url, right) = (server.tls_url().unwrap(), login("app").with_authority(own.authority()));
    let secrets = Secrets::new(right.clone());
    let options = long_limit().with_secrets(secrets.clone());
    let pooled = Connection::from_pool(crate::fixture::pool(&server.url()), options.clone()).await.unwrap();
    let subscriber = token(pooled.with_pubsub(Client::open(&*url).unwrap())).await;
    assert_ne!(subscriber.guarantees().wake_up, WakeUp::Poll);

    let backend = token(Connection::connect_with(&url, options.clone()).await.unwrap()).await;
    for (ca, at_start) in [(other.authority(), ErrorKind::Rejected), ("", ErrorKind::InvalidInput)] {
        secrets.replace(right.clone().with_authority(ca));
        server.command::<u64>(&["CLIENT", "KILL", "USER", "app"]).unwrap();
        until_refused(&*backend).await;
        assert_eq!(Connection::connect_with(&url, options.clone()).await.unwrap_err().kind(), at_start);
    }
    secrets.replace(right);
    soon(after_outages(async || backend.list("").await)).await;

    // A fixed CA never gives way to those of the system.
    secrets.replace(login("app").with_certificate(own.server(), own.key()));
    let fixed = TlsCertificates { client_tls: None, root_cert: Some(own.authority().into()) };
    Connection::connect_with(&url, options.clone().with_certificates(fixed.clone())).await.unwrap();
    let refused = Connection::from_client(Client::build_with_tls(url, fixed).unwrap(), options).await;
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::InvalidInput);
}
