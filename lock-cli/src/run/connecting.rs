//! The first connection of `hasp run`, and `--wait-for-store`.

use std::sync::Arc;
use std::time::Duration;

use lock_core::Moment;
use lock_core::backend::Backend;
use lock_core::cli::NO_DANGER;
use tokio::time::{sleep, timeout};

use super::Options;
use crate::failure::Failure;
use crate::store::Store;

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

/// Returns the connection, and how long `--wait-for-store` has waited for it. That is zero if the first attempt
/// succeeds, which always gets the whole connect timeout. Cancel safe.
pub(super) async fn connect(store: &mut Store, options: &Options) -> Result<(Arc<dyn Backend>, Duration), Failure> {
    let start = Moment::now();
    let max_wait = options.acquire.max_wait().into_iter().chain(options.once.max_delay()).min();
    let end = start.saturating_add(max_wait.unwrap_or(Duration::MAX));
    let mut failure = match store.connect().await {
        Ok(backend) => return Ok((backend, Duration::ZERO)),
        Err(failure) => failure,
    };
    while options.wait_for_store && failure.is_temporary() && end.remaining() > PAUSE {
        tracing::warn!(name: NO_DANGER, "{failure}; trying again");
        sleep(PAUSE).await;
        failure = match timeout(end.remaining(), store.connect()).await {
            Ok(Ok(backend)) => return Ok((backend, Moment::now().saturating_duration_since(start))),
            Ok(Err(next)) => next,
            Err(_elapsed) => break,
        };
    }
    Err(failure)
}
