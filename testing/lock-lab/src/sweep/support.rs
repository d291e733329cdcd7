//! What the targets of all stores need.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use lock_core::Moment;
use lock_memory::Memory;
use lock_testkit::sweep::Target;

use crate::failure::Failure;
use crate::strategy::Strategy;
use crate::strategy::endpoint::Endpoint;

/// Starts the private servers for a strategy.
pub(super) type Start = fn(Strategy) -> Result<Arc<dyn Target>, Failure>;

pub(super) fn endpoint(at: &[SocketAddr], request_limit: Duration, url: impl Fn(SocketAddr) -> String) -> Endpoint {
    Endpoint { request_limit, ..Endpoint::new(at.iter().copied().map(url).collect(), &Memory::new()) }
}

/// Blocks until the servers have reached a state. They may answer with errors until then.
pub(super) fn until(what: &str, mut condition: impl FnMut() -> Result<bool, Failure>) -> Result<(), Failure> {
    let limit = Moment::now().saturating_add(Duration::from_secs(60));
    loop {
        match condition() {
            Ok(true) => return Ok(()),
            last if limit.remaining().is_zero() => return Err(format!("not within 60 s: {what} ({last:?})").into()),
            _ => sleep(Duration::from_millis(10)),
        }
    }
}
