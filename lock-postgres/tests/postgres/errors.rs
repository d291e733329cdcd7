//! Each refusal of the server says what to do.

use std::time::Duration;

use lock_core::ErrorKind::{InvalidInput, Rejected, Unavailable};
use lock_core::backend::Backend as _;
use lock_core::{Effect, Error, ErrorKind, Mode};
use lock_postgres::{Advisory, Lease};
use lock_testkit::fault::WrongAddress;
use lock_testkit::support::renewed_claim as claim;

use crate::fixture::{Fixture, lease_at, patient};

const LONG: Duration = Duration::from_secs(300);

fn assert_says(error: &Error, kind: ErrorKind, message: &str) {
    assert_eq!((error.kind(), error.effect()), (kind, Effect::None), "{error}");
    assert!(error.to_string().contains(message), "{error}");
}

#[tokio::test]
async fn a_wrong_address_is_an_error_of_the_constructor() {
    let fixture = Fixture::start().await;
    let (url, addr) = (fixture.server.url(), fixture.server.addr());
    fixture.server.query("CREATE ROLE someone").unwrap();
    fixture.server.query("CREATE DATABASE closed ALLOW_CONNECTIONS false").unwrap();
    let nobody = WrongAddress::closed().unwrap();
    for (url, kind, message) in [
        ("redis://127.0.0.1".to_owned(), InvalidInput, "use one such as postgres://"),
        ("postgres://host:port/hasp".to_owned(), InvalidInput, "use a URL such as postgres://"),
        (format!("postgres://hasp@{}/hasp", nobody.addr()), Unavailable, "check that the server is up"),
        // The resolver refuses an empty label itself, so the test waits for no name server.
        ("postgres://hasp@no..host.invalid/hasp".to_owned(), Unavailable, "check the spelling of the host"),
        (format!("postgres://hasp@{addr}/other"), Rejected, "check the name of the database"),
        (format!("postgres://hasp@{addr}/closed"), Unavailable, "try again later"),
        (format!("{url}?options=-c%20unknown=1"), InvalidInput, "correct the `options`"),
        (format!("postgres://someone@{addr}/hasp"), Rejected, "check user and password"),
        (format!("postgres://nobody@{addr}/hasp"), Rejected, "check user and password"),
    ] {
        assert_says(&lease_at(&url).await.unwrap_err(), kind, message);
        assert_says(&Advisory::connect(&url).await.unwrap_err(), kind, message);
    }
    for options in [
        patient().with_prefix("no prefix"),
        patient().with_connections(0),
        patient().with_request_limit(Duration::ZERO),
        patient().with_connect_limit(Duration::ZERO),
        patient().with_retention(Duration::from_secs(59)),
        patient().with_retention(Duration::MAX),
    ] {
        assert_says(&Lease::connect_with(&url, options).await.unwrap_err(), InvalidInput, "");
    }
}

#[tokio::test]
async fn missing_tables_and_permissions_are_named() {
    let server = Fixture::empty().server;
    let lease = lease_at(&server.url()).await.unwrap();
    let missing = lease.try_acquire(&claim("a", LONG)).await.unwrap_err();
    assert_says(&missing, Rejected, "create or update the tables and functions with `Lease::migrate`");
    lease.migrate().await.unwrap();
    lease.try_acquire(&claim("a", LONG)).await.unwrap().expect("the lock is free");

    server.query("CREATE ROLE someone LOGIN").unwrap();
    // Before PostgreSQL 15, every user had this permission.
    server.query("REVOKE CREATE ON SCHEMA public FROM PUBLIC").unwrap();
    let theirs = lease_at(&format!("postgres://someone@{}/hasp", server.addr())).await.unwrap();
    theirs.migrate().await.expect("there is nothing to do");
    server.query("ALTER FUNCTION hasp_renew RESET search_path").unwrap();
    assert_says(&theirs.migrate().await.unwrap_err(), Rejected, "grant the user this permission");
    let refused = theirs.try_acquire(&claim("b", LONG)).await.unwrap_err();
    assert_says(&refused, Rejected, "permission denied for table hasp_");
    server.query("GRANT CREATE ON SCHEMA public TO someone").unwrap();
    let not_owned = theirs.migrate().await.unwrap_err();
    assert_says(&not_owned, Rejected, "run `Lease::migrate` as the user that created the tables");
    lease.migrate().await.unwrap();
    theirs.migrate().await.expect("there is nothing to do");
    // As the docs say.
    server.query("GRANT SELECT, INSERT, UPDATE, DELETE ON hasp_lease, hasp_waiter TO someone").unwrap();
    let held = theirs.try_acquire(&claim("b", LONG)).await.unwrap().expect("the lock is free");
    theirs.release(&held).await.unwrap();
}

