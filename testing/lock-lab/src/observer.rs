//! Asks the store who holds the lock while a scenario is played, and records every change of the answer.
//!
//! A strategy on Redis keeps an entry for the lock: a string, or a hash whose field is the owner. The observer reads it
//! on each server, with a connection of its own, so the contenders' proxies neither delay nor count it. In etcd and
//! `ZooKeeper`, the first entry of the queue names the holder, and the strategy's own `inspect` reads it.
//!
//! The observer reads after each reply to a contender, and every few milliseconds, because an entry can also end by
//! itself. So it may record a change some milliseconds late, and miss a state that lasts for less. It cannot see a lock
//! table in the memory of a process. While a server is paused or busy, its last answer stays valid. It writes nothing,
//! and its reads change nothing that a scenario depends on: an expired entry of Redis is gone for everybody, whether it
//! is read or not.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use lock_core::LockKey;
use lock_memory::Memory;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, RedisResult};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::mutex::lock;
use crate::strategy::endpoint::Endpoint;
use crate::strategy::kind::{Kind, Store};
use crate::strategy::ours;

/// The longest time between two reads.
const PAUSE: Duration = Duration::from_millis(10);

/// A clock in nanoseconds.
pub(crate) type Clock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// Reads the lock's entry for as long as a play lasts.
pub(crate) struct Observer {
    clock: Clock,
    kind: Kind,
    key: String,
    /// The name of the entry on Redis, which the first request of a contender shows.
    entry_name: Arc<OnceLock<Bytes>>,
    sources: Mutex<Vec<Source>>,
    seen: Arc<Mutex<Observations>>,
    tasks: Mutex<JoinSet<()>>,
}

/// A server of Redis, or a whole cluster of another store.
struct Source {
    urls: Vec<String>,
    /// Wakes its task for a new read.
    wake_up: Arc<Notify>,
}

/// What the store said.
#[derive(Default)]
pub(crate) struct Observations {
    /// The changes, in no particular order.
    pub(crate) changes: Vec<Change>,
    /// The sources that clients used, each with the time at which a client connected to them, in this order.
    pub(crate) views: Vec<(u64, Vec<usize>)>,
}

/// A new answer of a source.
pub(crate) struct Change {
    pub(crate) t_ns: u64,
    pub(crate) source: usize,
    pub(crate) entry: Entry,
}

/// What a source says about the lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Entry {
    /// It does not run.
    Unknown,
    /// No client holds the lock.
    None,
    /// The holder has written this value or name.
    Of(String),
}

impl Observer {
    pub(crate) fn new(clock: Clock, kind: Kind, key: &str) -> Self {
        let (entry_name, sources, seen, tasks) = Default::default();
        Self { clock, kind, key: key.to_owned(), entry_name, sources, seen, tasks }
    }

    /// Starts to read the servers at these addresses, unless it already does. Returns for each address what wakes its
    /// reader.
    pub(crate) fn observe(&self, urls: &[String]) -> Vec<Arc<Notify>> {
        let of_redis = matches!(self.kind.store(), Store::Redis | Store::Nodes);
        let groups: Vec<_> = if of_redis { urls.chunks(1).collect() } else { vec![urls; urls.len().min(1)] };
        let mut sources = lock(&self.sources);
        let mut view = Vec::new();
        for group in groups {
            let known = sources.iter().position(|source| source.urls == group);
            view.push(known.unwrap_or_else(|| {
                let source = Source { urls: group.to_vec(), wake_up: Arc::default() };
                self.start(sources.len(), &source);
                sources.push(source);
                sources.len() - 1
            }));
        }
        let wake_ups = (0..urls.len()).map(|at| Arc::clone(&sources[view[at.min(view.len() - 1)]].wake_up)).collect();
        lock(&self.seen).views.push(((self.clock)(), view));
        wake_ups
    }

    fn start(&self, source: usize, Source { urls, wake_up }: &Source) {
        // The entries of a driver are unknown.
        if Kind::DRIVER(self.kind) {
            return;
        }
        let answers = Answers { clock: Arc::clone(&self.clock), seen: Arc::clone(&self.seen), source, last: None };
        let (urls, wake_up) = (urls.clone(), Arc::clone(wake_up));
        let (mut tasks, thread) = (lock(&self.tasks), thread().handle());
        if matches!(self.kind.store(), Store::Redis | Store::Nodes) {
            let (name, is_hash) = (Arc::clone(&self.entry_name), self.kind == Kind::Reentrant);
            tasks.spawn_on(read_redis(urls.concat(), name, is_hash, wake_up, answers), thread);
        } else {
            tasks.spawn_on(read_cluster(urls, self.kind, self.key.clone(), wake_up, answers), thread);
        }
    }

