//! Sends HTTP requests to the API server.
//!
//! A request needs a [login](logins), a [connection](pool) and a reply. It waits for each of them only briefly. If it
//! times out, they continue in the background, so that a later request can use the result.

mod dialer;
mod login;
mod logins;
mod plug_in;
mod pool;

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;

use http::header::{ACCEPT, CONTENT_TYPE, USER_AGENT};
use http::{Method, Request, Response, StatusCode, Uri};
use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use lock_core::backend::{RequestLimit, timeout};
use lock_core::{Effect, Moment};
use tokio::sync::watch;

use self::login::Login;
use self::logins::LoginCache;
use self::pool::{Connection, Pool};
use crate::answer::Answer;
use crate::kubeconfig::Origin;
use crate::options::KubernetesOptions;
use crate::problem::Problem;

/// How many late replies to writes are kept.
const LATE_WRITES: usize = 16;

/// How long a write is assumed to take until one has been measured.
const FIRST_WRITE_SECS: u64 = 5;
/// The most extra time that a write gets.
const SLOWEST_WRITE_SECS: u64 = 8;

/// These warnings appear once in a process, because a program may try to connect again and again.
static UNCHECKED_WARNING: Once = Once::new();
static PLAIN_WARNING: Once = Once::new();

/// The HTTP client for one cluster.
pub(crate) struct Client {
    /// The URL without a login, for messages.
    pub(crate) server: String,
    pub(crate) origin: Arc<Origin>,
    logins: LoginCache,
    pool: Arc<Pool>,
    pub(crate) request_limit: Duration,
    /// Lengthens the request timeout while the server is slow.
    growth: RequestLimit,
    /// How many seconds the last write took, or `None` if the user has set the request timeout. The next write gets
    /// this much extra time even if reads are quick, because a webhook or a slow disk delays only writes.
    last_write: Option<Arc<AtomicU64>>,
    /// The last replies that have arrived after their writes had timed out, newest first.
    pub(crate) late_writes: watch::Sender<VecDeque<Answer>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Answer,
    /// The first answer, which may take this long.
    First(Duration),
    Events,
}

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
        let (origin, config) = Origin::read(options)?;
        let url = &config.cluster_url;
        let (Some(scheme @ ("http" | "https")), Some(host)) = (url.scheme_str(), url.host()) else {
            return Err(Problem::invalid("`server` in the kubeconfig must be a URL that begins with https://"));
        };
        let server = format!("{scheme}://{host}{}", url.port().map(|port| format!(":{port}")).unwrap_or_default());
        let proxy = config.proxy_url.as_ref().and_then(Uri::host).map(|host| format!(" through the proxy {host}"));
        let (has_tls, skips_check) = (scheme == "https", config.accept_invalid_certs);
        let logins = LoginCache::new(config, options.login_timeout()).await?;
        if has_tls && skips_check {
            UNCHECKED_WARNING.call_once(|| {
                tracing::warn!(
                    %server,
                    "`insecure-skip-tls-verify` lets anyone pose as the API server; set `certificate-authority` instead"
                );
            });
        } else if !has_tls && logins.last().sends_secret() {
            PLAIN_WARNING.call_once(|| {
                tracing::warn!(%server, "the login of the kubeconfig is sent without TLS; write https:// in `server`");
            });
        }
        let pool = Pool::new(format!("{server}{}", proxy.unwrap_or_default()), options.handshake_timeout());
        pool.open_first(&logins.last().dialer, options.request_limit).await?;
        let (request_limit, may_grow) = (options.request_limit, options.has_default_request_timeout());
        let growth = RequestLimit::new(request_limit, may_grow);
        let last_write = may_grow.then(|| Arc::new(AtomicU64::new(FIRST_WRITE_SECS)));
        Ok(Self {
            server,
            origin,
            logins,
            pool,
            request_limit,
            growth,
            last_write,
            late_writes: watch::Sender::default(),
        })
    }

    /// The longest that the reply to a read may take now.
    pub(crate) fn read_timeout(&self) -> Duration {
        self.growth.grown().unwrap_or(self.request_limit)
    }

    fn write_timeout(&self) -> Duration {
        let last = self.last_write.as_ref().map_or(0, |seconds| seconds.load(Ordering::Relaxed));
        self.request_limit.saturating_add(Duration::from_secs(last.min(SLOWEST_WRITE_SECS)))
    }

    /// The longest that the next request may take, if it needs a new connection. This omits the extra time of a write.
    pub(crate) fn longest_request(&self) -> Duration {
        let login = Some(self.logins.last()).filter(|login| login.due_at <= Moment::now()).map(|login| login.took);
        self.read_timeout().saturating_add(self.pool.last_handshake() + login.unwrap_or_default())
    }

    /// [`Self::longest_request`], if it exceeds the default timeout. The driver and `hasp` then wait longer, too.
    pub(crate) fn grown_timeout(&self) -> Option<Duration> {
        self.last_write.as_ref().map(|_| self.longest_request()).filter(|longest| *longest > self.request_limit)
    }

    /// Sends a request, and reads its reply.
    pub(crate) async fn send(&self, method: Method, path: &str, body: &str) -> Result<Answer, Problem> {
        Ok(self.send_with_login(self.request(method, path, body)?, Expected::Answer).await?.0)
    }

    /// Sends a dry run, which may take `max_wait`, and so finds out how slow the server is.
    pub(crate) async fn send_first(&self, path: &str, body: &str, max_wait: Duration) -> Result<Answer, Problem> {
        let (answer, _) =
            self.send_with_login(self.request(Method::PUT, path, body)?, Expected::First(max_wait)).await?;
        self.growth.note_login(answer.took);
        // A dry run can be quicker than a real write, but not slower.
        if let Some(seconds) = &self.last_write {
            seconds.fetch_max(answer.took.as_secs(), Ordering::Relaxed);
        }
        Ok(answer)
    }

    /// Starts a watch. Returns the answer if the server refuses it.
    pub(crate) async fn watch(&self, path: &str) -> Result<Result<Events, Answer>, Problem> {
        let (answer, events) = self.send_with_login(self.request(Method::GET, path, "")?, Expected::Events).await?;
        Ok(events.ok_or(answer))
    }

    /// If the server refuses the login, this logs in again and repeats the request. The token may have been rotated.
    async fn send_with_login(
        &self,
        request: Request<String>,
        expected: Expected,
    ) -> Result<(Answer, Option<Events>), Problem> {
        let login = self.logins.current(self.read_timeout()).await;
        let mut reply = self.exchange(&login, &request, expected).await?;
        if reply.answer.code == StatusCode::UNAUTHORIZED {
            // Close the connection, so that the next one may reach another server if this one cannot check tokens.
            drop(reply);
            let login = self.logins.replace(&login, self.read_timeout()).await?;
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
        let base_timeout = if let Expected::First(max_wait) = expected { max_wait } else { self.read_timeout() };
        // Boxed, because the future of every call would otherwise contain several futures of this size.
        let outcome = Box::pin(async {
            let max_wait = base_timeout.saturating_add(login.took);
            let request = timeout(max_wait, login.complete(request.clone())).await;
            let request = request.map_err(|_| Problem::slow_login(max_wait))??;
            loop {
                let max_wait = base_timeout.saturating_add(self.pool.last_handshake());
                let connection = timeout(max_wait, self.pool.take(&login.dialer)).await;
                let connection = connection.map_err(|_| Problem::no_connection(&self.server, max_wait))??;
                if let Some(reply) = self.send_on(connection, request.clone(), expected).await? {
                    return Ok(reply);
                }
            }
        });
        outcome.await.inspect_err(|problem: &Problem| {
            self.pool.close_older(began);
            // A certificate or its CA may have been rotated.
            if problem.is_about_tls() {
                self.logins.refresh();
            }
        })
    }

    /// Sends the request, and waits for the reply until the timeout. Returns `None` if nothing was sent, because the
    /// connection was closed while it was idle.
    async fn send_on(
        &self,
        connection: Connection,
        request: Request<String>,
        expected: Expected,
    ) -> Result<Option<Reply>, Problem> {
        let (effect, is_put) = (effect_of(&request), request.method() == Method::PUT);
        let max_wait = match expected {
            Expected::First(max_wait) => max_wait,
            _ if effect == Effect::None => self.request_limit,
            _ => self.write_timeout(),
        };
        let last_write = self.last_write.clone().filter(|_| is_put && expected == Expected::Answer);
        // Measure only successful writes, because a refused write may not have reached the webhooks or the disk. A
        // timeout resets the extra time, because a silent server may be dead and not slow.
        let note_write = move |answer: Option<&Answer>| {
            if let Some(seconds) = last_write.as_ref().filter(|_| answer.is_none_or(|answer| answer.code.is_success()))
            {
                seconds.store(answer.map_or(0, |answer| answer.took.as_secs()), Ordering::Relaxed);
            }
        };
        let mut reply = Box::pin(Reply::to(request, connection, expected));
        let waited = match self.growth.timeout(max_wait, &mut reply).await {
            Ok(Ok(Some(reply))) if expected == Expected::Answer => {
                self.growth.note_delay(reply.answer.took);
                note_write(Some(&reply.answer));
                return Ok(Some(reply));
            }
            Ok(reply) => return reply.map_err(|error| Problem::of_connection(error, &self.server).with_effect(effect)),
            Err(waited) => waited,
        };
        note_write(None);
        let (pool, late_writes) = (Arc::downgrade(&self.pool), self.late_writes.clone());
        self.growth.await_late_reply(waited, async move {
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
    /// The next chunk of the body, or `None` at its end.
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
