//! Skips the addresses of a host name that do not answer. Tokio and the client library would wait for minutes.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use lock_core::backend::timeout;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::sleep;

use crate::servers::{Server, Servers};

/// How long to wait for an address before also trying the next one.
const HEAD_START: Duration = Duration::from_millis(250);

/// How long the search for addresses may delay a login.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// How the client library gets to a server.
enum Route {
    ByName,
    /// By one address, which has replaced the name.
    Pinned,
}

/// The first connection that has opened.
struct Opened<T> {
    stream: T,
    /// Whether an earlier address has still not answered.
    has_overtaken: bool,
}

/// Connects to the first address of the server that answers.
pub(super) async fn connect(server: &Server) -> io::Result<TcpStream> {
    Ok(first_that_answers(resolve(server).await?, TcpStream::connect).await?.stream)
}

/// Returns the servers to pass to the client library. If it could reach no server by name, this replaces the names by
/// addresses that answer. Otherwise the names stay, because their addresses may change during the session.
pub(super) async fn avoid_silent(servers: &Servers) -> Servers {
    let mut pinned = servers.clone();
    let search = async {
        let mut checks: FuturesUnordered<_> = pinned.all.iter_mut().map(pin_if_silent).collect();
        while let Some(route) = checks.next().await {
            if matches!(route, Ok(Route::ByName)) {
                return true;
            }
        }
        false
    };
    let has_usable_name = timeout(SEARCH_TIMEOUT, search).await.unwrap_or(false);
    if has_usable_name { servers.clone() } else { pinned }
}

async fn pin_if_silent(server: &mut Server) -> io::Result<Route> {
    let addresses = resolve(server).await?;
    // The connector's own TLS needs the name.
    if addresses.len() == 1 || server.is_tls {
        return Ok(Route::ByName);
    }
    let Opened { stream, has_overtaken } = first_that_answers(addresses, TcpStream::connect).await?;
    if !has_overtaken {
        return Ok(Route::ByName);
    }
    server.pin(stream.peer_addr()?);
    Ok(Route::Pinned)
}

async fn resolve(server: &Server) -> io::Result<Vec<SocketAddr>> {
    Ok(lookup_host((&*server.host, server.port)).await?.collect())
}

/// Tries the addresses in their order, and gives each a head start over the next.
async fn first_that_answers<T: Send, F: Future<Output = io::Result<T>> + Send>(
    addresses: Vec<SocketAddr>,
    open: impl Fn(SocketAddr) -> F + Send,
) -> io::Result<Opened<T>> {
    let mut untried = addresses.into_iter().enumerate();
    let mut running = FuturesUnordered::new();
    let mut failed = Vec::new();
    let mut last_error = io::Error::other("the name has no address");
    loop {
        if let Some((place, address)) = untried.next() {
            let opening = open(address);
            running.push(async move { (place, opening.await) });
        }
        tokio::select! {
            biased;
            ended = running.next() => match ended {
                Some((place, Ok(stream))) => {
                    let has_overtaken = (0..place).any(|earlier| !failed.contains(&earlier));
                    return Ok(Opened { stream, has_overtaken });
                }
                Some((place, Err(error))) => {
                    failed.push(place);
                    last_error = error;
                }
                None => return Err(last_error),
            },
            () = sleep(HEAD_START), if untried.len() > 0 => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_silent_address_is_overtaken() {
        // The port says after how many milliseconds an address answers. Port 0 refuses.
        let open = |address: SocketAddr| async move {
            sleep(Duration::from_millis(address.port().into())).await;
            if address.port() == 0 { Err(io::ErrorKind::ConnectionRefused.into()) } else { Ok(address.port()) }
        };
        for (ports, expected) in [
            ([100, 1], Some((100, false))),
            ([900, 800], Some((900, false))),
            ([60_000, 1], Some((1, true))),
            ([0, 1], Some((1, false))),
            ([0, 0], None),
        ] {
            let addresses = ports.map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
            let opened = first_that_answers(addresses.into(), open).await.ok();
            assert_eq!(opened.map(|opened| (opened.stream, opened.has_overtaken)), expected, "{ports:?}");
        }
    }
}
