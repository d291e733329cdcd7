//! Asks the primary to prove that a host which refuses our login is its replica, and not a second primary.
//!
//! - The primary knows a replica only by its IP address. We can compare that address with ours only if we reach the
//!   primary at its own address and port, without a tunnel or a pooler.
//! - If several hosts share an IP address, there must be as many replication streams from that address.
//! - A replica that was cut off and promoted stays listed for a minute. So a replica must confirm a new WAL record.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::net::lookup_host;
use tokio::time::sleep;

use super::client::Client;
use super::value::literal;
use crate::address::hosts::Host;

/// Reads the server's address and WAL position. The transaction id makes the commit write a new WAL record, but this
/// commit waits for no replica.
const MARK: &str = "/* hasp primary */ SELECT host(inet_server_addr()), inet_server_port(),
    pg_current_wal_insert_lsn()::text, pg_current_xact_id()::text";

/// Makes the server flush its WAL, and so send it, without waiting for a replica. Only a commit that has changed data
/// does that. A large object needs no table, and logical subscribers do not see it.
const FLUSH: &str =
    "/* hasp primary */ SELECT set_config('synchronous_commit', 'local', true), lo_unlink(lo_create(0))";

/// The streams of physical replicas. This excludes backups, which replay nothing, and logical subscribers, which have a
/// database. A user without `pg_read_all_stats` gets no rows.
const STREAMS: &str = "FROM pg_stat_replication r JOIN pg_stat_activity a USING (pid)
    WHERE r.replay_lsn IS NOT NULL AND a.datid IS NULL";

/// How often the client checks whether the record is confirmed.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Whether `other` streams from `primary`, to which `client` is connected. It waits for the confirmation for as long as
/// the stream is listed, so the caller needs a timeout.
pub(super) async fn is_streaming(
    client: &mut Client,
    hosts: &[Host],
    primary: usize,
    other: usize,
) -> sqlx::Result<bool> {
    let addresses = join_all(hosts.iter().map(resolve)).await;
    let row = client.text(MARK).await?.pop().ok_or(sqlx::Error::RowNotFound)?;
    let ip = parse(row.try_get(0)?);
    let port: Option<i32> = row.try_get(1)?;
    let mark: String = row.try_get(2)?;
    let own = addresses[primary].iter().find(|one| Some(one.ip()) == ip && Some(one.port().into()) == port);
    let Some(own) = own else { return Ok(false) };
    if let Err(error) = client.text(FLUSH).await {
        tracing::debug!(%error, "the proof of a replica has to wait for the WAL writer");
    }
    let listed = addresses.iter().flatten().filter(|one| *one != own).copied().collect();
    let ask = format!("/* hasp primary */ SELECT host(r.client_addr), r.write_lsn > {} {STREAMS}", literal(&mark));
    loop {
        let mut all = Vec::new();
        let mut confirmed = Vec::new();
        for row in client.text(&ask).await? {
            let ip = parse(row.try_get(0)?);
            let has_mark: Option<bool> = row.try_get(1)?;
            all.extend(ip);
            confirmed.extend(ip.filter(|_| has_mark == Some(true)));
        }
        let is_proven = is_among(&addresses[other], &listed, &confirmed);
        if is_proven || !is_among(&addresses[other], &listed, &all) {
            return Ok(is_proven);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// A name may stand for several servers, so each of its addresses needs a stream, over either IPv4 or IPv6.
fn is_among(host: &[SocketAddr], listed: &HashSet<SocketAddr>, streams: &[IpAddr]) -> bool {
    let has_stream = |address: &SocketAddr| {
        let needed = listed.iter().filter(|one| one.ip() == address.ip()).count();
        streams.iter().filter(|ip| **ip == address.ip()).count() >= needed
    };
    let (v4, v6): (Vec<_>, Vec<_>) = host.iter().copied().partition(SocketAddr::is_ipv4);
    [v4, v6].iter().any(|family| !family.is_empty() && family.iter().all(has_stream))
}

/// A socket has no address, and neither has a name that cannot be resolved.
async fn resolve(host: &Host) -> Vec<SocketAddr> {
    if host.is_socket() {
        return Vec::new();
    }
    lookup_host((&*host.target, host.port)).await.into_iter().flatten().collect()
}

fn parse(ip: Option<String>) -> Option<IpAddr> {
    ip?.parse().ok()
}
