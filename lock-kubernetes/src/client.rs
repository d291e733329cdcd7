//! Sends HTTP requests to the API server.
//!
//! A request needs a [login](logins), a [connection](pool) and a reply. It waits for each of them only briefly, but all
//! three go on without it, so that the next request can use them.

mod dialer;
mod login;
mod logins;
mod plug_in;
mod pool;

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::header::{ACCEPT, CONTENT_TYPE, USER_AGENT};
use http::{Method, Request, Response, StatusCode, Uri};
use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use lock_core::backend::{RequestLimit, timeout};
use lock_core::{Effect, Moment};
use tokio::sync::watch;

use self::login::Login;
use self::logins::Logins;
use self::pool::{Connection, Pool};
use crate::answer::Answer;
use crate::kubeconfig;
use crate::options::KubernetesOptions;
use crate::problem::Problem;

/// How many late replies to writes are kept.
const LATE_WRITES: usize = 16;

/// The seconds that a write is expected to take before the first one, and at most.
const FIRST_WRITE: u64 = 5;
const SLOWEST_WRITE: u64 = 8;

/// The way to one cluster.
pub(crate) struct Client {
    /// The URL without a login, for messages.
    pub(crate) server: String,
    logins: Logins,
    pool: Arc<Pool>,
    pub(crate) request_limit: Duration,
    limit: RequestLimit,
    /// How many seconds the last write took; none if the limit is set. The next one gets this much more time, whatever
    /// the reads in between have shown, because a webhook or a slow disk delays only writes.
    last_write: Option<Arc<AtomicU64>>,
    /// The last replies that have arrived after their writes had timed out, newest first.
    pub(crate) late_writes: watch::Sender<VecDeque<Answer>>,
}

/// What a request expects.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Answer,
    /// The first answer, which may take this long.
    First(Duration),
    Events,
}

/// A reply, and the connection on which it has arrived.
struct Reply {
    answer: Answer,
    /// The body of a watch that has started.
    events: Option<Incoming>,
    connection: Connection,
}

/// The body of a watch.
pub(crate) struct Events {
    body: Incoming,
    connection: Option<Connection>,
    pool: Arc<Pool>,
}

impl Client {
    /// Logs in, and opens the first connection.
    pub(crate) async fn connect(options: &KubernetesOptions) -> Result<Self, Problem> {
        let config = kubeconfig::find(options).await?;
        let url = &config.cluster_url;
        let (Some(scheme @ ("http" | "https")), Some(host)) = (url.scheme_str(), url.host()) else {
            return Err(Problem::invalid("`server` in the kubeconfig must be a URL that begins with https://"));
        };
        let server = format!("{scheme}://{host}{}", url.port().map(|port| format!(":{port}")).unwrap_or_default());
        let proxy = config.proxy_url.as_ref().and_then(Uri::host).map(|host| format!(" through the proxy {host}"));
        let logins = Logins::new(config, options.login_limit()).await?;
        let pool = Pool::new(format!("{server}{}", proxy.unwrap_or_default()), options.handshake_limit());
        pool.open_first(&logins.last().dialer, options.request_limit).await?;
        let (request_limit, may_grow) = (options.request_limit, options.has_default_request_limit());
        let limit = RequestLimit::new(request_limit, may_grow);
        let last_write = may_grow.then(|| Arc::new(AtomicU64::new(FIRST_WRITE)));
        Ok(Self { server, logins, pool, request_limit, limit, last_write, late_writes: watch::Sender::default() })
    }

    /// The longest that the reply to a read may take now.
    pub(crate) fn read_limit(&self) -> Duration {
        self.limit.grown().unwrap_or(self.request_limit)
    }

    fn write_limit(&self) -> Duration {
        let last = self.last_write.as_ref().map_or(0, |seconds| seconds.load(Ordering::Relaxed));
        self.request_limit.saturating_add(Duration::from_secs(last.min(SLOWEST_WRITE)))
    }

