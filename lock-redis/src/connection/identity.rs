use lock_core::backend::timeout;
use std::time::Duration;

use tokio::net::lookup_host;

use crate::error::Failure;
use crate::wire::info;

/// What distinguishes one server from another.
#[derive(Debug)]
pub struct Identity {
    /// `None` for a cluster, and for a server without INFO.
    run_id: Option<String>,
    /// The addresses that the server's name resolves to, or those of the cluster's masters.
    addresses: Vec<String>,
}

impl Identity {
    pub(crate) async fn new(name: &str, info: Result<String, Failure>, limit: Duration) -> Result<Self, Failure> {
        let run_id = match info {
            Ok(info) => info::field(&info, "run_id").map(ToOwned::to_owned),
            Err(failure) if failure.is_command_missing() => None,
            Err(failure) => return Err(failure),
        };
        let addresses = match timeout(limit, lookup_host(name)).await {
            Ok(Ok(addresses)) => addresses.map(|address| address.to_string()).collect(),
            // The name is the path of a socket, or the name server does not answer.
            _ => vec![name.to_owned()],
        };
        Ok(Self { run_id, addresses })
    }

    pub(crate) fn of_cluster(masters: impl Iterator<Item = String>) -> Self {
        Self { run_id: None, addresses: masters.collect() }
    }

    /// Whether the server has reported its run id. Without one, a server with two addresses looks like two servers.
    #[must_use]
    pub fn has_run_id(&self) -> bool {
        self.run_id.is_some()
    }

    /// Whether both are the same server. It compares run ids, or addresses if one of them has no run id.
    #[must_use]
    pub fn is_same_as(&self, other: &Self) -> bool {
        match (&self.run_id, &other.run_id) {
            (Some(one), Some(two)) => one == two,
            _ => self.addresses.iter().any(|address| other.addresses.contains(address)),
        }
    }
}
