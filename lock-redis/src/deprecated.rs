//! The names of the preview (before 0.1.0), which forward to the current ones.

use lock_core::Result;

use crate::{Connection, ConnectionOptions, Reentrant, ReentrantOptions, Token, TokenOptions};

#[deprecated(since = "0.1.0", note = "use `ConnectionOptions`")]
#[doc(hidden)]
pub type Config = ConnectionOptions;

#[doc(hidden)]
impl Connection {
    #[deprecated(since = "0.1.0", note = "use `connect_with`")]
    #[doc(hidden)]
    pub async fn open(url: &str, options: ConnectionOptions) -> Result<Self> {
        Self::connect_with(url, options).await
    }

    #[deprecated(since = "0.1.0", note = "use `connect_cluster`")]
    #[doc(hidden)]
    pub async fn open_cluster(nodes: &[impl AsRef<str> + Sync], options: ConnectionOptions) -> Result<Self> {
        Self::connect_cluster(nodes, options).await
    }

    #[deprecated(since = "0.1.0", note = "use `connect_sentinel`")]
    #[doc(hidden)]
    pub async fn open_sentinel(
        sentinels: &[impl AsRef<str> + Sync],
        master: &str,
        options: ConnectionOptions,
    ) -> Result<Self> {
        Self::connect_sentinel(sentinels, master, options).await
    }
}

#[doc(hidden)]
impl Token {
    #[deprecated(since = "0.1.0", note = "use `from_connection`")]
    #[doc(hidden)]
    pub async fn new(connection: Connection, options: TokenOptions) -> Result<Self> {
        Self::from_connection(connection, options).await
    }
}

#[doc(hidden)]
impl Reentrant {
    #[deprecated(since = "0.1.0", note = "use `from_connection` with `ReentrantOptions::new()`")]
    #[doc(hidden)]
    pub async fn new(connection: Connection) -> Result<Self> {
        Self::from_connection(connection, ReentrantOptions::new()).await
    }

    #[deprecated(since = "0.1.0", note = "use `from_connection`")]
    #[doc(hidden)]
    pub async fn with_options(connection: Connection, options: ReentrantOptions) -> Result<Self> {
        Self::from_connection(connection, options).await
    }
}
