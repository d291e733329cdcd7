//! A server that translates its messages. A machine may have no other locale, so a mock sends the refusals.

use std::time::Duration;

use lock_core::ErrorKind::{InvalidInput, Rejected, Unavailable};
use lock_core::backend::Backend as _;
use lock_postgres::Lease;
use lock_testkit::support::renewed_claim as claim;

use crate::fixture::{Fixture, lease_at, patient, refusing};

const LONG: Duration = Duration::from_secs(300);

#[tokio::test]
async fn a_host_that_accepts_no_logins_may_have_holders_unless_it_certainly_has_no_sessions() {
    let primary = Fixture::start().await.server;
    for (code, message, file, may_have_holders) in [
        ("57P03", "das Datenbanksystem fährt herunter", "postmaster.c", true),
        ("55000", "Datenbank »hasp« akzeptiert gegenwärtig keine Verbindungen", "postinit.c", true),
        ("57P03", "the database system is starting up", "postmaster.c", false),
        ("57P03", "the database system is not accepting connections", "postmaster.c", false),
    ] {
        let other = refusing(code, message, Some(file)).await;
        let both = format!("postgres://hasp@{},{other}/hasp?sslmode=disable", primary.addr());
        let error = Lease::connect_with(&both, patient().with_request_limit(LONG)).await.err();
        let is_suspected = error.map(|error| error.to_string().contains("may be a former primary"));
        assert_eq!(is_suspected, may_have_holders.then_some(true), "{message}");
    }
}

#[tokio::test]
async fn the_kind_of_an_error_does_not_depend_on_its_language() {
    for (code, file, kind, advice) in [
        ("0A000", "plancat.c", Unavailable, "connect to the primary"),
        ("55000", "postinit.c", Unavailable, "ALLOW_CONNECTIONS"),
        ("42704", "guc.c", InvalidInput, "correct the `options`"),
        ("22023", "guc.c", InvalidInput, "correct the `options`"),
        ("42501", "postinit.c", Rejected, "CONNECT"),
        ("08P01", "pqformat.c", InvalidInput, "zero bytes"),
    ] {
        let server = refusing(code, "ошибка", Some(file)).await;
        let error = lease_at(&format!("postgres://hasp@{server}/hasp?sslmode=disable")).await.unwrap_err();
        assert!(error.kind() == kind && error.to_string().contains(advice), "{error}");
    }
}

#[tokio::test]
async fn a_limit_of_the_server_is_temporary_in_every_language() {
    let fixture = Fixture::start().await;
    let refuse = "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql
        AS $$ BEGIN RAISE 'Datenbank nimmt keine Befehle an' USING ERRCODE = '54000'; END $$;
        CREATE TRIGGER refuse BEFORE INSERT ON hasp_lease EXECUTE FUNCTION refuse()";
    fixture.server.query(refuse).unwrap();
    let error = fixture.lease().await.try_acquire(&claim("a", LONG)).await.unwrap_err();
    assert!(error.kind() == Rejected && error.is_temporary(), "{error}");
}
