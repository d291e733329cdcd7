mod convert;
mod diagnosis;
pub(crate) mod sqlstate;

use std::fmt::Display;
use std::time::Duration;

use lock_core::{Advice, Effect, Error, ErrorKind, Remedy};
use sqlx::Error as SqlError;

pub(crate) use self::convert::{convert, unreplicated};
use self::diagnosis::{Diagnosis, FULL_POOLER, WRONG_DATABASE, diagnose};

/// The backend name in errors that belong to neither strategy.
pub(crate) const NAME: &str = "postgres";

/// Why a request failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The client could not connect or log in, so the request was not sent.
    Connect(SqlError),
    /// There was no connection within this time, so the request was not sent.
    SlowLogin(Duration),
    /// A login or a batch for which several calls waited has failed.
    Shared(SharedFailure),
    /// The client or the server returned an error.
    Request(SqlError),
    /// As `Request`, but a part of the request may have been committed.
    Partial(SqlError),
    /// There was no answer within this time.
    Timeout(Duration),
    /// As `Timeout`, but behind a pooler.
    PoolerTimeout(Duration),
    /// All of our connections were in use for too long.
    AllInUse { connections: usize },
    /// A statement was sent again because its connection was lost, and the second copy has failed in this way. The
    /// first copy may have taken effect, or may still do so.
    Repeated(Box<Self>),
    /// A statement may have taken effect, or may still do so. Its reply is lost, and no later copy shows the effect.
    ReplyLost,
    /// Another transaction has locked the row of the lock.
    Locked,
    /// Nobody holds the lock, but a transaction that has written its row has not ended within the request timeout.
    Uncommitted { by: String, max_wait: Duration },
    /// A transaction that blocks the lock cannot be ended.
    Blocked { by: String, remedy: String },
    /// The address belongs to a pooler.
    Pooler,
    /// The client finds its `own` schema, but other clients with the same URL may find the tables in the `other` one.
    OtherSet { own: String, other: String },
    /// The server is a replica.
    Replica,
    /// Two of the hosts are different servers, and both accept writes.
    TwoPrimaries,
    /// A primary was found, but this other host refuses the login, so it may be a second primary.
    UnknownRole { host: String, refusal: Box<Self> },
    /// What is wrong with the client's certificate, its key, or the CA certificates.
    Certificates(String),
    /// The server refuses a login or role that worked before. This is an outage, because new credentials may arrive.
    Outdated(Box<Self>),
}

/// A failure that can be copied for each call that it concerns.
#[derive(Clone, Debug)]
pub(crate) struct SharedFailure {
    diagnosis: Diagnosis,
    /// Keeps the source, because a `SqlError` cannot be copied.
    error: Error,
}

impl From<Failure> for SharedFailure {
    fn from(failure: Failure) -> Self {
        Self { diagnosis: failure.diagnosis(), error: explain(failure, NAME, "request") }
    }
}

/// An error of the client library counts as a failed request by default, because the request may have been sent.
impl From<SqlError> for Failure {
    fn from(error: SqlError) -> Self {
        Self::Request(error)
    }
}

impl Failure {
    /// The code of the server's error.
    pub(crate) fn sqlstate(&self) -> Option<String> {
        match self {
            Self::Connect(error) | Self::Request(error) | Self::Partial(error) => {
                Some(error.as_database_error()?.code()?.into_owned())
            }
            Self::Repeated(failure) => failure.sqlstate(),
            _ => None,
        }
    }

    /// Whether this is a failed login whose error contains `words`. The server may translate its messages, so the
    /// words should be those of a pooler or a library, or the name of a file.
    pub(crate) fn says(&self, words: &str) -> bool {
        matches!(self, Self::Connect(error) if error.to_string().contains(words))
    }

    pub(crate) fn lacks_tls(&self) -> bool {
        self.says("server does not support TLS")
    }

