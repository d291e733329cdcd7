//! Holds the socket that is in use, and ends its subscriptions when it is lost or replaced.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use redis::{PushInfo, PushKind};

use crate::connection::liveness::Liveness;
use crate::connection::subscriptions::Subscriptions;

/// The socket in use, if there is one.
pub(crate) struct CurrentSocket<S> {
    socket: Mutex<Option<Arc<S>>>,
    /// The subscriptions on this connection. They are notified when it is lost.
    subscriptions: Arc<Subscriptions>,
}

impl<S: AsRef<Arc<Liveness>>> CurrentSocket<S> {
    pub(crate) fn new(subscriptions: Arc<Subscriptions>) -> Self {
        Self { socket: Mutex::new(None), subscriptions }
    }

    pub(crate) fn alive(&self) -> Option<Arc<S>> {
        alive(&self.lock())
    }

    /// Replaces `old` with `socket`. If another live socket has replaced `old` first, that one stays, because it may
    /// already have subscriptions.
    pub(crate) fn put(&self, socket: S, old: &Weak<S>) {
        let mut current = self.lock();
        if alive(&current).is_none_or(|current| Arc::as_ptr(&current) == old.as_ptr()) {
            let replaced = current.replace(Arc::new(socket));
            drop(current);
            if let Some(replaced) = replaced {
                self.discard(&replaced);
            }
        }
    }

    /// Stops using `socket`, and notifies its subscriptions.
    pub(crate) fn discard(&self, socket: &Arc<S>) {
        self.lock().take_if(|current| Arc::ptr_eq(current, socket));
        let liveness = (**socket).as_ref();
        if liveness.end() {
            self.subscriptions.lost(liveness);
        }
    }

    /// Makes the receiver for the pushes of a new connection.
    pub(crate) fn pushes(&self, liveness: &Arc<Liveness>) -> Pushes {
        Pushes { liveness: Arc::clone(liveness), subscriptions: Arc::clone(&self.subscriptions) }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Arc<S>>> {
        self.socket.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn alive<S: AsRef<Arc<Liveness>>>(current: &Option<Arc<S>>) -> Option<Arc<S>> {
    current.as_ref().filter(|socket| !(***socket).as_ref().has_ended()).map(Arc::clone)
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
