//! What `hasp doctor` needs to examine a server. A released `hasp` may be built with a later version of this crate, so
//! these items stay, although they are not meant for other programs.

use lock_core::Result;

use crate::MySqlOptions;
use crate::server::{Server, Source};
pub use crate::settings::{Role, Settings};

/// Reads the settings of the server, even of one that the locks refuse.
pub async fn settings(url: &str, options: &MySqlOptions) -> Result<Settings> {
    let server = Server::new(Source::parse(url)?, options)?;
    let session = server.open().await.map_err(|failure| failure.explain(&server.name(), "connect"))?;
    Ok(session.close().await)
}
