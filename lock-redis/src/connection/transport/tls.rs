//! TLS with the certificates of a login.
//!
//! With an authority this crate does the handshake itself. The client library takes no check of ours, and refuses the
//! self-signed certificate that `openssl req -x509` makes.

use std::fmt::Display;
use std::io;
use std::sync::Arc;

use lock_core::Login;
use redis::{Client, ClientTlsConfig, ConnectionAddr, ErrorKind, RedisError, RedisResult, TlsCertificates};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::connection::client::provide_cryptography;
use crate::connection::options::ConnectionOptions;

pub(crate) type Stream = Box<tokio_rustls::client::TlsStream<TcpStream>>;

/// Returns the client for this login, and the TLS to use instead of that client's.
pub(crate) fn prepare(
    client: &Client,
    options: &ConnectionOptions,
    login: &Login,
) -> RedisResult<(Client, Option<Tls>)> {
    let info = client.get_connection_info();
    provide_cryptography(info);
    let (ConnectionAddr::TcpTls { host, tls_params, .. }, Some(_)) = (info.addr(), &options.secrets) else {
        return Ok((client.clone(), None));
    };
    // The client does not show its own certificates, so one of them cannot be kept.
    match (tls_params, login.authority(), login.certificate()) {
        (None, ..) | (_, Some(_), Some(_)) => {}
        (_, None, None) => return Ok((client.clone(), None)),
        _ => return Err(unusable("the client has its own, so the secrets need both an authority and a certificate")),
    }
    let fixed = options.certificates.as_ref();
    let client_tls =
        login.certificate().map(|(own, key)| ClientTlsConfig { client_cert: own.into(), client_key: key.into() });
    let client_tls = client_tls.or_else(|| fixed?.client_tls.clone());
    Ok(match login.authority().map(str::as_bytes).or_else(|| fixed?.root_cert.as_deref()) {
        Some(authority) => (client.clone(), Some(Tls::new(host, authority, client_tls)?)),
        None => {
            let certificates = TlsCertificates { client_tls, root_cert: None };
            (Client::build_with_tls(info.clone(), certificates).map_err(unusable)?, None)
        }
    })
}

pub(crate) struct Tls {
    connector: TlsConnector,
    name: ServerName<'static>,
}

impl Tls {
    fn new(host: &str, authority: &[u8], own: Option<ClientTlsConfig>) -> RedisResult<Self> {
        let verifier = Arc::new(Verifier::new(certificates(authority)?)?);
        let config = ClientConfig::builder().dangerous().with_custom_certificate_verifier(verifier);
        let config = match own {
            Some(own) => {
                let key = PrivateKeyDer::from_pem_slice(&own.client_key).map_err(|_| unusable("the key is not PEM"))?;
                config.with_client_auth_cert(certificates(&own.client_cert)?, key).map_err(unusable)?
            }
            None => config.with_no_client_auth(),
        };
        Ok(Self { connector: Arc::new(config).into(), name: ServerName::try_from(host.to_owned())? })
    }

    pub(crate) async fn connect(&self, stream: TcpStream) -> io::Result<Stream> {
        Box::pin(self.connector.connect(self.name.clone(), stream)).await.map(Box::new)
    }
}

/// The parser's error is left out, because it may quote a key.
fn certificates(pem: &[u8]) -> RedisResult<Vec<CertificateDer<'static>>> {
    CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(|_| unusable("one of them is not PEM"))
}

fn unusable(problem: impl Display) -> RedisError {
    (ErrorKind::InvalidClientConfig, "the certificates are unusable", problem.to_string()).into()
}

/// The usual check. In addition, the server may present one of the authorities' certificates as its own.
#[derive(Debug)]
struct Verifier {
    usual: Arc<WebPkiServerVerifier>,
    authorities: Vec<CertificateDer<'static>>,
}

impl Verifier {
    fn new(authorities: Vec<CertificateDer<'static>>) -> RedisResult<Self> {
        let mut roots = RootCertStore::empty();
        authorities.iter().try_for_each(|authority| roots.add(authority.clone())).map_err(unusable)?;
        Ok(Self { usual: WebPkiServerVerifier::builder(roots.into()).build().map_err(unusable)?, authorities })
    }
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
            // webpki reports this only after it has checked the dates.
            Err(Error::InvalidCertificate(CertificateError::Other(problem)))
                if format!("{problem:?}").contains("CaUsedAsEndEntity")
                    && self.authorities.iter().any(|authority| **authority == **certificate) =>
            {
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
