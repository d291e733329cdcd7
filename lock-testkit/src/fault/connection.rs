use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use lock_core::Moment;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};

use super::flow::{Direction, Flow, Segments};
use super::protocol::{Frame, Framing, Kind, Part, Reply};
use super::rule::{Action, Armed, Rule, Sender};
use super::tap::{Message, Tap};

/// How many frames one direction of a connection may queue, and how many may wait behind held frames. Further frames
/// wait in the sockets.
const MAX_QUEUED: usize = 4_096;

/// The minimum free space in the buffer for each read. So a read that returns fewer bytes has emptied the socket.
pub(super) const READ_SIZE: usize = 4_096;

/// The pause after a server has refused a connection that waits for it.
const CONNECT_INTERVAL: Duration = Duration::from_millis(10);

/// The state that all connections of a proxy share.
#[derive(Debug)]
pub(super) struct Shared {
    /// The server for new connections.
    server: Mutex<SocketAddr>,
    pub(super) kind: Kind,
    /// False while the proxy is a black hole.
    open: watch::Sender<bool>,
    /// How often the existing connections were silenced.
    silenced: AtomicU64,
    rules: Mutex<Vec<Arc<Rule>>>,
    flows: Mutex<[Flow; 2]>,
    /// How long a new connection is silent.
    connect_delay: Mutex<Duration>,
    /// How long a new connection waits for a server that does not listen.
    server_wait: Mutex<Duration>,
    tap: Mutex<Tap>,
}

impl Shared {
    pub(super) fn new(server: SocketAddr, kind: Kind) -> Self {
        Self {
            server: Mutex::new(server),
            kind,
            open: watch::Sender::new(true),
            silenced: AtomicU64::new(0),
            rules: Mutex::default(),
            flows: Mutex::default(),
            connect_delay: Mutex::default(),
            server_wait: Mutex::default(),
            tap: Mutex::default(),
        }
    }

    pub(super) fn server(&self) -> SocketAddr {
        *lock(&self.server)
    }

    pub(super) fn set_server(&self, server: SocketAddr) {
        *lock(&self.server) = server;
        self.report_fault("routes new connections to another server");
    }

    pub(super) fn set_open(&self, open: bool) {
        if self.open.send_replace(open) != open {
            self.report_fault(if open { "forwards everything again" } else { "forwards nothing" });
        }
    }

    pub(super) fn silence_connections(&self) {
        self.silenced.fetch_add(1, Ordering::Relaxed);
        self.report_fault("forwards nothing on existing connections");
    }

    /// Reports a fault to the listener.
    pub(super) fn report_fault(&self, what: &'static str) {
        self.tap().report(|| Message::Fault(what));
    }

    /// Adds a fault, which lasts until its handle is dropped.
    pub(super) fn arm(&self, rule: Rule) -> Armed {
        let rule = Arc::new(rule);
        let mut rules = lock(&self.rules);
        rules.retain(|rule| rule.is_open());
        rules.push(Arc::clone(&rule));
        Armed(rule)
    }

    pub(super) fn set_flow(&self, direction: Direction, set: impl FnOnce(&mut Flow)) {
        set(&mut lock(&self.flows)[direction as usize]);
    }

    pub(super) fn set_connect_delay(&self, delay: Duration) {
        *lock(&self.connect_delay) = delay;
    }

    pub(super) fn set_server_wait(&self, max_wait: Duration) {
        *lock(&self.server_wait) = max_wait;
    }

    pub(super) fn tap(&self) -> MutexGuard<'_, Tap> {
        lock(&self.tap)
    }

    fn flow(&self, direction: Direction) -> Flow {
        lock(&self.flows)[direction as usize]
    }

    /// Waits while the proxy is a black hole.
    async fn opened(&self) {
        let mut open = self.open.subscribe();
        open.wait_for(|open| *open).await.expect("`self` owns a sender");
    }

    async fn connect(&self) -> io::Result<TcpStream> {
        let deadline = Moment::now().saturating_add(*lock(&self.server_wait));
        loop {
            self.opened().await;
            match TcpStream::connect(self.server()).await {
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused && !deadline.remaining().is_zero() => {
                    tokio::time::sleep(CONNECT_INTERVAL).await;
                }
                connected => return connected,
            }
        }
    }

    /// The armed fault that applies to this request or push.
    fn rule_for(&self, sender: Sender, arguments: &[Bytes]) -> Option<Arc<Rule>> {
        let rules = lock(&self.rules).clone();
        rules.into_iter().find(|rule| rule.takes(sender, arguments))
    }
}

