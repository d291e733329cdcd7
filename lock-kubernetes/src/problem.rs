//! Maps the failures of logins and connections, and the refusals of the API server.

use std::error::Error as StdError;
use std::fmt::Display;
use std::io;
use std::iter::successors;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Status;
use kube::client::AuthError;
use lock_core::{Effect, Error, ErrorKind, LockKey};
use tower::BoxError;

use crate::role::role;

pub(crate) const NAME: &str = "kubernetes";

/// An error without its operation and key.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) kind: ErrorKind,
    pub(crate) effect: Effect,
    /// Whether the server has said that the user lacks a permission.
    pub(crate) is_forbidden: bool,
    /// Whether a webhook may be the cause: the request has timed out, or the server could not call a webhook.
    pub(crate) may_be_webhook: bool,
    /// The pause that the server has asked for, if it has throttled the request.
    pub(crate) retry_after: Option<Duration>,
    /// Whether the cause can end without a change to the client, provided that it has connected before.
    is_temporary: bool,
    /// Whether the login has failed, or a permission was revoked. Once the client has connected, that counts as an
    /// outage.
    is_about_access: bool,
    message: String,
    source: Option<Arc<dyn StdError + Send + Sync>>,
}

impl Problem {
    /// A problem with a request that was not applied.
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        let effect = Effect::None;
        let message = message.into();
        Self {
            kind,
            effect,
            is_forbidden: false,
            may_be_webhook: false,
            retry_after: None,
            is_temporary: false,
            is_about_access: false,
            message,
            source: None,
        }
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unavailable, message)
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::InvalidInput, message)
    }

    /// An unusable kubeconfig. Once connected, this counts as an outage, because its files may be in the middle of a
    /// rotation.
    pub(crate) fn unusable(cause: impl Display) -> Self {
        Self { is_about_access: true, ..Self::invalid(format!("the kubeconfig cannot be used: {cause}")) }
    }

    pub(crate) const fn with_effect(mut self, effect: Effect) -> Self {
        self.effect = effect;
        self
    }

    pub(crate) const fn temporary(mut self) -> Self {
        self.is_temporary = true;
        self
    }

    pub(crate) fn no_answer(server: &str, max_wait: Duration) -> Self {
        let message = format!("{server} did not answer within {max_wait:?}; check the API server and the network");
        Self { may_be_webhook: true, ..Self::unavailable(message) }
    }

    pub(crate) fn no_connection(server: &str, max_wait: Duration) -> Self {
        Self::unavailable(format!(
            "cannot connect to {server} within {max_wait:?}; check the API server and the network"
        ))
    }

    /// Makes a refusal temporary, because the same request has succeeded before.
    pub(crate) fn after_success(self) -> Self {
        Self {
            is_about_access: self.is_about_access || self.is_forbidden,
            is_forbidden: false,
            is_temporary: true,
            ..self
        }
    }

    /// Turns a refusal into an outage. A server that is starting or cannot reach its etcd may refuse any request.
    pub(crate) fn while_unready(&self, server: &str) -> Self {
        Self::unavailable(format!("{server} does not say that it is ready, so this may be temporary: {}", self.message))
    }

    pub(crate) fn slow_login(max_wait: Duration) -> Self {
        Self::unavailable(format!("the login of the kubeconfig took more than {max_wait:?}; check its plug-in"))
    }

    /// A reply that no API server would send. Once connected, the usual cause is a proxy that has lost its route.
    pub(crate) fn unexpected(server: &str, what: &str) -> Self {
        Self::new(
            ErrorKind::Backend,
            format!("{server} {what}; check that it is the address of a Kubernetes API server"),
        )
        .temporary()
    }

    /// No connection could be opened, so nothing was sent.
    pub(crate) fn of_handshake(error: BoxError, server: &str) -> Self {
        let cause = root_cause(&*error);
        let problem = if let Some(tls) = causes(&*error).find_map(|cause| cause.downcast_ref()) {
            Self::new(ErrorKind::Rejected, format!("TLS with {server} failed ({cause}); {}", remedy(tls))).temporary()
        } else {
            Self::unavailable(format!("cannot connect to {server} ({cause}); check the API server and the network"))
        };
        Self { source: Some(error.into()), ..problem }
    }

    pub(crate) fn of_connection(error: hyper::Error, server: &str) -> Self {
        let cause = root_cause(&error);
        let message = format!("the connection to {server} was lost ({cause}); check the API server and the network");
        Self { source: Some(Arc::new(error)), ..Self::unavailable(message) }
    }

    pub(crate) fn is_about_tls(&self) -> bool {
        self.source.as_deref().is_some_and(|error| causes(error).any(<dyn StdError>::is::<rustls::Error>))
    }

    /// Whether another login or CA could help.
    pub(crate) fn is_about_credentials(&self) -> bool {
        self.is_about_access || self.is_about_tls()
    }

    /// kube cannot use the configuration.
    pub(crate) fn of_configuration(error: &kube::Error) -> Self {
        match error {
            kube::Error::Auth(login) => Self::of_provider(login),
            _ => Self::unusable(error),
        }
    }

    /// The errors of kube quote what the command of an `auth-provider` has printed, which may be a token. So they are
    /// not kept as the error's source.
    pub(crate) fn of_provider(error: &(dyn StdError + 'static)) -> Self {
        match error.downcast_ref() {
            Some(AuthError::AuthExecRun { out, .. }) => Self::failed_plug_in(out.status, &out.stderr),
            _ => Self::failed_login(error),
        }
    }

    pub(crate) fn failed_plug_in(status: ExitStatus, stderr: &[u8]) -> Self {
        Self::failed_login(format!("its plug-in ended with {status}")).quoting(stderr)
    }

    /// Appends the standard error of a plug-in.
    pub(crate) fn quoting(self, stderr: &[u8]) -> Self {
        match String::from_utf8_lossy(stderr).trim() {
            "" => self,
            said => Self { message: format!("{}: {said}", self.message), ..self },
        }
    }

    pub(crate) fn failed_login(cause: impl Display) -> Self {
        Self::login(format!("the login of the kubeconfig failed: {cause}"))
    }

    pub(crate) fn unstarted_login(cause: impl Display) -> Self {
        Self::unavailable(format!("the thread for the login of the kubeconfig failed: {cause}"))
    }

    fn login(message: String) -> Self {
        Self { is_about_access: true, ..Self::new(ErrorKind::Rejected, message) }
    }

    /// The server has answered a request with an error. `if_sent` is the effect if the request may have been applied.
    pub(crate) fn of_answer(code: StatusCode, body: &[u8], server: &str, namespace: &str, if_sent: Effect) -> Self {
        let status = status_in(body);
        let said = status.as_ref().and_then(|status| status.message.as_deref());
        let said = said.or_else(|| code.canonical_reason()).unwrap_or_default().trim_end_matches('.');
        let rejected = |message: String| Self::new(ErrorKind::Rejected, message);
        match code.as_u16() {
            // A rotated token may be on its way, and a server that cannot check a token refuses it too.
            401 => Self::login(format!("{server} does not accept the login; check or renew the credentials")),
            403 if said.contains(" quota: ") => rejected(format!("{said}; check the ResourceQuota")).temporary(),
            403 if said.ends_with(" is being terminated") => rejected(format!("{said}; create it again")).temporary(),
            403 if said.contains("\"system:anonymous\"") => {
                rejected(format!("{server} got no login; check the user of the kubeconfig's context"))
            }
            403 if let Some(verb) = missing_verb(said) => {
                let role = role(namespace);
                let message =
                    format!("the permission `{verb}` is missing ({said}); bind this Role to the user: {role}");
                Self { is_forbidden: true, ..rejected(message) }
            }
            404 if kind_in(body).as_deref() == Some("namespaces") => {
                rejected(format!("the namespace `{namespace}` does not exist; create it, or name another")).temporary()
            }
            409 => Self::unavailable(format!("{server} answered 409 ({said})")),
            429 => Self::unavailable(format!(
                "{server} throttles this client (429); use a longer ttl or fewer locks, or give it a FlowSchema"
            )),
            500 if said.contains("database space exceeded") => {
                rejected(format!("the cluster's etcd is full ({said})")).with_effect(if_sent).temporary()
            }
            408 | 500.. => {
                let problem = Self::unavailable(format!("{server} answered {} ({said})", code.as_u16()));
                Self { may_be_webhook: said.contains("failed calling webhook"), ..problem.with_effect(if_sent) }
            }
            400.. if status.is_some() => rejected(format!("{server} refused the request: {said}")),
            _ => Self::unexpected(server, &format!("answered {code}")).with_effect(if_sent),
        }
    }

    pub(crate) fn into_error(self, operation: &'static str, key: Option<&LockKey>) -> Error {
        // While connecting, access problems and temporary refusals suggest a wrong address or login. Report them as
        // permanent, so that a candidate in a leader election does not keep retrying.
        let has_connected = operation != "connect";
        let kind = if self.is_about_access && has_connected { ErrorKind::Unavailable } else { self.kind };
        let mut error = Error::new(kind, self.effect, NAME, operation, self.message);
        if let Some(key) = key {
            error = error.with_key(key);
        }
        if let Some(source) = self.source {
            error = error.with_source(source);
        }
        if self.is_temporary && has_connected { error.temporary() } else { error }
    }
}

