mod reply;

use std::fmt::Write as _;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use lock_core::{Advice, Effect, Error, ErrorKind, Login, Remedy};
use redis::RedisError;

use self::reply::{REPLICA_ADVICE, diagnose_code, is_from_proxy, is_unknown_command, may_be_applied};
pub(crate) use self::reply::{
    UNKNOWN_HASH, blames_server, blames_shard, is_about_key, is_acceptable, is_in_script, server_code,
};

/// Why a request failed, and at which server. The operation that sent the request is added later, by [`explain`].
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) cause: Cause,
    /// Whether the request failed before it was sent.
    unsent: bool,
    /// Whether a login has failed because of secrets that may be replaced. That counts as an outage.
    awaits_secrets: bool,
    /// The command or key that the server refuses, if it does not name it.
    forbidden: Option<String>,
    /// The server's address, or another name for it.
    server: Option<Arc<str>>,
    /// The problems at the other servers that were asked.
    others: Vec<String>,
}

#[derive(Clone, Debug)]
pub(crate) enum Cause {
    /// The client failed, or the server refused.
    Redis(RedisError),
    /// No reply came within the request timeout.
    Timeout(Duration),
    /// No connection was open within the connect timeout.
    ConnectTimeout(Duration),
    /// The pool had no free connection; the text says why.
    Pool(String),
    /// The master has applied the write, but too few replicas have; the text says how many.
    Replicas(String),
    /// As `Replicas`, and the write has been undone.
    Undone(String),
    /// No master was found for the request; the text says why.
    Master(String),
    /// The server has served the request, but is no master; the text is its role.
    Role(String),
    /// The server is about to evict keys; the text has its policy, and how full it is.
    Eviction(String),
    /// The program's credentials provider returned none, or the server refused them; the text says which.
    Credentials(String),
    /// The key changed between WATCH and EXEC, this many times. It has not been deleted.
    #[cfg_attr(not(feature = "deadpool"), allow(dead_code, reason = "WATCH needs a pool"))]
    Changed(u32),
    /// The URL cannot be used; the text says why, and what to write instead.
    Url(String),
}

impl Failure {
    /// Adds the server, unless the failure already names one.
    pub(crate) fn at(mut self, server: &Arc<str>) -> Self {
        self.server.get_or_insert_with(|| Arc::clone(server));
        self
    }

    pub(crate) fn before_sending(mut self) -> Self {
        self.unsent = true;
        self
    }

    /// For an error of the handshake: treats a refusal with an unknown text as a refusal of HELLO.
    pub(crate) fn in_handshake(mut self) -> Self {
        if let Cause::Redis(error) = &self.cause
            && self.is_refusal()
            && self.diagnose().kind == ErrorKind::Backend
            && !error.to_string().contains("switch database")
        {
            let message = error.detail().unwrap_or_default().to_owned();
            self.cause = Cause::Redis((redis::ErrorKind::RESP3NotSupported, "refused", message).into());
        }
        self
    }

    /// For an error of a connection attempt with the credentials provider: a refused password counts as an outage,
    /// because the provider may return newer credentials.
    pub(crate) fn in_login(self) -> Self {
        let message = match &self.cause {
            Cause::Redis(error) if error.kind() == redis::ErrorKind::AuthenticationFailed && !self.is_refusal() => {
                error.to_string()
            }
            _ if self.is_server_code("WRONGPASS") => self.refusal().unwrap_or_default().to_owned(),
            _ => return self,
        };
        let message = message.trim_end_matches('.');
        let message = format!("the server refused the credentials of the provider: {message}");
        self.with_cause(Cause::Credentials(message))
    }

    /// For an error of a connection attempt: notes whether the credentials or certificates of `login` may be the cause.
    pub(crate) fn with_login(mut self, login: &Login) -> Self {
        use redis::ErrorKind::{AuthenticationFailed, InvalidClientConfig, Io};

        let Cause::Redis(error) = &self.cause else { return self };
        let is_cause = match (server_code(error), error.kind()) {
            (Some("WRONGPASS" | "NOAUTH"), _) | (None, AuthenticationFailed) => {
                login.user().is_some() || login.password().is_some()
            }
            (None, Io | InvalidClientConfig) => login.authority().is_some() || login.certificate().is_some(),
            _ => false,
        };
        self.awaits_secrets = is_cause && self.kind() != ErrorKind::Unavailable;
        self
    }

