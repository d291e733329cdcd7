//! How do I change the store's password without losing my locks?
//!
//! Connect with `Secrets`, and replace the login in them. The new login may arrive a little late: a login that has
//! worked and is then refused counts as an outage. The same works for Redis, etcd, ZooKeeper and MySQL.

use std::time::Duration;

use lock_any::{Connector, Login, Secrets};
use lock_testkit::PostgresServer;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let server = PostgresServer::builder().password("admin").start()?;
    server.query("CREATE ROLE app LOGIN PASSWORD 'first'; GRANT CREATE ON SCHEMA public TO app")?;

    let secrets = Secrets::new(Login::new().with_user("app").with_password("first"));
    let url = format!("postgres://{}/hasp", server.addr());
    let connector = Connector::new(url).with_secrets(secrets.clone());
    connector.migrate().await?; // only for a new database
    let locks = connector.connect().await?;
    let guard = locks.lock("orders/42")?.acquire().await?;

    server.query("ALTER ROLE app PASSWORD 'second'")?;
    server.query("SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = 'app'")?;
    let refused = locks.lock("orders/43")?.try_acquire().await.expect_err("the password is outdated");
    assert!(refused.is_temporary());
    println!("the server has a new password: {refused}");

    secrets.replace(secrets.current().with_password("second"));
    locks.lock("orders/43")?.acquire().await?.release().await?;
    guard.extend(Duration::from_secs(60)).await?;
    println!("now we have it too, and the lock is still ours");
    guard.release().await?;
    Ok(())
}
