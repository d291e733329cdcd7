//! Locks a mutex even if it is poisoned. In this crate the data under a mutex is consistent after each statement, so a
//! panic cannot leave it half changed.

use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
