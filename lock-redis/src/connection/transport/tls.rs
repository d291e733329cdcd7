//! TLS with the certificates of a login.
//!
//! If a CA certificate is given, this crate does the TLS handshake itself. The redis crate accepts no custom verifier,
//! and refuses the self-signed certificate that `openssl req -x509` makes.

use std::fmt::Display;
use std::io;
use std::sync::Arc;

use lock_core::{Login, tls};
use redis::{Client, ClientTlsConfig, ConnectionAddr, ErrorKind, RedisError, RedisResult, TlsCertificates};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::connection::options::ConnectionOptions;

pub(crate) type Stream = Box<tokio_rustls::client::TlsStream<TcpStream>>;

/// Returns the client for this login, and the TLS settings if this crate does the handshake itself.
pub(crate) fn prepare(
    client: &Client,
    options: &ConnectionOptions,
    login: &Login,
) -> RedisResult<(Client, Option<Tls>)> {
    let info = client.get_connection_info();
    let ConnectionAddr::TcpTls { host, tls_params, .. } = info.addr() else { return Ok((client.clone(), None)) };
    if !tls::install_provider() {
        return Err((ErrorKind::InvalidClientConfig, tls::NO_PROVIDER).into());
    }
    if options.secrets.is_none() && !(options.is_for_urls && options.certificates.is_some()) {
        return Ok((client.clone(), None));
    }
    // A client does not expose its own certificates, so the secrets must replace all or none of them.
    match (tls_params, login.authority(), login.certificate()) {
        (None, ..) | (_, Some(_), Some(_)) => {}
        (_, None, None) => return Ok((client.clone(), None)),
        _ => return Err(unusable("the client has its own, so the secrets need both a CA and a client certificate")),
    }
    let fixed = options.certificates.as_ref();
    let client_tls =
        login.certificate().map(|(own, key)| ClientTlsConfig { client_cert: own.into(), client_key: key.into() });
    let client_tls = client_tls.or_else(|| fixed?.client_tls.clone());
    Ok(match login.authority().map(str::as_bytes).or_else(|| fixed?.root_cert.as_deref()) {
        Some(ca) => (client.clone(), Some(Tls::new(host, ca, client_tls)?)),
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
    fn new(host: &str, ca: &[u8], own: Option<ClientTlsConfig>) -> RedisResult<Self> {
        let verifier = tls::verifier(certificates(ca)?).ok_or_else(|| unusable("no CA certificate can be read"))?;
        let config = tls::config(verifier).map_err(unusable)?;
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

fn certificates(pem: &[u8]) -> RedisResult<Vec<CertificateDer<'static>>> {
    tls::certificates(pem).ok_or_else(|| unusable("one of them is not PEM"))
}

fn unusable(problem: impl Display) -> RedisError {
    (ErrorKind::InvalidClientConfig, "the certificates are unusable", problem.to_string()).into()
}

#[cfg(all(test, feature = "tls"))]
mod tests {
    use super::*;

    /// The provider is global, and the program may want to install another one later.
    #[test]
    fn only_a_connection_with_tls_installs_a_provider() {
        for (url, installs) in [("redis://localhost", false), ("rediss://localhost", true)] {
            prepare(&Client::open(url).unwrap(), &ConnectionOptions::new(), &Login::new()).unwrap();
            assert_eq!(rustls::crypto::CryptoProvider::get_default().is_some(), installs, "{url}");
        }
    }
}
