//! Passwords and roles that change while locks are held.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::{Backend as _, Grant, Renew};
use lock_core::{ErrorKind, Login, Secrets};
use lock_postgres::Lease;
use lock_testkit::support::{acquire, renewed_claim as claim};
use lock_testkit::{PostgresServer, TempFolder};
use sqlx::PgPool;

use crate::fixture::{Fixture, lease_at, patient};

const LONG: Duration = Duration::from_secs(300);

async fn renew(lease: &Lease, held: &Grant) -> Result<(), ErrorKind> {
    lease.renew(&[Renew::new(held, LONG)]).await.remove(0).map(drop).map_err(|error| error.kind())
}

#[tokio::test]
async fn a_password_that_arrives_late_is_an_outage_but_a_wrong_one_at_the_start_is_not() {
    let fixture = Fixture::over(PostgresServer::builder().password("admin").start().unwrap()).await;
    fixture.add_user("app");
    let (url, directory) =
        (format!("postgres://app@{}/hasp", fixture.server.addr()), TempFolder::new("hasp-").unwrap());
    let (secrets, pool) = (Secrets::new(Login::new()), PgPool::connect_lazy(&url).unwrap());
    let file = directory.path().join("passwords");
    let rotate = |password| {
        fixture.server.query(&format!("ALTER ROLE app PASSWORD '{password}'")).unwrap();
        fixture.value("SELECT pg_terminate_backend(pid, 50000) FROM pg_stat_activity WHERE usename = 'app'");
    };
    let learn = |password| {
        secrets.replace(Login::new().with_password(password));
        pool.set_connect_options((*pool.connect_options()).clone().password(password));
        fs::write(&file, format!("*:*:*:app:{password}")).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    };
    for way in ["secrets", "pool", "file"] {
        let connect = async || match way {
            "secrets" => Lease::connect_with(&url, patient().with_secrets(secrets.clone())).await,
            "pool" => Lease::from_pool(&pool, patient()).await,
            _ => lease_at(&format!("{url}?passfile={}", file.display())).await,
        };
        rotate("first");
        learn("wrong");
        assert_eq!(connect().await.unwrap_err().kind(), ErrorKind::Rejected, "{way}");
        learn("first");
        let lease = connect().await.unwrap();
        let held = acquire(&lease, &claim(way, LONG)).await;
        rotate("second");
        assert_eq!(renew(&lease, &held).await, Err(ErrorKind::Unavailable), "{way}");
        learn("second");
        assert_eq!(renew(&lease, &held).await, Ok(()), "{way}");
    }
}

#[tokio::test]
async fn a_role_may_be_dropped_while_its_connections_stay_open() {
    let fixture = Fixture::start().await;
    fixture.add_user("next");
    for (has_pool, is_late) in [(false, false), (false, true), (true, false), (true, true)] {
        fixture.add_user("former");
        let url = fixture.server.url_as("former");
        let (secrets, pool) = (Secrets::new(Login::new()), PgPool::connect_lazy(&url).unwrap());
        let lease = match has_pool {
            true => Lease::from_pool(&pool, patient()).await.unwrap(),
            false => Lease::connect_with(&url, patient().with_secrets(secrets.clone())).await.unwrap(),
        };
        let held = acquire(&lease, &claim("a", LONG)).await;
        let requests = || join_all((0..20).map(|_| lease.inspect(&held.claim.key)));
        requests().await;

        fixture.server.query("DROP OWNED BY former").unwrap();
        assert_eq!(renew(&lease, &held).await, Err(ErrorKind::Rejected), "a missing permission is no outage");
        if is_late {
            fixture.server.query("DROP ROLE former").unwrap();
            assert_eq!(renew(&lease, &held).await, Err(ErrorKind::Unavailable));
        }
        secrets.replace(Login::new().with_user("next"));
        pool.set_connect_options((*pool.connect_options()).clone().username("next"));
        assert_eq!(renew(&lease, &held).await, Ok(()));
        assert!(requests().await.into_iter().all(|found| found.unwrap().held));
        lease.release(&held).await.unwrap();
        fixture.server.query("DROP ROLE IF EXISTS former").unwrap();
    }
}