#[tokio::test]
async fn a_server_that_accepts_no_writes_or_connections_is_unavailable() {
    let fixture = Fixture::own().await;
    let lease = fixture.lease().await;
    fixture.server.query("ALTER ROLE hasp SET default_transaction_read_only = on").unwrap();
    let read_only = fixture.lease().await.try_acquire(&claim("a", LONG)).await.unwrap_err();
    assert_says(&read_only, Unavailable, "connect to the primary");
    let connected_meanwhile = fixture.lease().await;
    connected_meanwhile.list("").await.unwrap();
    fixture.server.query("BEGIN READ WRITE; ALTER ROLE hasp RESET ALL; COMMIT").unwrap();
    connected_meanwhile.try_acquire(&claim("b", LONG)).await.unwrap().expect("the lock is free");

    fixture.server.query("CREATE ROLE someone LOGIN CONNECTION LIMIT 0").unwrap();
    let url = format!("postgres://someone@{}/hasp", fixture.server.addr());
    assert_says(&lease_at(&url).await.unwrap_err(), Unavailable, "use fewer connections");
    lease.try_acquire(&claim("a", LONG)).await.unwrap().expect("the lock is free");
}

#[tokio::test]
async fn no_error_and_no_description_shows_the_password() {
    let fixture = Fixture::start().await;
    let url = format!("postgres://hasp:secret-word@{}/hasp", fixture.server.addr());
    let described = [
        format!("{:?}", lease_at(&url).await.unwrap()),
        format!("{:?}", Advisory::connect(&url).await.unwrap()),
        format!("{:?}", lease_at(&url.replace("/hasp", "/other")).await.unwrap_err()),
        format!("{:?}", lease_at(&url.replace("postgres://", "postgres//")).await.unwrap_err()),
    ];
    for text in described {
        assert!(!text.contains("secret-word"), "{text}");
    }
}

#[tokio::test]
async fn only_the_refusal_of_a_full_server_is_temporary() {
    let fixture = Fixture::start().await;
    let lease = fixture.lease().await;
    for (code, message, is_temporary) in [
        ("53100", "could not extend file", true),
        ("53200", "out of shared memory", true),
        ("54000", "database is not accepting commands to avoid wraparound data loss", true),
        ("54000", "too many notifications in the NOTIFY queue", true),
        ("42501", "permission denied", false),
    ] {
        let refuse = format!(
            "CREATE OR REPLACE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql
             AS $$ BEGIN RAISE '{message}' USING ERRCODE = '{code}'; END $$;
             CREATE OR REPLACE TRIGGER refuse BEFORE INSERT ON hasp_lease EXECUTE FUNCTION refuse()"
        );
        fixture.server.query(&refuse).unwrap();
        for mode in [Mode::Exclusive, Mode::Shared] {
            let error = lease.try_acquire(&claim("a", LONG).with_mode(mode)).await.unwrap_err();
            assert_says(&error, Rejected, message);
            assert_eq!(error.is_temporary(), is_temporary, "{error}");
        }
    }
}