/// Serves one connection until either side has closed it or a fault cuts it.
pub(super) async fn serve(shared: Arc<Shared>, mut client: TcpStream) {
    let silenced = shared.silenced.load(Ordering::Relaxed);
    let delay = *lock(&shared.connect_delay);
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    // If the server is down, the client sees a connection that closes without a reply.
    let Ok(mut server) = shared.connect().await else { return };
    for stream in [&client, &server] {
        // It fails only if the connection has ended, which the reader notices.
        drop(stream.set_nodelay(true));
    }
    let connection = Connection::new(shared, silenced);
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    let (requests, requests_read) = mpsc::channel(MAX_QUEUED);
    let (replies, replies_read) = mpsc::channel(MAX_QUEUED);

    let up = async {
        let (end, ()) = tokio::join!(
            connection.read_requests(from_client, requests),
            connection.write(Direction::ToServer, requests_read, to_server)
        );
        // The end of the client's stream does not end the connection: the server still reads the earlier requests, and
        // then closes it.
        if end == End::Closed {
            std::future::pending::<()>().await;
        }
    };
    let down = async {
        tokio::join!(
            connection.read_replies(from_server, replies),
            connection.write(Direction::ToClient, replies_read, to_client)
        );
    };
    tokio::select! {
        () = up => {}
        () = down => {}
    }
}

/// Why reading in one direction has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Closed,
    Cut,
}

/// Bytes that wait for the writer.
struct QueuedWrite {
    due: Option<Moment>,
    bytes: Bytes,
}

struct Connection {
    shared: Arc<Shared>,
    /// The value of [`Shared::silenced`] when the connection was accepted.
    silenced: u64,
    protocol: Mutex<Box<dyn Framing<PendingRequest>>>,
    /// Has a receiver for each held request without a reply.
    held_requests: watch::Sender<()>,
}

/// A request without a reply.
struct PendingRequest {
    arguments: Vec<Bytes>,
    /// The fault that applies to its reply.
    rule: Option<Arc<Rule>>,
    held: Option<watch::Receiver<()>>,
}

impl Connection {
    fn new(shared: Arc<Shared>, silenced: u64) -> Self {
        let protocol = Mutex::new(shared.kind.begin());
        Self { shared, silenced, protocol, held_requests: watch::Sender::new(()) }
    }

    /// Waits while the proxy is a black hole; forever, if this connection was silenced.
    async fn opened(&self) {
        self.shared.opened().await;
        if self.shared.silenced.load(Ordering::Relaxed) != self.silenced {
            std::future::pending::<()>().await;
        }
    }

    async fn read_requests(&self, client: ReadHalf<'_>, onward: mpsc::Sender<QueuedWrite>) -> End {
        let end = self.read(Direction::ToServer, client, &onward).await;
        // Some servers drop the pending requests of a client that has disconnected. So the server must not see the
        // disconnect before it has answered the held requests.
        if end == End::Closed && lock(&self.protocol).drops_requests_on_disconnect() {
            self.held_requests.closed().await;
        }
        end
    }

    async fn read_replies(&self, server: ReadHalf<'_>, onward: mpsc::Sender<QueuedWrite>) {
        self.read(Direction::ToClient, server, &onward).await;
    }

