//! What each error of the client library means: its kind, its effect, and what to do.

use std::io;

use etcd_client::Error as ClientError;
use lock_core::{Advice, Effect, ErrorKind, Remedy};
use tonic::{Code, ConnectError, Status};

/// Part of rustls's message about a certificate that it does not trust.
const UNTRUSTED_CERTIFICATE: &str = "invalid peer certificate";

/// Part of the server's message about an auth token that it does not know any more.
const TOKEN_EXPIRED: &str = "invalid auth token";

/// Part of the server's message about a lease that an earlier request has created.
pub(crate) const LEASE_EXISTS: &str = "lease already exists";

/// Part of the server's message about an auth token that is older than the last change of a user.
const TOKEN_OUTDATED: &str = "revision of auth store is old";

/// Part of the server's message when it accepts no more writes.
pub(crate) const FULL: &str = "space exceeded";

/// Part of the message of a member without a leader.
pub(crate) const NO_LEADER: &str = "no leader";

/// Part of the server's message about a transaction above `--max-txn-ops`.
pub(crate) const TOO_MANY_OPERATIONS: &str = "too many operations in txn";

/// Parts of the messages of the server and of its gRPC library about a request above `--max-request-bytes`.
pub(crate) const TOO_MANY_BYTES: &[&str] = &["request is too large", "received message larger than max"];

const CORRUPT: &str = "etcdserver: corrupt cluster";

/// The refusals that end when an operator disarms an alarm, or when the client logs in again.
pub(crate) const TEMPORARY: &[&str] = &[FULL, CORRUPT, TOKEN_EXPIRED, TOKEN_OUTDATED];

const CHECK_LOGIN: Advice = Advice::about(Remedy::Login, "check user and password");
const REPORT: &str = "search for this message, or report it as a bug";
const SEND_FEWER: &str = "try again later, or send fewer requests";

pub(crate) struct Diagnosis {
    pub(crate) kind: ErrorKind,
    pub(crate) effect: Effect,
    pub(crate) problem: String,
    pub(crate) remedy: Advice,
    /// Whether this endpoint is the cause and not the request, so that another endpoint may succeed.
    pub(crate) is_endpoint_fault: bool,
}

impl Diagnosis {
    pub(crate) fn new(kind: ErrorKind, effect: Effect, problem: String, remedy: impl Into<Advice>) -> Self {
        Self { kind, effect, problem, remedy: remedy.into(), is_endpoint_fault: false }
    }

    pub(crate) fn outage(effect: Effect, problem: String, remedy: impl Into<Advice>) -> Self {
        Self::new(ErrorKind::Unavailable, effect, problem, remedy)
    }

    fn of_endpoint(kind: ErrorKind, effect: Effect, problem: String, remedy: impl Into<Advice>) -> Self {
        Self { kind, effect, problem, remedy: remedy.into(), is_endpoint_fault: true }
    }
}

pub(crate) fn is_stale_token(message: &str) -> bool {
    message.contains(TOKEN_EXPIRED) || message.contains(TOKEN_OUTDATED)
}

/// Whether the server sent this error. A status has a source only if the transport created it.
pub(crate) fn is_from_server(error: &ClientError) -> bool {
    matches!(error, ClientError::GRpcStatus(status) if chain(status).next().is_none())
}

pub(crate) fn diagnose(error: &ClientError, server: &str) -> Diagnosis {
    match error {
        ClientError::GRpcStatus(status) => diagnose_status(status, server),
        ClientError::InvalidArgs(_)
        | ClientError::InvalidUri(_)
        | ClientError::InvalidMetadataValue(_)
        | ClientError::TransportError(_) => Diagnosis::new(
            ErrorKind::InvalidInput,
            Effect::None,
            format!("the settings for {server} cannot be used ({error})"),
            Advice::about(
                Remedy::Address,
                "write {an endpoint as http://host:2379, or https:// with the feature `tls`}",
            ),
        ),
        ClientError::IoError(_) | ClientError::WatchError(_) | ClientError::LeaseKeepAliveError(_) => {
            Diagnosis::outage(
                Effect::Unknown,
                format!("the connection to {server} failed ({error})"),
                Advice::about(Remedy::Network, "check the network and the members' logs"),
            )
        }
        _ => Diagnosis::of_endpoint(
            ErrorKind::Backend,
            Effect::Unknown,
            format!("the client for {server} failed ({error})"),
            REPORT,
        ),
    }
}

