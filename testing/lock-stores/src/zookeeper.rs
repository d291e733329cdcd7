//! ZooKeeper.

mod floor;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use lock_core::backend::{Backend, Guarantees, async_trait};
use lock_zookeeper::{ZooKeeper, ZooKeeperOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use zookeeper_client::{
    Acls, AddWatchMode, Client as Session, CreateMode, Error as ZooKeeperError, EventType, LockOptions, LockPrefix,
};

use self::floor::ZooKeeperNodes;
use crate::Failure;
use crate::address::host_in;
use crate::client::{Client, Consensus, Description, Durability};
use crate::endpoint::Endpoint;
use crate::kind::Kind;
use crate::yardstick::{Floor, Peer, PeerRelease};

pub(crate) struct ZooKeeperClient;

#[async_trait]
impl Client for ZooKeeperClient {
    fn guarantees(&self, _: Kind) -> Guarantees {
        ZooKeeper::GUARANTEES
    }

    async fn connect(&self, _: Kind, at: &Endpoint) -> lock_core::Result<Arc<dyn Backend>> {
        let mut options = ZooKeeperOptions::new();
        if let Some(session) = at.session {
            let connector = Session::connector().with_session_timeout(session).with_connection_timeout(session / 5);
            options = options.with_connector(connector).with_request_limit(at.request_limit);
        }
        Ok(Arc::new(ZooKeeper::connect_with(&hosts(&at.urls), options).await?))
    }

    async fn floor(&self, at: &Endpoint) -> Result<Arc<dyn Floor>, Failure> {
        Ok(Arc::new(ZooKeeperNodes::new(session(&at.urls).await?)))
    }

    async fn peer(&self, at: &Endpoint) -> Result<Arc<dyn Peer>, Failure> {
        Ok(Arc::new(Recipe(session(&at.urls).await?)))
    }

    /// `srvr` is the only command of its kind that every server allows unless it is configured otherwise.
    async fn describe(&self, urls: &[String]) -> Option<Description> {
        let version = field(urls.first()?, "srvr", "Zookeeper version:").await?;
        let version = version.split(['-', ',']).next()?.to_owned();
        Some(Description { software: "ZooKeeper", version, durability: durability(urls).await })
    }

    /// Creates the node below which the run keeps everything. Connects with the strategy first, because its errors say
    /// what to do.
    async fn prepare(&self, urls: &[String], run: &str) -> Result<(), Failure> {
        let hosts = &hosts(urls);
        drop(ZooKeeper::connect(hosts).await?);
        let client = Session::connect(hosts).await?;
        let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
        let created = client.create(&format!("/{run}"), &[], &options).await;
        created.map(drop).map_err(|error| {
            let remedy = match error {
                ZooKeeperError::NoNode => "create the path after the last host, or leave it out",
                ZooKeeperError::NoAuth => "grant all users permission to create nodes there, or name another path",
                _ => "check the servers",
            };
            format!("zookeeper: cannot create a node at {hosts} ({error}); {remedy}").into()
        })
    }

    async fn remove(&self, urls: &[String], run: &str) -> Result<usize, Failure> {
        Ok(remove(&session(urls).await?, format!("/{run}")).await?)
    }

    fn consensus(&self) -> Result<&dyn Consensus, Failure> {
        Ok(self)
    }
}

#[async_trait]
impl Consensus for ZooKeeperClient {
    async fn sessions(&self, urls: &[String], lock: &str) -> Result<Vec<i64>, Failure> {
        let (client, mut stats) = (session(urls).await?, Vec::new());
        for node in nodes(&client, lock).await? {
            stats.extend(client.check_stat(&node).await?);
        }
        stats.sort_by_key(|stat| stat.czxid);
        Ok(stats.iter().map(|stat| stat.ephemeral_owner).collect())
    }

    async fn overwrite(&self, urls: &[String], lock: &str, value: &str) -> Result<usize, Failure> {
        let client = session(urls).await?;
        let nodes = nodes(&client, lock).await?;
        for node in &nodes {
            client.set_data(node, value.as_bytes(), None).await?;
        }
        Ok(nodes.len())
    }

    async fn clean_up(&self, urls: &[String], lock: &str) -> Result<(), Failure> {
        let client = session(urls).await?;
        let path = path(&client, lock).await?.ok_or("the lock has no path")?;
        Ok(client.delete(&path, None).await?)
    }

    async fn deletions(&self, urls: &[String]) -> Result<BoxStream<'static, String>, Failure> {
        let client = session(urls).await?;
        let events = client.watch(&ZooKeeperOptions::new().prefix, AddWatchMode::PersistentRecursive).await?;
        let names = stream::unfold((client, events), |(client, mut events)| async {
            loop {
                let event = events.changed().await;
                if event.session_state.is_terminated() {
                    return None;
                }
                if event.event_type == EventType::NodeDeleted {
                    return Some((event.path, (client, events)));
                }
            }
        });
        Ok(names.boxed())
    }

    async fn wall_clock(&self, urls: &[String]) -> Result<Duration, Failure> {
        let options = CreateMode::EphemeralSequential.with_acls(Acls::anyone_all());
        let (stat, _) = session(urls).await?.create("/time-", b"", &options).await?;
        Ok(Duration::from_millis(stat.mtime.try_into()?))
    }
}

