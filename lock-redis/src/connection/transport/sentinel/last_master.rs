//! Finds out without the sentinels whether a server is still the master.
//!
//! Its own word is not enough, because a master that is cut off does not learn of a failover. But a failover promotes a
//! replica, which then stops reporting to the old master. So that master has fewer replicas, or a silent one.

use std::time::Duration;

use lock_core::backend::timeout;
use redis::Client;

use crate::connection::transport::shared_socket::SharedSocket;
use crate::error::{Failure, server_code};
use crate::wire::info;

/// A master as it was when the sentinels last named it for a new connection.
#[derive(Clone)]
pub(crate) struct LastMaster {
    pub(crate) client: Client,
    /// Changes at a restart.
    run_id: String,
    replicas: usize,
}

impl LastMaster {
    /// `None` if the server does not show its `run_id`.
    pub(crate) async fn read(socket: &SharedSocket) -> Result<Option<Self>, Failure> {
        Ok(Self::parse(&socket.client, &read_info(socket).await?))
    }

    /// Expects as many replicas as the `earlier` master had. Just after a failover or a restart, some are missing.
    pub(crate) fn after(self, earlier: Option<&Self>) -> Self {
        let expected = earlier.filter(|earlier| earlier.run_id != self.run_id).map_or(0, |earlier| earlier.replicas);
        Self { replicas: self.replicas.max(expected), ..self }
    }

    /// Whether `socket` leads to this master, and it has neither restarted nor been replaced. A reply that takes longer
    /// than `limit` does not count, because it may describe the time before a failover.
    pub(crate) async fn is_still_at(&self, socket: &SharedSocket, limit: Duration) -> bool {
        let is_master = matches!(timeout(limit, read_info(socket)).await, Ok(Ok(info)) if self.is_confirmed_by(&info));
        tracing::debug!(server = &*socket.server, is_master, "asked the last master about its replicas");
        is_master
    }

    fn parse(client: &Client, info: &str) -> Option<Self> {
        let run_id = info::field(info, "run_id")?.to_owned();
        Some(Self { client: client.clone(), run_id, replicas: replicas(info).count() })
    }

    fn is_confirmed_by(&self, info: &str) -> bool {
        // A replica reports once a second.
        let reports = |replica: &str| {
            let has = |part: &str| replica.split(',').any(|one| one == part);
            has("state=online") && (has("lag=0") || has("lag=1"))
        };
        info::field(info, "role") == Some("master")
            && info::field(info, "run_id") == Some(&self.run_id)
            // Just after a failover, a master has no replicas yet. One may have come and been promoted since.
            && replicas(info).count() >= self.replicas.max(1)
            && replicas(info).all(reports)
    }
}

fn replicas(info: &str) -> impl Iterator<Item = &str> {
    (0..usize::MAX).map_while(|number| info::field(info, &format!("slave{number}")))
}

/// Empty if the server refuses INFO, whose permission is optional.
async fn read_info(socket: &SharedSocket) -> Result<String, Failure> {
    match redis::cmd("INFO").query_async(&mut socket.authenticated.connection.clone()).await {
        Err(error) if server_code(&error).is_some() => Ok(String::new()),
        reply => reply.map_err(|error| Failure::from(error).before_sending().at(&socket.server)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALONE: &str = "run_id:a\r\nrole:master\r\n";
    const FIRST: &str = "slave0:ip=10.0.0.2,port=6379,state=online,offset=7,lag=0\r\n";
    const SECOND: &str = "slave1:ip=10.0.0.3,port=6379,state=online,offset=7,lag=1\r\n";

    #[test]
    fn a_master_is_confirmed_only_while_all_its_replicas_report() {
        let client = Client::open("redis://master").unwrap();
        let is_confirmed = |then: &str, now: &str| LastMaster::parse(&client, then).unwrap().is_confirmed_by(now);
        let whole = [ALONE, FIRST, SECOND].concat();
        assert!(is_confirmed(&whole, &whole) && is_confirmed(ALONE, &whole));
        assert!(!is_confirmed(ALONE, ALONE));
        for (old, new) in [
            ("run_id:a", "run_id:b"),
            ("role:master", "role:slave"),
            (SECOND, ""),
            ("lag=1", "lag=2"),
            ("lag=1", "lag=10"),
            ("online", "wait_bgsave"),
        ] {
            assert!(!is_confirmed(&whole, &whole.replace(old, new)), "{old} became {new}");
        }
    }

    #[test]
    fn a_new_master_needs_as_many_replicas_as_the_one_before() {
        let client = Client::open("redis://master").unwrap();
        let master = |info: &str| LastMaster::parse(&client, info).unwrap();
        let (one, two) = ([ALONE, FIRST].concat(), [ALONE, FIRST, SECOND].concat());
        let promoted = master(&one).after(Some(&master(&two.replace("run_id:a", "run_id:b"))));
        assert!(promoted.is_confirmed_by(&two) && !promoted.is_confirmed_by(&one));
        // The same master has lost a replica, and the sentinels still name it.
        assert!(master(&one).after(Some(&promoted)).is_confirmed_by(&one));
    }
}
