//! The names of the preview (before 0.1.0), which forward to the current ones.

use lock_core::Result;
use lock_redis::{Connection, ConnectionOptions};

use crate::node::Node;
use crate::{Redlock, RedlockOptions};

#[doc(hidden)]
impl Redlock {
    #[deprecated(since = "0.1.0", note = "use `connect_with` and `RedlockOptions::with_connection`")]
    #[doc(hidden)]
    pub async fn open<U: AsRef<str> + Sync>(
        urls: &[U],
        connection: ConnectionOptions,
        options: RedlockOptions,
    ) -> Result<Self> {
        Self::connect_with(urls, options.with_connection(connection)).await
    }

    /// Sends no request. Each node is checked before its first vote, like one that was down at the start, so a server
    /// that is listed twice still has one vote.
    #[deprecated(since = "0.1.0", note = "use `from_connections`, which checks the nodes at once")]
    #[doc(hidden)]
    pub fn new(nodes: impl IntoIterator<Item = Connection>, options: RedlockOptions) -> Result<Self> {
        Self::from_nodes(nodes.into_iter().map(Node::from_connection).collect(), options)
    }
}
