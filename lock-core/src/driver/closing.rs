//! The single call of the backend's `close`. All callers of `shutdown` share it with the keeper, which finishes the
//! call if they are cancelled.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::Shared;

use super::BoxFuture;
use super::call::panic_message;
use crate::backend::Backend;
use crate::{Effect, Error, ErrorKind, Result};

pub(super) type CloseCall = Shared<BoxFuture<Result<()>>>;

pub(super) struct Closing {
    call: CloseCall,
    keeper_has_it: bool,
}

impl Closing {
    pub(super) fn new(backend: Arc<dyn Backend>) -> Self {
        let call: BoxFuture<_> = Box::pin(async move {
            let closed = AssertUnwindSafe(async { backend.close().await }).catch_unwind().await;
            closed.unwrap_or_else(|panic| {
                let message = format!(
                    "the backend panicked: {}; locks that are left in the store expire with their leases",
                    panic_message(&*panic)
                );
                Err(Error::new(ErrorKind::Backend, Effect::Unknown, backend.name(), "shutdown", message))
            })
        });
        Self { call: call.shared(), keeper_has_it: false }
    }

    pub(super) fn call(&self) -> CloseCall {
        self.call.clone()
    }

    /// Returns the call only the first time.
    pub(super) fn take_for_keeper(&mut self) -> Option<CloseCall> {
        (!std::mem::replace(&mut self.keeper_has_it, true)).then(|| self.call())
    }
}
