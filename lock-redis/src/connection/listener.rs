use std::fmt;

use lock_core::Moment;
use lock_core::backend::wait::WakeSource;

use crate::connection::Connection;
use crate::connection::subscriptions::Subscription;

/// A waiter's subscription to a channel. It ends when this is dropped.
pub struct Listener {
    subscription: Subscription,
    connection: Connection,
    /// The number of releases before this listener was created. It is subtracted, so that the counts of listeners on
    /// several servers can be compared.
    earlier_releases: u64,
}

impl Listener {
    pub(super) fn new(subscription: Subscription, connection: Connection) -> Self {
        let listener = Self { earlier_releases: subscription.releases(), subscription, connection };
        listener.ensure_worker();
        listener
    }

    /// Restarts the worker of the subscriptions if its runtime has ended. This runs before each attempt of a waiter.
    fn ensure_worker(&self) {
        if let Some(subscriber) = self.connection.subscriber() {
            subscriber.ensure_worker();
        }
    }
}

impl WakeSource for Listener {
    fn woken(&self) -> impl Future<Output = ()> + Send {
        self.ensure_worker();
        self.subscription.woken()
    }

    fn proven_until(&self) -> Option<Moment> {
        self.subscription.proven_until()
    }

    fn releases(&self) -> u64 {
        self.subscription.releases() - self.earlier_releases
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener").field("connection", &self.connection).finish_non_exhaustive()
    }
}
