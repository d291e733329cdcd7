//! Sends HTTP requests to the API server.
//!
//! A request needs a [login](logins), a [connection](pool) and a reply. It waits for each of them only briefly. If it
//! times out, they continue in the background, so that a later request can use the result.
//!
//! | a request waits for | for this long |
//! | --- | --- |
//! | its login | the [current timeout](Client::current_timeout), plus the time that the last login took |
//! | its connection | the current timeout, plus the time that the last handshake took |
//! | the reply to a read | the current timeout |
//! | the reply to a write | the usual timeout plus the [`WriteAllowance`], or the current timeout if that is longer |

mod dialer;
mod headers;
mod login;
mod logins;
mod plug_in;
mod pool;
mod write_allowance;

use std::collections::VecDeque;
use std::fmt;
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
use self::write_allowance::WriteAllowance;
use crate::answer::Answer;
use crate::kubeconfig::Origin;
use crate::options::KubernetesOptions;
use crate::problem::Problem;

/// How many late replies to writes are kept.
const LATE_WRITES: usize = 16;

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
    /// The request timeout of the options.
    pub(crate) usual_timeout: Duration,
    /// False if the user has set the request timeout.
    may_grow: bool,
    /// Lengthens the timeout of all requests after a late reply.
    growth: RequestLimit,
    /// Lengthens the timeout of writes, even if no reply was late.
    write_allowance: WriteAllowance,
    /// The last replies that have arrived after their writes had timed out, newest first.
    pub(crate) late_writes: watch::Sender<VecDeque<Answer>>,
}

/// What the server sends if it accepts a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Answer,
    /// The answer to the client's first request, which has a timeout of its own.
    FirstAnswer {
        max_wait: Duration,
    },
    /// The stream of a watch.
    Events,
}

struct Reply {
    answer: Answer,
    /// The body of a watch that has started.
    events: Option<Incoming>,
    connection: Connection,
}

/// The server's reply to the request for a watch.
pub(crate) enum WatchStart {
    Started(Events),
    Refused(Answer),
}