    /// Whether a login has found no server.
    pub(crate) fn is_unreachable(&self) -> bool {
        matches!(self, Self::Connect(SqlError::Io(_))) && self.diagnosis().kind == ErrorKind::Unavailable
    }

    /// Whether a login has got no reply to its first packet.
    pub(crate) fn is_silent(&self) -> bool {
        matches!(self, Self::Connect(SqlError::Io(error)) if error.kind() == std::io::ErrorKind::TimedOut)
    }

    /// Whether a proxy, not the server, has refused the login. It also refuses a valid user that it fails to look up.
    pub(crate) fn is_refused_by_proxy(&self) -> bool {
        self.sqlstate().as_deref() == Some(sqlstate::INTERNAL_ERROR) && self.diagnosis().kind == ErrorKind::Rejected
    }

    /// Whether a login might work with another user, password or certificate.
    pub(crate) fn is_refused_secret(&self) -> bool {
        let Diagnosis { kind, remedy, is_full, .. } = self.diagnosis();
        kind == ErrorKind::Rejected && remedy != WRONG_DATABASE.into() && !is_full
    }

    /// Whether a login was refused by a server on which earlier sessions may still work.
    pub(crate) fn may_leave_sessions(&self) -> bool {
        // The class 53 is a lack of connections, memory or disk space.
        let is_full = self.sqlstate().is_some_and(|code| code.starts_with("53"))
            || diagnosis::TOO_MANY_CLIENTS.iter().any(|words| self.says(words));
        let is_closed_to_logins = match self.sqlstate().as_deref() {
            // A start and a shutdown share this code, so a translated message counts as a shutdown.
            Some(sqlstate::CANNOT_CONNECT_NOW) => !diagnosis::NOT_STARTED.iter().any(|message| self.says(message)),
            // The database does not allow connections.
            Some(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE) => true,
            // The words of a pooler.
            _ => self.says("shutting down"),
        };
        is_full || self.is_refused_secret() || is_closed_to_logins
    }

    /// Whether a missing permission may be the cause. Without USAGE on a schema, its tables appear not to exist.
    pub(crate) fn may_lack_permission(&self) -> bool {
        matches!(self, Self::Request(_))
            && matches!(
                self.sqlstate().as_deref(),
                Some(
                    sqlstate::INSUFFICIENT_PRIVILEGE
                        | sqlstate::UNDEFINED_OBJECT
                        | sqlstate::UNDEFINED_TABLE
                        | sqlstate::UNDEFINED_FUNCTION
                        | sqlstate::INVALID_SCHEMA_NAME
                )
            )
    }

    /// Whether the connection has broken, or the server has closed it. The request's effect may be unknown.
    pub(crate) fn is_closed(&self) -> bool {
        let (Self::Request(error) | Self::Partial(error)) = self else { return false };
        match error {
            SqlError::Io(_) => true,
            SqlError::Database(error) => match error.code().as_deref() {
                Some(sqlstate::PROTOCOL_VIOLATION) => error.message() == "client_idle_timeout",
                code => matches!(
                    code,
                    Some(
                        sqlstate::ADMIN_SHUTDOWN
                            | sqlstate::CRASH_SHUTDOWN
                            | sqlstate::CANNOT_CONNECT_NOW
                            | sqlstate::IDLE_SESSION_TIMEOUT
                    )
                ),
            },
            _ => false,
        }
    }

    /// Whether the transaction is read-only. Its session may date from a time when the server accepted no writes.
    pub(crate) fn is_read_only(&self) -> bool {
        self.sqlstate().as_deref() == Some(sqlstate::READ_ONLY_SQL_TRANSACTION)
    }

    /// Whether the statement may be retried at once, because it failed only on a conflict or a stale prepared plan.
    pub(crate) fn may_be_repeated(&self) -> bool {
        // The server reports a plan for a table that has been replaced as an unsupported feature.
        matches!(
            self.sqlstate().as_deref(),
            Some(sqlstate::SERIALIZATION_FAILURE | sqlstate::DEADLOCK_DETECTED | sqlstate::FEATURE_NOT_SUPPORTED)
        )
    }

