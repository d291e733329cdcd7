use std::sync::Arc;
use std::time::Duration;

use etcd_client::Error as ClientError;
use lock_core::{Advice, Effect, Error, ErrorKind, Remedy};

use crate::diagnosis::{
    Diagnosis, FULL, LEASE_EXISTS, NO_LEADER, TEMPORARY, TOO_MANY_BYTES, TOO_MANY_OPERATIONS, diagnose, is_from_server,
    is_stale_token,
};

/// The strategy's name in errors and tables.
pub(crate) const NAME: &str = "etcd";

/// What to do if an endpoint leads to another cluster.
pub(crate) const OTHER_CLUSTER: Advice = Advice::about(
    Remedy::Restart,
    "correct the address or the member, or restart this program if the cluster was restored or replaced",
);

/// Why a request failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The client or the server returned an error.
    Client(ClientError),
    /// The client could not connect or log in, so our request was not sent.
    Connect(ClientError),
    /// There was no connection or no login within the timeout, so our request was not applied.
    NotConnected(Duration),
    /// There was no answer within the timeout.
    Timeout(Duration),
    /// The server does not have the lease: it has ended, or this member has not received it yet.
    LeaseGone,
    /// For a whole ttl, no answer has proven that the lease is alive. The server may have ended it, or may have
    /// restarted its ttl.
    LeaseUnproven,
    /// The leader that answered the keep-alive has been replaced, and the new leader may not know of the restarted ttl.
    LeaderChanged,
    /// A newer renewal decides which lease the key has, so this one must leave the key alone.
    Overtaken,
    /// The renewal has waited for other renewals until it was too late to send it.
    TooManyRenewals,
    /// The server's answer does not have the form that the request expects.
    UnexpectedAnswer(&'static str),
    /// The answer came from another cluster, so ours has not seen the request.
    OtherCluster { found: u64, expected: u64 },
    /// The answer came from a cluster with our id, which lacks writes that ours has had.
    EarlierRevision { from: i64, to: i64 },
    /// A refusal that counts as an outage. Either the server does not let us read its cluster id, and so may belong to
    /// a cluster with other users, or a later login may succeed.
    Unidentified(Box<Self>),
    /// The secrets of the options cannot be used.
    Secrets { problem: &'static str, remedy: &'static str },
    /// The endpoint is `etcd grpc-proxy`.
    GrpcProxy,
    /// This failure has left it unknown whether an earlier write was applied.
    AfterWrite(Box<Self>),
    /// At the start, these endpoints named these clusters, and none has a majority.
    Disagreement(Vec<(Arc<str>, u64)>),
    /// The failure at each endpoint that was tried. The last one decides the kind and the effect, because the requests
    /// to the others had no effect.
    AtEndpoints(Vec<EndpointFailure>),
}

/// A failure, and the name of the endpoint at which it happened.
#[derive(Debug)]
pub(crate) struct EndpointFailure {
    pub(crate) endpoint: Arc<str>,
    pub(crate) failure: Failure,
}

impl Failure {
    /// Combines the failures of endpoints that were tried at the same time. A refusal decides the kind of the error.
    pub(crate) fn of_all(mut failures: Vec<EndpointFailure>) -> Self {
        // Rejections come last, and other refusals before them.
        failures.sort_by_key(|EndpointFailure { failure, .. }| (failure.is_rejection(), failure.is_refusal()));
        Self::AtEndpoints(failures)
    }

    /// Adds this failure at `endpoint` to the failures at the endpoints before it. A lease that has ended has ended on
    /// every member, so that failure stays as it is.
    pub(crate) fn after(self, mut tried: Vec<EndpointFailure>, endpoint: &Arc<str>) -> Self {
        if matches!(self, Self::LeaseGone) {
            return self;
        }
        tried.push(EndpointFailure { endpoint: Arc::clone(endpoint), failure: self });
        Self::AtEndpoints(tried)
    }

    /// Turns a refusal into a fault of its endpoint, because nothing shows that it comes from our cluster.
    pub(crate) fn of_unknown_cluster(self) -> Self {
        if self.is_refusal() { Self::Unidentified(Box::new(self)) } else { self }
    }

    /// Accepts an unidentified refusal as our cluster's answer once more than half of all `endpoints` have refused.
    pub(crate) fn confirmed_by_majority(self, tried: &[EndpointFailure], endpoints: usize) -> Self {
        let refusals = 1 + tried.iter().filter(|earlier| earlier.failure.is_unidentified()).count();
        match self {
            Self::Unidentified(refusal) if refusals > endpoints / 2 => *refusal,
            other => other,
        }
    }

    /// Turns a refused certificate into an outage, so that callers retry until new secrets arrive. A refused password
    /// is already an outage at this point.
    pub(crate) fn until_new_secrets(self) -> Self {
        if self.classify().kind == ErrorKind::Rejected { Self::Unidentified(Box::new(self)) } else { self }
    }

