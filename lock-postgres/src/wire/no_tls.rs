//! Stands in for `tls.rs` without the feature `tls`.

use lock_core::Login;
pub(super) use tokio_postgres::NoTls as Connector;

use crate::address::hosts::Host;
use crate::address::security::Security;

pub(super) const fn connector(_: &Security, _: &Host, _: &Login) -> Result<Connector, String> {
    Ok(Connector)
}
