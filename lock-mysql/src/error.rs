//! Why a request or a login has failed, and how that becomes an [`Error`].

use std::io;
use std::sync::Arc;
use std::time::Duration;

use lock_core::ErrorKind::{Backend, InvalidInput, Rejected, Unavailable};
use lock_core::{Advice, Effect, Error, ErrorKind, Remedy};
use sqlx::mysql::MySqlDatabaseError;

pub(crate) const NAME: &str = "mysql";

// The server's error numbers. Its messages may be in any language.
const NO_SUCH_TABLE: u16 = 1146;
const DEADLOCK: u16 = 1213;
const LOCK_WAIT: u16 = 1205;
/// The last one is how our statements refuse an administrator, whom the server would let write.
const READ_ONLY: &[u16] = &[1290, 1792, 1836, 1036, 1690];
/// A shutdown, `KILL` on MariaDB, `wait_timeout` on MySQL, and errors of the network.
const CLOSED: &[u16] = &[1053, 1927, 4031, 1158, 1159, 1160, 1161];
/// `KILL QUERY`, a statement timeout, failed commits, and a proxy whose server did not answer.
const INTERRUPTED: &[u16] = &[1317, 1969, 3024, 1180, 3100, 3101, 2002, 2003, 2006, 2013, 9001, 9002];
const NO_CONNECTION_LEFT: &[u16] = &[1040, 1203, 1226, 1135];
const FULL: &[u16] = &[1021, 1114];
/// A wrong password, an expired one, a locked account, a host without an account, and a missing plugin. MySQL may also
/// report the last for a user that does not exist.
const LOGIN: &[u16] = &[1045, 1698, 1820, 1862, 3118, 4151, 1130, 1524];
const PERMISSION: &[u16] = &[1044, 1142, 1143];
const NO_DATABASE: u16 = 1049;
const HOST_BLOCKED: u16 = 1129;
const OFFLINE: u16 = 3032;
const NEEDS_TLS: u16 = 3159;

/// A request or a login that has failed.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) cause: Cause,
    pub(crate) effect: Effect,
    /// Whether a refusal counts as an outage, because new secrets may arrive soon.
    pub(crate) awaits_secrets: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum Cause {
    /// An error of the server or of sqlx.
    Client(Arc<sqlx::Error>),
    NoReply(Duration),
    NoLogin(Duration),
    NoConnection(Duration),
    NoTable,
    /// The reply to an acquire lacks its insert id.
    NoToken,
    ReadOnly,
    /// The server no longer says that it has no source. Only a new login can tell more.
    RoleChanged,
    /// A server or a table that could let two clients hold a lock.
    Unsafe {
        kind: ErrorKind,
        problem: String,
        advice: &'static str,
    },
}

impl Failure {
    /// The failure of a request that was sent and can write.
    pub(crate) fn of_write(self) -> Self {
        let is_refusal = match self.number() {
            Some(number) => {
                [LOCK_WAIT, DEADLOCK].contains(&number) || PERMISSION.contains(&number) || FULL.contains(&number)
            }
            None => self.lacks_table() || self.is_read_only(),
        };
        if is_refusal { self } else { Self { effect: Effect::Unknown, ..self } }
    }

    /// The failure of a check of the role. It is no refusal of the request, because the statement before it has run.
    pub(crate) fn of_check(error: sqlx::Error) -> Self {
        Some(Self::from(error)).filter(Self::is_broken).unwrap_or_else(|| Cause::RoleChanged.into())
    }

    pub(crate) const fn lacks_table(&self) -> bool {
        matches!(self.cause, Cause::NoTable)
    }

    pub(crate) const fn is_read_only(&self) -> bool {
        matches!(self.cause, Cause::ReadOnly)
    }

    pub(crate) fn is_deadlock(&self) -> bool {
        self.number() == Some(DEADLOCK)
    }

    /// Whether the statement has waited in vain for a row or the table.
    pub(crate) fn is_blocked(&self) -> bool {
        self.number() == Some(LOCK_WAIT) || self.is_deadlock()
    }

    /// Whether the connection has ended, or is in an unknown state.
    pub(crate) fn is_broken(&self) -> bool {
        matches!(self.cause, Cause::Client(_) | Cause::RoleChanged)
            && self.number().is_none_or(|number| CLOSED.contains(&number))
    }

    pub(crate) fn number(&self) -> Option<u16> {
        match &self.cause {
            Cause::Client(error) => number_of(error),
            _ => None,
        }
    }

    pub(crate) fn explain(&self, server: &str, operation: &'static str) -> Error {
        let (kind, problem, advice) = self.cause.diagnose();
        let is_about_secrets = matches!(advice.remedy(), Some(Remedy::Login | Remedy::Certificate | Remedy::Authority));
        let kind = if self.awaits_secrets && is_about_secrets { Unavailable } else { kind };
        let problem = format!("the server {server} {problem}");
        let mut error = Error::new(kind, self.effect, NAME, operation, problem).with_advice(advice);
        if self.number().is_some_and(|number| FULL.contains(&number)) {
            error = error.temporary();
        }
        match &self.cause {
            Cause::Client(source) => error.with_source(Arc::clone(source)),
            _ => error,
        }
    }
}