    /// Whether the last copy of the request was refused, and has changed nothing.
    pub(crate) fn is_refusal(&self) -> bool {
        match self {
            Self::Request(_) => self.diagnosis().effect == Effect::None,
            Self::Repeated(last) => last.is_refusal(),
            _ => false,
        }
    }

    /// Whether the connection can be reused after this failure. It cannot if the server may have become a replica, is
    /// broken, or sends an unknown error: the next request must look for the primary again. Nor can it after a missing
    /// function, because its prepared statement may be bound to the function of another schema.
    pub(crate) fn keeps_connection(&self) -> bool {
        let Self::Request(SqlError::Database(error)) = self else { return false };
        let Diagnosis { kind, effect, .. } = self.diagnosis();
        effect == Effect::None
            && kind != ErrorKind::Backend
            && !matches!(
                error.code().as_deref(),
                Some(
                    sqlstate::READ_ONLY_SQL_TRANSACTION
                        | sqlstate::FEATURE_NOT_SUPPORTED
                        | sqlstate::UNDEFINED_FUNCTION
                        | sqlstate::PROTOCOL_VIOLATION
                )
            )
    }

    fn diagnosis(&self) -> Diagnosis {
        match self {
            Self::Connect(error) => Diagnosis { effect: Effect::None, ..diagnose(error) },
            Self::SlowLogin(max_wait) => Diagnosis::outage(
                Effect::None,
                format!("the server did not answer a new connection within {max_wait:?}"),
                Advice::about(
                    Remedy::ConnectLimit,
                    "check that the server is up and reachable, or raise {the connect timeout}",
                ),
            ),
            Self::Shared(shared) => shared.diagnosis.clone(),
            Self::Request(error) => diagnose(error),
            Self::Partial(error) => Diagnosis { effect: Effect::Unknown, ..diagnose(error) },
            Self::Timeout(max_wait) => Diagnosis::outage(
                Effect::Unknown,
                format!("the server did not answer within {max_wait:?}"),
                Advice::about(
                    Remedy::RequestLimit,
                    "check that the server is up and reachable, or raise {the request timeout}",
                ),
            ),
            Self::PoolerTimeout(max_wait) => Diagnosis::outage(
                Effect::Unknown,
                format!("the pooler did not answer within {max_wait:?}"),
                FULL_POOLER,
            ),
            Self::AllInUse { connections } => Diagnosis::outage(
                Effect::None,
                format!("all {connections} connections for locks were in use"),
                Advice::about(Remedy::Code, "{raise `LeaseOptions::connections`, or }check the server's load"),
            ),
            Self::Repeated(failure) => Diagnosis { effect: Effect::Unknown, ..failure.diagnosis() },
            Self::ReplyLost => Diagnosis::outage(
                Effect::Unknown,
                "the connection to the server was lost",
                "check the network and the server's log",
            ),
            Self::Locked => Diagnosis::outage(
                Effect::None,
                "another transaction has locked the row of this lock",
                "end that transaction (see pg_locks)",
            ),
            Self::Uncommitted { by, max_wait } => Diagnosis::outage(
                Effect::None,
                format!("the lock cannot be granted, because {by} has not committed within {max_wait:?}"),
                "check the server's synchronous replicas (see pg_stat_replication) and its disk",
            ),
            Self::Blocked { by, remedy } => Diagnosis {
                kind: ErrorKind::Rejected,
                effect: Effect::Unknown,
                problem: format!("{by} blocks the lock, and this client cannot end it"),
                remedy: remedy.clone().into(),
                is_full: false,
            },
            Self::OtherSet { own, other } => Diagnosis::new(
                ErrorKind::Rejected,
                Effect::None,
                format!(
                    "the search_path of this user or of PGOPTIONS selects the schema `{own}`, but other clients may \
                     use the locks in `{other}`"
                ),
                Advice::about(
                    Remedy::Schema,
                    "name the second schema to share their locks, or the first if this client has its own there \
                     ({`LeaseOptions::with_schema`})",
                ),
            ),
            Self::Replica => Diagnosis::outage(Effect::None, "the server is a replica", "connect to the primary"),
            Self::TwoPrimaries => Diagnosis::outage(
                Effect::None,
                "two of the hosts are primaries, and each would grant the same lock",
                "name only the servers of one cluster, and stop a former primary",
            ),
            Self::UnknownRole { host, refusal } => Diagnosis::outage(
                Effect::None,
                format!("{host} may be a former primary that still has holders: {}", refusal.diagnosis().problem),
                "let this client log in there, or stop a former primary with `pg_ctl stop -m fast` (with the role \
                 pg_read_all_stats, a direct client recognises a streaming replica without a login)",
            ),
            Self::Certificates(problem) => Diagnosis::new(
                ErrorKind::Rejected,
                Effect::None,
                problem,
                "give `sslrootcert`, `sslcert` and `sslkey` as readable PEM files",
            ),
            Self::Outdated(failure) => Diagnosis::outage(
                Effect::None,
                format!("a login that worked before now fails: {}", failure.diagnosis().problem),
                "if its user, password or certificate has changed, give this client the new one",
            ),
            Self::Pooler => Diagnosis::new(
                ErrorKind::InvalidInput,
                Effect::None,
                "this address belongs to a pooler, which may give the server's session to another client",
                Advice::about(
                    Remedy::Pooler,
                    "connect to the server itself, or use {`LeaseOptions::with_pooler(true)`}",
                ),
            ),
        }
    }

