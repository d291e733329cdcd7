//! The refusals of the proxies of Neon, Supabase and RDS.

use std::time::Duration;

use lock_core::Effect;
use lock_core::ErrorKind::{InvalidInput, Rejected, Unavailable};
use lock_core::backend::Backend as _;
use lock_testkit::fault::Proxy;
use lock_testkit::support::renewed_claim as claim;

use crate::fixture::{Fixture, lease_at, refusing};

#[tokio::test]
async fn a_proxy_that_refuses_a_login_that_has_worked_is_an_outage() {
    let fixture = Fixture::start().await;
    let no_options = "Feature not supported: RDS Proxy currently doesn’t support command-line options.";
    for (code, message, at_first, later, advice) in [
        ("XX000", "Couldn't connect to compute node", Unavailable, Unavailable, "check the logs"),
        ("XX000", "Max client connections reached", Unavailable, Unavailable, "use fewer connections"),
        ("XX000", "Tenant or user not found", Rejected, Unavailable, "check the host and the user"),
        ("XX000", "password authentication failed for user 'app'", Rejected, Unavailable, "check user and password"),
        ("0A000", no_options, InvalidInput, InvalidInput, "with_pooler(true)"),
    ] {
        let proxy = Proxy::start_opaque(fixture.server.addr()).unwrap();
        let url = fixture.server.url_at(proxy.addr()) + "?sslmode=disable";
        let running = lease_at(&url).await.unwrap();
        proxy.set_server(refusing(code, message, None).await);
        proxy.cut_connections();
        let error = lease_at(&url).await.unwrap_err();
        assert!(error.kind() == at_first && error.to_string().contains(advice), "{error}");
        let error = running.list("").await.unwrap_err();
        assert!(error.kind() == later && error.to_string().contains(message), "{error}");
    }
}

/// A proxy may lose its server after the commit.
#[tokio::test]
async fn an_internal_error_of_a_request_is_an_outage_with_an_unknown_effect() {
    let fixture = Fixture::start().await;
    let refuse = "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE internal_error; END';
        CREATE TRIGGER refuse BEFORE INSERT ON hasp_lease EXECUTE FUNCTION refuse()";
    fixture.server.query(refuse).unwrap();
    let error = fixture.lease().await.try_acquire(&claim("a", Duration::from_secs(300))).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (Unavailable, Effect::Unknown), "{error}");
}
