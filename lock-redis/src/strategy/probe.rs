//! Tests a strategy with a test lock before the first real one.

use std::time::Duration;

use futures_util::future::BoxFuture;
use lock_core::backend::{Backend, Claim, Grant, Renew};
use lock_core::{Effect, Error, Lease, LockKey, Moment, Owner, Result};

use crate::connection::Connection;
use crate::error::is_acceptable;
use crate::strategy::keys;

/// How the name of a test lock begins.
pub(crate) const NAME: &str = "hasp-probe-";

/// The ttl of a test lock. If it expired on a slow connection, its renewal and release would skip the commands under
/// test.
const TTL: Duration = Duration::from_secs(10);

/// Acquires, renews and releases a test lock. So a missing permission or command is reported now, and not while a lock
/// is held. Afterwards the server has the scripts.
///
/// `is_prefixed`: the keys of all locks have the same prefix as the key of the test lock.
pub(crate) fn run(backend: &dyn Backend, claim: Claim, is_prefixed: bool) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        let tolerate = |error| tolerate(error, is_prefixed);
        let grant = match backend.try_acquire(&claim).await {
            Ok(grant) => grant,
            Err(error) => {
                tolerate(error)?;
                None
            }
        };
        let grant = grant.unwrap_or_else(|| Grant::new(claim, Moment::now(), TTL));
        for renewed in backend.renew(&[Renew::new(&grant, TTL)]).await {
            renewed.map(drop).or_else(tolerate)?;
        }
        backend.release(&grant).await.map(drop).or_else(tolerate)
    })
}

/// A claim for a new test lock, whose key begins with `prefix`.
pub(crate) fn claim(connection: &Connection, prefix: &str) -> Claim {
    connection.choose_for_test(|_| random_claim(), |claim| keys::joined(&[prefix, claim.key.as_str()]))
}

fn random_claim() -> Claim {
    let mut name = NAME.to_owned();
    let owner = Owner::random();
    keys::push_hex(&mut name, owner.bits());
    let key = LockKey::new(&name).expect("the name of the test lock is valid");
    Claim::new(key, owner, Lease::fixed(TTL))
}

/// Ignores the error of a test lock if real locks may still work.
pub(crate) fn tolerate(error: Error, is_prefixed: bool) -> Result<()> {
    if is_acceptable(&error, is_prefixed) { Ok(()) } else { Err(error.with_effect(Effect::None)) }
}