    pub(crate) fn is_transport_error(&self) -> bool {
        matches!(self, Self::Client(error) | Self::Connect(error) if !is_from_server(error))
    }

    /// Whether any endpoint has led to a cluster that has lost data.
    pub(crate) fn has_earlier_revision(&self) -> bool {
        match self {
            Self::AtEndpoints(tried) => tried.iter().any(|one| one.failure.has_earlier_revision()),
            _ => matches!(self, Self::EarlierRevision { .. }),
        }
    }

    pub(crate) fn is_unidentified(&self) -> bool {
        matches!(self, Self::Unidentified(_))
    }

    /// Whether the request was refused, and every member of the same cluster would refuse it, also after a new login.
    pub(crate) fn is_refusal(&self) -> bool {
        !self.is_outage() && self.had_no_effect() && !self.needs_login()
    }

    /// Whether this is a refusal of the kind `Rejected`, such as a wrong password or a missing permission.
    pub(crate) fn is_rejection(&self) -> bool {
        self.is_refusal() && self.classify().kind == ErrorKind::Rejected
    }

    pub(crate) fn has_no_leader(&self) -> bool {
        matches!(self, Self::Client(ClientError::GRpcStatus(status)) if status.message().contains(NO_LEADER))
    }

    /// Whether the server said that a lease with this id exists: an earlier request of ours has created it.
    pub(crate) fn is_existing_lease(&self) -> bool {
        self.message_contains(&[LEASE_EXISTS])
    }

    /// Whether our token has expired, or is older than the last change of a user. Such a change invalidates every JWT.
    pub(crate) fn needs_login(&self) -> bool {
        matches!(self, Self::Client(ClientError::GRpcStatus(status)) if is_stale_token(status.message()))
    }

    /// Whether the server accepts no more writes. It may still have applied the refused write (`quotaApplierV3`), so a
    /// caller that has put the key of a lock must check whether the key exists.
    pub(crate) fn is_full(&self) -> bool {
        self.message_contains(&[FULL])
    }

    /// Whether the request has more operations or bytes than the server allows.
    pub(crate) fn is_too_large(&self) -> bool {
        self.message_contains(&[TOO_MANY_OPERATIONS]) || self.message_contains(TOO_MANY_BYTES)
    }

    /// Marks the failure of a read that checks whether a write was applied.
    pub(crate) fn after_write(self) -> Self {
        Self::AfterWrite(Box::new(self))
    }

    /// Whether another endpoint may succeed. A lease that has ended has ended on every member.
    pub(crate) fn is_outage(&self) -> bool {
        let diagnosis = self.classify();
        !matches!(self, Self::LeaseGone) && (diagnosis.is_endpoint_fault || diagnosis.kind == ErrorKind::Unavailable)
    }

    /// Whether the request was certainly not applied, so that it may be sent again.
    pub(crate) fn had_no_effect(&self) -> bool {
        self.classify().effect == Effect::None
    }

    /// Whether the message of the last server contains one of these `words`.
    fn message_contains(&self, words: &[&str]) -> bool {
        match self {
            Self::Client(ClientError::GRpcStatus(status)) | Self::Connect(ClientError::GRpcStatus(status)) => {
                words.iter().any(|word| status.message().contains(word))
            }
            Self::AtEndpoints(tried) => tried.last().is_some_and(|last| last.failure.message_contains(words)),
            Self::AfterWrite(failure) => failure.message_contains(words),
            _ => false,
        }
    }

    /// The diagnosis for a caller that does not read its text, so the server needs no name.
    fn classify(&self) -> Diagnosis {
        self.diagnose("")
    }