    /// Learns the name of the entry from a request: of all arguments with the key, only this one ends with it.
    pub(crate) fn learn_from(&self, request: &[Bytes]) {
        if self.entry_name.get().is_none()
            && let Some(name) = request.iter().skip(1).find(|word| word.ends_with(self.key.as_bytes()))
        {
            self.entry_name.get_or_init(|| Bytes::copy_from_slice(name));
        }
    }

    /// Ends all reads, and returns what the store said.
    pub(crate) async fn finish(&self) -> Observations {
        let mut tasks = std::mem::take(&mut *lock(&self.tasks));
        tasks.shutdown().await;
        std::mem::take(&mut *lock(&self.seen))
    }
}

/// The thread of all observers. Scenarios block their own threads, for example while a server restarts.
fn thread() -> &'static Runtime {
    static THREAD: OnceLock<Runtime> = OnceLock::new();

    THREAD.get_or_init(|| {
        let builder = &mut Builder::new_multi_thread();
        builder.worker_threads(1).thread_name("observer").enable_all().build().expect("the lab can start a thread")
    })
}

/// Records the answers of one source that differ from the one before.
struct Answers {
    clock: Clock,
    seen: Arc<Mutex<Observations>>,
    source: usize,
    last: Option<Entry>,
}

impl Answers {
    fn add(&mut self, entry: Entry) {
        if self.last.as_ref() != Some(&entry) {
            self.last = Some(entry.clone());
            lock(&self.seen).changes.push(Change { t_ns: (self.clock)(), source: self.source, entry });
        }
    }
}

async fn next_read(wake_up: &Notify) {
    tokio::select! {
        () = wake_up.notified() => {}
        () = tokio::time::sleep(PAUSE) => {}
    }
}

async fn read_redis(
    url: String,
    entry_name: Arc<OnceLock<Bytes>>,
    is_hash: bool,
    wake_up: Arc<Notify>,
    mut answers: Answers,
) {
    loop {
        if let Ok(mut connection) = connect(&url).await {
            loop {
                if let Some(name) = entry_name.get() {
                    match read_entry(&mut connection, name, is_hash).await {
                        Ok(entry) => answers.add(entry.map_or(Entry::None, Entry::Of)),
                        // For example BUSY, while a script runs.
                        Err(error) if error.code().is_some() => {}
                        Err(_) => break,
                    }
                }
                next_read(&wake_up).await;
            }
        }
        answers.add(Entry::Unknown);
        tokio::time::sleep(PAUSE).await;
    }
}

async fn connect(url: &str) -> RedisResult<MultiplexedConnection> {
    // No timeout, because a stopped server must not count as one that does not run.
    let config = AsyncConnectionConfig::new().set_response_timeout(None).set_connection_timeout(None);
    redis::Client::open(url)?.get_multiplexed_async_connection_with_config(&config).await
}

async fn read_entry(connection: &mut MultiplexedConnection, name: &[u8], is_hash: bool) -> RedisResult<Option<String>> {
    if is_hash {
        let fields: Vec<String> = redis::cmd("HKEYS").arg(name).query_async(connection).await?;
        return Ok(fields.into_iter().find(|field| !field.starts_with("claim:")));
    }
    redis::cmd("GET").arg(name).query_async(connection).await
}

async fn read_cluster(urls: Vec<String>, kind: Kind, key: String, wake_up: Arc<Notify>, mut answers: Answers) {
    let Ok(key) = LockKey::new(key) else { return };
    let endpoint = Endpoint::new(urls, &Memory::new());
    let backend = loop {
        match ours::of(kind, &endpoint).await {
            Ok(backend) => break backend,
            Err(_unreachable) => next_read(&wake_up).await,
        }
    };
    loop {
        // A cluster without a leader does not answer, and its last answer stays valid.
        if let Ok(found) = backend.inspect(&key).await {
            answers.add(if found.held { Entry::Of(found.holder.unwrap_or_default()) } else { Entry::None });
        }
        if Kind::KUBERNETES(kind) {
            // A read costs its server milliseconds.
            tokio::time::sleep(PAUSE * 4).await;
        }
        next_read(&wake_up).await;
    }
}