    /// Reads the frames of one direction, and forwards each unless a fault holds or drops it.
    async fn read(&self, direction: Direction, mut from: ReadHalf<'_>, onward: &mpsc::Sender<QueuedWrite>) -> End {
        let mut received = BytesMut::new();
        let mut held = Vec::<HeldFrame>::new();
        let mut is_open = true;
        while is_open || !held.is_empty() {
            let waiting: usize = held.iter().map(|held| held.behind.len()).sum();
            let mut next = VecDeque::new();
            tokio::select! {
                HeldFrame { frame, behind, .. } = first_released(&mut held) => {
                    self.shared.report_fault("releases the held message");
                    self.send(direction, onward, frame.bytes).await;
                    next = behind;
                }
                more = read_more(&mut from, &mut received), if is_open && waiting < MAX_QUEUED => is_open = more,
            }
            while let Some(frame) = next.pop_front().or_else(|| self.split(direction, &mut received)) {
                if let Some(held) = held.iter_mut().find(|held| held.frame.lane == frame.lane) {
                    held.behind.push_back(frame);
                    continue;
                }
                self.opened().await;
                match self.judge(direction, &frame) {
                    Next::Forward => self.send(direction, onward, frame.bytes).await,
                    Next::Replace(bytes) => self.send(direction, onward, bytes).await,
                    Next::Hold(rule) => held.push(HeldFrame::new(frame, rule)),
                    Next::Drop => {}
                    Next::Cut => return End::Cut,
                    Next::Tear => {
                        self.send(direction, onward, frame.bytes.slice(..frame.bytes.len() / 2)).await;
                        return End::Cut;
                    }
                }
            }
        }
        End::Closed
    }

    fn split(&self, direction: Direction, received: &mut BytesMut) -> Option<Frame> {
        lock(&self.protocol).split(direction, received).unwrap_or_else(|error| self.not_understood(&error))
    }

    /// Applies the armed faults to a frame.
    fn judge(&self, direction: Direction, frame: &Frame) -> Next {
        match (&frame.part, direction) {
            (Part::Other, _) => Next::Forward,
            (Part::Request(arguments), _) => self.ask(frame, arguments),
            (Part::End, Direction::ToServer) => self.cancel(frame.lane),
            (Part::Reply(_) | Part::End, _) => self.answer(frame),
        }
    }

    fn ask(&self, frame: &Frame, arguments: &[Bytes]) -> Next {
        self.shared.tap().request(arguments);
        let rule = self.shared.rule_for(Sender::Client, arguments);
        let arguments = arguments.to_vec();
        let (pending, next) = match rule {
            Some(rule) if matches!(rule.action, Action::Cut) => {
                self.shared.report_fault("cuts the connection without forwarding the request");
                rule.see();
                return Next::Cut;
            }
            Some(rule) if matches!(rule.action, Action::HoldRequest) => {
                self.shared.report_fault("holds the request");
                rule.see();
                (PendingRequest { arguments, rule: None, held: Some(self.held_requests.subscribe()) }, Next::Hold(rule))
            }
            rule => {
                let next = match rule.as_ref().map(|rule| &rule.action) {
                    Some(Action::Refuse(refusal)) => Next::Replace(refusal.request(frame, &arguments)),
                    _ => Next::Forward,
                };
                (PendingRequest { arguments, rule, held: None }, next)
            }
        };
        lock(&self.protocol).request_sent(frame, pending);
        next
    }

    fn cancel(&self, lane: u32) -> Next {
        let mut protocol = lock(&self.protocol);
        // The server must apply a request that was held, even if its client has cancelled it.
        if protocol.has_pending(lane, |request| request.held.is_some()) {
            return Next::Drop;
        }
        protocol.cancelled(lane);
        Next::Forward
    }

    fn answer(&self, frame: &Frame) -> Next {
        let reply = lock(&self.protocol).match_reply(frame).unwrap_or_else(|error| self.not_understood(&error));
        let rule = match reply {
            Reply::To(PendingRequest { arguments, rule, .. }) => {
                if let Part::Reply(reply) = &frame.part {
                    self.shared.tap().report(|| Message::Reply { request: arguments, reply: reply.clone() });
                }
                rule
            }
            Reply::Push(words) => {
                self.shared.tap().report(|| Message::Push(words.clone()));
                self.shared.rule_for(Sender::Server, &words)
            }
            Reply::Further => None,
        };
        let Some(rule) = rule else { return Next::Forward };
        match &rule.action {
            Action::Refuse(refusal) => {
                self.shared.report_fault("makes the server refuse the request");
                rule.see();
                Next::Replace(refusal.reply(frame))
            }
            Action::HoldReply => {
                self.shared.report_fault("holds the server's message");
                rule.see();
                Next::Hold(rule)
            }
            Action::LoseReply if !rule.is_released() => {
                self.shared.report_fault("drops the server's message and cuts the connection");
                rule.see();
                Next::Cut
            }
            Action::TearReply if !rule.is_released() => {
                self.shared.report_fault("cuts the connection inside the server's message");
                rule.see();
                Next::Tear
            }
            Action::Discard if !rule.is_released() => {
                self.shared.report_fault("drops the server's message");
                rule.see();
                Next::Drop
            }
            Action::HoldRequest | Action::LoseReply | Action::TearReply | Action::Discard | Action::Cut => {
                Next::Forward
            }
        }
    }