    /// Explains the failure. `server` is how the text names the server.
    fn diagnose(&self, server: &str) -> Diagnosis {
        match self {
            Self::Client(error) => diagnose(error, server),
            Self::Connect(error) => Diagnosis { effect: Effect::None, ..diagnose(error, server) },
            Self::NotConnected(limit) => Diagnosis::outage(
                Effect::None,
                format!("{server} did not answer within {limit:?} while the client connected or logged in"),
                Advice::about(
                    Remedy::ConnectLimit,
                    "check that the member is up and that this is etcd's port, or raise {the connect timeout} if \
                     logins are slow",
                ),
            ),
            Self::Timeout(limit) => Diagnosis::outage(
                Effect::Unknown,
                format!("{server} did not answer within {limit:?}"),
                Advice::about(
                    Remedy::RequestLimit,
                    "check that the member is up, that a majority of the members is up, and that this is etcd's port, \
                     or raise {the request timeout}",
                ),
            ),
            Self::LeaseGone => Diagnosis::outage(
                Effect::None,
                "the lease ended while it was in use, because it was revoked or not kept alive in time".to_owned(),
                "try again",
            ),
            Self::LeaseUnproven => Diagnosis::outage(
                Effect::Unknown,
                "the lease was not kept alive in time".to_owned(),
                "check the network and the members' logs, and try again",
            ),
            Self::LeaderChanged => Diagnosis::outage(
                Effect::Unknown,
                "the cluster elected another leader while the lease was being renewed".to_owned(),
                "try again",
            ),
            Self::Overtaken => Diagnosis::outage(
                Effect::Unknown,
                "a newer renewal has overtaken this one".to_owned(),
                "rely on the answer to that renewal",
            ),
            Self::TooManyRenewals => Diagnosis::outage(
                Effect::Unknown,
                "the cluster is too slow to renew all locks in time".to_owned(),
                "hold fewer locks, or use a longer ttl",
            ),
            Self::UnexpectedAnswer(message) => Diagnosis::new(
                ErrorKind::Backend,
                Effect::Unknown,
                format!("the server sent an unexpected answer ({message})"),
                "check that the server is etcd 3.4 or newer, or report it as a bug",
            ),
            Self::OtherCluster { found, expected } => Diagnosis::outage(
                Effect::None,
                format!("{server} leads to another cluster (id {found:x}, expected {expected:x})"),
                OTHER_CLUSTER,
            ),
            Self::EarlierRevision { from, to } => Diagnosis::outage(
                Effect::None,
                format!("{server} leads to a cluster that has lost data (revision {from} went back to {to})"),
                OTHER_CLUSTER,
            ),
            Self::Unidentified(refusal) => Diagnosis { kind: ErrorKind::Unavailable, ..refusal.diagnose(server) },
            Self::Secrets { problem, remedy } => Diagnosis::new(
                ErrorKind::InvalidInput,
                Effect::None,
                format!("the secrets for {server} {problem}"),
                *remedy,
            ),
            Self::GrpcProxy => Diagnosis::new(
                ErrorKind::Rejected,
                Effect::None,
                format!("{server} is `etcd grpc-proxy`, whose answer to a keep-alive does not prove a renewal"),
                "connect to the members, directly or through a proxy that only forwards, such as `etcd gateway`",
            ),
            Self::AfterWrite(failure) => Diagnosis { effect: Effect::Unknown, ..failure.diagnose(server) },
            Self::Disagreement(named) => {
                let named: Vec<_> = named.iter().map(|(endpoint, id)| format!("{endpoint} has id {id:x}")).collect();
                Diagnosis::outage(
                    Effect::None,
                    format!("the endpoints lead to different clusters ({})", named.join(", ")),
                    "correct or remove the endpoints of the wrong cluster",
                )
            }
            Self::AtEndpoints(tried) => {
                let mut diagnoses: Vec<_> =
                    tried.iter().map(|EndpointFailure { endpoint, failure }| failure.diagnose(endpoint)).collect();
                let problems: Vec<_> = diagnoses.iter().map(|diagnosis| &*diagnosis.problem).collect();
                let problem = problems.join(", ");
                let last = diagnoses.pop().expect("at least one endpoint was tried");
                Diagnosis { problem, ..last }
            }
        }
    }

    fn into_source(self) -> Option<ClientError> {
        match self {
            Self::Client(source) | Self::Connect(source) => Some(source),
            Self::AtEndpoints(mut tried) => tried.pop()?.failure.into_source(),
            Self::Unidentified(failure) | Self::AfterWrite(failure) => failure.into_source(),
            Self::NotConnected(_)
            | Self::Timeout(_)
            | Self::OtherCluster { .. }
            | Self::EarlierRevision { .. }
            | Self::Disagreement(_)
            | Self::Secrets { .. }
            | Self::GrpcProxy
            | Self::LeaseGone
            | Self::LeaseUnproven
            | Self::LeaderChanged
            | Self::Overtaken
            | Self::TooManyRenewals
            | Self::UnexpectedAnswer(_) => None,
        }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        match &error {
            ClientError::GRpcStatus(status) if status.message().contains("requested lease not found") => {
                Self::LeaseGone
            }
            ClientError::LeaseKeepAliveError(message) if message == "lease not found" => Self::LeaseGone,
            _ => Self::Client(error),
        }
    }
}

/// Turns a failure into an error: its kind, its effect, and what to do. All errors of requests are made here.
pub(crate) fn explain(failure: Failure, operation: &'static str) -> Error {
    let Diagnosis { kind, effect, problem, remedy, .. } = failure.diagnose("the server");
    let error = Error::new(kind, effect, NAME, operation, problem).with_advice(remedy);
    let error = if failure.message_contains(TEMPORARY) { error.temporary() } else { error };
    match failure.into_source() {
        Some(source) => error.with_source(source),
        None => error,
    }
}

/// An error about an argument of the caller.
pub(crate) fn invalid(operation: &'static str, message: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidInput, Effect::None, NAME, operation, message)
}
