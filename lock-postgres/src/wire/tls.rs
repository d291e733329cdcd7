//! Sets rustls up for one login.

mod verifier;

use std::sync::Arc;

use lock_core::{Login, tls};
use rustls::Error;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use sqlx::postgres::PgSslMode::{Require, VerifyCa, VerifyFull};
pub(super) use tokio_postgres_rustls::MakeRustlsConnect as Connector;

use self::verifier::{Trust, Verifier};
use crate::address::hosts::Host;
use crate::address::security::Security;

/// Blocks the thread if it has to read the system's CA certificates.
pub(super) fn connector(security: &Security, host: &Host, login: &Login) -> Result<Connector, String> {
    let trust = match (security.mode, login.authority()) {
        (Require | VerifyCa | VerifyFull, Some(pem)) => Trust::Named {
            ca_certificates: certificates(pem, "sslrootcert")?,
            checks_name: matches!(security.mode, VerifyFull),
        },
        (VerifyCa | VerifyFull, None) => Trust::System(rustls_native_certs::load_native_certs().certs),
        _ => Trust::Anyone,
    };
    let algorithms = tls::provider().ok_or(tls::NO_PROVIDER)?.signature_verification_algorithms;
    let config = tls::config(Arc::new(Verifier { trust, host: host.clone(), algorithms }))?;
    let Some((chain, key)) = login.certificate() else { return Ok(Connector::new(config.with_no_client_auth())) };

    let chain = certificates(chain, "sslcert")?;
    if key.contains("ENCRYPTED") {
        return Err("the key has a passphrase, which `openssl pkey -in FILE` removes".to_owned());
    }
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| "there is no private key in `sslkey`")?;
    config.with_client_auth_cert(chain, key).map(Connector::new).map_err(|error| match error {
        Error::InconsistentKeys(_) => "the key does not match the certificate in `sslcert`".to_owned(),
        Error::InvalidCertificate(_) => "`sslcert` is damaged or uses X.509 version 1".to_owned(),
        _ => "the key must be RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519".to_owned(),
    })
}

fn certificates(pem: &str, parameter: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    match tls::certificates(pem.trim_start().as_bytes()) {
        Some(found) if !found.is_empty() => Ok(found),
        _ if pem.contains("BEGIN TRUSTED CERTIFICATE") => Err(format!(
            "`{parameter}` has OpenSSL's own form of trusted certificates, so name a plain PEM file, or convert your \
             CA's certificate alone with `openssl x509 -in FILE`"
        )),
        _ => Err(format!("`{parameter}` contains no complete certificate")),
    }
}