fn diagnose_status(status: &Status, server: &str) -> Diagnosis {
    use {Effect as E, ErrorKind as K};

    let message = status.message();
    if let Some(diagnosis) = known_refusal(message, server) {
        return diagnosis;
    }
    let has = |words: &[&str]| words.iter().any(|word| message.contains(word));
    let problem = |what: &str| format!("{server} {what} ({message})");
    let refused = |kind, what, remedy: Advice| Diagnosis::new(kind, E::None, problem(what), remedy);
    let lost = || {
        let problem = format!("the connection to {server} failed ({})", cause(status));
        let advice = "check the network, the members' logs, and whether the port expects TLS";
        Diagnosis::outage(E::Unknown, problem, Advice::about(Remedy::Network, advice))
    };
    match status.code() {
        _ if has(&["authentication failed", "user name is empty", "user name not found"]) => {
            refused(K::Rejected, "refused the credentials", CHECK_LOGIN)
        }
        _ if cause(status).contains(UNTRUSTED_CERTIFICATE) => Diagnosis::of_endpoint(
            K::Rejected,
            E::None,
            format!("the TLS certificate of {server} is not trusted ({})", cause(status)),
            Advice::about(
                Remedy::Authority,
                "trust its CA ({`TlsOptions::ca_certificate`, or `with_enabled_roots` for the system's, or \
                 `Login::with_authority` if it is self-signed or the secrets have a certificate}), or correct the \
                 names in the server's certificate",
            ),
        ),
        _ if refuses_certificate(status) => Diagnosis::of_endpoint(
            K::Rejected,
            E::None,
            format!("{server} demands a client certificate that it trusts ({})", cause(status)),
            Advice::about(
                Remedy::Certificate,
                "name one with {`TlsOptions::identity`, or with `Login::with_certificate` if you use secrets}",
            ),
        ),
        Code::Unavailable if has(&["dns error"]) => Diagnosis::outage(
            E::None,
            format!("the host name of {server} cannot be resolved ({})", cause(status)),
            "check the spelling and the DNS server",
        ),
        Code::Unavailable if io_kind(status) == Some(io::ErrorKind::ConnectionRefused) => Diagnosis::outage(
            E::None,
            format!("{server} refused the connection"),
            "check that the member is up and that the address is right",
        ),
        Code::Unavailable if has(&["tcp ", "error trying to connect"]) => Diagnosis::outage(
            E::None,
            format!("cannot connect to {server} ({})", cause(status)),
            "check that the member is up and that the address is right",
        ),
        // Errors of DNS and TCP are matched above, so this one is about TLS.
        Code::Unavailable if chain(status).any(<dyn std::error::Error>::is::<ConnectError>) => Diagnosis::outage(
            E::None,
            format!("{server} ended the TLS handshake ({})", cause(status)),
            Advice::about(
                Remedy::Network,
                "check the network and the member's log, and write http:// if the port expects no TLS",
            ),
        ),
        _ if is_foreign(status) => Diagnosis::of_endpoint(
            K::Backend,
            E::Unknown,
            format!("{server} does not answer like an etcd member ({})", cause(status)),
            Advice::about(
                Remedy::Address,
                "check that this is etcd's port for clients (2379 unless changed), and write {https:// if the port \
                 expects TLS, otherwise http://}",
            ),
        ),
        Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded | Code::Aborted => Diagnosis::outage(
            E::Unknown,
            format!("{server} did not answer the request ({})", cause(status)),
            Advice::about(Remedy::Network, "check the network and the members' logs"),
        ),
        Code::Unknown if has(&["Service was not ready", "worker closed"]) => Diagnosis::outage(
            E::Unknown,
            format!("the runtime of the client for {server} has ended ({message})"),
            "create a new client",
        ),
        // The reason of a reset or a GOAWAY decides the code, but the request may have been applied.
        _ if has(&["h2 protocol error"]) => lost(),
        Code::Unknown | Code::Internal
            if has(&["transport error", "context deadline exceeded", "context canceled", "raft"]) =>
        {
            lost()
        }
        Code::ResourceExhausted => refused(K::Unavailable, "is overloaded", SEND_FEWER.into()),
        Code::PermissionDenied => {
            refused(K::Rejected, "denies this user access", "grant readwrite on the prefix of the locks".into())
        }
        Code::Unauthenticated => refused(K::Rejected, "refused the login", CHECK_LOGIN),
        // An unknown message may describe a fault of this member only, so the caller tries the next member.
        Code::Unimplemented => Diagnosis::of_endpoint(
            K::Unsupported,
            E::None,
            problem("does not support this request"),
            "use etcd 3.4 or newer",
        ),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange | Code::NotFound | Code::AlreadyExists => {
            Diagnosis::of_endpoint(K::Backend, E::None, problem("refused a valid request"), REPORT)
        }
        _ => Diagnosis::outage(E::Unknown, problem("failed"), "search for this message, and check the member's log"),
    }
}

