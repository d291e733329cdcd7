//! What the errors of the client, the server and a pooler mean for a lock.
//!
//! The server translates its messages (`lc_messages`). So its code and source file decide, and its words only refine
//! the advice. Poolers do not translate.

use std::io;

use lock_core::{Advice, Effect, ErrorKind, Remedy};
use sqlx::Error as SqlError;

use super::convert::source_file;
use super::sqlstate;

/// The server's answer to SQL text with a zero byte in it.
const ZERO_BYTE: &str = "invalid message format";

/// What to do if a request waits in a pooler.
pub(crate) const FULL_POOLER: &str = "if the server is up, all of the pooler's server connections are in use, perhaps \
    by transactions that wait for a lock, so give the locks another URL: of the server itself, or of a pool of \
    their own";

/// How PgBouncer and Supavisor refuse a client beyond their limits.
pub(super) const TOO_MANY_CLIENTS: &[&str] =
    &["no more connections", "client connections exceeded", "client connections reached", "max clients reached"];

/// The untranslated refusals of a server that has no sessions, because it is starting or is a standby without reads.
pub(super) const NOT_STARTED: &[&str] = &[
    "the database system is starting up",
    "the database system is in recovery mode",
    "the database system is not yet accepting connections",
    "the database system is not accepting connections",
];

const REFUSED_CERTIFICATE: &[&str] = &["client certificate", "certificate authentication failed"];

const REFUSED_OPTIONS: Advice = Advice::about(
    Remedy::Pooler,
    "this is a pooler, so connect to the server itself, or use {`LeaseOptions::with_pooler(true)`} and no `options` in \
     the URL",
);

const WRONG_LOGIN: Advice =
    Advice::about(Remedy::Login, "check user and password, also in .pgpass, and the server's pg_hba.conf");
pub(crate) const WRONG_DATABASE: &str = "check the name of the database in the URL";

/// The kind and the effect of an error, what has happened, and what to do.
#[derive(Clone, Debug)]
pub(crate) struct Diagnosis {
    pub(crate) kind: ErrorKind,
    pub(crate) effect: Effect,
    pub(crate) problem: String,
    pub(crate) remedy: Advice,
    /// Whether the server has run out of a resource, such as disk space. Such a rejection is temporary.
    pub(crate) is_full: bool,
}

impl Diagnosis {
    pub(crate) fn new(kind: ErrorKind, effect: Effect, problem: impl Into<String>, remedy: impl Into<Advice>) -> Self {
        Self { kind, effect, problem: problem.into(), remedy: remedy.into(), is_full: false }
    }

    pub(crate) fn outage(effect: Effect, problem: impl Into<String>, remedy: impl Into<Advice>) -> Self {
        Self::new(ErrorKind::Unavailable, effect, problem, remedy)
    }
}

pub(crate) fn diagnose(error: &SqlError) -> Diagnosis {
    match error {
        SqlError::Database(refusal) => {
            let code = refusal.code().unwrap_or_default();
            let problem = format!("the server refused: {} ({code})", refusal.message());
            if let Some(remedy) = remedy_if_full(&code, refusal.message()) {
                let refused = Diagnosis::new(ErrorKind::Rejected, Effect::None, problem, remedy);
                return Diagnosis { is_full: true, ..refused };
            }
            let (kind, effect, remedy) = diagnose_code(&code, refusal.message(), source_file(&**refusal));
            Diagnosis::new(kind, effect, problem, remedy)
        }
        SqlError::Io(error) => diagnose_io(error),
        SqlError::Tls(error) => Diagnosis::new(
            ErrorKind::Rejected,
            Effect::None,
            format!("there is no TLS connection to the server ({error})"),
            match cfg!(feature = "tls-no-provider") {
                true if error.to_string().contains("does not support TLS") => {
                    "turn TLS on in the server, or lower `sslmode`"
                }
                true => "check `sslmode` in the URL, and the server's settings for TLS",
                false => "enable the feature `tls`, and check `sslmode` in the URL",
            },
        ),
        SqlError::Encode(error) => Diagnosis::new(
            ErrorKind::InvalidInput,
            Effect::None,
            format!("the request cannot be encoded ({error})"),
            "use a URL and a label without zero bytes",
        ),
        SqlError::Protocol(message) if message.contains("channel binding") => Diagnosis::new(
            ErrorKind::Rejected,
            Effect::None,
            "`channel_binding` or PGCHANNELBINDING is `require`, but this login has no channel binding",
            match cfg!(feature = "tls-no-provider") {
                true => "use TLS and scram-sha-256 on the server, with no RSA-PSS certificate, or remove that setting",
                false => "enable the feature `tls`",
            },
        ),
        SqlError::Protocol(message) if message.contains("iteration count exceeds") => Diagnosis::new(
            ErrorKind::Rejected,
            Effect::None,
            "with channel binding or without TLS in sqlx, this client allows SCRAM at most 100000 iterations",
            "lower scram_iterations, and set the role's secret again",
        ),
        SqlError::Configuration(error) => Diagnosis::new(
            ErrorKind::InvalidInput,
            Effect::None,
            format!("the URL is not valid ({error})"),
            "use a URL such as postgres://user:password@host:5432/database",
        ),
        // sqlx reads the end of the connection as a zero here.
        SqlError::Protocol(message) if message.contains("SSLRequest: 0x00") => {
            diagnose_io(&io::ErrorKind::UnexpectedEof.into())
        }
        // 0x45 begins an error message. A server sends an error this early if it cannot start a process.
        SqlError::Protocol(message) if message.contains("SSLRequest: 0x45") => {
            Diagnosis::outage(Effect::None, "the server could not begin a session", "check the server's log")
        }
        SqlError::Protocol(message) if message.contains("unsupported") && message.contains("authentication") => {
            Diagnosis::new(
                ErrorKind::Rejected,
                Effect::None,
                format!("the server asks for a login method that this client does not support ({message})"),
                "set this user's login method to scram-sha-256 or cert in pg_hba.conf",
            )
        }
        _ => Diagnosis::new(
            ErrorKind::Backend,
            Effect::Unknown,
            format!("the server's answer was not understood ({error})"),
            "check that it is PostgreSQL 14 or newer, or report it as a bug",
        ),
    }
}

