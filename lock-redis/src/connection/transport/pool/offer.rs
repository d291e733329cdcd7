//! Offers a connection that has just answered to the next pipelines, because it needs no test.
//!
//! The tasks of a pipeline send their next commands only after they have read their answers. So the connection stays
//! out of the pool for a moment. That must not make the program wait, so it happens only while the pool has room.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use deadpool_redis::{Connection, Pool, Status};
use lock_core::Moment;
use tokio::time::sleep;

/// How long a connection is offered.
const OFFER_LASTS: Duration = Duration::from_millis(1);

/// How long after its test a connection must go back to the pool, whose hooks may want to replace it.
const TEST_LASTS: Duration = Duration::from_millis(100);

/// A connection that has been taken out of the pool. It goes back when the last of its requests has ended.
pub(super) struct Tested {
    pub(super) connection: Connection,
    until: Moment,
}

impl Tested {
    pub(super) fn now(connection: Connection) -> Arc<Self> {
        Arc::new(Self { connection, until: Moment::now().saturating_add(TEST_LASTS) })
    }
}

pub(super) struct Offer {
    pool: Pool,
    offered: Mutex<Option<Arc<Tested>>>,
}

/// Ends the offer, even if its runtime ends first.
struct Withdrawal(Arc<Offer>);

impl Offer {
    pub(super) fn of(pool: Pool) -> Arc<Self> {
        Arc::new(Self { pool, offered: Mutex::default() })
    }

    /// Offers a connection that has just answered, unless one is offered already.
    pub(super) fn make(self: &Arc<Self>, tested: Arc<Tested>) {
        let mut offered = self.current();
        if offered.is_some() || !self.may_offer(&tested) {
            return;
        }
        *offered = Some(tested);
        drop(offered);
        // A task ends the offer, because the callers may not be polled again.
        let withdrawal = Withdrawal(Arc::clone(self));
        tokio::spawn(async move {
            sleep(OFFER_LASTS).await;
            drop(withdrawal);
        });
    }

    /// The offered connection. It stays on offer, so pipelines that are ready together reach the server together.
    pub(super) fn accept(&self) -> Option<Arc<Tested>> {
        self.current().clone()
    }

    pub(super) fn withdraw(&self) {
        *self.current() = None;
    }

    fn current(&self) -> MutexGuard<'_, Option<Arc<Tested>>> {
        let mut offered = self.offered.lock().unwrap_or_else(PoisonError::into_inner);
        offered.take_if(|tested| !self.may_offer(tested));
        offered
    }

    fn may_offer(&self, tested: &Tested) -> bool {
        let Status { max_size, size, available, waiting } = self.pool.status();
        let has_room = size - available + waiting < max_size;
        has_room && Moment::now() < tested.until
    }
}

impl Drop for Withdrawal {
    fn drop(&mut self) {
        self.0.withdraw();
    }
}
