//! What the program `hasp` needs to connect as the locks do. A released `hasp` may be built with a later version of
//! this crate, so these items stay, although they are not meant for other programs.

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, RedisResult};
use tokio::task::JoinSet;

use crate::ConnectionOptions;
use crate::connection::transport::dialer::Dialer;

/// Opens a connection for the questions of `hasp doctor`. It does not reconnect.
///
/// It has the user and password of `client`, the limits of `options`, and the certificates of their secrets.
pub async fn connect(client: &Client, options: &ConnectionOptions) -> RedisResult<MultiplexedConnection> {
    // The response timeout would also limit the login.
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let (dialer, mut tasks) = (Dialer::new(client, options, &options.login().await)?, JoinSet::new());
    let mut connection = dialer.connect_within(options.connect_limit, config, &mut tasks).await?;
    connection.set_response_timeout(options.request_limit);
    tasks.detach_all();
    Ok(connection)
}
