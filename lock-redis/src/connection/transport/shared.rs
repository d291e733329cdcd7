//! Holds the socket that is in use, and ends its subscriptions when it is lost or replaced.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use redis::{PushInfo, PushKind};

use crate::connection::liveness::Liveness;
use crate::connection::subscriptions::Subscriptions;

/// The socket in use, if there is one.
pub(crate) struct Shared<L> {
    link: Mutex<Option<Arc<L>>>,
    /// The subscriptions on this connection. They are notified when it is lost.
    subscriptions: Arc<Subscriptions>,
}

impl<L: AsRef<Arc<Liveness>>> Shared<L> {
    pub(crate) fn new(subscriptions: Arc<Subscriptions>) -> Self {
        Self { link: Mutex::new(None), subscriptions }
    }

    pub(crate) fn alive(&self) -> Option<Arc<L>> {
        alive(&self.lock())
    }

    /// Replaces `old` with `socket`. If another live socket has replaced `old` first, that one stays, because it may
    /// already have subscriptions.
    pub(crate) fn put(&self, link: L, old: &Weak<L>) {
        let mut current = self.lock();
        if alive(&current).is_none_or(|current| Arc::as_ptr(&current) == old.as_ptr()) {
            let replaced = current.replace(Arc::new(link));
            drop(current);
            if let Some(replaced) = replaced {
                self.discard(&replaced);
            }
        }
    }

    /// Stops using `link`, and notifies its subscriptions.
    pub(crate) fn discard(&self, link: &Arc<L>) {
        self.lock().take_if(|current| Arc::ptr_eq(current, link));
        let liveness = (**link).as_ref();
        if liveness.end() {
            self.subscriptions.lost(liveness);
        }
    }

    /// Makes the receiver for the pushes of a new connection.
    pub(crate) fn pushes(&self, liveness: &Arc<Liveness>) -> Pushes {
        Pushes { liveness: Arc::clone(liveness), subscriptions: Arc::clone(&self.subscriptions) }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Arc<L>>> {
        self.link.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn alive<L: AsRef<Arc<Liveness>>>(current: &Option<Arc<L>>) -> Option<Arc<L>> {
    current.as_ref().filter(|link| !(***link).as_ref().has_ended()).map(Arc::clone)
}

/// Receives the pushes of one connection. It is dropped when the connection or its runtime ends.
pub(crate) struct Pushes {
    liveness: Arc<Liveness>,
    subscriptions: Arc<Subscriptions>,
}

impl Pushes {
    pub(crate) fn take(&self, push: PushInfo) {
        if push.kind == PushKind::Disconnection {
            self.end();
        } else if !self.liveness.has_ended() {
            // A published message is no proof of life, because it can arrive although no request reaches the server.
            if !matches!(push.kind, PushKind::Message | PushKind::SMessage | PushKind::PMessage) {
                self.liveness.answered();
            }
            self.subscriptions.pushed(push);
        }
    }

    fn end(&self) {
        if self.liveness.end() {
            self.subscriptions.lost(&self.liveness);
        }
    }
}

impl Drop for Pushes {
    fn drop(&mut self) {
        self.end();
    }
}
