//! Lets readers and permits that arrive together share the list of step 2. A list for each of 500 claims would have
//! 125,000 names in all, and the last claims would exceed their request timeout. They also create a missing path only
//! once.
//!
//! A list serves only claims of its own session whose creates were sent before it. So each claim sees its own node and
//! all nodes before it, as it would in a list of its own.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use zookeeper_client::Error as ClientError;

use super::{CreatedPaths, Queue};
use crate::error::Failure;
use crate::sessions::{Call, Session};
use crate::{Naming, ZooKeeperOptions};

/// This many claims send their own list together with their create, which saves them a round trip.
const OWN_LISTS: usize = 8;

/// A shared request. Any claim can poll it, because the runtime of the claim that started it may have stopped.
type Request<T> = OnceLock<Shared<BoxFuture<'static, T>>>;

/// The queue in a list that the server has sent, or why that list is not a valid queue.
type Listed = Result<Arc<Queue>, Failure>;

/// The requests that the newest claims share.
#[derive(Debug, Default)]
pub(crate) struct Arrivals(Mutex<HashMap<LockInSession, Weak<Requests>>>);

#[derive(Debug, PartialEq, Eq, Hash)]
struct LockInSession {
    session: i64,
    path: String,
}

/// The requests that several claims share. No further claim can join once either request has started.
#[derive(Default)]
struct Requests {
    /// How many claims have joined, and have not yet dropped their [`Arrival`].
    claims: AtomicUsize,
    path: Request<Result<(), Failure>>,
    /// The reply as it arrived, because each claim checks it with its own [`Call`].
    list: Request<Result<Listed, ClientError>>,
}

/// A claim between its create and its list.
pub(super) struct Arrival {
    requests: Arc<Requests>,
    pub(super) shares_list: bool,
}

impl Arrivals {
    /// Adds a claim whose create has been sent.
    pub(super) fn join(&self, session: i64, parent: &str) -> Arrival {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() == all.capacity() {
            // Remove the unused entries before the table grows.
            all.retain(|_, requests| requests.strong_count() > 0);
        }
        let latest = all.entry(LockInSession { session, path: parent.to_owned() }).or_default();
        let is_open = |requests: &Arc<Requests>| requests.path.get().is_none() && requests.list.get().is_none();
        let requests = latest.upgrade().filter(is_open).unwrap_or_default();
        *latest = Arc::downgrade(&requests);
        let other_claims = requests.claims.fetch_add(1, Ordering::Relaxed);
        Arrival { shares_list: other_claims >= OWN_LISTS, requests }
    }
}

impl Arrival {
    /// Creates the missing path of the lock, once for all these claims.
    pub(super) fn create_path(
        &self,
        paths: &Arc<CreatedPaths>,
        options: &ZooKeeperOptions,
        session: &Arc<Session>,
        parent: &str,
    ) -> impl Future<Output = Result<(), Failure>> {
        let created = self.requests.path.get_or_init(|| {
            let paths = Arc::clone(paths);
            let session = Arc::clone(session);
            let options = options.clone();
            let parent = parent.to_owned();
            async move { paths.create(&options, &session, &parent).await }.boxed().shared()
        });
        created.clone()
    }

    /// Waits for the shared list. The first claim that asks for it sends it.
    pub(super) async fn queue(&self, call: &Call<'_>, parent: &str, naming: Naming) -> Result<Arc<Queue>, Failure> {
        let list = self.requests.list.get_or_init(|| {
            let client = call.client().clone();
            let parent = parent.to_owned();
            // Sent at the first poll, when no further claim can join.
            async move { Ok(Queue::new(client.list_children(&parent).await?, naming).map(Arc::new)) }.boxed().shared()
        });
        call.reply(list.clone()).await?
    }
}

impl Drop for Arrival {
    fn drop(&mut self) {
        self.requests.claims.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_that_has_left_does_not_count() {
        let arrivals = Arrivals::default();
        let join = || arrivals.join(1, "/a");
        let mut with_own_lists: Vec<_> = (0..OWN_LISTS).map(|_| join()).collect();
        assert!(join().shares_list);
        with_own_lists.pop();
        assert!(!join().shares_list);
    }
}
