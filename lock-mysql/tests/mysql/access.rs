//! URLs, logins, permissions, TLS, and servers that close or refuse connections.

use futures_util::future::join_all;
use lock_core::ErrorKind::{InvalidInput, Rejected, Unavailable};
use lock_core::Release;
use lock_core::backend::Backend;
use lock_mysql::MySql;
use lock_mysql::sqlx::mysql::MySqlPoolOptions;
use lock_testkit::MySqlServer;
use lock_testkit::support::{acquire, eventually};

use crate::{assert_error, claim, connect, new_user, options, refusal, renew, value};

const SESSIONS: &str = "SELECT COUNT(*) FROM information_schema.processlist WHERE user = 'app'";

fn url_of_socket(server: &MySqlServer, login: &str) -> String {
    format!("mariadb://{login}@localhost/hasp?socket={}", server.socket().display())
}

#[tokio::test]
async fn a_wrong_url_or_option_is_refused_before_any_connection() {
    for (url, part) in [
        ("postgres://app:hunter2@127.0.0.1:1/shop", "unknown form"),
        ("mysql://app:1/hunter2@127.0.0.1:1/shop", "unknown form"),
        ("mysql://app:hunter2@127.0.0.1,127.0.0.2:1/shop", "one host"),
        ("mysql://app:hunter2@127.0.0.1:1", "no database"),
        ("mysql://app:hunter2@127.0.0.1:1/shop?ssl_mode=required", "unknown parameter"),
        ("mysql://app:hunter2@127.0.0.1:1/shop?ssl-mode=verify-full", "verify_identity"),
        ("mysql://app:hunter2@127.0.0.1:1/shop?ssl-mode=disabled&ssl-ca=a", "disables TLS"),
    ] {
        assert_error(&refusal(url).await, InvalidInput, part);
    }
    for prefix in ["", "1a", "Jobs", "a;b", &"a".repeat(33)] {
        let error = MySql::connect_with("mysql://127.0.0.1:1/shop", options().with_prefix(prefix)).await.unwrap_err();
        assert_error(&error, InvalidInput, "the prefix");
    }
}

/// On MySQL, the user has `caching_sha2_password`.
#[tokio::test]
async fn a_user_logs_in_with_a_password_and_needs_no_create_once_the_table_exists() {
    let server = MySqlServer::start().unwrap();
    let url = new_user(&server, "SELECT, INSERT, UPDATE, DELETE");
    let early = MySql::connect_with(&url, options()).await.unwrap();
    assert_error(&early.migrate().await.unwrap_err(), Rejected, "needs CREATE");
    join_all([server.url(), server.url(), server.url()].iter().map(|url| connect(url))).await;

    for url in [&url, &url_of_socket(&server, "root")] {
        let backend = connect(url).await;
        backend.migrate().await.unwrap();
        assert_eq!(backend.release(&acquire(&backend, &claim("a")).await).await.unwrap(), Release::Released);
    }
    assert_error(&refusal(&url.replace("hunter2", "hunter22")).await, Rejected, "check user and password");
    // For a user that does not exist, MySQL chooses a plugin at random.
    for number in 0..20 {
        let unknown = url.replace("app:", &format!("nobody{number}:"));
        assert_error(&refusal(&unknown).await, Rejected, "check user and password");
    }
    assert_error(&refusal(&url.replace("/hasp", "/other")).await, Rejected, "the name of the database");
}

/// Only MySQL has `offline_mode`, so the server raises its error in another way.
#[tokio::test]
async fn maintenance_is_an_outage() {
    let server = MySqlServer::start().unwrap();
    let backend = connect(&server.url()).await;
    let offline = "SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 3032";
    server.query(&format!("CREATE TRIGGER offline BEFORE INSERT ON hasp_lease FOR EACH ROW {offline}")).unwrap();
    assert_error(&backend.try_acquire(&claim("a")).await.unwrap_err(), Unavailable, "maintenance");
}