/// The body of a watch.
pub(crate) struct Events {
    body: Incoming,
    /// It goes back into the pool when the body has ended.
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
        let server = format!("{scheme}://{host}{}", url.port().map_or_default(|port| format!(":{port}")));
        let proxy = config.proxy_url.as_ref().and_then(Uri::host).map(|host| format!(" through the proxy {host}"));
        let has_tls = scheme == "https";
        let skips_check = config.accept_invalid_certs;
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
        let usual_timeout = options.request_limit;
        let may_grow = options.has_default_request_timeout();
        Ok(Self {
            server,
            origin,
            logins,
            pool,
            usual_timeout,
            may_grow,
            growth: RequestLimit::new(usual_timeout, may_grow),
            write_allowance: WriteAllowance::new(may_grow),
            late_writes: watch::Sender::default(),
        })
    }

    /// The usual timeout, or the grown one while the server is slow.
    pub(crate) fn current_timeout(&self) -> Duration {
        self.growth.grown().unwrap_or(self.usual_timeout)
    }

    /// Estimates the longest that a whole request may take, for those who wait for it. That includes a new connection,
    /// and a login if one is due. It omits the allowance of a write.
    pub(crate) fn longest_request(&self) -> Duration {
        let login = self.logins.last();
        let login_time = if login.due_at <= Moment::now() { login.took } else { Duration::ZERO };
        self.current_timeout().saturating_add(self.pool.last_handshake() + login_time)
    }

    /// The answer to `Backend::grown_request_limit`, which makes `Locks` and `hasp` wait longer for a slow server.
    pub(crate) fn grown_request_limit(&self) -> Option<Duration> {
        self.may_grow.then(|| self.longest_request()).filter(|longest| *longest > self.usual_timeout)
    }

    /// Sends a request, and reads its reply.
    pub(crate) async fn send(&self, method: Method, path: &str, body: &str) -> Result<Answer, Problem> {
        let reply = self.send_with_login(self.request(method, path, body)?, Expected::Answer).await?;
        Ok(self.finish(reply))
    }

    /// Sends a dry run, which may take `max_wait`, and so finds out how slow the server is.
    pub(crate) async fn send_first(&self, path: &str, body: &str, max_wait: Duration) -> Result<Answer, Problem> {
        let request = self.request(Method::PUT, path, body)?;
        let answer = self.finish(self.send_with_login(request, Expected::FirstAnswer { max_wait }).await?);
        self.growth.note_login(answer.took);
        self.write_allowance.note_dry_run(&answer);
        Ok(answer)
    }

    /// Starts a watch.
    pub(crate) async fn watch(&self, path: &str) -> Result<WatchStart, Problem> {
        Ok(match self.send_with_login(self.request(Method::GET, path, "")?, Expected::Events).await? {
            Reply { events: Some(body), connection, .. } => {
                WatchStart::Started(Events { body, connection: Some(connection), pool: Arc::clone(&self.pool) })
            }
            refusal => WatchStart::Refused(self.finish(refusal)),
        })
    }

    /// Returns the connection of a whole reply to the pool.
    fn finish(&self, reply: Reply) -> Answer {
        self.pool.put(reply.connection);
        reply.answer
    }

    /// If the server refuses the login, this logs in again and repeats the request. The token may have been rotated.
    async fn send_with_login(&self, request: Request<String>, expected: Expected) -> Result<Reply, Problem> {
        let login = self.logins.current(self.current_timeout()).await;
        let reply = self.exchange(&login, &request, expected).await?;
        if reply.answer.code != StatusCode::UNAUTHORIZED {
            return Ok(reply);
        }
        // Close the connection, so that the next one may reach another server if this one cannot check tokens.
        drop(reply);
        let login = self.logins.replace(&login, self.current_timeout()).await?;
        self.exchange(&login, &request, expected).await
    }

    /// Sends a request at most once.
    async fn exchange(&self, login: &Login, request: &Request<String>, expected: Expected) -> Result<Reply, Problem> {
        let began = Moment::now();
        let base_timeout = match expected {
            Expected::FirstAnswer { max_wait } => max_wait,
            Expected::Answer | Expected::Events => self.current_timeout(),
        };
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
        let effect = effect_of(&request);
        let is_put = request.method() == Method::PUT;
        // `growth` extends this wait to the current timeout.
        let min_wait = match expected {
            Expected::FirstAnswer { max_wait } => max_wait,
            _ if request.method() == Method::GET => self.usual_timeout,
            _ => self.usual_timeout.saturating_add(self.write_allowance.time()),
        };
        let is_measured_write = is_put && expected == Expected::Answer;
        let mut reply = Box::pin(Reply::to(request, connection, expected));
        let waited = match self.growth.timeout(min_wait, &mut reply).await {
            Ok(in_time) => {
                let reply = in_time.map_err(|error| Problem::of_connection(error, &self.server).with_effect(effect))?;
                if let (Some(Reply { answer, .. }), Expected::Answer) = (&reply, expected) {
                    self.growth.note_delay(answer.took);
                    if is_measured_write {
                        self.write_allowance.note_write(answer);
                    }
                }
                return Ok(reply);
            }
            Err(waited) => waited,
        };
        if is_measured_write {
            self.write_allowance.note_timeout();
        }
        let pool = Arc::downgrade(&self.pool);
        let late_writes = self.late_writes.clone();
        let write_allowance = self.write_allowance.clone();
        let is_answered = async move {
            let Ok(Some(Reply { answer, events, connection })) = reply.await else { return false };
            // The connection of a watch is still busy with its events.
            if let (Some(pool), None) = (pool.upgrade(), events) {
                pool.put_late(connection);
            }
            if is_measured_write {
                write_allowance.note_write(&answer);
            }
            if is_put {
                late_writes.send_modify(|answers| {
                    answers.push_front(answer);
                    answers.truncate(LATE_WRITES);
                });
            }
            true
        };
        self.growth.await_late_reply(waited, is_answered);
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
    /// Sends the request, and waits without a timeout. Returns `None` as [`Client::send_on`] does.
    async fn to(
        request: Request<String>,
        mut connection: Connection,
        expected: Expected,
    ) -> hyper::Result<Option<Self>> {
        let effect = effect_of(&request);
        let sent_at = Moment::now();
        let (head, body) = match connection.sender.try_send_request(request).await.map(Response::into_parts) {
            Ok(response) => response,
            Err(error) => {
                // hyper returns the request only if it has sent nothing of it.
                let is_unsent = error.message().is_some();
                let was_idle = connection.idle_since.is_some();
                return if is_unsent && was_idle { Ok(None) } else { Err(error.into_error()) };
            }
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
