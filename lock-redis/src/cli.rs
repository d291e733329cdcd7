//! What the program `hasp` needs to connect as the locks do. It may change in any release.

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, RedisResult};
use tokio::task::JoinSet;

use crate::connection::transport::socket_opener::SocketOpener;
use crate::error::explain;
use crate::{Connection, ConnectionOptions};

/// Opens a connection for the checks of `hasp doctor`. It does not reconnect.
///
/// It uses the user and password of `client`, the timeouts of `options`, and the certificates of the secrets in
/// `options`.
pub async fn connect(client: &Client, options: &ConnectionOptions) -> RedisResult<MultiplexedConnection> {
    // The response timeout is set after the login, which may take longer.
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let opener = SocketOpener::new(client, options, &options.login().await)?;
    let mut tasks = JoinSet::new();
    let mut connection = opener.connect_within(options.connect_limit, config, &mut tasks).await?;
    connection.set_response_timeout(options.request_limit);
    tasks.detach_all();
    Ok(connection)
}

/// Returns the reply to `CLIENT LIST TYPE pubsub`, for `hasp status`.
pub async fn list_subscribers(connection: &Connection) -> lock_core::Result<String> {
    let list = connection.transport().command(redis::cmd("CLIENT").arg("LIST").arg("TYPE").arg("pubsub")).await;
    list.map_err(|failure| explain(&failure, "redis", "inspect"))
}
