//! Requests that a server answers with text, after which it closes the connection.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The answer of the server at `host`, or why there is none. Each request has a new connection, so `limit` is the
/// connect timeout.
pub(super) async fn ask(host: &str, request: &str, limit: Duration) -> Result<String, String> {
    let exchange = async {
        let mut stream = TcpStream::connect(host).await?;
        stream.write_all(request.as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        io::Result::Ok(answer)
    };
    let answer = timeout(limit, exchange).await.map_err(|_elapsed| format!("no answer within {limit:?}"))?;
    answer.map_err(|error| error.to_string())
}
