//! Tries the IP addresses of one hostname.
//!
//! They may be different servers, so they are tried in order, and not all at once.

use std::collections::VecDeque;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;

use crate::error::Failure;

/// An address that does not accept the TCP connection in this time is retried after the others, without this timeout.
const TCP_TIMEOUT: Duration = Duration::from_millis(500);

/// The shortest time that a login runs before the next address is tried, as in `psql`.
const MIN_SHARE: Duration = Duration::from_secs(2);

/// Calls `open` with each address and its TCP timeout. Each login gets an equal share of `connect_timeout`. After that
/// the next login starts, but the earlier one keeps running, because all addresses may be slow.
pub(super) async fn first_that_answers<T: Send, F: Future<Output = Result<T, Failure>> + Send>(
    addresses: &[IpAddr],
    connect_timeout: Duration,
    open: impl Fn(IpAddr, Option<Duration>) -> F + Send,
) -> Result<T, Failure> {
    let count = u32::try_from(addresses.len()).unwrap_or(u32::MAX);
    let share = MIN_SHARE.max(connect_timeout / count.max(1));
    let mut untried = VecDeque::from_iter(addresses.iter().map(|one| (*one, (count > 1).then_some(TCP_TIMEOUT))));
    let mut running = FuturesUnordered::new();
    // An empty list gets the standard library's error for a name without addresses.
    let mut last = Failure::Connect(io::Error::other("failed to lookup address").into());
    loop {
        if let Some((address, tcp_timeout)) = untried.pop_front() {
            let login = open(address, tcp_timeout);
            running.push(async move { (address, tcp_timeout, login.await) });
        }
        let ended = tokio::select! {
            biased;
            ended = running.next() => ended,
            () = sleep(share), if !untried.is_empty() => continue,
        };
        let Some((address, tcp_timeout, connected)) = ended else { return Err(last) };
        match connected {
            Err(failure) if failure.is_silent() && tcp_timeout.is_some() => untried.push_back((address, None)),
            Err(failure) if failure.says("database does not allow writes") => last = Failure::Replica,
            Err(failure) if failure.is_unreachable() => last = failure,
            connected => return connected,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_address_that_does_not_answer_loses_its_place() {
        const NEVER: u64 = 1_000_000;
        let addresses = [[127, 0, 0, 1], [127, 0, 0, 2]].map(IpAddr::from);
        // The milliseconds of the TCP connection and of the login at each address; which one is used, and when.
        for (times, expected) in [
            ([[0, 3000], [0, 0]], (0, 3000)),
            ([[NEVER, 0], [0, 0]], (1, 500)),
            ([[0, NEVER], [0, 0]], (1, 5000)),
            ([[0, 7000], [0, 7000]], (0, 7000)),
            ([[800, 0], [800, 0]], (0, 1800)),
        ] {
            let open = |address, tcp_timeout: Option<Duration>| async move {
                let at = usize::from(address != addresses[0]);
                let [connection, login] = times[at].map(Duration::from_millis);
                let connected = timeout(tcp_timeout.unwrap_or(Duration::MAX), sleep(connection)).await;
                connected.map_err(|elapsed| Failure::Connect(io::Error::from(elapsed).into()))?;
                sleep(login).await;
                Ok(at)
            };
            let began = Instant::now();
            let used = first_that_answers(&addresses, Duration::from_secs(10), open).await.unwrap();
            assert_eq!((used, began.elapsed().as_millis()), expected, "{times:?}");
        }
    }
}
