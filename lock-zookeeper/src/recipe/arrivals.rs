//! Lets readers and permits that arrive together share the list of step 2. A list for each of 500 claims would have
//! 125,000 names in all, and the last claims would exceed their request limit.
//!
//! A list serves only claims of its own session whose creates were sent before it. So each of them sees what its own
//! list would have shown, had it been sent a little later.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use zookeeper_client::Error as ClientError;

use super::Queue;
use crate::Naming;
use crate::error::Failure;
use crate::sessions::Call;

/// So many claims send their own list together with their create, which saves them a round trip.
const OWN_LISTS: usize = 8;

/// Each claim can drive the request, because the runtime of another one may have stopped.
type List = OnceLock<Shared<BoxFuture<'static, Result<Result<Arc<Queue>, Failure>, ClientError>>>>;

/// The next list for each session and lock.
#[derive(Debug, Default)]
pub(crate) struct Arrivals(Mutex<HashMap<(i64, String), Weak<List>>>);

/// A claim between its create and its list.
pub(super) struct Arrival {
    list: Arc<List>,
    pub(super) shares_list: bool,
}

impl Arrivals {
    /// Adds a claim whose create has been sent.
    pub(super) fn join(&self, session: i64, parent: &str) -> Arrival {
        let mut lists = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if lists.len() == lists.capacity() {
            // Remove the unused ones before the table grows.
            lists.retain(|_, list| list.strong_count() > 0);
        }
        let next = lists.entry((session, parent.to_owned())).or_default();
        let shares_list = next.strong_count() >= OWN_LISTS;
        let list = next.upgrade().filter(|list| list.get().is_none()).unwrap_or_default();
        *next = Arc::downgrade(&list);
        Arrival { list, shares_list }
    }
}

impl Arrival {
    /// Waits for the shared list. The first claim that asks for it sends it.
    pub(super) async fn queue(&self, call: &Call<'_>, parent: &str, naming: Naming) -> Result<Arc<Queue>, Failure> {
        let list = self.list.get_or_init(|| {
            let (client, parent) = (call.client().clone(), parent.to_owned());
            // Sent at the first poll, when no further claim can join.
            async move { Ok(Queue::new(client.list_children(&parent).await?, naming).map(Arc::new)) }.boxed().shared()
        });
        call.reply(list.clone()).await?
    }
}