    fn not_understood(&self, error: &io::Error) -> ! {
        let kind = self.shared.kind;
        panic!("{error}; this proxy parses only plain {kind:?}; for anything else use `Proxy::start_opaque`")
    }

    async fn send(&self, direction: Direction, onward: &mpsc::Sender<QueuedWrite>, bytes: Bytes) {
        let delay = self.shared.flow(direction).delay;
        let due = (!delay.is_zero()).then(|| Moment::now().saturating_add(delay));
        onward.send(QueuedWrite { due, bytes }).await.expect("the writer reads until its sender is dropped");
    }

    /// Writes the queued bytes, each when it is due, until the reader has ended.
    async fn write(&self, direction: Direction, mut queue: mpsc::Receiver<QueuedWrite>, mut to: WriteHalf<'_>) {
        // When the peer has closed its side, further bytes are dropped. The loop continues, because the other direction
        // may still have bytes to deliver.
        let mut is_connected = true;
        while let Some(QueuedWrite { due, bytes }) = queue.recv().await {
            if let Some(due) = due {
                tokio::time::sleep(due.remaining()).await;
            }
            self.opened().await;
            if is_connected {
                is_connected = write_segments(&mut to, &bytes, self.shared.flow(direction).segments).await.is_ok();
            }
        }
        // A black hole also delays the end of the stream.
        self.opened().await;
        if is_connected {
            // It fails only if the peer has closed the connection already.
            drop(to.shutdown().await);
        }
    }
}

/// A frame that waits until its fault is released, and the later frames of the same lane.
struct HeldFrame {
    frame: Frame,
    released: Pin<Box<dyn Future<Output = ()> + Send>>,
    behind: VecDeque<Frame>,
}

impl HeldFrame {
    fn new(frame: Frame, rule: Arc<Rule>) -> Self {
        Self { frame, released: Box::pin(async move { rule.released().await }), behind: VecDeque::new() }
    }
}

/// Removes and returns the first released frame. Waits forever if no frame is held.
async fn first_released(held: &mut Vec<HeldFrame>) -> HeldFrame {
    let place = poll_fn(|context| {
        let place = held.iter_mut().position(|held| held.released.as_mut().poll(context).is_ready());
        place.map_or(Poll::Pending, Poll::Ready)
    });
    let place = place.await;
    held.swap_remove(place)
}

/// What to do with a frame.
enum Next {
    Forward,
    Replace(Bytes),
    Hold(Arc<Rule>),
    Drop,
    Cut,
    /// Forward its first half, and cut.
    Tear,
}

/// Reads more bytes. Returns false at the end of the stream or after a reset of the connection.
async fn read_more(from: &mut ReadHalf<'_>, received: &mut BytesMut) -> bool {
    // Otherwise each opaque frame has only 64 bytes. Such frames fill the queue, which lengthens a configured delay.
    received.reserve(READ_SIZE);
    matches!(from.read_buf(received).await, Ok(length) if length > 0)
}

async fn write_segments(to: &mut WriteHalf<'_>, bytes: &[u8], segments: Option<Segments>) -> io::Result<()> {
    let Some(Segments { bytes: size, pause }) = segments else { return to.write_all(bytes).await };
    for segment in bytes.chunks(size) {
        // Nagle's algorithm is off, so each write becomes a segment.
        to.write_all(segment).await?;
        if pause.is_zero() {
            tokio::task::yield_now().await;
        } else {
            tokio::time::sleep(pause).await;
        }
    }
    Ok(())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