    /// For an error of a constructor, which does not wait for newer secrets.
    pub(crate) fn at_start(self) -> Self {
        Self { awaits_secrets: false, ..self }
    }

    pub(crate) fn forbidden(mut self, step: String) -> Self {
        self.forbidden = Some(step);
        self
    }

    pub(crate) fn with_cause(mut self, cause: Cause) -> Self {
        self.cause = cause;
        self
    }

    /// Combines the failures of several servers. The first that is not an outage decides the kind, because it does not
    /// go away by itself.
    pub(crate) fn combined(mut failures: Vec<Self>) -> Option<Self> {
        let is_lasting = |failure: &Self| failure.awaits_secrets || failure.kind() != ErrorKind::Unavailable;
        let first = failures.iter().position(is_lasting).unwrap_or(0);
        let mut failure = (!failures.is_empty()).then(|| failures.remove(first))?;
        failure.others.extend(failures.iter().map(Self::problem));
        Some(failure)
    }

    pub(crate) fn is_server_code(&self, code: &str) -> bool {
        matches!(&self.cause, Cause::Redis(error) if server_code(error) == Some(code))
    }

    /// Whether the server refused the request, and so changed nothing.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(&self.cause, Cause::Redis(error) if server_code(error).is_some_and(|code| !may_be_applied(code)))
    }

    /// Whether a node of a cluster has named another one for the request.
    pub(crate) fn is_redirect(&self) -> bool {
        matches!(&self.cause, Cause::Redis(error) if error.redirect_node().is_some())
    }

    /// The text of the refusal, if the server refused the request.
    pub(crate) fn refusal(&self) -> Option<&str> {
        match &self.cause {
            Cause::Redis(error) if self.is_refusal() => Some(error.detail().unwrap_or_default()),
            _ => None,
        }
    }

    /// Whether the command cannot be used: the user has no permission for it, the server or a proxy does not know it,
    /// or refuses it with an unknown text.
    pub(crate) fn is_command_missing(&self) -> bool {
        let Some(message) = self.refusal().filter(|_| !self.unsent) else { return false };
        self.is_server_code("NOPERM") || is_unknown_command(message) || self.diagnose().kind == ErrorKind::Backend
    }

    /// Whether a proxy cannot reach the server for this request. Its other shards may work.
    pub(crate) fn is_shard_down(&self) -> bool {
        !self.unsent && matches!(&self.cause, Cause::Redis(error) if is_from_proxy(error))
    }

    /// Whether the connection was closed, now or before.
    pub(crate) fn is_closed(&self) -> bool {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};

        let kind = if let Cause::Redis(error) = &self.cause { io_kind(error) } else { None };
        matches!(kind, Some(BrokenPipe | ConnectionReset | UnexpectedEof))
    }

    /// Whether the server may no longer be the master.
    pub(crate) fn suggests_failover(&self) -> bool {
        match &self.cause {
            Cause::Timeout(_) | Cause::ConnectTimeout(_) => true,
            Cause::Redis(error) => {
                self.unsent || error.is_io_error() || error.redirect_node().is_some() || blames_server(error)
            }
            _ => false,
        }
    }

    pub(crate) fn kind(&self) -> ErrorKind {
        self.diagnose().kind
    }

    /// Whether the cause may go away by itself: an outage, a full memory, or a disk that accepts no writes.
    pub(crate) fn is_temporary(&self) -> bool {
        let is_full = self.is_server_code("OOM") || matches!(self.cause, Cause::Eviction(_));
        is_full || self.is_server_code("MISCONF") || self.kind() == ErrorKind::Unavailable
    }

    /// What went wrong and where, without the advice.
    pub(crate) fn problem(&self) -> String {
        self.diagnose().problem
    }

    fn diagnose(&self) -> Diagnosis {
        let server = self.server.as_deref().unwrap_or("the server");
        let mut diagnosis = self.cause.diagnose(server);
        if self.awaits_secrets {
            diagnosis.kind = ErrorKind::Unavailable;
            diagnosis.remedy =
                Advice::about(Remedy::Login, "give this client a valid login ({its `Secrets`}) and valid certificates");
        }
        if self.unsent {
            diagnosis.effect = Effect::None;
            if self.is_closed() {
                // The server's reason was lost with the connection.
                diagnosis.remedy = CLOSED_AT_START;
            }
        }
        if let Some(step) = &self.forbidden {
            let _ = write!(diagnosis.problem, " ({step})");
        }
        for other in &self.others {
            // Writing into a string cannot fail.
            let _ = write!(diagnosis.problem, ", {other}");
        }
        diagnosis
    }
}

