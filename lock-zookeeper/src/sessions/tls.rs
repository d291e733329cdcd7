//! Opens connections with TLS, each with the current certificates.

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use lock_core::tls::{self, certificates};
use lock_core::{Login, Secrets};
use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::addresses;
use crate::servers::Server;

pub(super) struct Tls {
    secrets: Secrets,
    /// Trusts the system's CAs. It never changes, so a panic cannot damage it.
    system: AssertUnwindSafe<OnceLock<Option<Arc<dyn ServerCertVerifier>>>>,
    /// Whether a server has ever sent a reply.
    pub(super) has_worked: AtomicBool,
}

impl Tls {
    /// Fails with an explanation if the certificates cannot be used.
    pub(super) fn new(secrets: Option<Secrets>) -> Result<Arc<Self>, String> {
        tls::provider().ok_or(tls::NO_PROVIDER)?;
        let secrets = secrets.unwrap_or_else(|| Secrets::new(Login::new()));
        let tls = Self { secrets, system: AssertUnwindSafe::default(), has_worked: AtomicBool::new(false) };
        tls.config(&tls.secrets.current()).map_err(|fault| {
            format!("{fault}; give each part in PEM, and the certificate's key without a passphrase")
        })?;
        Ok(Arc::new(tls))
    }

    /// An error of the kind `InvalidData` means that rustls has failed, for example at a certificate, or that our
    /// certificates or the host name cannot be used.
    pub(super) async fn connect(&self, server: &Server) -> io::Result<TlsStream<TcpStream>> {
        let invalid = |fault: String| io::Error::new(io::ErrorKind::InvalidData, fault);
        let config = self.config(&self.secrets.reload().await).map_err(invalid)?;
        let name = ServerName::try_from(server.host.clone()).map_err(|error| invalid(error.to_string()))?;
        let stream = addresses::connect(server).await?;
        stream.set_nodelay(true)?;
        TlsConnector::from(Arc::new(config)).connect(name, stream).await
    }

    fn config(&self, login: &Login) -> Result<ClientConfig, String> {
        let system = || tls::verifier(rustls_native_certs::load_native_certs().certs);
        let verifier = match login.authority() {
            None => self
                .system
                .get_or_init(system)
                .clone()
                .ok_or("neither the secrets nor the system have a CA certificate"),
            Some(text) => certificates(text.as_bytes())
                .and_then(tls::verifier)
                .ok_or("the CA certificate of the secrets cannot be read"),
        };
        let builder = tls::config(verifier?)?;
        let Some((certificate, key)) = login.certificate() else { return Ok(builder.with_no_client_auth()) };
        // The errors of the parser may repeat a line of the key.
        let parsed = certificates(certificate.as_bytes()).zip(PrivateKeyDer::from_pem_slice(key.as_bytes()).ok());
        let (chain, key) = parsed.ok_or("the certificate of the secrets or its key cannot be read")?;
        builder
            .with_client_auth_cert(chain, key)
            .map_err(|error| format!("the certificate of the secrets cannot be used ({error})"))
    }
}