impl Cause {
    /// The kind of the error, what the server has done, and what to do about it.
    pub(crate) fn diagnose(&self) -> (ErrorKind, String, Advice) {
        match self {
            Self::Client(error) => diagnose_client(error),
            Self::NoReply(limit) => {
                let advice = "check the network and the server's load, or raise {the request timeout}";
                (Unavailable, format!("did not answer within {limit:?}"), Advice::about(Remedy::RequestLimit, advice))
            }
            Self::NoLogin(limit) => {
                let advice = "check the address, the network and the server, or raise {the connect timeout}";
                let problem = format!("did not complete a login within {limit:?}");
                (Unavailable, problem, Advice::about(Remedy::ConnectLimit, advice))
            }
            Self::NoConnection(limit) => {
                let problem = format!("has neither answered nor accepted a connection within {limit:?}");
                (Unavailable, problem, "check the network and the server's load".into())
            }
            Self::NoTable => {
                let advice = Advice::about(Remedy::Migration, "check the prefix, or create it with {`MySql::migrate`}");
                (Rejected, "lacks the table of the locks".to_owned(), advice)
            }
            Self::NoToken => {
                let advice = "remove the triggers from the table of the locks, or connect without the proxy";
                (Backend, "did not say whether it has granted the lock".to_owned(), advice.into())
            }
            Self::ReadOnly => {
                (Unavailable, "is read-only".to_owned(), "connect to the primary, or wait for the failover".into())
            }
            Self::RoleChanged => (Unavailable, "may have become a replica".to_owned(), "connect to the primary".into()),
            Self::Unsafe { kind, problem, advice } => (*kind, problem.clone(), (*advice).into()),
        }
    }
}

impl From<Cause> for Failure {
    fn from(cause: Cause) -> Self {
        Self { cause, effect: Effect::None, awaits_secrets: false }
    }
}

impl From<sqlx::Error> for Failure {
    fn from(error: sqlx::Error) -> Self {
        match number_of(&error) {
            Some(NO_SUCH_TABLE) => Cause::NoTable.into(),
            Some(number) if READ_ONLY.contains(&number) => Cause::ReadOnly.into(),
            _ => Cause::Client(Arc::new(error)).into(),
        }
    }
}

/// An invalid URL or option.
pub(crate) fn invalid(problem: impl Into<String>, advice: &'static str) -> Error {
    Error::new(InvalidInput, Effect::None, NAME, "connect", problem).with_advice(advice)
}

fn refusal_of(error: &sqlx::Error) -> Option<&MySqlDatabaseError> {
    error.as_database_error()?.try_downcast_ref()
}

fn number_of(error: &sqlx::Error) -> Option<u16> {
    refusal_of(error).map(MySqlDatabaseError::number)
}

fn diagnose_client(error: &sqlx::Error) -> (ErrorKind, String, Advice) {
    if let Some(refusal) = refusal_of(error) {
        let (kind, advice) = diagnose_number(refusal.number());
        return (kind, format!("answered with error {} ({})", refusal.number(), refusal.message()), advice);
    }
    match error {
        // This is how the errors of rustls arrive.
        sqlx::Error::Io(error) if error.kind() == io::ErrorKind::InvalidData => {
            let advice = if error.to_string().contains("invalid peer certificate") {
                Advice::about(Remedy::Authority, "check the server's certificate, and name its CA in {`ssl-ca`}")
            } else {
                Advice::about(Remedy::Certificate, "check the server's TLS, and the certificate in {`ssl-cert`}")
            };
            (Rejected, format!("failed the TLS handshake ({error})"), advice)
        }
        sqlx::Error::Io(error) => {
            let advice = "check the address and any paths in it, the network, and that the server runs";
            (Unavailable, format!("cannot be reached, or has closed the connection ({error})"), advice.into())
        }
        sqlx::Error::Tls(error) | sqlx::Error::Configuration(error) => {
            let advice = "check the certificates, that the server has TLS, and that the feature `tls` is enabled";
            (Rejected, format!("cannot be reached with these settings for TLS ({error})"), advice.into())
        }
        other => {
            let advice = "check that it is MySQL or MariaDB, and that the user logs in with caching_sha2_password or \
                          mysql_native_password";
            (Backend, format!("sent an unexpected answer ({other})"), advice.into())
        }
    }
}

fn diagnose_number(number: u16) -> (ErrorKind, Advice) {
    let is = |numbers: &[u16]| numbers.contains(&number);
    let (kind, advice) = match number {
        _ if is(LOGIN) => return (Rejected, Advice::about(Remedy::Login, "check user and password in {the URL}")),
        _ if is(PERMISSION) => (
            Rejected,
            "check the name of the database, and give this user SELECT, INSERT, UPDATE and DELETE on the table of the \
             locks; creating that table needs CREATE",
        ),
        _ if is(CLOSED) || is(INTERRUPTED) => (Unavailable, "check the server's log"),
        _ if is(NO_CONNECTION_LEFT) => (Unavailable, "raise max_connections, or the limits of this user"),
        _ if is(FULL) => (Rejected, "free some space on its disk"),
        LOCK_WAIT | DEADLOCK => (Unavailable, "end the transaction or the backup that blocks the table of the locks"),
        OFFLINE => (Unavailable, "wait for the end of its maintenance"),
        NO_DATABASE => (Rejected, "create the database, or correct its name in the URL"),
        HOST_BLOCKED => (Unavailable, "run TRUNCATE performance_schema.host_cache, or FLUSH HOSTS on MariaDB"),
        NEEDS_TLS => (Rejected, "enable the feature `tls`, and write ?ssl-mode=required or verify_identity"),
        _ => (Rejected, "check the server's log, and that nobody has altered the table of the locks"),
    };
    (kind, advice.into())
}