/// What the API server says in an error. `None` if the body is something else, such as the page of a proxy.
pub(crate) fn status_in(body: &[u8]) -> Option<Status> {
    serde_json::from_slice(body).ok().filter(|status: &Status| status.code.is_some())
}

/// The kind of object that an error is about.
pub(crate) fn kind_in(body: &[u8]) -> Option<String> {
    status_in(body)?.details?.kind
}

/// Finds the verb in `… is forbidden: User "a" cannot get resource "leases" …`.
fn missing_verb(said: &str) -> Option<&str> {
    // Old servers give no reason if a PUT may update but not create.
    if said.ends_with(" is forbidden: ") {
        return Some("create");
    }
    let (up_to_verb, _) = said.split_once(" resource \"leases\"")?;
    up_to_verb.rsplit_once(" cannot ").map(|(_, verb)| verb)
}

/// What to do about a failure of TLS. rustls refuses some certificates that kubectl accepts.
fn remedy(error: &rustls::Error) -> &'static str {
    // rustls has no variant for `CaUsedAsEndEntity`, so match the `Debug` output.
    let name = format!("{error:?}");
    if name.contains("CaUsedAsEndEntity") {
        "the certificate is itself a CA, so name it in `certificate-authority`, or issue it again with CA:FALSE"
    } else if name.contains("UnsupportedSignatureAlgorithm") || name.contains("HandshakeFailure") {
        "rustls needs TLS 1.2 or later, and certificates with RSA from 2048 bits, P-256, P-384 or Ed25519"
    } else if name.contains("UnknownIssuer") {
        "check `server` and `certificate-authority` in the kubeconfig, which must be the certificate's issuer"
    } else {
        "check `server` and `certificate-authority` in the kubeconfig"
    }
}

fn root_cause(error: &(dyn StdError + 'static)) -> String {
    causes(error).last().map_or_default(ToString::to_string)
}

/// An error and its causes. `source` of an I/O error skips the error that it wraps.
fn causes<'a>(error: &'a (dyn StdError + 'static)) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|inner| inner as _),
        None => error.source(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_gets_a_504_may_have_been_applied() {
        let problem = Problem::of_answer(StatusCode::GATEWAY_TIMEOUT, b"", "the server", "jobs", Effect::Unknown);
        let error = problem.into_error("acquire", None);
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    }
}