impl From<Cause> for Failure {
    fn from(cause: Cause) -> Self {
        Self { cause, unsent: false, awaits_secrets: false, forbidden: None, server: None, others: Vec::new() }
    }
}

impl From<RedisError> for Failure {
    fn from(error: RedisError) -> Self {
        if is_truncated(&error) {
            return Cause::Redis(io::Error::new(io::ErrorKind::UnexpectedEof, "inside a reply").into()).into();
        }
        Cause::Redis(without_arguments(error)).into()
    }
}

/// Whether the connection has ended inside a reply. Only the parser's text distinguishes this from invalid RESP.
pub(crate) fn is_truncated(error: &RedisError) -> bool {
    error.kind() == redis::ErrorKind::Parse && error.to_string().contains("\nUnexpected end of input")
}

/// Removes the arguments from an error about an unknown command. Redis repeats them, and those of HELLO and AUTH are
/// credentials.
fn without_arguments(error: RedisError) -> RedisError {
    use redis::{ErrorKind as Kind, ServerErrorKind};

    match error.detail().and_then(|detail| detail.split_once(", with args beginning with")) {
        Some((message, _)) if message.to_ascii_uppercase().contains("HELLO") => {
            (Kind::RESP3NotSupported, "the server does not know HELLO").into()
        }
        Some((message, _)) => (Kind::Server(ServerErrorKind::ResponseError), "refused", message.to_owned()).into(),
        None => error,
    }
}

/// Makes the public error: its kind, its effect, and what to do. Every failure passes through here.
pub(crate) fn explain(failure: &Failure, backend: &str, operation: &'static str) -> Error {
    let Diagnosis { kind, effect, problem, remedy } = failure.diagnose();
    // Connecting does not request a lock yet.
    let effect = if operation == CONNECT { Effect::None } else { effect };
    let error = Error::new(kind, effect, backend, operation, problem);
    let error = if matches!(failure.cause, Cause::Url(_)) { error } else { error.with_advice(remedy) };
    let error = if failure.is_temporary() { error.temporary() } else { error };
    match &failure.cause {
        Cause::Redis(source) => error.with_source(source.clone()),
        _ => error,
    }
}

/// The operation name in the errors of every constructor.
pub(crate) const CONNECT: &str = "connect";

const NO_ANSWER: Advice = Advice::about(
    Remedy::RequestLimit,
    "check that the server is up and reachable, and that a Redis server listens on this port (with TLS for rediss://), \
     or raise {the request timeout}",
);

const CLOSED_AT_START: Advice = Advice::about(
    Remedy::Network,
    "check that a Redis server listens on this port (write rediss:// if it expects TLS), that it accepts this client \
     (see maxclients, protected-mode and its log), and that it is no proxy without RESP3 (twemproxy is not supported)",
);

struct Diagnosis {
    kind: ErrorKind,
    effect: Effect,
    problem: String,
    remedy: Advice,
}

impl Diagnosis {
    fn new(kind: ErrorKind, effect: Effect, problem: String, remedy: impl Into<Advice>) -> Self {
        Self { kind, effect, problem, remedy: remedy.into() }
    }