fn diagnose_io(error: &io::Error) -> Diagnosis {
    let text = error.to_string();
    match error.kind() {
        io::ErrorKind::ConnectionRefused => Diagnosis::outage(
            Effect::None,
            "the server refused the connection",
            "check that the server is up and the address is right",
        ),
        io::ErrorKind::NotFound => Diagnosis::outage(
            Effect::None,
            "there is no such socket",
            "check that the server is up and the path is right",
        ),
        // Errors of TLS and of the resolver can only be recognised by their text.
        _ if text.contains("invalid peer certificate") => Diagnosis::new(
            ErrorKind::Rejected,
            Effect::None,
            format!("the TLS certificate of the server is not accepted ({error})"),
            Advice::about(Remedy::Authority, "name its CA certificate in `sslrootcert`, or correct the certificate"),
        ),
        _ if text.contains("fatal alert") && ["Certificate", "UnknownCA"].iter().any(|word| text.contains(word)) => {
            Diagnosis::new(
                ErrorKind::Rejected,
                Effect::None,
                format!("the server demands a client certificate that it trusts ({error})"),
                Advice::about(Remedy::Certificate, "name one in `sslcert` and `sslkey`"),
            )
        }
        _ if text.contains("HandshakeFailure") => Diagnosis::outage(
            Effect::None,
            format!("the server ended the TLS handshake ({error})"),
            "check its log, and that its key is RSA, P-256, P-384 or Ed25519",
        ),
        _ if text.contains("failed to lookup address") => Diagnosis::outage(
            Effect::None,
            format!("the host name cannot be resolved ({error})"),
            "check the spelling of the host, and the name server",
        ),
        _ => Diagnosis::outage(
            Effect::Unknown,
            format!("the connection to the server was lost ({error})"),
            "check the network and the server's log",
        ),
    }
}

fn remedy_if_full(code: &str, message: &str) -> Option<&'static str> {
    match code {
        sqlstate::DISK_FULL | sqlstate::OUT_OF_MEMORY | sqlstate::CONFIGURATION_LIMIT_EXCEEDED => {
            Some("free disk space or memory on the server")
        }
        sqlstate::PROGRAM_LIMIT_EXCEEDED if message.contains("wraparound") => {
            Some("run VACUUM in the database that the message names")
        }
        sqlstate::PROGRAM_LIMIT_EXCEEDED if message.contains("multixact") => Some("run VACUUM in all databases"),
        sqlstate::PROGRAM_LIMIT_EXCEEDED if message.contains("NOTIFY") => {
            Some("end the long transaction of a session that has run LISTEN")
        }
        sqlstate::PROGRAM_LIMIT_EXCEEDED => Some("the server has reached a limit, so see its log (it may need VACUUM)"),
        _ => None,
    }
}