    /// The longest that the next request may take, if it needs a new connection.
    pub(crate) fn longest_request(&self) -> Duration {
        let login = Some(self.logins.last()).filter(|login| login.due_at <= Moment::now()).map(|login| login.took);
        self.read_limit().saturating_add(self.pool.last_handshake() + login.unwrap_or_default())
    }

    /// That time, while it is above the default limit. The driver and `hasp` then wait longer, too.
    pub(crate) fn grown_limit(&self) -> Option<Duration> {
        self.last_write.as_ref().map(|_| self.longest_request()).filter(|longest| *longest > self.request_limit)
    }

    /// Sends a request, and reads its reply.
    pub(crate) async fn send(&self, method: Method, path: &str, body: &str) -> Result<Answer, Problem> {
        Ok(self.logged_in(self.request(method, path, body)?, Expected::Answer).await?.0)
    }

    /// Sends a dry run, which may take `limit`, and so finds out how slow the server is.
    pub(crate) async fn send_first(&self, path: &str, body: &str, limit: Duration) -> Result<Answer, Problem> {
        let (answer, _) = self.logged_in(self.request(Method::PUT, path, body)?, Expected::First(limit)).await?;
        self.limit.note_login(answer.took);
        // It can be quicker than a real write, but not slower.
        if let Some(seconds) = &self.last_write {
            seconds.fetch_max(answer.took.as_secs(), Ordering::Relaxed);
        }
        Ok(answer)
    }

    /// Starts a watch. Returns the answer if the server refuses it.
    pub(crate) async fn watch(&self, path: &str) -> Result<Result<Events, Answer>, Problem> {
        let (answer, events) = self.logged_in(self.request(Method::GET, path, "")?, Expected::Events).await?;
        Ok(events.ok_or(answer))
    }

    /// If the server refuses the login, this logs in again and repeats the request. The token may have been rotated.
    async fn logged_in(
        &self,
        request: Request<String>,
        expected: Expected,
    ) -> Result<(Answer, Option<Events>), Problem> {
        let login = self.logins.current(self.read_limit()).await;
        let mut reply = self.exchange(&login, &request, expected).await?;
        if reply.answer.code == StatusCode::UNAUTHORIZED {
            // Its connection is closed, so that the client can get away from a server that cannot check tokens.
            drop(reply);
            let login = self.logins.replace(&login, self.read_limit()).await?;
            reply = self.exchange(&login, &request, expected).await?;
        }
        let Reply { answer, events, connection } = reply;
        let Some(body) = events else {
            self.pool.put(connection);
            return Ok((answer, None));
        };
        Ok((answer, Some(Events { body, connection: Some(connection), pool: Arc::clone(&self.pool) })))
    }

    /// Sends a request at most once.
    async fn exchange(&self, login: &Login, request: &Request<String>, expected: Expected) -> Result<Reply, Problem> {
        let began = Moment::now();
        let patience = if let Expected::First(limit) = expected { limit } else { self.read_limit() };
        // In a box, because the future of every call has room for several of these.
        let outcome = Box::pin(async {
            let limit = patience.saturating_add(login.took);
            let request = timeout(limit, login.complete(request.clone())).await;
            let request = request.map_err(|_| Problem::slow_login(limit))??;
            loop {
                let limit = patience.saturating_add(self.pool.last_handshake());
                let connection = timeout(limit, self.pool.take(&login.dialer)).await;
                let connection = connection.map_err(|_| Problem::no_connection(&self.server, limit))??;
                if let Some(reply) = self.limited(connection, request.clone(), expected).await? {
                    return Ok(reply);
                }
            }
        });
        outcome.await.inspect_err(|problem: &Problem| {
            self.pool.close_older(began);
            // A certificate or its authority may have been rotated.
            if problem.is_about_tls() {
                self.logins.refresh();
            }
        })
    }

