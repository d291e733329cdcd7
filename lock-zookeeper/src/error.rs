use std::time::Duration;

use lock_core::{Advice, Effect, Error, ErrorKind, Release, Remedy};
use zookeeper_client::Error as ClientError;

use crate::naming::Naming;
use crate::servers::Servers;

/// `EPHEMERALONLOCALSESSION` of `KeeperException.Code`, for which the client library has no name.
const EPHEMERAL_ON_LOCAL_SESSION: i32 = -120;

/// Why a request failed.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    /// The client or the server returned an error.
    Client(ClientError),
    /// No session could be created. The texts say what is wrong at the servers, as far as it is known.
    Connect(ClientError, Vec<String>),
    /// No session was created within the timeout. The texts are the same as for `Connect`.
    ConnectTimeout(Duration, Vec<String>),
    /// TLS has failed with every server. The text names them, each with the reason.
    Tls(String),
    /// The servers that answer do not show which ensemble keeps the locks. The text describes their answers.
    NoEnsemble(String),
    /// There was no connection within the timeout, so nothing was sent.
    Disconnected(Duration),
    /// The request was sent and not answered within the timeout.
    Timeout(Duration),
    /// A client with the other naming contends for the lock. Neither side sees the other's nodes.
    OtherNaming { child: String, naming: Naming },
    /// The first node of the queue is persistent, so a forced release does not delete it.
    NotALock,
    /// The path at the end of the connect string does not exist.
    NoChroot,
    /// Another client deleted the paths above the lock each time that they were created.
    NoParents,
    /// Our node is not in the queue any more.
    NodeGone,
    /// The server does not return the czxid of a node.
    NoZxid,
    /// The server has no further sequence number for a node of this lock.
    Overflow,
    /// A fixed lease that is longer than the session can guarantee.
    FixedTooLong { asked: Duration, most: Duration },
    /// A grant that another backend made.
    ForeignGrant,
    /// The server did not confirm the end of the session in time.
    NotClosed(Duration),
    /// The inner failure happened after our node was created, so the node may still exist.
    Uncertain(Box<Self>),
}

impl Failure {
    /// Marks the effect as unknown, because an earlier request may have had an effect.
    pub(crate) fn uncertain(self) -> Self {
        Self::Uncertain(Box::new(self))
    }

    /// Whether the server has ended the session, and with it the session's nodes.
    pub(crate) const fn is_expiry(&self) -> bool {
        matches!(self, Self::Client(ClientError::SessionExpired))
    }

    /// Whether a new session can serve the request: this session has ended, and the request had no effect in it.
    pub(crate) fn needs_new_session(&self) -> bool {
        match self {
            Self::Client(error) => matches!(error, ClientError::SessionExpired) || never_sent(error),
            _ => false,
        }
    }

