//! The kind, the effect and the remedy of each failure.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::Error as ClientError;
use tonic::{Code, Status};

use crate::error::{EndpointFailure, Failure, explain};

fn status(code: Code, message: &str) -> Failure {
    Failure::from(ClientError::GRpcStatus(Status::new(code, message)))
}

#[test]
fn each_failure_has_its_kind_its_effect_and_a_remedy() {
    use lock_core::{Effect as E, ErrorKind as K};

    let uri = "http://[".parse::<tonic::transport::Uri>().unwrap_err();
    let table = [
        (Failure::Timeout(Duration::from_secs(1)), K::Unavailable, E::Unknown, "not answer within 1s"),
        (status(Code::Unavailable, "tcp connect error"), K::Unavailable, E::None, "cannot connect to"),
        (
            status(Code::Unavailable, "error trying to connect: invalid peer certificate: UnknownIssuer"),
            K::Rejected,
            E::None,
            "trust its CA",
        ),
        (status(Code::Unknown, "received fatal alert: BadCertificate"), K::Rejected, E::None, "a client certificate"),
        (status(Code::Unavailable, "etcdserver: no leader"), K::Unavailable, E::None, "a majority"),
        (status(Code::Unavailable, "http2 error"), K::Unavailable, E::Unknown, "did not answer"),
        (status(Code::Unavailable, "etcdserver: request timed out"), K::Unavailable, E::Unknown, "did not answer"),
        (status(Code::Unavailable, "etcdserver: leader changed"), K::Unavailable, E::Unknown, "did not answer"),
        (status(Code::Cancelled, "Timeout expired"), K::Unavailable, E::Unknown, "did not answer"),
        (status(Code::Unknown, "transport error"), K::Unavailable, E::Unknown, "the connection to"),
        (status(Code::Unknown, "h2 protocol error: reset"), K::Unavailable, E::Unknown, "the connection to"),
        (status(Code::Unknown, "context deadline exceeded"), K::Unavailable, E::Unknown, "the connection to"),
        (status(Code::Unknown, "Service was not ready: transport error"), K::Unavailable, E::Unknown, "has ended"),
        (status(Code::NotFound, "etcdserver: requested lease not found"), K::Unavailable, E::None, "lease ended"),
        (ClientError::LeaseKeepAliveError("lease not found".into()).into(), K::Unavailable, E::None, "lease ended"),
        (ClientError::LeaseKeepAliveError("closed".into()).into(), K::Unavailable, E::Unknown, "the connection to"),
        (ClientError::WatchError("closed".into()).into(), K::Unavailable, E::Unknown, "the connection to"),
        (status(Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded"), K::Rejected, E::None, "quota"),
        (status(Code::ResourceExhausted, "etcdserver: too many requests"), K::Unavailable, E::None, "overloaded"),
        (status(Code::OutOfRange, "etcdserver: too large lease TTL"), K::InvalidInput, E::None, "a shorter one"),
        (status(Code::PermissionDenied, "etcdserver: permission denied"), K::Rejected, E::None, "grant readwrite"),
        (status(Code::Unauthenticated, "etcdserver: invalid auth token"), K::Rejected, E::None, "user and password"),
        (status(Code::InvalidArgument, "etcdserver: authentication failed"), K::Rejected, E::None, "credentials"),
        (status(Code::InvalidArgument, "etcdserver: user name is empty"), K::Rejected, E::None, "credentials"),
        (status(Code::FailedPrecondition, "authentication is not enabled"), K::Rejected, E::None, "leave out user"),
        (status(Code::Unimplemented, "unknown service"), K::Unsupported, E::None, "3.4 or newer"),
        (
            status(Code::InvalidArgument, "etcdserver: revision of auth store is old"),
            K::Rejected,
            E::None,
            "a new client",
        ),
        (status(Code::InvalidArgument, "etcdserver: request is too large"), K::InvalidInput, E::None, "label"),
        (status(Code::InvalidArgument, "too many operations in txn"), K::Rejected, E::None, "--max-txn-ops"),
        (status(Code::ResourceExhausted, "h2 protocol error: calm"), K::Unavailable, E::Unknown, "the connection to"),
        (status(Code::Unavailable, "etcdserver: no leader").after_write(), K::Unavailable, E::Unknown, "a majority"),
        (Failure::NotConnected(Duration::from_secs(1)), K::Unavailable, E::None, "raise the connect timeout"),
        (ClientError::InvalidUri(uri).into(), K::InvalidInput, E::None, "http://host:2379"),
        (ClientError::InvalidArgs("empty endpoints".into()).into(), K::InvalidInput, E::None, "http://host:2379"),
        (
            Failure::Connect(ClientError::GRpcStatus(Status::unknown("transport error"))),
            K::Unavailable,
            E::None,
            "the connection to",
        ),
        (Failure::UnexpectedAnswer("no header"), K::Backend, E::Unknown, "no header"),
        (Failure::OtherCluster { found: 10, expected: 11 }, K::Unavailable, E::None, "(id a, expected b)"),
        (status(Code::PermissionDenied, "denied").of_unknown_cluster(), K::Unavailable, E::None, "grant readwrite"),
        (Failure::LeaseUnproven, K::Unavailable, E::Unknown, "not kept alive in time"),
        (Failure::LeaderChanged, K::Unavailable, E::Unknown, "another leader"),
    ];
    for (failure, kind, effect, message) in table {
        let is_about_the_server = !matches!(
            failure,
            Failure::LeaseGone | Failure::LeaseUnproven | Failure::LeaderChanged | Failure::UnexpectedAnswer(_)
        );
        let error = explain(failure.after(Vec::new(), &"10.0.0.7:2379".into()), "acquire");
        assert_eq!((error.kind(), error.effect()), (kind, effect), "{error:?}");
        let text = error.to_string();
        assert!(text.contains(message), "{text}");
        assert!(text.contains("10.0.0.7:2379") || !is_about_the_server, "{text}");
        assert_eq!(text.matches("; ").count(), 1, "one piece of advice: {text}");
    }
}

/// The errors that a request of ours can get: `rpctypes/error.go` of etcd 3.4 to 3.7, and those that `togRPCError`
/// passes on with the code `Unknown`.
#[test]
fn a_member_is_left_unless_every_member_would_refuse() {
    use lock_core::{Effect as E, ErrorKind as K};

    let of_one_member = [
        (Code::Unavailable, "rpc not supported for learner", K::Unavailable, E::None),
        (Code::FailedPrecondition, "rpc not supported for learner", K::Unavailable, E::None),
        (Code::Unavailable, "not capable", K::Unavailable, E::None),
        (Code::FailedPrecondition, "not capable", K::Unavailable, E::None),
        (Code::FailedPrecondition, "not leader", K::Unavailable, E::None),
        (Code::Unknown, "not a primary lessor", K::Unavailable, E::None),
        (Code::Unknown, "too many requests", K::Unavailable, E::None),
        (Code::Unknown, "raft proposal dropped", K::Unavailable, E::Unknown),
        (Code::Unknown, "request cancelled", K::Unavailable, E::Unknown),
        (Code::Cancelled, "request canceled", K::Unavailable, E::Unknown),
        (Code::DeadlineExceeded, "context deadline exceeded", K::Unavailable, E::Unknown),
        (Code::Unavailable, "server stopped", K::Unavailable, E::Unknown),
        (Code::Unavailable, "unhealthy cluster", K::Unavailable, E::Unknown),
        (Code::Unavailable, "request timed out, possibly due to connection lost", K::Unavailable, E::Unknown),
        (Code::Unknown, "request timed out, leader transfer took too long", K::Unavailable, E::Unknown),
        (Code::Unknown, "words of a later version", K::Unavailable, E::Unknown),
        (Code::Internal, "words of a later version", K::Unavailable, E::Unknown),
        (Code::DataLoss, "words of a later version", K::Unavailable, E::Unknown),
        (Code::FailedPrecondition, "words of a later version", K::Backend, E::None),
        (Code::Unimplemented, "unknown service", K::Unsupported, E::None),
    ];
    let of_all_members = [
        (Code::DataLoss, "corrupt cluster", K::Rejected, E::None),
        (Code::ResourceExhausted, "mvcc: database space exceeded", K::Rejected, E::None),
        (Code::PermissionDenied, "permission denied", K::Rejected, E::None),
        (Code::FailedPrecondition, "user name not found", K::Rejected, E::None),
        (Code::Unknown, "authentication failed, password was given for no password user", K::Rejected, E::None),
        (Code::FailedPrecondition, "lease already exists", K::Backend, E::None),
    ];
    for (rows, is_left) in [(&of_one_member[..], true), (&of_all_members[..], false)] {
        for &(code, words, kind, effect) in rows {
            let failure = status(code, &format!("etcdserver: {words}"));
            assert_eq!(failure.is_outage(), is_left, "{code:?}: {words}");
            let error = explain(failure, "acquire");
            assert_eq!((error.kind(), error.effect()), (kind, effect), "{code:?}: {error}");
            assert!(error.to_string().contains(words), "{error}");
        }
    }
}

#[test]
fn only_a_refusal_that_can_pass_is_temporary() {
    for (code, words, can_pass) in [
        (Code::ResourceExhausted, "mvcc: database space exceeded", true),
        (Code::DataLoss, "corrupt cluster", true),
        (Code::InvalidArgument, "revision of auth store is old", true),
        (Code::Unauthenticated, "invalid auth token", true),
        (Code::PermissionDenied, "permission denied", false),
        (Code::InvalidArgument, "authentication failed", false),
    ] {
        let error = explain(status(code, &format!("etcdserver: {words}")).after(Vec::new(), &"a:1".into()), "acquire");
        assert_eq!((error.kind(), error.is_temporary()), (lock_core::ErrorKind::Rejected, can_pass), "{error}");
    }
}

#[test]
fn a_repeated_lease_grant_is_recognized() {
    assert!(status(Code::FailedPrecondition, "etcdserver: lease already exists").is_existing_lease());
    assert!(!status(Code::NotFound, "etcdserver: requested lease not found").is_existing_lease());
}

#[test]
fn an_error_names_every_endpoint_and_the_last_one_decides() {
    let refused =
        EndpointFailure { endpoint: Arc::from("a:1"), failure: status(Code::Unavailable, "tcp connect error") };
    let failure = status(Code::PermissionDenied, "etcdserver: permission denied").after(vec![refused], &"b:2".into());
    assert_eq!(
        explain(failure, "acquire").to_string(),
        "etcd: acquire: cannot connect to a:1 (tcp connect error), b:2 denies this user access \
         (etcdserver: permission denied); grant readwrite on the prefix of the locks"
    );
    let known = status(Code::FailedPrecondition, "etcdserver: lease already exists");
    assert!(known.after(Vec::new(), &"a:1".into()).is_existing_lease());
    assert!(matches!(Failure::LeaseGone.after(Vec::new(), &"a:1".into()), Failure::LeaseGone));
}
