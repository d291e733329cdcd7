//! Tries the addresses of one name.
//!
//! They may be different servers, so they do not race. An address loses its place only if it does not answer.

use std::collections::VecDeque;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;

use crate::error::Failure;

/// An address that has not replied to the first packet by then is tried again after the others, without this limit.
const REPLY_LIMIT: Duration = Duration::from_millis(500);

/// The least time that a login has for itself, as in `psql`.
const LEAST_SHARE: Duration = Duration::from_secs(2);

/// Calls `open` with an address, and the limit for its TCP connection. A login that outlasts its share of `limit` goes
/// on beside the next one, because all may be slow.
pub(super) async fn first_that_answers<T: Send, F: Future<Output = Result<T, Failure>> + Send>(
    addresses: &[IpAddr],
    limit: Duration,
    open: impl Fn(IpAddr, Option<Duration>) -> F + Send,
) -> Result<T, Failure> {
    let count = u32::try_from(addresses.len()).unwrap_or(u32::MAX);
    let share = LEAST_SHARE.max(limit / count.max(1));
    let mut untried = VecDeque::from_iter(addresses.iter().map(|one| (*one, (count > 1).then_some(REPLY_LIMIT))));
    let mut running = FuturesUnordered::new();
    let mut last = Failure::Connect(io::Error::other("failed to lookup address").into());
    loop {
        if let Some((address, reply_limit)) = untried.pop_front() {
            let login = open(address, reply_limit);
            running.push(async move { (address, reply_limit, login.await) });
        }
        let ended = tokio::select! {
            biased;
            ended = running.next() => ended,
            () = sleep(share), if !untried.is_empty() => continue,
        };
        let Some((address, reply_limit, connected)) = ended else { return Err(last) };
        match connected {
            Err(failure) if failure.is_silent() && reply_limit.is_some() => untried.push_back((address, None)),
            Err(failure) if failure.says("database does not allow writes") => last = Failure::Replica,
            Err(failure) if failure.is_unreached() => last = failure,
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
            let open = |address, limit: Option<Duration>| async move {
                let at = usize::from(address != addresses[0]);
                let [connection, login] = times[at].map(Duration::from_millis);
                let connected = timeout(limit.unwrap_or(Duration::MAX), sleep(connection)).await;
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