    /// Whether the server answered, so that further requests can reach it.
    pub(crate) fn is_answer(&self) -> bool {
        match self {
            Self::Client(error) => is_answer(error),
            Self::OtherNaming { .. } | Self::NotALock | Self::NoZxid | Self::Overflow => true,
            _ => false,
        }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

/// Whether this is the server's answer to a single request: the session is alive.
pub(crate) const fn is_answer(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::NoNode
            | ClientError::NoAuth
            | ClientError::BadVersion
            | ClientError::NoChildrenForEphemerals
            | ClientError::NodeExists
            | ClientError::NotEmpty
            | ClientError::InvalidAcl
            | ClientError::QuotaExceeded
            | ClientError::Unimplemented
    )
}

/// Whether a create has failed in a way that another try would not change.
pub(crate) const fn refuses_nodes(error: &ClientError) -> bool {
    use ClientError as C;

    is_answer(error) || matches!(error, C::BadArguments(_) | C::UnexpectedErrorCode(EPHEMERAL_ON_LOCAL_SESSION))
}

/// Whether the server has sent an error that describes its own state, so that another server may succeed.
pub(crate) const fn is_server_fault(error: &ClientError) -> bool {
    use ClientError as C;

    match error {
        C::UnexpectedErrorCode(code) => *code != EPHEMERAL_ON_LOCAL_SESSION,
        error => matches!(error, C::SessionMoved | C::NotReadOnly | C::Throttled | C::MarshallingError),
    }
}

/// Whether the client cannot serve any request after this error.
pub(crate) fn ends_session(error: &ClientError) -> bool {
    matches!(error, ClientError::SessionExpired | ClientError::AuthFailed | ClientError::ClientClosed) || is_dead(error)
}

/// Whether the runtime of the client's task has ended. The client library has no error of its own for this.
fn is_dead(error: &ClientError) -> bool {
    never_sent(error) || matches!(error, ClientError::UnexpectedError(message) if message.contains("but got none"))
}

/// Whether the client did not accept the request, because its task has ended.
fn never_sent(error: &ClientError) -> bool {
    matches!(error, ClientError::UnexpectedError(message) if message.starts_with("expect error state"))
}

/// Converts the result of deleting a lock's node. If the session ends during the request, it is unknown whether a node
/// of another session was deleted.
pub(crate) fn released(deleted: Result<bool, Failure>) -> Result<Release, Failure> {
    match deleted {
        Ok(true) => Ok(Release::Released),
        Ok(false) => Ok(Release::NotHeld),
        Err(failure) if failure.is_expiry() => Err(failure.uncertain()),
        Err(failure) => Err(failure),
    }
}

/// Turns a failure into an error: its kind, its effect, and what to do. All errors of requests are made here.
pub(crate) fn explain(failure: &Failure, servers: &Servers, backend: &str, operation: &'static str) -> Error {
    let other_kind = None;
    explain_as(other_kind, failure, servers, backend, operation)
}

/// Like [`explain`], but `other_kind` overrides the kind of the error.
pub(crate) fn explain_as(
    other_kind: Option<ErrorKind>,
    failure: &Failure,
    servers: &Servers,
    backend: &str,
    operation: &'static str,
) -> Error {
    use {Effect as E, ErrorKind as K};

    let (kind, effect, message) = match failure {
        Failure::Uncertain(failure) => {
            return explain_as(other_kind, failure, servers, backend, operation).with_effect(E::Unknown);
        }
        Failure::Tls(reasons) => (K::Rejected, E::None, format!("TLS failed with {reasons}")),
        Failure::Client(error) => diagnose(error, servers),
        Failure::Connect(error, faults) => {
            let (kind, message) = diagnose_connect(error, faults, servers);
            (kind, E::None, message)
        }
        Failure::ConnectTimeout(limit, faults) => (
            K::Unavailable,
            E::None,
            format!("no session within {limit:?}{}; {CONNECT_REMEDY}", reasons(faults, servers)),
        ),
        Failure::NoEnsemble(found) => (K::Unavailable, E::None, format!("{found}; {CONNECT_REMEDY}")),
        Failure::Disconnected(limit) => (
            K::Unavailable,
            E::None,
            format!(
                "no connection to {servers} for {limit:?}; check that a majority of the servers is up and reachable"
            ),
        ),
        Failure::Timeout(limit) => (K::Unavailable, E::Unknown, format!("{servers} did not answer within {limit:?}")),
        Failure::OtherNaming { child, naming } => (
            K::Rejected,
            E::None,
            format!(
                "another client uses {}'s naming for this lock (node `{child}`) and this client uses {}'s, so the two \
                 would not exclude each other; set the same naming on both sides, or use another prefix",
                naming.other().client(),
                naming.client()
            ),
        ),
        Failure::NotALock => (
            K::Rejected,
            E::None,
            "the first node under this name is persistent, so it is data of another program and not a lock; \
             use another name or prefix"
                .to_owned(),
        ),
        Failure::NoChroot => (
            K::Rejected,
            E::None,
            "the path at the end of the connect string does not exist; create it, or leave it out".to_owned(),
        ),
        Failure::NoParents => (
            K::Unavailable,
            E::None,
            "the lock's path was deleted each time that it was created; find out which program deletes it".to_owned(),
        ),
        Failure::NodeGone => (
            K::Unavailable,
            E::None,
            "the claim's node is gone: another client deleted it, or its session ended; try again".to_owned(),
        ),
        Failure::NoZxid => (
            K::Unsupported,
            E::None,
            "the server does not return the czxid of a node, which is the fencing token; use ZooKeeper 3.5 or newer"
                .to_owned(),
        ),
        Failure::Overflow => (
            K::Rejected,
            E::None,
            "the counter of the lock's path has overflowed, so its queue has no order; delete the path when it is \
             empty, which restarts the counter"
                .to_owned(),
        ),
        Failure::FixedTooLong { asked, most } => (
            K::InvalidInput,
            E::None,
            format!(
                "a fixed lease of {asked:?} is longer than {most:?}, which is half of the session's timeout and the \
                 longest possible lease; use a shorter or a renewed lease, or a session with a longer timeout"
            ),
        ),
        Failure::ForeignGrant => (
            K::Backend,
            E::None,
            "the grant was not made by this backend; pass it to the backend that made it".to_owned(),
        ),
        Failure::NotClosed(limit) => (
            K::Unavailable,
            E::Unknown,
            format!(
                "{servers} did not end the session within {limit:?}; the servers delete its nodes after its timeout"
            ),
        ),
    };
    let error = Error::new(other_kind.unwrap_or(kind), effect, backend, operation, message);
    let error = match advice(failure) {
        Some(advice) => error.with_advice(advice),
        None => error,
    };
    // Both are temporary: deleting nodes frees the quota, and removing the empty path resets its counter.
    let is_full = matches!(failure, Failure::Client(ClientError::QuotaExceeded) | Failure::Overflow);
    let error = if is_full { error.temporary() } else { error };
    match failure {
        Failure::Client(source) | Failure::Connect(source, _) => error.with_source(source.clone()),
        _ => error,
    }
}

/// Whether a server has sent one of the TLS alerts for a missing or untrusted client certificate.
fn may_want_certificate(reasons: &str) -> bool {
    reasons.contains("fatal alert")
        && ["Certificate", "UnknownCA", "HandshakeFailure"].iter().any(|word| reasons.contains(word))
}

/// The advice for the failures whose message has none.
fn advice(failure: &Failure) -> Option<Advice> {
    let (remedy, text) = match failure {
        Failure::Tls(reasons) if reasons.contains("invalid peer certificate") => {
            (Remedy::Authority, "trust the server's CA with {`Login::with_authority`}, or correct its certificate")
        }
        Failure::Tls(reasons) if reasons.contains("corrupt message") => {
            (Remedy::Address, "check that this is the server's secureClientPort")
        }
        Failure::Tls(reasons) if may_want_certificate(reasons) => {
            (Remedy::Certificate, "set a client certificate that the server trusts with {`Login::with_certificate`}")
        }
        Failure::Tls(_) => {
            (Remedy::Network, "check the host name, the certificates of both sides and the server's log")
        }
        Failure::Timeout(_) => {
            (Remedy::RequestLimit, "check that the server in use is up and reachable, or raise {the request timeout}")
        }
        Failure::Client(error) | Failure::Connect(error, _) => match error {
            ClientError::NoAuth => (
                Remedy::Login,
                "set its credentials with {`with_secrets` or `Connector::with_auth`}, or correct the ACLs of the path",
            ),
            ClientError::AuthFailed => {
                (Remedy::Login, "check the credentials in {`with_secrets` or `Connector::with_auth`}")
            }
            ClientError::InvalidAcl => (
                Remedy::Login,
                "an ACL for the creator needs a session with credentials ({`with_secrets` or `Connector::with_auth`})",
            ),
            _ => return None,
        },
        _ => return None,
    };
    Some(Advice::about(remedy, text))
}

const CONNECT_REMEDY: &str = "check the connect string, and that a majority of the servers is up";

/// Names the reasons why there is no session, or the servers if no reason is known.
fn reasons(faults: &[String], servers: &Servers) -> String {
    if faults.is_empty() { format!(" with {servers}") } else { format!(": {}", faults.join(", ")) }
}

fn diagnose(error: &ClientError, servers: &Servers) -> (ErrorKind, Effect, String) {
    use {ClientError as C, Effect as E, ErrorKind as K};

    match error {
        C::ConnectionLoss | C::Custom(_) => {
            let message =
                format!("the connection to {servers} failed ({error}); check the network and the server's log");
            (K::Unavailable, E::Unknown, message)
        }
        // The session's nodes have ended with it, so there is no effect.
        C::SessionExpired => {
            (K::Unavailable, E::None, "the session has ended; try again, which creates a new one".to_owned())
        }
        C::ClientClosed => {
            (K::Unavailable, E::Unknown, "the session was closed; try again, which creates a new one".to_owned())
        }
        error if is_dead(error) => {
            let effect = if never_sent(error) { E::None } else { E::Unknown };
            let message =
                "the runtime on which the session was created has ended; try again, which creates a new session";
            (K::Unavailable, effect, message.to_owned())
        }
        C::SessionMoved | C::NotReadOnly | C::Throttled => {
            (K::Unavailable, E::None, format!("{servers} cannot serve this now ({error}); try again"))
        }
        C::UnexpectedErrorCode(EPHEMERAL_ON_LOCAL_SESSION) => {
            let message =
                "the server has only local sessions, which own no nodes; set localSessionsUpgradingEnabled=true";
            (K::Rejected, E::None, message.to_owned())
        }
        // The server sends `MarshallingError` for any exception. The codes without a name are faults and timeouts.
        C::MarshallingError | C::UnexpectedErrorCode(_) => {
            (K::Unavailable, E::Unknown, format!("{servers} failed ({error}); check the server's log"))
        }
        C::Unimplemented => {
            (K::Unsupported, E::None, format!("{servers} does not support this request; use ZooKeeper 3.5 or newer"))
        }
        C::NoAuth => (K::Rejected, E::None, "the session has no permission to do this (NoAuth)".to_owned()),
        C::AuthFailed => (K::Rejected, E::None, format!("{servers} refused the credentials")),
        C::InvalidAcl => (K::Rejected, E::None, "the server refused the ACLs".to_owned()),
        C::QuotaExceeded => (K::Rejected, E::None, "the quota of the path is used up; raise it".to_owned()),
        C::NoChildrenForEphemerals => {
            let message =
                "the lock's path contains an ephemeral node, which has no children; use another prefix or key";
            (K::Rejected, E::None, message.to_owned())
        }
        C::BadArguments(message) => {
            let message = format!("the request is not valid ({message}); correct the prefix or the address");
            (K::InvalidInput, E::None, message)
        }
        error if is_answer(error) => {
            (K::Backend, E::None, format!("the server sent an unexpected answer ({error}); report it as a bug"))
        }
        error => {
            let message = format!(
                "{servers} sent an answer that was not understood ({error}); check that this is ZooKeeper, or report \
                 it as a bug"
            );
            (K::Backend, E::Unknown, message)
        }
    }
}

fn diagnose_connect(error: &ClientError, faults: &[String], servers: &Servers) -> (ErrorKind, String) {
    match error {
        ClientError::Timeout | ClientError::NoHosts | ClientError::ConnectionLoss | ClientError::Custom(_) => (
            ErrorKind::Unavailable,
            format!("no session could be created{}; {CONNECT_REMEDY}", reasons(faults, servers)),
        ),
        ClientError::BadArguments(message) => (
            ErrorKind::InvalidInput,
            format!("the connect string is wrong ({message}); write it as host:port,host:port/path"),
        ),
        error => {
            let (kind, _, message) = diagnose(error, servers);
            (kind, message)
        }
    }
}

#[cfg(test)]
mod tests {
    use lock_core::{Effect as E, ErrorKind as K};