    fn outage(effect: Effect, problem: String, remedy: impl Into<Advice>) -> Self {
        Self::new(ErrorKind::Unavailable, effect, problem, remedy)
    }
}

impl Cause {
    fn diagnose(&self, server: &str) -> Diagnosis {
        match self {
            Self::Timeout(limit) => {
                Diagnosis::outage(Effect::Unknown, format!("{server} did not answer within {limit:?}"), NO_ANSWER)
            }
            Self::ConnectTimeout(limit) => Diagnosis::outage(
                Effect::None,
                format!("{server} did not answer within {limit:?}"),
                Advice::about(
                    Remedy::ConnectLimit,
                    "check that the server is up and reachable, and that a Redis server listens on this port (with TLS \
                     for rediss://), or raise {the connect timeout}",
                ),
            ),
            Self::Pool(message) => Diagnosis::outage(
                Effect::None,
                format!("the pool gave no connection to {server} ({message})"),
                "check the size of the pool, and that the server is up",
            ),
            Self::Replicas(message) | Self::Undone(message) => Diagnosis::outage(
                if let Self::Undone(_) = self { Effect::None } else { Effect::Unknown },
                format!("too few replicas of {server} confirmed in time ({message})"),
                Advice::about(
                    Remedy::Replicas,
                    "check that the replicas are up and connected to their master, or lower {`min_replicas` \
                     (`min-replicas` in a URL)}",
                ),
            ),
            Self::Master(message) => Diagnosis::outage(
                Effect::None,
                format!("no master was found ({message})"),
                "check that the master is up, and under Sentinel that its name in the URL is right",
            ),
            Self::Role(role) => Diagnosis::outage(
                Effect::Unknown,
                format!("{server} has the role `{role}`, and only a master may grant locks"),
                REPLICA_ADVICE,
            ),
            Self::Eviction(state) => Diagnosis::new(
                ErrorKind::Rejected,
                Effect::None,
                format!("{server} may evict held locks ({state})"),
                "set maxmemory-policy to noeviction, give the server more memory, or use another one; to accept that a \
                 lock can have two holders, add ?accept=evictions to the URL",
            ),
            Self::Credentials(message) => Diagnosis::outage(
                Effect::None,
                format!("there are no valid credentials for {server} ({message})"),
                "check the credentials provider, and that the server has this user and password",
            ),
            Self::Changed(times) => Diagnosis::outage(
                Effect::None,
                format!("the key changed {times} times on {server} during its release"),
                "try again",
            ),
            Self::Url(message) => Diagnosis::new(ErrorKind::InvalidInput, Effect::None, message.clone(), ""),
            Self::Redis(error) => diagnose(error, server),
        }
    }
}

fn diagnose(error: &RedisError, server: &str) -> Diagnosis {
    use redis::ErrorKind as Kind;

    if let Some(code) = server_code(error) {
        let detail = error.detail().unwrap_or_default();
        let (kind, remedy) = diagnose_code(code, detail);
        if may_be_applied(code) {
            let problem = format!("the proxy {server} got no answer from its server ({code} {detail})");
            return Diagnosis::new(kind, Effect::Unknown, problem, remedy);
        }
        // The rest of a `DENIED` reply is a page of advice.
        let detail = if code == "DENIED" { detail.split(" because ").next().unwrap_or(detail) } else { detail };
        // Our scripts check before they write, so a refused request has changed nothing.
        let problem = format!("{server} refused: {code} {}", detail.trim_end_matches('.'));
        return Diagnosis::new(kind, Effect::None, problem, remedy);
    }
    match error.kind() {
        Kind::Io | Kind::InvalidClientConfig if error.to_string().contains("No address found") => {
            unknown_host(error, server)
        }
        Kind::Io => diagnose_io(error, server),
        Kind::AuthenticationFailed => Diagnosis::new(
            ErrorKind::Rejected,
            Effect::None,
            format!("{server} refused the credentials ({error})"),
            Advice::about(Remedy::Login, "check user and password"),
        ),
        Kind::InvalidClientConfig => Diagnosis::new(
            ErrorKind::InvalidInput,
            Effect::None,
            format!("the settings for {server} cannot be used ({error})"),
            Advice::about(Remedy::Code, "correct the URL{ or the client's settings}"),
        ),
        Kind::RESP3NotSupported => Diagnosis::new(
            ErrorKind::Unsupported,
            Effect::None,
            format!("{server} does not speak RESP3 (it refused HELLO 3)"),
            Advice::about(
                Remedy::Code,
                "use Redis 6.0 or newer, and no proxy that lacks it{, or use `Connection::from_manager` or \
                 `from_pool` (with `with_pubsub` for wake-ups)}",
            ),
        ),
        Kind::Parse => Diagnosis::new(
            ErrorKind::Backend,
            Effect::Unknown,
            format!("{server} does not answer like a Redis server"),
            "check that a Redis server listens on this port, and use rediss:// if it expects TLS",
        ),
        _ => Diagnosis::new(
            ErrorKind::Backend,
            Effect::Unknown,
            format!("the reply of {server} was not understood ({error})"),
            "check that it is a Redis server, or report it as a bug",
        ),
    }
}

