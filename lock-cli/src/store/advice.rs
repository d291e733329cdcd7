//! Advice for a failed connection that depends on what the user has written.

use std::env;

use lock_core::{Error, ErrorKind};

use super::Store;
use super::url::{Scheme, Url};
use crate::failure::Failure;

/// `hasp run` sets this variable for its command.
const KEY: &str = "HASP_KEY";

const NEEDS_CERTIFICATE: &str = "name a client certificate with ?sslcert=FILE&sslkey=FILE";

/// What to do about the server's certificate, by the words of rustls.
const SERVER_CERTIFICATE: &[(&str, &str)] = &[
    (
        "UnknownIssuer",
        "its authority is unknown, so name a file with the authority's certificate in ?sslrootcert=FILE or in \
         SSL_CERT_FILE",
    ),
    ("BadSignature", "another authority of the same name has signed it, so correct ?sslrootcert=FILE"),
    ("not valid for name", "write a host that the certificate names, or add this one to its subjectAltName"),
    ("expired", "renew the server's certificate, or correct the clock of this machine"),
    ("not valid yet", "correct the clock of this machine, or wait"),
    (
        "CaUsedAsEndEntity",
        "it is the certificate of an authority, so issue one with CA:FALSE for the server, or for Redis and PostgreSQL \
         name it in ?sslrootcert=FILE",
    ),
    ("UnsupportedSignatureAlgorithm", "have it signed with RSA, Ed25519, or ECDSA with SHA-256 or SHA-384"),
    ("UnsupportedCertVersion", "it is of X.509 version 1, so issue it again with a subjectAltName"),
];

/// Whether the store has refused the user or the password.
pub(super) fn is_refused_login(error: &Error) -> bool {
    error.kind() == ErrorKind::Rejected && error.to_string().contains("password")
}

/// Explains why `store` cannot be connected.
pub(super) fn explain(store: &Store, error: Error) -> Failure {
    let (kind, advice) = (error.kind(), advice(store, &error));
    let mut failure = Failure::from(error);
    if let Some(advice) = advice {
        // Each message of lock-core is a problem and then its remedy.
        let problem = failure.message.rsplit_once("; ").map_or(&*failure.message, |(problem, _)| problem);
        failure.message = format!("{problem}; {advice}");
    }
    if kind == ErrorKind::InvalidInput { store.sources.blame_url(failure) } else { failure }
}

fn advice(store: &Store, error: &Error) -> Option<String> {
    // Its login and its certificates are in the kubeconfig, as the library's advice says.
    if store.urls[0].scheme == Scheme::Kubernetes {
        return None;
    }
    let message = error.to_string();
    let has = |words: &[&str]| words.iter().any(|word| message.contains(word));
    let lacks_password = store.urls.iter().any(Url::lacks_password);
    let is_tls = store.urls.iter().any(|url| url.is_tls);
    let has_certificate = store.urls.iter().any(|url| url.has("sslcert"));
    let has_authority = store.urls.iter().any(|url| url.has("sslrootcert"));
    Some(if has_authority && has(&["UnknownIssuer"]) {
        "its authority is unknown, so name the right one in ?sslrootcert=FILE".to_owned()
    } else if has(&["invalid peer certificate"]) {
        let known = SERVER_CERTIFICATE.iter().find(|(words, _)| message.contains(words));
        known.map_or("correct the server's certificate", |(_, advice)| advice).to_owned()
    } else if has(&["client certificate", "certificate authentication failed"]) {
        let advice = "check the authority, the dates and the name of the client certificate in `sslcert`";
        if has_certificate { advice } else { NEEDS_CERTIFICATE }.to_owned()
    } else if is_tls
        && has(&["closed the connection", "ended the TLS handshake", "the connection to", "did not answer the request"])
    {
        // With TLS 1.3 the server's reason is often lost with the connection.
        let otherwise =
            if has_certificate { "that the server accepts the client certificate" } else { NEEDS_CERTIFICATE };
        format!("check the network and the server's log, and if the server demands one, {otherwise}")
    } else if has(&["server does not support TLS"]) {
        "turn TLS on in the server, or lower `sslmode`".to_owned()
    } else if has(&["postgres-lease: migrate"]) && has(&["permission denied"]) {
        "run `hasp doctor` once as a user that may create tables there, and give this user SELECT, INSERT, UPDATE and \
         DELETE on them"
            .to_owned()
    } else if error.kind() == ErrorKind::Rejected && lacks_password && env::var_os(KEY).is_some() {
        "`hasp run` hides its password from its command, so give this `hasp` one with --password-file".to_owned()
    } else if is_refused_login(error) && store.urls.iter().any(Url::may_have_password_as_user) {
        "the URL has no password, so write :PASSWORD@HOST with the colon or USER:PASSWORD@HOST, or use --password-file"
            .to_owned()
    } else if is_refused_login(error) && store.urls.iter().all(|url| !url.password.is_empty()) {
        let (url, password) = (&store.sources.url, &store.sources.password);
        let extras = store.login_extras().map(|(_, extras)| format!(" ({extras})")).unwrap_or_default();
        format!("check the user in {url}, and the password in {password}{extras}")
    } else {
        return None;
    })
}