    use super::*;

    #[test]
    fn each_failure_has_its_kind_its_effect_and_a_remedy() {
        use ClientError as C;

        let limit = Duration::from_secs(2);
        let dead = |message: &str| Failure::Client(C::UnexpectedError(message.to_owned()));
        let table = [
            (Failure::Client(C::ConnectionLoss), K::Unavailable, E::Unknown, "check the network"),
            (Failure::Client(C::SessionExpired), K::Unavailable, E::None, "creates a new one"),
            (Failure::Client(C::ClientClosed), K::Unavailable, E::Unknown, "creates a new one"),
            (dead("expect error state, got SyncConnected"), K::Unavailable, E::None, "the runtime"),
            (dead("BUG: Create2 expect response, but got none"), K::Unavailable, E::Unknown, "the runtime"),
            (dead("something else"), K::Backend, E::Unknown, "report it"),
            (Failure::Client(C::SessionMoved), K::Unavailable, E::None, "try again"),
            (Failure::Client(C::NotReadOnly), K::Unavailable, E::None, "try again"),
            (Failure::Client(C::Throttled), K::Unavailable, E::None, "try again"),
            (Failure::Client(C::NoAuth), K::Rejected, E::None, "with_auth"),
            (Failure::Client(C::AuthFailed), K::Rejected, E::None, "with_auth"),
            (Failure::Client(C::InvalidAcl), K::Rejected, E::None, "an ACL for the creator"),
            (Failure::Client(C::QuotaExceeded), K::Rejected, E::None, "raise it"),
            (Failure::Client(C::NoChildrenForEphemerals), K::Rejected, E::None, "another prefix"),
            (Failure::Client(C::BadArguments(&"path")), K::InvalidInput, E::None, "correct the prefix"),
            (Failure::Client(C::BadVersion), K::Backend, E::None, "report it"),
            (Failure::Client(C::MarshallingError), K::Unavailable, E::Unknown, "the server's log"),
            (Failure::Client(C::UnexpectedErrorCode(-7)), K::Unavailable, E::Unknown, "-7"),
            (Failure::Client(C::UnexpectedErrorCode(-120)), K::Rejected, E::None, "localSessionsUpgradingEnabled"),
            (Failure::Client(C::Unimplemented), K::Unsupported, E::None, "3.5 or newer"),
            (Failure::Connect(C::Timeout, Vec::new()), K::Unavailable, E::None, "a majority of the servers"),
            (Failure::Connect(C::NoHosts, Vec::new()), K::Unavailable, E::None, "a majority of the servers"),
            (Failure::Connect(C::ConnectionLoss, Vec::new()), K::Unavailable, E::None, "a majority of the servers"),
            (Failure::Connect(C::BadArguments(&"invalid address"), Vec::new()), K::InvalidInput, E::None, "host:port"),
            (Failure::Connect(C::AuthFailed, Vec::new()), K::Rejected, E::None, "with_auth"),
            (Failure::ConnectTimeout(limit, Vec::new()), K::Unavailable, E::None, "no session within 2s"),
            (Failure::Disconnected(limit), K::Unavailable, E::None, "no connection to zk1:2181, zk2:2182 for 2s"),
            (
                Failure::ConnectTimeout(limit, vec!["zk1:2181 refused the connection".into()]),
                K::Unavailable,
                E::None,
                "no session within 2s: zk1:2181 refused the connection",
            ),
            (Failure::Timeout(limit), K::Unavailable, E::Unknown, "not answer within 2s"),
            (Failure::Tls("received fatal alert: BadCertificate".into()), K::Rejected, E::None, "set a client cert"),
            (Failure::Tls("received fatal alert: ProtocolVersion".into()), K::Rejected, E::None, "the server's log"),
            (Failure::NoChroot, K::Rejected, E::None, "create it"),
            (Failure::NoParents, K::Unavailable, E::None, "which program deletes it"),
            (Failure::NodeGone, K::Unavailable, E::None, "try again"),
            (Failure::NodeGone.uncertain(), K::Unavailable, E::Unknown, "try again"),
            (Failure::NoZxid, K::Unsupported, E::None, "3.5 or newer"),
            (Failure::FixedTooLong { asked: limit, most: limit / 2 }, K::InvalidInput, E::None, "longer than 1s"),
            (Failure::ForeignGrant, K::Backend, E::None, "not made by this backend"),
            (Failure::NotClosed(limit), K::Unavailable, E::Unknown, "within 2s"),
            (
                Failure::OtherNaming { child: "x__lock__0000000000".into(), naming: Naming::Curator },
                K::Rejected,
                E::None,
                "uses kazoo's naming for this lock (node `x__lock__0000000000`) and this client uses Curator's",
            ),
        ];
        for (failure, kind, effect, message) in table {
            let servers = Servers::parse("zk1,zk2:2182").unwrap();
            let error = explain(&failure, &servers, "zookeeper", "acquire");
            assert_eq!((error.kind(), error.effect()), (kind, effect), "{failure:?}");
            let text = error.to_string();
            assert!(text.contains(message), "{text}");
            assert_eq!(error.is_temporary(), kind == K::Unavailable || text.contains("quota"), "{text}");
            let is_about_a_connection = error.kind() == K::Unavailable && text.contains("connection");
            assert!(!is_about_a_connection || text.contains("zk1:2181"), "{text}");
        }
    }
}