/// The kind, the effect and the advice for an error of the server, by its SQLSTATE. A statement that fails has changed
/// nothing, unless the server ended the connection: then the statement may have committed first.
fn diagnose_code(code: &str, message: &str, file: Option<&str>) -> (ErrorKind, Effect, Advice) {
    use ErrorKind::{Backend, InvalidInput, Lost, Rejected, Unavailable, Unsupported};
    // A pooler that forwards the refusal of a login leaves the file out.
    let is_from = |name, words| file.map_or_else(|| message.contains(words), |file| file == name);
    let (kind, remedy) = match code {
        sqlstate::FENCE_LOST => (Lost, "roll the transaction back, and start again under a new guard".into()),
        sqlstate::SECOND_SET_OF_TABLES => {
            let remedy = "name that schema to share the locks, or another one to keep them apart \
                          ({`LeaseOptions::with_schema`})";
            (Rejected, Advice::about(Remedy::Schema, remedy))
        }
        sqlstate::IDLE_IN_TRANSACTION_SESSION_TIMEOUT | sqlstate::TRANSACTION_TIMEOUT => {
            return (
                Lost,
                Effect::None,
                "the transaction was idle for longer than the lease, and nothing was written".into(),
            );
        }
        sqlstate::READ_ONLY_SQL_TRANSACTION => {
            (Unavailable, "it is a replica or read-only, so connect to the primary".into())
        }
        // A replica cannot read the table of the waiters, because that table is unlogged.
        sqlstate::FEATURE_NOT_SUPPORTED if is_from("plancat.c", "during recovery") => {
            (Unavailable, "it is a replica, so connect to the primary".into())
        }
        // The words of RDS Proxy.
        sqlstate::FEATURE_NOT_SUPPORTED if message.contains("command-line options") => (InvalidInput, REFUSED_OPTIONS),
        // The only warning that counts as an error: the wait for a synchronous replica was cancelled.
        sqlstate::WARNING => {
            return (Unavailable, Effect::Unknown, "a failover may lose this change, so check the replicas".into());
        }
        sqlstate::ADMIN_SHUTDOWN
        | sqlstate::CRASH_SHUTDOWN
        | sqlstate::DATABASE_DROPPED
        | sqlstate::IDLE_SESSION_TIMEOUT => {
            return (
                Unavailable,
                Effect::Unknown,
                "the server or an operator ended the connection, so try again".into(),
            );
        }
        sqlstate::CANNOT_CONNECT_NOW => (Unavailable, "it is starting or stopping, so try again later".into()),
        sqlstate::QUERY_CANCELED => {
            (Unavailable, "the statement took too long or was cancelled, so check the server's load".into())
        }
        sqlstate::LOCK_NOT_AVAILABLE => {
            let advice = "another transaction has locked our tables (see pg_locks) or waits for a synchronous replica, \
                          or the key is overloaded";
            (Unavailable, advice.into())
        }
        sqlstate::SERIALIZATION_FAILURE | sqlstate::DEADLOCK_DETECTED => {
            (Unavailable, "it conflicted with another transaction, so try again".into())
        }
        sqlstate::TOO_MANY_CONNECTIONS => {
            let advice = "raise max_connections, or use fewer connections{ (`LeaseOptions::with_connections`; \
                          `Advisory` needs one for each lock)}";
            (Unavailable, Advice::about(Remedy::Code, advice))
        }
        sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE if is_from("postinit.c", "accepting connections") => {
            (Unavailable, "try again later, or check the database's ALLOW_CONNECTIONS setting".into())
        }
        sqlstate::UNDEFINED_OBJECT | sqlstate::INVALID_PARAMETER_VALUE if is_from("guc.c", "parameter") => {
            (InvalidInput, "correct the `options` in the URL".into())
        }
        sqlstate::INVALID_SCHEMA_NAME => {
            (Rejected, Advice::about(Remedy::Schema, "create this schema, or correct {`LeaseOptions::with_schema`}"))
        }
        sqlstate::UNDEFINED_TABLE | sqlstate::UNDEFINED_FUNCTION | sqlstate::UNDEFINED_COLUMN => {
            let advice =
                "check prefix and schema, or create or update the tables and functions with {`Lease::migrate`}";
            (Rejected, Advice::about(Remedy::Migration, advice))
        }
        sqlstate::INSUFFICIENT_PRIVILEGE if message.contains("must be owner") => {
            (Rejected, Advice::about(Remedy::Migration, "run {`Lease::migrate`} as the user that created the tables"))
        }
        sqlstate::INSUFFICIENT_PRIVILEGE if is_from("postinit.c", "for database") => {
            (Rejected, "grant the user CONNECT on the database".into())
        }
        sqlstate::INSUFFICIENT_PRIVILEGE => (
            Rejected,
            "grant the user this permission (locks need SELECT, INSERT, UPDATE and DELETE on the tables)".into(),
        ),
        sqlstate::INVALID_AUTHORIZATION_SPECIFICATION | sqlstate::PROTOCOL_VIOLATION
            if REFUSED_CERTIFICATE.iter().any(|words| message.contains(words)) =>
        {
            (Rejected, Advice::about(Remedy::Certificate, "check the user, and the certificate in `sslcert`"))
        }
        sqlstate::INVALID_PASSWORD | sqlstate::INVALID_AUTHORIZATION_SPECIFICATION => (Rejected, WRONG_LOGIN),
        sqlstate::INVALID_CATALOG_NAME => (Rejected, WRONG_DATABASE.into()),
        sqlstate::IN_FAILED_SQL_TRANSACTION => {
            (InvalidInput, "an earlier statement of this transaction has failed, so roll it back".into())
        }
        sqlstate::UNTRANSLATABLE_CHARACTER | sqlstate::CHARACTER_NOT_IN_REPERTOIRE => {
            (InvalidInput, "use a database in UTF-8, or names and labels that its encoding can represent".into())
        }
        sqlstate::PROTOCOL_VIOLATION if is_from("pqformat.c", ZERO_BYTE) => {
            (InvalidInput, "use a label without zero bytes".into())
        }
        sqlstate::PROTOCOL_VIOLATION | sqlstate::INTERNAL_ERROR => return diagnose_pooler(message),
        sqlstate::INVALID_SQL_STATEMENT_NAME | sqlstate::DUPLICATE_PREPARED_STATEMENT => {
            let advice = "a pooler is in front of the server, so use {`LeaseOptions::with_pooler(true)`}";
            (Unsupported, Advice::about(Remedy::Pooler, advice))
        }
        // The first two characters are the class: connection, operator intervention, system error, and resources.
        _ => match code.get(..2).unwrap_or_default() {
            "08" | "57" | "58" => return (Unavailable, Effect::Unknown, "check the server's log".into()),
            "53" => (Unavailable, "the server lacks a resource, so see its log".into()),
            _ => (Backend, "this answer is unexpected, so look up the code, or report it as a bug".into()),
        },
    };
    (kind, Effect::None, remedy)
}