    fn into_source_of(self, error: Error) -> Error {
        match self {
            Self::Connect(source) | Self::Request(source) | Self::Partial(source) => error.with_source(source),
            Self::Shared(shared) => error.with_source_of(&shared.error),
            Self::Repeated(failure) | Self::Outdated(failure) => failure.into_source_of(error),
            _ => error,
        }
    }
}

/// Turns a failure into an error: its kind, its effect, and what to do. All errors of requests are made here.
pub(crate) fn explain(failure: Failure, backend: &str, operation: &'static str) -> Error {
    let Diagnosis { kind, effect, problem, remedy, .. } = failure.diagnosis();
    with_cause(Error::new(kind, effect, backend, operation, problem).with_advice(remedy), failure)
}

/// As [`explain`], for a constructor: names the server.
pub(crate) fn explain_connect(failure: Failure, backend: &str, server: &dyn Display) -> Error {
    let Diagnosis { kind, problem, remedy, .. } = failure.diagnosis();
    let message = format!("{problem} ({server})");
    with_cause(Error::new(kind, Effect::None, backend, "connect", message).with_advice(remedy), failure)
}

fn with_cause(error: Error, failure: Failure) -> Error {
    let error = if failure.diagnosis().is_full { error.temporary() } else { error };
    failure.into_source_of(error)
}

pub(crate) fn no_url(backend: &str) -> Error {
    let message = "this is not a PostgreSQL URL; use one such as postgres://user:password@host:5432/database";
    Error::new(ErrorKind::InvalidInput, Effect::None, backend, "connect", message)
}

/// An error about an argument of the caller.
pub(crate) fn invalid(operation: &'static str, message: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidInput, Effect::None, NAME, operation, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_certificate_is_no_outage() {
        for (text, expected) in [
            ("invalid peer certificate: UnknownIssuer", "name its CA certificate"),
            ("received fatal alert: UnknownCA", "demands a client certificate"),
        ] {
            let error = explain(Failure::Connect(std::io::Error::other(text).into()), NAME, "connect");
            assert!(error.kind() == ErrorKind::Rejected && error.to_string().contains(expected), "{error}");
        }
    }
}
