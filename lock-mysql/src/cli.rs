//! What `lock-any` and `hasp` need to examine a server. It may change in any release.

use lock_core::Result;

use crate::server::{Server, Source};
pub use crate::settings::{Role, Settings};
use crate::{MySql, MySqlOptions};

/// Whether any request of this client has found its table.
#[must_use]
pub fn has_seen_tables(mysql: &MySql) -> bool {
    mysql.table.presence.has_seen_tables()
}

/// Reads the settings of the server, even of one that the locks refuse.
pub async fn settings(url: &str, options: &MySqlOptions) -> Result<Settings> {
    let server = Server::new(Source::parse(url)?, options)?;
    let session = server.open().await.map_err(|failure| failure.explain(&server.name(), "connect"))?;
    Ok(session.close().await)
}