/// Classifies a pooler's error by its text. A pooler also forwards the server's refusal of the pooler's own login.
fn diagnose_pooler(message: &str) -> (ErrorKind, Effect, Advice) {
    use ErrorKind::{InvalidInput, Rejected, Unavailable};
    let has = |parts: &[&str]| parts.iter().any(|part| message.contains(part));
    let (kind, remedy) = if has(&["startup parameter"]) {
        (InvalidInput, REFUSED_OPTIONS)
    } else if has(&["Tenant or user not found", "tenant/user", "ID is not specified", "endpoint could not be found"]) {
        (
            Rejected,
            "check the host and the user, which name your project at this proxy, and that it is not paused".into(),
        )
    } else if has(&["no such database"]) || has(&["database \""]) && has(&["does not exist"]) {
        (Rejected, WRONG_DATABASE.into())
    } else if has(&["authentication failed", "no such user", "login rejected", "no authentication method", "role \""])
        || has(&[
            "pg_hba.conf",
            "wrong password type",
            "Wrong password",
            "name too long",
            "password too long",
            "permission denied",
        ])
    {
        let advice = "check user and password, and the logins of the pooler and of its server";
        (Rejected, Advice::about(Remedy::Login, advice))
    } else if has(&["SSL required", "SSL connection is required", "connection is insecure"]) {
        let without_feature = "enable the feature `tls`, and set `sslmode` in the URL";
        (
            Rejected,
            if cfg!(feature = "tls-no-provider") { "write sslmode=verify-full in the URL" } else { without_feature }
                .into(),
        )
    } else if has(&["statement pooling mode"]) {
        (Rejected, "set the pooler's pool_mode to transaction".into())
    } else if has(TOO_MANY_CLIENTS) {
        let advice =
            "raise the pooler's max_client_conn, or use fewer connections{ (`LeaseOptions::with_connections`)}";
        (Unavailable, Advice::about(Remedy::Code, advice))
    } else if has(&["query_wait_timeout"]) {
        (Unavailable, FULL_POOLER.into())
    } else {
        return (
            Unavailable,
            Effect::Unknown,
            "check the logs of the server and of the pooler, if there is one".into(),
        );
    };
    (kind, Effect::None, remedy)
}