/// Recognises the refusals of etcd 3.4 to 3.7 (`rpctypes/error.go`, `lease/lessor.go`) by their messages. The codes
/// change between versions, and `togRPCError` sends some errors as `Unknown`.
fn known_refusal(message: &str, server: &str) -> Option<Diagnosis> {
    use ErrorKind as K;

    // Each row has the server's words, the kind of the error, what is wrong with the server, and the remedy.
    const REFUSALS: &[(&[&str], ErrorKind, &str, &str)] = &[
        (&[NO_LEADER], K::Unavailable, "has no leader", "check that a majority of the members is up and connected"),
        (&["not a primary lessor", "etcdserver: not leader"], K::Unavailable, "is no longer the leader", "try again"),
        (&["not supported for learner"], K::Unavailable, "is a learner", "promote it, or add the voting members"),
        (&["etcdserver: not capable"], K::Unavailable, "has not finished starting", "try again"),
        (&["too many requests"], K::Unavailable, "is overloaded", SEND_FEWER),
        (
            &[FULL],
            K::Rejected,
            "has used up its quota",
            "compact and defragment the store and disarm the alarm, or raise the quota",
        ),
        (
            &[CORRUPT],
            K::Rejected,
            "has found a member with damaged data",
            "replace the member that `etcdctl alarm list` names, and disarm the alarm",
        ),
        (&[TOKEN_OUTDATED], K::Rejected, "has changed its users since this client logged in", "create a new client"),
        (
            &["authentication is not enabled"],
            K::Rejected,
            "has authentication turned off",
            "leave out user and password",
        ),
        (&["too large lease TTL"], K::InvalidInput, "refuses this ttl", "ask for a shorter one"),
        (
            TOO_MANY_BYTES,
            K::InvalidInput,
            "refuses a request of this size",
            "use a shorter label or key, or raise --max-request-bytes",
        ),
        (&[TOO_MANY_OPERATIONS], K::Rejected, "refuses a transaction of this size", "set --max-txn-ops to at least 5"),
        (&[LEASE_EXISTS], K::Backend, "refused a valid request", REPORT),
    ];

    let &(_, kind, what, remedy) =
        REFUSALS.iter().find(|(words, ..)| words.iter().any(|word| message.contains(word)))?;
    Some(Diagnosis::new(kind, Effect::None, format!("{server} {what} ({message})"), remedy))
}

/// Whether the server has ended the TLS handshake because of our certificate, or because we have none.
fn refuses_certificate(status: &Status) -> bool {
    let text = cause(status);
    text.contains("fatal alert") && ["Certificate", "UnknownCA"].iter().any(|word| text.contains(word))
}

/// Whether the server does not speak HTTP/2, or speaks another protocol inside it.
fn is_foreign(status: &Status) -> bool {
    let text = cause(status);
    [
        "frame with invalid size",
        "invalid HTTP version",
        "corrupt message",
        "invalid compression flag",
        "FRAME_SIZE_ERROR",
    ]
    .iter()
    .any(|word| text.contains(word))
}

/// The message of the innermost error of a status, which is the most specific.
fn cause(status: &Status) -> String {
    chain(status).last().map_or_else(|| status.message().to_owned(), ToString::to_string)
}

/// The kind of the operating system's error inside a status.
fn io_kind(status: &Status) -> Option<io::ErrorKind> {
    chain(status).filter_map(|error| error.downcast_ref::<io::Error>()).last().map(io::Error::kind)
}

fn chain(status: &Status) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(std::error::Error::source(status), |error| error.source())
}
