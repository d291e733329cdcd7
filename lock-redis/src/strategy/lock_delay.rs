//! Keeps a grant from its holder during the lock delay, which `connection/transport/durability.rs` explains.
//!
//! The request is not delayed, because it may be the first to reach a server that has restarted. So the claim has the
//! lock in the store while it waits, and keeps other clients out.

use futures_util::future::{BoxFuture, OptionFuture};
use lock_core::backend::{Backend, DoubtSignal, Grant, Renew, Stop};
use lock_core::{Effect, Error, ErrorKind, Moment, Result};
use tokio::time::sleep;

use crate::connection::Connection;
use crate::error::explain;
use crate::strategy::{keys, probe};

/// Decides when the grants of one strategy may be used.
pub(crate) struct Admission {
    connection: Connection,
    doubt: DoubtSignal,
    /// How the keys of the locks begin.
    prefix: String,
}

impl Admission {
    /// Waits for the lock delay. Returns `None` over a manager or a pool, which learn of no loss of data.
    pub(crate) async fn new(connection: &Connection, prefix: &str) -> Option<Self> {
        let doubt = connection.doubt_signal()?.clone();
        let key = connection.choose_for_test(|number| format!("{prefix}{}{number}", probe::NAME), String::clone);
        if let Ok(Some(end)) = connection.lock_delay(&key).await {
            tracing::debug!("Redis has just started or lost its data; waiting for former holders to stop");
            sleep(end.remaining()).await;
        }
        Some(Self { connection: connection.clone(), doubt, prefix: prefix.to_owned() })
    }

    /// Returns the grant with its doubt signal, when the lock delay is over. Releases it if its server may evict it.
    pub(crate) async fn admit(
        &self,
        backend: &dyn Backend,
        grant: Grant,
        stop: Option<&Stop>,
    ) -> Result<Option<Grant>> {
        let grant = grant.with_doubt_signal(&self.doubt);
        let slot = || keys::slot(&keys::joined(&[&self.prefix, grant.claim.key.as_str()]));
        match self.connection.transport().lock_delay(self.connection.options(), slot).await {
            Ok(None) => Ok(Some(grant)),
            Ok(Some(end)) => wait_out_lock_delay(backend, grant, end, stop).await,
            Err(_) if grant.claim.is_after_work => Ok(Some(grant)),
            Err(failure) => {
                let effect = if backend.release(&grant).await.is_ok() { Effect::None } else { Effect::Unknown };
                let refusal = explain(&failure, backend.name(), "acquire").with_key(&grant.claim.key);
                Err(refusal.with_effect(effect))
            }
        }
    }
}

/// Returns `grant` at `end`, after a renewal, or releases it if `stop` fires before. It is meant only for the
/// strategies of this crate and of `lock-redlock`.
///
/// The last renewal shows that the lock has survived the whole wait. So a later sign of a loss needs no further delay.
#[doc(hidden)]
pub fn wait_out_lock_delay<'a>(
    backend: &'a dyn Backend,
    grant: Grant,
    end: Moment,
    stop: Option<&'a Stop>,
) -> BoxFuture<'a, Result<Option<Grant>>> {
    Box::pin(async move {
        stop.inspect(|stop| stop.report_lock_delay(true));
        let outcome = keep_until(backend, grant, end, stop).await;
        stop.inspect(|stop| stop.report_lock_delay(false));
        outcome.map_err(after_grant)
    })
}

async fn keep_until(
    backend: &dyn Backend,
    mut grant: Grant,
    end: Moment,
    stop: Option<&Stop>,
) -> Result<Option<Grant>> {
    loop {
        let is_last = end.remaining() <= grant.ttl / 3;
        tokio::select! {
            biased;
            Some(()) = OptionFuture::from(stop.map(Stop::fired)) => return backend.release(&grant).await.map(|_| None),
            () = sleep(end.remaining().min(grant.ttl / 3)) => {}
        }
        let renewal = backend.renew(&[Renew::new(&grant, grant.ttl)]).await.pop();
        grant.sent_at = renewal.expect("each renewal has a result")?.sent_at;
        if is_last {
            return Ok(Some(grant));
        }
    }
}

/// Turns an error of a request about the grant into one of its acquisition.
fn after_grant(error: Error) -> Error {
    if error.kind() != ErrorKind::Lost {
        return error.with_effect(Effect::Unknown);
    }
    let message = "the lock was lost again while it waited for the lock delay after a loss of data";
    let lost = Error::new(ErrorKind::Unavailable, Effect::Unknown, error.backend(), "acquire", message);
    error.key().into_iter().fold(lost.with_advice("try again"), Error::with_key)
}
