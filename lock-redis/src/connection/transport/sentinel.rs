//! Asks the sentinels which server is the master (redis.io, "Sentinel client spec").

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use lock_core::Moment;
use lock_core::backend::timeout;
use redis::{AsyncConnectionConfig, Client, ConnectionInfo};

use crate::connection::options::ConnectionOptions;
use crate::error::{Cause, Failure};
use crate::wire::address::{self, Address, client_at};

/// The sentinels of one master, and the settings for a connection to that master.
pub(crate) struct Sentinels {
    sentinels: Vec<Client>,
    /// The connection settings for the master. The host is its name in Sentinel.
    master: ConnectionInfo,
    name: String,
}

impl Sentinels {
    /// `None` if the address of the master is a Unix socket, because the host is the master's name.
    pub(crate) fn new(sentinels: Vec<Client>, master: ConnectionInfo) -> Option<Self> {
        let name = Address::of(master.addr())?.host;
        Some(Self { sentinels, master, name })
    }

    /// A client for the server that the sentinels name as the master. The caller must check that this server is a
    /// master.
    ///
    /// All sentinels are asked at once, so a silent one delays nothing. The answer of more than half of them counts. So
    /// a sentinel that is cut off together with an old master does not decide. Without such a majority, the most
    /// frequent answer counts.
    ///
    /// A sentinel has `limit` to log in and to answer. After the first one has named a master, the others are waited
    /// for until half of the request limit has passed.
    pub(crate) async fn master(&self, options: &ConnectionOptions, limit: Duration) -> Result<Client, Failure> {
        let config = AsyncConnectionConfig::new().set_connection_timeout(Some(limit)).set_response_timeout(Some(limit));
        let mut answers: FuturesUnordered<_> =
            self.sentinels.iter().map(|sentinel| ask(sentinel, &self.name, &config)).collect();
        let mut votes = HashMap::<Address, usize>::new();
        let mut unknown = false;
        let mut failed = Vec::new();
        let (patience, mut decide_at) = (options.request_limit / 2, None::<Moment>);
        let usual_end = Moment::now().saturating_add(patience);
        while let Ok(Some(answer)) = timeout(decide_at.map_or(Duration::MAX, Moment::remaining), answers.next()).await {
            match answer {
                Ok(Some(address)) => {
                    // If the first answer is late, logins are slow, and the others get the same time after it.
                    let now = Moment::now();
                    let end = if now < usual_end { usual_end } else { now.saturating_add(patience) };
                    decide_at.get_or_insert(end);
                    let votes = votes.entry(address.clone()).or_default();
                    *votes += 1;
                    if *votes > self.sentinels.len() / 2 {
                        return self.client(&options.reachable(address));
                    }
                }
                Ok(None) => unknown = true,
                Err(failure) => failed.push(failure),
            }
        }
        if let Some((address, _)) = votes.iter().max_by_key(|(_, votes)| **votes) {
            return self.client(&options.reachable(address.clone()));
        }
        Err(match Failure::combined(failed) {
            Some(failure) if !unknown => failure,
            _ => Cause::Master(format!("the sentinels know no master named `{}`: {}", self.name, self.names())).into(),
        })
    }

    /// Why there is no master, when the limit has passed.
    pub(crate) fn not_within(&self, limit: Duration) -> String {
        format!("the sentinels {} named no reachable master within {limit:?}", self.names())
    }

    /// The name of the master in errors, while its address is unknown.
    pub(crate) fn master_name(&self) -> String {
        format!("the master `{}` of the sentinels {}", self.name, self.names())
    }

    fn names(&self) -> String {
        let names: Vec<_> = self.sentinels.iter().map(|sentinel| name(sentinel).to_string()).collect();
        names.join(", ")
    }

    fn client(&self, address: &Address) -> Result<Client, Failure> {
        Ok(client_at(&self.master, address)?)
    }
}

async fn ask(sentinel: &Client, master: &str, config: &AsyncConnectionConfig) -> Result<Option<Address>, Failure> {
    let asking = async {
        let mut connection = sentinel.get_multiplexed_async_connection_with_config(config).await?;
        let mut command = redis::cmd("SENTINEL");
        command.arg("GET-MASTER-ADDR-BY-NAME").arg(master);
        command.query_async::<Option<(String, u16)>>(&mut connection).await
    };
    match asking.await {
        Ok(answer) => Ok(answer.map(|(host, port)| Address { host, port })),
        Err(error) => Err(Failure::from(error).before_sending().at(&name(sentinel))),
    }
}

fn name(sentinel: &Client) -> Arc<str> {
    address::name(sentinel.get_connection_info().addr())
}

impl fmt::Debug for Sentinels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses = self.sentinels.iter().map(|sentinel| sentinel.get_connection_info().addr().to_string());
        f.debug_struct("Sentinels")
            .field("master", &self.name)
            .field("sentinels", &addresses.collect::<Vec<_>>())
            .finish()
    }
}
