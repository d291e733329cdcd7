//! The watches of a connection. They share one stream, because servers and proxies limit the number of streams.
//! Subscribers to the same keys share one watch.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use etcd_client::{Error as ClientError, ResponseHeader, WatchFilterType, WatchOptions, WatchResponse};
use lock_core::Moment;
use lock_core::backend::wait::Signal;
use tokio::runtime;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::Status;

use super::connection::{Answer, Connection};
use crate::diagnosis::is_stale_token;

/// How many unread events a subscription may have. One more ends it.
const BACKLOG: usize = 1_024;

/// The keys whose deletions a watch reports.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Watched {
    Key(Vec<u8>),
    Prefix(String),
    /// The events have the previous state of each key, because only that has its create revision.
    Range {
        start: Vec<u8>,
        end: Vec<u8>,
    },
}

impl Watched {
    /// The watch has no start revision: if that revision were past when the request arrives, the server would treat the
    /// watch as a late one and serve it in a pass every 100 ms.
    fn request(self, id: i64) -> (Vec<u8>, Option<WatchOptions>) {
        let options = WatchOptions::new().with_watch_id(id).with_filters([WatchFilterType::NoPut]);
        match self {
            Self::Key(key) => (key, Some(options)),
            Self::Prefix(prefix) => (prefix.into_bytes(), Some(options.with_prefix())),
            Self::Range { start, end } => (start, Some(options.with_range(end).with_prev_key())),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum WatchEvent {
    /// The server has confirmed the watch, which was requested at `sent_at`. It reports each deletion after `revision`.
    Started {
        revision: i64,
        sent_at: Moment,
    },
    Deleted(Arc<WatchResponse>),
    /// The watch has ended, but the same endpoint can serve a new watch.
    Ended,
    /// The watch has ended, because the endpoint or the connection has failed. The status is that of gRPC, if the
    /// stream has ended with one.
    Failed {
        status: Option<Status>,
    },
}

/// A watch that the server has answered.
pub(crate) struct ActiveWatch {
    pub(crate) events: Subscription,
    /// The endpoint that was current when the watch was requested.
    pub(crate) at: usize,
    /// Proves that the watch's connection is alive, for as long as this is held.
    pub(crate) signal: Arc<Signal>,
}

impl Answer for ActiveWatch {
    /// Each message has its own header, which [`serve`] checks.
    fn origin(&self) -> Option<&ResponseHeader> {
        None
    }
}

/// The stream of one connection, while it has subscriptions.
#[derive(Default)]
pub(crate) struct Watches {
    /// One stream for each runtime that uses the client, because a task makes progress only while its runtime runs.
    streams: Mutex<HashMap<runtime::Id, Weak<Stream>>>,
}

impl Watches {
    /// Joins the watch on these keys, or requests one. A stream that has left a request unanswered for `limit` is
    /// replaced.
    pub(crate) fn subscribe(&self, connection: &Arc<Connection>, watched: &Watched, limit: Duration) -> Subscription {
        let mut streams = lock(&self.streams);
        let runtime = runtime::Handle::current().id();
        let current = streams.get(&runtime).and_then(Weak::upgrade);
        let stream = current.filter(|stream| stream.end_unless_working(limit)).unwrap_or_else(|| {
            let stream = Stream::open(Arc::clone(connection));
            streams.retain(|_, stream| stream.strong_count() > 0);
            streams.insert(runtime, Arc::downgrade(&stream));
            stream
        });
        let (subscriber, events) = mpsc::channel(BACKLOG);
        let id = lock(&stream.table).join(watched, subscriber);
        Subscription { stream, id, first: None, events }
    }
}

/// One use of a watch. A watch ends with its last subscription, and a stream with its last watch.
pub(crate) struct Subscription {
    stream: Arc<Stream>,
    id: i64,
    first: Option<WatchEvent>,
    events: mpsc::Receiver<WatchEvent>,
}

impl Subscription {
    /// Waits until there is a first event, and fails if the stream has failed before it.
    pub(super) async fn answered(mut self) -> Result<Self, ClientError> {
        match self.next().await {
            WatchEvent::Failed { status: Some(status) } => return Err(status.into()),
            first => self.first = Some(first),
        }
        Ok(self)
    }

    /// Returns the next event. Cancel safe.
    pub(crate) async fn next(&mut self) -> WatchEvent {
        match self.first.take() {
            Some(first) => first,
            None => self.events.recv().await.unwrap_or(WatchEvent::Ended),
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.events.close();
        lock(&self.stream.table).cancel_if_unused(self.id);
    }
}

struct Stream {
    table: Arc<Mutex<Table>>,
    task: JoinHandle<()>,
}

impl Stream {
    fn open(connection: Arc<Connection>) -> Arc<Self> {
        let (requests, unsent) = mpsc::unbounded_channel();
        let table = Arc::new(Mutex::new(Table { requests: Some(requests), ..Table::default() }));
        let served = Arc::clone(&table);
        let task = tokio::spawn(async move {
            let last = tokio::select! {
                biased;
                last = serve(&connection, &served, unsent) => last,
                () = connection.until_replaced() => Ok(WatchEvent::Failed { status: None }),
            };
            let last = last.unwrap_or_else(|error| {
                tracing::debug!(%error, "the stream of the watches has failed");
                let status = if let ClientError::GRpcStatus(status) = error { Some(status) } else { None };
                WatchEvent::Failed { status }
            });
            lock(&served).end(&last);
        });
        Arc::new(Self { table, task })
    }

    /// Ends the stream if its task has ended or a request is unanswered after `limit`. Returns whether it still works.
    fn end_unless_working(&self, limit: Duration) -> bool {
        let mut table = lock(&self.table);
        let is_late = table.unanswered.front().is_some_and(|sent| sent.saturating_add(limit).remaining().is_zero());
        if is_late || self.task.is_finished() {
            self.task.abort();
            table.end(&WatchEvent::Ended);
        }
        table.requests.is_some()
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.task.abort();
    }
}

enum Request {
    Create(i64, Watched),
    Cancel(i64),
}

/// Sends the requests and delivers the messages, until the stream ends. Returns the last event of all its watches.
async fn serve(
    connection: &Connection,
    table: &Mutex<Table>,
    mut unsent: mpsc::UnboundedReceiver<Request>,
) -> Result<WatchEvent, ClientError> {
    // The library opens a stream only with a watch.
    let Some(Request::Create(id, watched)) = unsent.recv().await else { return Ok(WatchEvent::Ended) };
    let (key, options) = watched.request(id);
    let (mut sender, mut messages) = connection.watch.clone().watch(key, options).await?.split();
    let send = async {
        while let Some(request) = unsent.recv().await {
            match request {
                Request::Create(id, watched) => {
                    let (key, options) = watched.request(id);
                    sender.watch(key, options).await?;
                }
                Request::Cancel(id) => sender.cancel(id).await?,
            }
        }
        Ok(WatchEvent::Ended)
    };
    let receive = async {
        while let Some(message) = messages.message().await?
            && connection.check(message.header()).is_ok()
        {
            let last = lock(table).deliver(message);
            if let Some(last) = last {
                return Ok(last);
            }
        }
        Ok(WatchEvent::Failed { status: None })
    };
    tokio::select! {
        biased;
        last = receive => last,
        last = send => last,
    }
}

/// The watches of one stream.
#[derive(Default)]
struct Table {
    /// None when the stream has ended. The queue cannot grow for long, because a late answer ends the stream.
    requests: Option<mpsc::UnboundedSender<Request>>,
    /// When each watch without an answer was requested. The server answers in this order.
    unanswered: VecDeque<Moment>,
    /// Whether the server has confirmed any watch of this stream.
    has_confirmed: bool,
    last_id: i64,
    ids: HashMap<Watched, i64>,
    watches: HashMap<i64, Watch>,
}

struct Watch {
    watched: Watched,
    sent_at: Moment,
    /// The revision of the last message. A new subscription has missed all events up to this revision.
    revision: Option<i64>,
    subscribers: Vec<mpsc::Sender<WatchEvent>>,
}

impl Watch {
    fn publish(&mut self, event: &WatchEvent) {
        self.subscribers.retain(|subscriber| subscriber.try_send(event.clone()).is_ok());
    }
}

impl Table {
    /// Returns the id of the watch. Drops the subscriber if the stream has ended.
    fn join(&mut self, watched: &Watched, subscriber: mpsc::Sender<WatchEvent>) -> i64 {
        let id = self.ids.get(watched).copied().unwrap_or_else(|| self.create(watched));
        if let Some(watch) = self.watches.get_mut(&id) {
            let started = watch.revision.map(|revision| WatchEvent::Started { revision, sent_at: watch.sent_at });
            // A subscriber that joins after the server's confirmation gets its own.
            if started.is_none_or(|started| subscriber.try_send(started).is_ok()) {
                watch.subscribers.push(subscriber);
            }
        }
        id
    }

    fn create(&mut self, watched: &Watched) -> i64 {
        self.last_id += 1;
        let id = self.last_id;
        let sent_at = Moment::now();
        if self.send(Request::Create(id, watched.clone())) {
            self.unanswered.push_back(sent_at);
            self.ids.insert(watched.clone(), id);
            let watch = Watch { watched: watched.clone(), sent_at, revision: None, subscribers: Vec::new() };
            self.watches.insert(id, watch);
        }
        id
    }

    fn cancel_if_unused(&mut self, id: i64) {
        let Some(watch) = self.watches.get_mut(&id) else { return };
        watch.subscribers.retain(|subscriber| !subscriber.is_closed());
        if watch.subscribers.is_empty() {
            self.ids.remove(&watch.watched);
            self.watches.remove(&id);
            self.send(Request::Cancel(id));
        }
    }

    /// Returns false if the stream has ended.
    fn send(&self, request: Request) -> bool {
        self.requests.as_ref().is_some_and(|requests| requests.send(request).is_ok())
    }

    /// Passes a message to its subscribers. Returns the last event if the stream must end.
    fn deliver(&mut self, message: WatchResponse) -> Option<WatchEvent> {
        let watch = self.watches.get_mut(&message.watch_id());
        // A refusal has no watch id, and a stream keeps its first auth token. So the whole stream must be replaced.
        if message.canceled() && (message.created() || watch.is_some()) {
            let reason = message.cancel_reason();
            tracing::debug!(reason, "the server has cancelled a watch");
            // Old servers report an expired token as a missing permission.
            let may_work = self.has_confirmed || is_stale_token(reason);
            return Some(if may_work { WatchEvent::Ended } else { WatchEvent::Failed { status: None } });
        }
        if message.created() {
            self.unanswered.pop_front();
            self.has_confirmed = true;
        }
        if let Some(watch) = watch {
            let revision = message.header().map_or(i64::MAX, ResponseHeader::revision);
            watch.revision = watch.revision.max(Some(revision));
            if message.created() {
                watch.publish(&WatchEvent::Started { revision, sent_at: watch.sent_at });
            } else if !message.events().is_empty() {
                watch.publish(&WatchEvent::Deleted(Arc::new(message)));
            }
        }
        None
    }

    fn end(&mut self, last: &WatchEvent) {
        for mut watch in std::mem::take(self).watches.into_values() {
            watch.publish(last);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
