//! Sends a keep-alive to a member that has just heard from the real leader.
//!
//! # What a keep-alive proves
//!
//! A keep-alive does not go through consensus: the leader restarts the ttl in its own memory. A leader that is paused
//! and replaced still answers keep-alives when it resumes, until it learns of the election (scenario `S17renew`). But
//! the new leader counts the ttl from the election, so a client that trusts this reply relies on its lock for too long.
//!
//! Each election begins a new raft term. So `Lease::prove` counts a keep-alive only if a later transaction is answered
//! in the same term. If the terms differ, the renewal is retried. This is why equal terms are enough:
//!
//! 1. The keep-alive's reply names the term of the last change that the member had applied before it handled the
//!    request. So the leader of that term, or of a later one, restarted the ttl.
//! 2. A transaction is answered only after a majority has confirmed the leader, and its reply names that leader's term.
//! 3. If the terms are equal, no later leader had been elected when the transaction was sent. So the real leader
//!    restarted the ttl, and any later leader restarts it again.
//!
//! With lease checkpoints, a new leader does not restart leases above five minutes. But the old leader then records the
//! restart by consensus before it answers.
//!
//! Step 2 does not hold for a member that has just caught up from a snapshot, because it names its old term until the
//! next write. So the keep-alive follows a read by consensus at the same member, and counts from before that read. The
//! member then knows the real leader, and passes the keep-alive to that leader or a later one.

use etcd_client::{Error as ClientError, GetOptions, ResponseHeader};
use futures_util::TryFutureExt;
use futures_util::future::join;
use lock_core::Moment;
use tokio::time::Instant;

use super::NO_ID;
use super::connection::{Answer, Connection};

/// The most tries to get a read and a keep-alive to the same member. A proxy may send each request to another member.
const MAX_READS: usize = 16;

/// A keep-alive that was answered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeepAlive {
    pub(crate) sent_at: Moment,
    /// The raft term of the last change that the answering member had applied before it restarted the ttl. None if the
    /// member may have followed a leader that was replaced before `sent_at`.
    pub(crate) term: Option<u64>,
}

pub(super) struct Reply {
    header: Option<ResponseHeader>,
    /// Whether the same member has answered a read by consensus just before.
    follows_read: bool,
}

impl Reply {
    pub(super) fn term(&self) -> Option<u64> {
        self.header.as_ref().filter(|_| self.follows_read).map(ResponseHeader::raft_term)
    }
}

impl Answer for Reply {
    fn origin(&self) -> Option<&ResponseHeader> {
        self.header.as_ref()
    }
}

pub(super) async fn send(connection: &Connection, id: i64) -> Result<Reply, ClientError> {
    let probe_key = &connection.cluster().probe_key;
    // Without a proxy, one read is enough, and the stream needs no permit because it does not wait for another.
    let reply = send_after_read(connection, probe_key, id, 1).await?;
    if reply.follows_read {
        return Ok(reply);
    }
    let _permit = connection.waiting_streams.acquire().await;
    send_after_read(connection, probe_key, id, MAX_READS).await
}

async fn send_after_read(
    connection: &Connection,
    probe_key: &str,
    id: i64,
    max_reads: usize,
) -> Result<Reply, ClientError> {
    let mut kv = connection.kv.clone();
    let mut lease = connection.lease.clone();
    let count = || Some(GetOptions::new().with_count_only());
    let began = Instant::now();
    // The client library opens the stream with a keep-alive of its own, and does not return that reply. The read goes
    // first, because it would wait for ever if that stream were the last one that the server allows.
    let reading = kv.get(probe_key, count());
    // Unlike the read, this reply needs no consensus, so it does not take a slow disk for a slow network.
    let opening = lease.keep_alive(id).inspect_ok(|_| connection.cluster().window.note_round_trip(began));
    let (mut read, opened) = join(reading, opening).await;
    let (mut sender, mut replies) = opened?;
    // Record the delay after this first round trip, so that the timeout grows early if the cluster is slow.
    connection.cluster().request_timeout.note_delay(began.elapsed());
    let mut reads = 1;
    loop {
        let reader = read?.header().map_or(NO_ID, ResponseHeader::member_id);
        sender.keep_alive().await?;
        let failed = |message: &str| ClientError::LeaseKeepAliveError(message.to_owned());
        let mut reply = replies.message().await?.ok_or_else(|| failed("the stream ended without a reply"))?;
        if reply.ttl() <= 0 {
            // The same error that etcd-client returns if the first reply of a stream has no ttl.
            return Err(failed("lease not found"));
        }
        let header = reply.take_header();
        let member = header.as_ref().map_or(NO_ID, ResponseHeader::member_id);
        // No further read helps if the reply names no member.
        if member == reader || member == NO_ID || reads == max_reads {
            return Ok(Reply { header, follows_read: member == reader });
        }
        read = kv.get(probe_key, count()).await;
        reads += 1;
    }
}
