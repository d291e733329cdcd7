//! Finds out why no session could be created. The client library tries one server after another and does not report the
//! reasons.

use std::io;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::lookup_host;
use tokio::time::timeout;

use super::dialer::{Dialer, Stream};
use crate::ZooKeeperOptions;
use crate::servers::{Server, Servers};

/// How long to wait for an answer before sending a line break. `ZooKeeper` answers within this time; a server with a
/// line protocol waits for the end of the line.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_millis(200);

/// The answer of one server to a four letter word, within the connect timeout.
pub(crate) async fn report(host: &str, word: &str, options: &ZooKeeperOptions) -> io::Result<String> {
    let limit = options.connect_limit;
    let report = timeout(limit, read_report(host, word, options)).await;
    report.map_err(|_elapsed| io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {limit:?}")))?
}

async fn read_report(host: &str, word: &str, options: &ZooKeeperOptions) -> io::Result<String> {
    /// An answer has about 300 bytes.
    const LONGEST: u64 = 64 << 10;

    let invalid = |fault| io::Error::new(io::ErrorKind::InvalidInput, fault);
    let dialer = Dialer::new(options, Servers::parse(host).map_err(invalid)?).await.map_err(invalid)?;
    let [server] = &*dialer.servers.all else { return Err(invalid("name only one server".to_owned())) };
    let mut stream =
        dialer.open(server).await?.ok_or_else(|| invalid("use `ZooKeeperOptions::with_tls`".to_owned()))?;
    stream.write_all(word.as_bytes()).await?;
    let mut answer = Vec::new();
    match stream.take(LONGEST).read_to_end(&mut answer).await {
        // A server may close the connection without ending TLS.
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
        _ => Ok(String::from_utf8_lossy(&answer).into_owned()),
    }
}

/// Describes what is wrong at each server, as far as it can be found out within `limit`. Servers without a problem are
/// left out.
pub(super) async fn faults(dialer: &Dialer, limit: Duration) -> Vec<String> {
    let checks = dialer.servers.all.iter().map(async |server| match timeout(limit, fault(dialer, server)).await {
        Ok(fault) => fault.map(|message| format!("{server} {message}")),
        Err(_elapsed) => Some(format!("{server} did not answer within {limit:?}")),
    });
    join_all(checks).await.into_iter().flatten().collect()
}

async fn fault(dialer: &Dialer, server: &Server) -> Option<String> {
    let address = (server.host.as_str(), server.port);
    if let Err(error) = lookup_host(address).await {
        return Some(format!("has a host name that cannot be resolved ({error})"));
    }
    let answer = match dialer.open(server).await {
        // A server with TLS reveals nothing to a client without a certificate.
        Ok(None) => return None,
        Ok(Some(stream)) => ask(stream).await,
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            return Some("refused the connection".to_owned());
        }
        Err(error) if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => {
            return Some("ended the TLS handshake, so this port may expect no TLS".to_owned());
        }
        Err(error) => return Some(format!("cannot be reached ({error})")),
    };
    match answer {
        Ok(answer) => diagnose(&answer),
        Err(error) => Some(format!("ended the connection ({error})")),
    }
}

/// Asks for the server's state by a four letter word, which needs no session.
async fn ask(mut stream: Box<dyn Stream>) -> io::Result<Vec<u8>> {
    stream.write_all(b"srvr").await?;
    let mut answer = vec![0; 256];
    let read = match timeout(FIRST_ANSWER_TIMEOUT, stream.read(&mut answer)).await {
        Ok(read) => read?,
        Err(_elapsed) => {
            stream.write_all(b"\r\n").await?;
            stream.read(&mut answer).await?
        }
    };
    answer.truncate(read);
    Ok(answer)
}

/// Explains from the answer why there is no session; none if the answer shows no reason.
fn diagnose(answer: &[u8]) -> Option<String> {
    /// The type of a TLS record that contains an alert.
    const ALERT: u8 = 0x15;

    let text = String::from_utf8_lossy(answer);
    let message = if text.contains("not currently serving requests") {
        "is up but serves no requests, because it has no majority"
    } else if text.starts_with("Zookeeper version") || text.contains("whitelist") {
        return None;
    } else if text.starts_with(['-', '+']) {
        "is a Redis server and not ZooKeeper"
    } else if text.starts_with("HTTP/") {
        "is an HTTP server and not ZooKeeper"
    } else if answer.first() == Some(&ALERT) {
        "expects TLS (tcp+tls:// in a connect string, zookeepers:// in a URL)"
    } else if answer.is_empty() {
        "closed the connection without an answer, so it may not be ZooKeeper or may expect TLS"
    } else {
        "does not answer like ZooKeeper"
    };
    Some(message.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_shows_the_kind_of_server() {
        for (answer, message) in [
            (&b"Zookeeper version: 3.8.0"[..], None),
            (b"srvr is not executed because it is not in the whitelist.\n", None),
            (b"This ZooKeeper instance is not currently serving requests\n", Some("no majority")),
            (b"-ERR unknown command 'srvr'\r\n", Some("a Redis server")),
            (b"-NOAUTH Authentication required.\r\n", Some("a Redis server")),
            (b"HTTP/1.1 400 Bad Request\r\n", Some("an HTTP server")),
            (&[0x15, 3, 3, 0, 2, 2, 0x16], Some("expects TLS")),
            (b"", Some("without an answer")),
            (b"220 mail.example ESMTP", Some("does not answer like ZooKeeper")),
        ] {
            let found = diagnose(answer);
            assert_eq!(found.is_some(), message.is_some(), "{found:?}");
            assert!(found.unwrap_or_default().contains(message.unwrap_or_default()));
        }
    }
}
