//! Asks the sentinels which server is the master (redis.io, "Sentinel client spec").

pub(super) mod last_master;
pub(super) mod watch;

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_ok;
use futures_util::stream::{FuturesUnordered, StreamExt};
use lock_core::backend::timeout;
use lock_core::{Login, Moment};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, ConnectionInfo, RedisError, RedisResult};
use tokio::task::JoinSet;

use crate::connection::options::ConnectionOptions;
use crate::connection::transport::failovers::Failovers;
use crate::connection::transport::socket_opener::SocketOpener;
use crate::error::{Cause, Failure};
use crate::wire::address::{self, Address, client_at};

/// The sentinels of one master, and the settings for a connection to that master.
pub(crate) struct Sentinels {
    sentinels: Vec<Client>,
    /// The connection settings for the master. The host is its name in Sentinel.
    master: ConnectionInfo,
    name: String,
    pub(super) failovers: Failovers,
}

/// The answer of one sentinel.
enum Answer {
    Vote(Vote),
    /// The sentinel knows no master of this name.
    UnknownName,
    Failed(Failure),
}

/// The master that one sentinel names.
struct Vote {
    master: Address,
    sentinel: MultiplexedConnection,
    /// Reads and writes for that connection.
    _tasks: JoinSet<()>,
}

impl Sentinels {
    /// `None` if the address of the master is a Unix socket, because the host is the master's name.
    pub(crate) fn new(mut sentinels: Vec<Client>, master: ConnectionInfo) -> Option<Self> {
        // A sentinel that is named twice has one vote.
        let mut named = HashSet::new();
        sentinels.retain(|sentinel| named.insert(name(sentinel)));
        let name = Address::of(master.addr())?.host;
        Some(Self { sentinels, master, name, failovers: Failovers::default() })
    }

    /// A client for the server that the sentinels name as the master. The caller must check that this server is a
    /// master.
    ///
    /// All sentinels are asked at once, so a silent one delays nothing. A majority decides. A minority may be cut off
    /// together with an old master. So its answer counts only if no sentinel names another server, and one of its
    /// members confirms that it reaches a majority (`SENTINEL CKQUORUM`).
    ///
    /// Each sentinel has `limit` to log in and to answer. If there are votes but no majority after half of the request
    /// timeout, this asks for that confirmation. If it fails, this waits for the remaining sentinels.
    pub(crate) async fn master(&self, options: &ConnectionOptions, limit: Duration) -> Result<Client, Failure> {
        let login = options.login().await;
        let mut answers: FuturesUnordered<_> =
            self.sentinels.iter().map(|sentinel| ask(sentinel, &self.name, options, &login, limit)).collect();
        let mut votes = Vec::<Vote>::new();
        let mut is_name_unknown = false;
        let mut failed = Vec::new();
        let vote_timeout = options.request_limit / 2;
        let mut decide_at = None::<Moment>;
        let usual_end = Moment::now().saturating_add(vote_timeout);
        loop {
            match timeout(decide_at.map_or(Duration::MAX, Moment::remaining), answers.next()).await {
                Ok(Some(Answer::Vote(vote))) => {
                    // A late first answer means that logins are slow, so the wait for a majority starts only now.
                    let now = Moment::now();
                    let end = if now < usual_end { usual_end } else { now.saturating_add(vote_timeout) };
                    decide_at.get_or_insert(end);
                    let agreeing = 1 + votes.iter().filter(|other| other.master == vote.master).count();
                    if agreeing > self.sentinels.len() / 2 {
                        return self.client(&options.reachable(vote.master));
                    }
                    votes.push(vote);
                }
                Ok(Some(Answer::UnknownName)) => is_name_unknown = true,
                Ok(Some(Answer::Failed(failure))) => failed.push(failure),
                Ok(None) if votes.is_empty() => break,
                // All sentinels have answered, or it is time to decide, and there is no majority.
                Ok(None) | Err(_) => match self.confirm(&mut votes).await {
                    Ok(master) => return self.client(&options.reachable(master)),
                    Err(reason) if answers.is_empty() => return Err(self.no_majority(reason, &failed)),
                    Err(_) => decide_at = None,
                },
            }
        }
        Err(match Failure::combined(failed) {
            Some(failure) if !is_name_unknown => failure,
            _ => Cause::Master(format!("the sentinels know no master named `{}`: {}", self.name, self.names())).into(),
        })
    }

    /// The message for a search that has timed out.
    pub(crate) fn timed_out(&self, limit: Duration) -> String {
        format!("the sentinels {} named no reachable master within {limit:?}", self.names())
    }

    /// The name of the master in errors, while its address is unknown.
    pub(crate) fn master_name(&self) -> String {
        format!("the master `{}` of the sentinels {}", self.name, self.names())
    }

    /// The master that a minority names, or why its answer does not count. `votes` is not empty.
    async fn confirm(&self, votes: &mut [Vote]) -> Result<Address, String> {
        let master = votes[0].master.clone();
        if let Some(other) = votes.iter().find(|vote| vote.master != master) {
            return Err(format!("they name both {master} and {}", other.master));
        }
        let mut command = redis::cmd("SENTINEL");
        command.arg("CKQUORUM").arg(&self.name);
        match select_ok(votes.iter_mut().map(|vote| Box::pin(command.exec_async(&mut vote.sentinel)))).await {
            Ok(_) => Ok(master),
            Err(error) => Err(Failure::from(error).at(&"a sentinel".into()).problem()),
        }
    }

    fn no_majority(&self, reason: String, failed: &[Failure]) -> Failure {
        let problems = Vec::from_iter(failed.iter().map(Failure::problem).chain([reason])).join(", ");
        Cause::Master(format!("the sentinels {} have no majority for `{}`: {problems}", self.names(), self.name)).into()
    }

    fn names(&self) -> String {
        let names: Vec<_> = self.sentinels.iter().map(|sentinel| name(sentinel).to_string()).collect();
        names.join(", ")
    }

    fn client(&self, address: &Address) -> Result<Client, Failure> {
        Ok(client_at(&self.master, address)?)
    }
}

/// A sentinel has its own users, so only the certificates of `login` apply.
async fn ask(sentinel: &Client, master: &str, options: &ConnectionOptions, login: &Login, limit: Duration) -> Answer {
    let asking = async {
        let config = AsyncConnectionConfig::new().set_response_timeout(Some(limit));
        let mut tasks = JoinSet::new();
        let mut connection =
            SocketOpener::new(sentinel, options, login)?.connect_within(limit, config, &mut tasks).await?;
        Ok(match master_address(&mut connection, master).await? {
            Some(master) => Answer::Vote(Vote { master, sentinel: connection, _tasks: tasks }),
            None => Answer::UnknownName,
        })
    };
    asking.await.unwrap_or_else(|error: RedisError| {
        let may_be_tls = error.is_io_error() || error.kind() == redis::ErrorKind::InvalidClientConfig;
        let failure = Failure::from(error).before_sending().at(&name(sentinel));
        Answer::Failed(if may_be_tls { failure.with_login(login) } else { failure })
    })
}

/// `None` if the sentinel knows no master of this name.
async fn master_address(sentinel: &mut MultiplexedConnection, master: &str) -> RedisResult<Option<Address>> {
    let mut command = redis::cmd("SENTINEL");
    command.arg("GET-MASTER-ADDR-BY-NAME").arg(master);
    let answer: Option<(String, u16)> = command.query_async(sentinel).await?;
    Ok(answer.map(|(host, port)| Address { host, port }))
}

fn name(server: &Client) -> Arc<str> {
    address::name(server.get_connection_info().addr())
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