/// The lock recipe of `zookeeper-client`.
struct Recipe(Session);

#[async_trait]
impl Peer for Recipe {
    async fn acquire(&self, name: &str) -> Result<PeerRelease, Failure> {
        let (folder, acls) = (format!("/{name}"), Acls::anyone_all());
        let options = LockOptions::new(acls).with_ancestor_options(CreateMode::Persistent.with_acls(acls))?;
        let held = self.0.lock(LockPrefix::new_curator(&folder, "lock-")?, b"", options).await?.into_owned();
        Ok(Box::pin(async move {
            // This deletes the node in a task of its own.
            drop(held);
            Ok(())
        }))
    }

    /// The server answers the requests of a session in their order.
    async fn finish(&self) -> Result<(), Failure> {
        Ok(self.0.sync("/").await?)
    }
}

async fn session(urls: &[String]) -> Result<Session, ZooKeeperError> {
    Session::connect(&hosts(urls)).await
}

/// The connect string for the servers at these URLs, each `host:port/path`. The path follows the last server.
fn hosts(urls: &[String]) -> String {
    let hosts: Vec<_> = urls.iter().map(|url| &url[host_in(url)]).collect();
    let path = urls.first().map_or("", |url| &url[host_in(url).end..]);
    format!("{}{path}", hosts.join(","))
}

/// A server does not tell its `forceSync`, but from version 3.6 it counts its syncs. A new session is a write.
async fn durability(urls: &[String]) -> Option<Durability> {
    drop(session(urls).await.ok()?);
    let synced = field(urls.first()?, "mntr", "zk_cnt_fsynctime").await? != "0";
    Some(Durability { synced, settings: format!("forceSync={}", if synced { "yes" } else { "no" }) })
}

/// A field of the answer to a four-letter command.
async fn field(url: &str, command: &str, name: &str) -> Option<String> {
    let mut stream = TcpStream::connect(&url[host_in(url)]).await.ok()?;
    stream.write_all(command.as_bytes()).await.ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.ok()?;
    answer.lines().find_map(|line| Some(line.strip_prefix(name)?.trim().to_owned()))
}

/// The path of a lock, below any root.
async fn path(client: &Session, lock: &str) -> Result<Option<String>, ZooKeeperError> {
    for root in client.list_children("/").await? {
        let children = client.list_children(&format!("/{root}")).await?;
        if let Some(child) = children.iter().find(|child| child.contains(lock)) {
            return Ok(Some(format!("/{root}/{child}")));
        }
    }
    Ok(None)
}

/// The paths of the entries of a lock.
async fn nodes(client: &Session, lock: &str) -> Result<Vec<String>, ZooKeeperError> {
    let Some(path) = path(client, lock).await? else { return Ok(Vec::new()) };
    Ok(client.list_children(&path).await?.iter().map(|node| format!("{path}/{node}")).collect())
}

/// Removes a node and all nodes below it.
fn remove(client: &Session, path: String) -> BoxFuture<'_, Result<usize, ZooKeeperError>> {
    const PARALLEL: usize = 50;

    async move {
        let children = match client.list_children(&path).await {
            Err(ZooKeeperError::NoNode) => return Ok(0),
            children => children?,
        };
        let below = stream::iter(children).map(|child| remove(client, format!("{path}/{child}")));
        let removed: usize = below.buffer_unordered(PARALLEL).try_fold(0, async |sum, count| Ok(sum + count)).await?;
        match client.delete(&path, None).await {
            Ok(()) => Ok(removed + 1),
            // Another client has removed it or added a child. The next pass finds what is left.
            Err(ZooKeeperError::NoNode | ZooKeeperError::NotEmpty) => Ok(removed),
            Err(error) => Err(error),
        }
    }
    .boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_of_a_connect_string_follows_the_last_server() {
        assert_eq!(hosts(&["a:1/x/y".to_owned(), "b:2/x/y".to_owned()]), "a:1,b:2/x/y");
        assert_eq!(hosts(&["a:1".to_owned()]), "a:1");
    }
}
