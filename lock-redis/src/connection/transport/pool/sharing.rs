//! Lets requests join a connection that is in use and has just passed the pool's test, which saves their own test.
//!
//! That must not make the program wait. So the connection goes back as soon as it has no request, and no request joins
//! it while the pool is exhausted.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use deadpool_redis::{Connection, Pool, Status};
use lock_core::Moment;

/// How long after its test a connection can be joined. It then goes back to the pool, whose hooks may replace it.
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

/// The connection that was tested last.
#[derive(Default)]
pub(super) struct Sharing(Mutex<Weak<Tested>>);

impl Sharing {
    pub(super) fn begin(&self, tested: &Arc<Tested>) {
        *self.latest() = Arc::downgrade(tested);
    }

    pub(super) fn join(&self, pool: &Pool) -> Option<Arc<Tested>> {
        let tested = self.latest().upgrade()?;
        let Status { max_size, size, available, waiting } = pool.status();
        let has_room = size - available + waiting < max_size;
        (has_room && Moment::now() < tested.until).then_some(tested)
    }

    pub(super) fn end(&self) {
        *self.latest() = Weak::new();
    }

    fn latest(&self) -> MutexGuard<'_, Weak<Tested>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
