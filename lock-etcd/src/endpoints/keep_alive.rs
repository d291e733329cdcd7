//! Sends a keep-alive to a member that has just heard from the real leader. `docs/strategies/etcd.md` explains why.

use std::sync::Arc;

use etcd_client::{Error as ClientError, GetOptions, ResponseHeader};
use futures_util::future::join;
use lock_core::Moment;

use super::connection::{Answer, Connection};

/// How many reads may go to other members than the keep-alive, behind a proxy that balances each request.
const READS: usize = 16;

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

pub(super) async fn send(connection: Arc<Connection>, probe_key: &str, id: i64) -> Result<Reply, ClientError> {
    let (mut kv, mut lease) = (connection.kv.clone(), connection.lease.clone());
    let count = || Some(GetOptions::new().with_count_only());
    // The client library opens the stream with a keep-alive of its own, and does not return that reply.
    let (opened, mut read) = join(lease.keep_alive(id), kv.get(probe_key, count())).await;
    let (mut keeper, mut replies) = opened?;
    let mut reads = 1;
    loop {
        let reader = read?.header().map_or(0, ResponseHeader::member_id);
        keeper.keep_alive().await?;
        let reply = replies.message().await?.filter(|reply| reply.ttl() > 0);
        let header = reply.ok_or_else(|| ClientError::LeaseKeepAliveError("lease not found".to_owned()))?.take_header();
        let member = header.as_ref().map_or(0, ResponseHeader::member_id);
        // No further read helps if the reply names no member.
        if member == reader || member == 0 || reads == READS {
            return Ok(Reply { header, follows_read: member == reader });
        }
        read = kv.get(probe_key, count()).await;
        reads += 1;
    }
}