fn diagnose_io(error: &RedisError, server: &str) -> Diagnosis {
    // Errors of the resolver and of TLS can only be recognised by their text.
    let text = error.to_string();
    match io_kind(error) {
        _ if text.contains("failed to lookup address") => unknown_host(error, server),
        _ if ["Certificate", "UnknownCA"].iter().any(|word| text.contains(word)) && text.contains("fatal alert") => {
            Diagnosis::new(
                ErrorKind::Rejected,
                Effect::None,
                format!("{server} demands a client certificate that it trusts ({error})"),
                Advice::about(Remedy::Certificate, "name one with {`ConnectionOptions::with_certificates`}"),
            )
        }
        _ if text.contains("certificate") => Diagnosis::new(
            ErrorKind::Rejected,
            Effect::None,
            format!("the TLS certificate of {server} is not accepted ({error})"),
            Advice::about(
                Remedy::Authority,
                "make the system trust the server's CA, or name its certificate with \
                 {`ConnectionOptions::with_certificates` or `redis::Client::build_with_tls`}",
            ),
        ),
        _ if text.contains("corrupt message") => Diagnosis::new(
            ErrorKind::Backend,
            Effect::None,
            format!("{server} does not speak TLS ({error})"),
            "use redis:// instead of rediss://, or the server's TLS port",
        ),
        Some(io::ErrorKind::ConnectionRefused) => Diagnosis::outage(
            Effect::None,
            format!("{server} refused the connection"),
            "check that the server is up and the address is right",
        ),
        Some(io::ErrorKind::NotFound) => Diagnosis::outage(
            Effect::None,
            format!("there is no socket {server}"),
            "check that the server is up and the path is right",
        ),
        Some(io::ErrorKind::TimedOut) => {
            Diagnosis::outage(Effect::Unknown, format!("{server} did not answer within the timeout"), NO_ANSWER)
        }
        Some(io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) => {
            Diagnosis::outage(
                Effect::Unknown,
                format!("{server} closed the connection ({error})"),
                Advice::about(
                    Remedy::Network,
                    "check the network and the server's log, and that a Redis server listens on this port (without \
                     TLS)",
                ),
            )
        }
        _ => Diagnosis::outage(
            Effect::Unknown,
            format!("the connection to {server} failed ({error})"),
            Advice::about(Remedy::Network, "check the network and the server's log"),
        ),
    }
}

fn unknown_host(error: &RedisError, server: &str) -> Diagnosis {
    Diagnosis::outage(
        Effect::None,
        format!("the host name of {server} cannot be resolved ({error})"),
        "check the spelling of the host, and the name server",
    )
}

/// The kind of the I/O error that caused the client's error.
fn io_kind(error: &RedisError) -> Option<io::ErrorKind> {
    let source = std::error::Error::source(error)?.downcast_ref::<Arc<dyn std::error::Error + Send + Sync>>()?;
    source.downcast_ref::<io::Error>().map(io::Error::kind)
}