#[tokio::test]
async fn the_locks_of_a_pool_use_none_of_its_connections() {
    let server = MySqlServer::start().unwrap();
    let pool = MySqlPoolOptions::new().max_connections(1).connect(&server.url()).await.unwrap();
    let _transaction = pool.begin().await.unwrap();
    let backend = MySql::from_pool(&pool, options().with_prefix("jobs")).await.unwrap();
    backend.migrate().await.unwrap();
    acquire(&backend, &claim("a")).await;
    assert_eq!(value(&server, "SELECT name FROM jobs_lease"), "a");
}

#[tokio::test]
async fn a_connection_that_the_server_has_closed_for_idleness_costs_no_error() {
    let server = MySqlServer::start().unwrap();
    let grant = acquire(&connect(&server.url()).await, &claim("a")).await;
    let url = new_user(&server, "ALL");
    server.query("SET GLOBAL wait_timeout = 3").unwrap();
    let backend = connect(&url).await;
    eventually("the server closes the connection", async || value(&server, SESSIONS) == "0").await;
    assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
}

#[tokio::test]
async fn a_client_that_gets_no_more_connections_goes_on_with_the_one_that_it_has() {
    let server = MySqlServer::start().unwrap();
    let url = new_user(&server, "ALL");
    let backend = connect(&url).await;
    server.query("ALTER USER app WITH MAX_USER_CONNECTIONS 1").unwrap();
    // MariaDB counts only the connections that began with a limit.
    backend.close().await.unwrap();
    eventually("the client has logged out", async || value(&server, SESSIONS) == "0").await;
    let held = acquire(&backend, &claim("held")).await;

    let claims: Vec<_> = (0..50).map(|number| claim(&format!("key-{number}"))).collect();
    join_all(claims.iter().map(|claim| acquire(&backend, claim))).await;
    assert_error(&refusal(&url).await, Unavailable, "max_connections");

    // Another `Locks` with the same backend shuts down.
    backend.close().await.unwrap();
    assert_eq!(value(&server, SESSIONS), "1");
    renew(&backend, &held).await.unwrap();
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn tls_verifies_the_server_whenever_a_ca_is_given() {
    use lock_core::{Login, Secrets};
    use lock_testkit::{Certificates, TempFolder};

    let certificates = Certificates::new().unwrap();
    let stranger = Certificates::new().unwrap();
    let server = MySqlServer::builder().tls(certificates.server(), certificates.key()).start().unwrap();
    let url = new_user(&server, "ALL");
    server.query("SET GLOBAL require_secure_transport = ON").unwrap();
    let directory = TempFolder::new("hasp-mysql-").unwrap();
    let ca = directory.path().join("ca.pem");
    let with_ca = |mode| format!("{url}?ssl-mode={mode}&ssl-ca={}", ca.display());

    acquire(&connect(&url_of_socket(&server, "app:hunter2")).await, &claim("socket")).await;
    acquire(&connect(&url).await, &claim("default")).await;
    assert_eq!(refusal(&format!("{url}?ssl-mode=disabled")).await.kind(), Rejected);
    for mode in ["preferred", "required", "verify_ca", "verify_identity"] {
        std::fs::write(&ca, stranger.authority()).unwrap();
        assert_error(&refusal(&with_ca(mode)).await, Rejected, "invalid peer certificate");
        std::fs::write(&ca, certificates.authority()).unwrap();
        acquire(&connect(&with_ca(mode)).await, &claim(mode)).await;
    }

    let secrets = Secrets::new(Login::new().with_authority(stranger.authority()));
    let connect = || MySql::connect_with(&url, options().with_secrets(secrets.clone()));
    assert_error(&connect().await.unwrap_err(), Rejected, "invalid peer certificate");
    secrets.replace(Login::new().with_authority(certificates.authority()));
    acquire(&connect().await.unwrap(), &claim("secrets")).await;
}