    /// Waits for the reply within the limit. None if the connection was closed while it was idle, so nothing was sent.
    async fn limited(
        &self,
        connection: Connection,
        request: Request<String>,
        expected: Expected,
    ) -> Result<Option<Reply>, Problem> {
        let (effect, is_put) = (effect_of(&request), request.method() == Method::PUT);
        let limit = match expected {
            Expected::First(limit) => limit,
            _ if effect == Effect::None => self.request_limit,
            _ => self.write_limit(),
        };
        let last_write = self.last_write.clone().filter(|_| is_put && expected == Expected::Answer);
        // A refusal may not have reached the webhooks or the disk. Silence shows no slow server.
        let note_write = move |answer: Option<&Answer>| {
            if let Some(seconds) = last_write.as_ref().filter(|_| answer.is_none_or(|answer| answer.code.is_success()))
            {
                seconds.store(answer.map_or(0, |answer| answer.took.as_secs()), Ordering::Relaxed);
            }
        };
        let mut reply = Box::pin(Reply::to(request, connection, expected));
        let waited = match self.limit.timeout(limit, &mut reply).await {
            Ok(Ok(Some(reply))) if expected == Expected::Answer => {
                self.limit.note_delay(reply.answer.took);
                note_write(Some(&reply.answer));
                return Ok(Some(reply));
            }
            Ok(reply) => return reply.map_err(|error| Problem::of_connection(error, &self.server).with_effect(effect)),
            Err(waited) => waited,
        };
        note_write(None);
        let (pool, late_writes) = (Arc::downgrade(&self.pool), self.late_writes.clone());
        self.limit.await_late_reply(waited, async move {
            let Ok(Some(Reply { answer, events, connection })) = reply.await else { return false };
            if let (Some(pool), None) = (pool.upgrade(), events) {
                pool.put_late(connection);
            }
            note_write(Some(&answer));
            if is_put {
                late_writes.send_modify(|answers| {
                    answers.push_front(answer);
                    answers.truncate(LATE_WRITES);
                });
            }
            true
        });
        Err(Problem::no_answer(&self.server, waited).with_effect(effect))
    }

    fn request(&self, method: Method, path: &str, body: &str) -> Result<Request<String>, Problem> {
        let request = Request::builder().method(method).uri(path);
        let request = request.header(USER_AGENT, concat!("hasp/", env!("CARGO_PKG_VERSION")));
        let request = request.header(ACCEPT, "application/json").header(CONTENT_TYPE, "application/json");
        request.body(body.to_owned()).map_err(|_| Problem::unexpected(&self.server, "sent an invalid name or version"))
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.server)
    }
}

impl Reply {
    async fn to(
        request: Request<String>,
        mut connection: Connection,
        expected: Expected,
    ) -> hyper::Result<Option<Self>> {
        let (effect, sent_at) = (effect_of(&request), Moment::now());
        let (head, body) = match connection.sender.try_send_request(request).await.map(Response::into_parts) {
            Ok(response) => response,
            Err(error) if error.message().is_some() && connection.idle_since.is_some() => return Ok(None),
            Err(error) => return Err(error.into_error()),
        };
        let (body, events) = if expected == Expected::Events && head.status.is_success() {
            (Bytes::new(), Some(body))
        } else {
            (body.collect().await?.to_bytes(), None)
        };
        Ok(Some(Self { answer: Answer::new(&head, body, sent_at, effect), events, connection }))
    }
}

impl Events {
    /// The next piece, or none at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Problem> {
        let frame = self.body.frame().await.transpose();
        let frame = frame.map_err(|_| Problem::unavailable("the watch has lost its connection"))?;
        if let Some(connection) = self.connection.take_if(|_| frame.is_none()) {
            self.pool.put(connection);
        }
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }
}

/// The effect of a request without a reply.
fn effect_of(request: &Request<String>) -> Effect {
    if request.method() == Method::GET { Effect::None } else { Effect::Unknown }
}
