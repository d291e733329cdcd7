//! The rustls code that Hasp's backends share. It may change in any release.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::Decode as _;

/// What to do if there is no [`provider`].
pub const NO_PROVIDER: &str = "call `CryptoProvider::install_default` of rustls first, or enable the feature `tls`";

/// Returns the crypto provider that the program has installed. The fallback is ring if a backend's feature `tls` is
/// enabled, and otherwise the only provider that the program has enabled in rustls.
#[must_use]
pub fn provider() -> Option<Arc<CryptoProvider>> {
    #[cfg(feature = "_ring")]
    #[allow(deprecated, reason = "newer rustls prefers aws-lc, but the features `tls` promise ring")]
    let otherwise = || Some(Arc::new(rustls::crypto::ring::default_provider()));
    #[cfg(not(feature = "_ring"))]
    #[allow(deprecated, reason = "no other call chooses by the features of rustls; it panics if it cannot")]
    let otherwise = || std::panic::catch_unwind(|| Arc::clone(ClientConfig::builder().crypto_provider())).ok();
    CryptoProvider::get_default().cloned().or_else(otherwise)
}

/// Installs the [`provider`] as the process's default, for a client library that uses only the default. Returns whether
/// there is a provider.
#[must_use]
pub fn install_provider() -> bool {
    // An error means that one is installed already.
    provider().map(|provider| Arc::unwrap_or_clone(provider).install_default()).is_some()
}

/// Begins a configuration that checks the server with `verifier`.
pub fn config(verifier: Arc<dyn ServerCertVerifier>) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, String> {
    let builder = ClientConfig::builder_with_provider(provider().ok_or(NO_PROVIDER)?);
    let builder = builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
    Ok(builder.dangerous().with_custom_certificate_verifier(verifier))
}

/// Reads PEM. The parser's error is left out, because it may quote a key.
#[must_use]
pub fn certificates(pem: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    CertificateDer::pem_slice_iter(pem).map(Result::ok).collect()
}

/// The usual check of a server's certificate. In addition, the server may present one of `ca_certificates` as its own,
/// such as the self-signed certificate that `openssl req -x509` makes. Returns `None` if no CA certificate is usable,
/// or if there is no crypto provider.
#[must_use]
pub fn verifier(ca_certificates: Vec<CertificateDer<'static>>) -> Option<Arc<dyn ServerCertVerifier>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(ca_certificates.iter().cloned());
    let usual = WebPkiServerVerifier::builder_with_provider(roots.into(), provider()?).build().ok()?;
    Some(Arc::new(Verifier { usual, ca_certificates }))
}

/// Fails unless `certificate` is valid at `time`.
pub fn check_dates(certificate: &CertificateDer<'_>, time: UnixTime) -> Result<(), CertificateError> {
    // `Raw` accepts a serial number of any length, as rustls does.
    let parsed = CertificateInner::<Raw>::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let dates = parsed.tbs_certificate().validity();
    let [not_before, not_after] =
        [dates.not_before, dates.not_after].map(|date| UnixTime::since_unix_epoch(date.to_unix_duration()));
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before });
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after });
    }
    Ok(())
}

#[derive(Debug)]
struct Verifier {
    usual: Arc<WebPkiServerVerifier>,
    ca_certificates: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.usual.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            // A certificate that is trusted itself needs no issuer. rustls reports `Other` if it has CA:TRUE.
            Err(Error::InvalidCertificate(CertificateError::Other(_) | CertificateError::UnknownIssuer))
                if self.ca_certificates.iter().any(|ca| **ca == **certificate) =>
            {
                check_dates(certificate, now)?;
                verify_server_name(&certificate.try_into()?, name).map(|()| ServerCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.usual.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}
