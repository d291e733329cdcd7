//! Rewrites the advice in errors, so that it names the parameters of a URL instead of the options of a backend.

use lock_core::{Advice, Error, Remedy};

use crate::input;
use crate::store::url::Url;

/// Pairs of words in a rustls error and advice about the server's certificate. The words are matched because the client
/// libraries pass on only the text of such an error.
const SERVER_CERTIFICATE: &[(&str, &str)] = &[
    ("UnknownIssuer", "its CA is unknown, so name the CA certificate in ?sslrootcert=FILE or in SSL_CERT_FILE"),
    ("BadSignature", "another CA with the same name has signed it, so correct ?sslrootcert=FILE"),
    ("not valid for name", "write a host that the certificate names, or add this one to its subjectAltName"),
    ("expired", "renew the server's certificate, or correct the clock of this machine"),
    ("not valid yet", "correct the clock of this machine, or wait"),
    (
        "CaUsedAsEndEntity",
        "it is a CA certificate, so name it in ?sslrootcert=FILE, or issue one with CA:FALSE for the server",
    ),
    ("UnsupportedSignatureAlgorithm", "have it signed with RSA, Ed25519, or ECDSA with SHA-256 or SHA-384"),
    ("UnsupportedCertVersion", "it uses X.509 version 1, so issue it again with a subjectAltName"),
    ("invalid peer certificate", "correct the server's certificate"),
];

/// What the advice of `error` is about.
pub fn remedy(error: &Error) -> Option<Remedy> {
    error.advice()?.remedy()
}

/// Puts `name`, if there is one, in place of the option that the advice names.
pub fn renamed(error: Error, name: Option<&'static str>) -> Error {
    match error.advice().cloned().zip(name) {
        Some((advice, name)) => error.with_advice(advice.with_name(name)),
        None => error,
    }
}

/// How a URL writes the option that the advice names.
pub fn name_in_url(error: &Error) -> Option<&'static str> {
    Some(match remedy(error)? {
        Remedy::Address if error.backend() == "etcd" => "etcds:// if the port expects TLS, otherwise etcd://",
        Remedy::Login => "USER:PASSWORD@HOST",
        Remedy::Authority => "?sslrootcert=FILE",
        Remedy::Certificate => "?sslcert=FILE&sslkey=FILE",
        Remedy::Prefix => "?prefix=TEXT",
        Remedy::Schema => "?schema=NAME",
        Remedy::Pooler => "?pooler=true",
        Remedy::Migration => "`lock_any::migrate(url).await?` or `hasp migrate --store URL`",
        Remedy::Replicas => "?min-replicas",
        Remedy::Code => "",
        _ => return None,
    })
}

/// Adapts the advice of a connection error to `urls`.
pub fn for_urls(error: Error, urls: &[Url]) -> Error {
    let name = name_in_url(&error);
    match specific_advice(&error, urls) {
        Some(advice) => error.with_advice(advice),
        None => renamed(error, name),
    }
}

/// The advice that depends on what the URLs contain.
fn specific_advice(error: &Error, urls: &[Url]) -> Option<Advice> {
    let remedy = remedy(error)?;
    let is_tls = urls.iter().any(|url| url.is_tls);
    let has = |parameter| urls.iter().any(|url| url.has(parameter));
    let text = match remedy {
        Remedy::Authority if has("sslrootcert") && error.problem().contains("UnknownIssuer") => {
            "its CA is unknown, so name the correct CA certificate in ?sslrootcert=FILE"
        }
        Remedy::Authority => {
            let (_, advice) = SERVER_CERTIFICATE.iter().find(|(words, _)| error.problem().contains(words))?;
            advice
        }
        Remedy::Certificate | Remedy::Network if error.problem().contains("HandshakeFailure") => {
            "give the server an RSA, P-256, P-384 or Ed25519 key, and if it demands one, name a client certificate \
             with ?sslcert=FILE&sslkey=FILE"
        }
        Remedy::Certificate if has("sslcert") => {
            "check the CA, the dates and the name of the client certificate in `sslcert`"
        }
        Remedy::Certificate => "name a client certificate with ?sslcert=FILE&sslkey=FILE",
        // With TLS 1.3 the server's reason is often lost with the connection.
        Remedy::Network if is_tls && has("sslcert") => {
            "check the network, the server's log, and that the port expects TLS and accepts the client certificate"
        }
        Remedy::Network if is_tls => {
            "check the network, the server's log and that the port expects TLS, and if the server demands one, name a \
             client certificate with ?sslcert=FILE&sslkey=FILE"
        }
        Remedy::Login if urls.iter().any(|url| input::clean(&url.password) != url.password) => {
            "check the user, and the password, which has a space, a line end or quotes around it"
        }
        // A restart would refuse the other cluster again.
        Remedy::Restart if has("cluster-id") => {
            "correct the address or the member, or correct ?cluster-id if it is mistyped, or if the cluster was \
             replaced and its holders have stopped"
        }
        _ => return None,
    };
    Some(Advice::about(remedy, text))
}
