//! Recognises a server whose certificate is its own authority. psql accepts that, and the client in lock-postgres does
//! not.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct, Error, SignatureScheme};

/// The message with which a client asks PostgreSQL for TLS.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

/// Succeeds if the server at `address` has the key of one of the certificates in `pem`. It blocks.
pub(super) fn check(address: &str, pem: &str, limit: Duration) -> io::Result<()> {
    let mut connected = address.to_socket_addrs()?.filter_map(|found| TcpStream::connect_timeout(&found, limit).ok());
    let mut stream = connected.next().ok_or(io::ErrorKind::NotConnected)?;
    stream.set_read_timeout(Some(limit))?;
    stream.write_all(&SSL_REQUEST)?;
    stream.read_exact(&mut [0])?;
    let provider = ring::default_provider();
    let certificates = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect();
    let pinned = Pinned { certificates, algorithms: provider.signature_verification_algorithms };
    let config = ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions();
    let config = config.map_err(io::Error::other)?.dangerous().with_custom_certificate_verifier(Arc::new(pinned));
    let name = ServerName::from(stream.peer_addr()?.ip());
    let mut tls = ClientConnection::new(config.with_no_client_auth().into(), name).map_err(io::Error::other)?;
    tls.complete_io(&mut stream).map(drop)
}

#[derive(Debug)]
struct Pinned {
    certificates: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_known = self.certificates.iter().any(|known| **known == **certificate);
        is_known.then(ServerCertVerified::assertion).ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
