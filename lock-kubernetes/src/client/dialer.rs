//! Opens a connection to the API server: TCP, the proxy if there is one, and TLS.

use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use http::Uri;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::rt::{Read, Write};
use hyper_rustls::{DefaultServerNameResolver, FixedServerNameResolver, HttpsConnector, ResolveServerName};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use kube::Config;
use kube::client::ConfigExt;
use kube::config::AuthInfo;
use percent_encoding::percent_decode_str;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, InconsistentKeys};
use tower::{BoxError, ServiceExt};

use crate::problem::Problem;

/// A client certificate and its key, in PEM.
pub(super) struct Identity {
    pub(super) chain: Vec<u8>,
    pub(super) key: Vec<u8>,
}

#[derive(Clone)]
pub(super) struct Dialer {
    url: Uri,
    proxy: Option<Uri>,
    tls: Arc<ClientConfig>,
    name: Arc<dyn ResolveServerName + Send + Sync>,
    /// The client certificate, which a connection keeps for its whole life.
    pub(super) certificate: Option<Arc<[u8]>>,
}

impl Dialer {
    pub(super) fn new(mut config: Config, identity: Option<Identity>) -> Result<Self, Problem> {
        let is_known = |proxy: &Uri| matches!(proxy.scheme_str(), Some("http" | "https" | "socks5" | "socks5h"));
        if !config.proxy_url.iter().all(is_known) {
            return Err(Problem::invalid("the URL of the proxy must begin with http, https or socks5"));
        }
        // kube panics if the program enables two providers of rustls and chooses none. Ring is always available.
        let _has_provider = lock_core::tls::install_provider();
        config.auth_info = AuthInfo::default();
        let mut tls = config.rustls_client_config().map_err(|error| Problem::of_configuration(&error))?;
        // In a pod, keep kube's own verifier, which reloads the CA certificate.
        let named = config.root_cert.filter(|_| !config.accept_invalid_certs && config.root_cert_file.is_none());
        if let Some(verifier) = lock_core::tls::verifier(named.into_iter().flatten().map(Into::into).collect()) {
            tls.dangerous().set_certificate_verifier(verifier);
        }
        if let Some(identity) = &identity {
            let key = identity.certified_key(tls.crypto_provider()).map_err(Problem::unusable)?;
            tls.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(key));
        }
        let name: Arc<dyn ResolveServerName + Send + Sync> = match config.tls_server_name.map(TryInto::try_into) {
            Some(Ok(name)) => Arc::new(FixedServerNameResolver::new(name)),
            Some(Err(_)) => return Err(Problem::unusable("`tls-server-name` is not a host name")),
            None => Arc::new(DefaultServerNameResolver::default()),
        };
        let certificate = identity.map(|identity| identity.chain.into());
        Ok(Self { url: config.cluster_url, proxy: config.proxy_url, tls: Arc::new(tls), name, certificate })
    }

    /// Connects. If the host has several addresses, `max_wait` is divided among them.
    pub(super) async fn dial(&self, max_wait: Duration) -> Result<SendRequest<String>, BoxError> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(max_wait));
        let url = self.url.clone();
        let stream: Box<dyn Stream> = match &self.proxy {
            None => Box::new(self.secure(tcp).oneshot(url).await?),
            Some(proxy) if matches!(proxy.scheme_str(), Some("http" | "https")) => {
                let mut tunnel = Tunnel::new(proxy.clone(), self.secure(tcp));
                if let Some((user, password)) = login_in(proxy) {
                    let login = BASE64_STANDARD.encode([user, password].join(&b':'));
                    tunnel = tunnel.with_auth(format!("Basic {login}").try_into()?);
                }
                Box::new(self.secure(tunnel).oneshot(url).await?)
            }
            Some(proxy) => {
                let socks = SocksV5::new(proxy.clone(), tcp);
                // hyper offers the proxy only one login method at a time, so try without the password first.
                Box::new(match (self.secure(socks.clone()).oneshot(url.clone()).await, login_in(proxy)) {
                    (Err(_), Some((user, password))) => {
                        self.secure(socks.with_auth(user.try_into()?, password.try_into()?)).oneshot(url).await?
                    }
                    (stream, _) => stream?,
                })
            }
        };
        let (sender, connection) = http1::handshake(stream).await?;
        // The task ends when the sender or a running request is dropped.
        tokio::spawn(connection);
        Ok(sender)
    }

    /// Adds TLS for URLs that begin with `https`.
    fn secure<T>(&self, connector: T) -> HttpsConnector<T> {
        let forces_https = false;
        HttpsConnector::new(connector, Arc::clone(&self.tls), forces_https, Arc::clone(&self.name))
    }
}

impl Identity {
    /// Avoids the usual constructor of rustls, which refuses a certificate that it cannot parse, such as one in
    /// X.509 version 1. Only the server needs to parse a client certificate.
    fn certified_key(&self, provider: &CryptoProvider) -> Result<CertifiedKey, &'static str> {
        let chain = CertificateDer::pem_slice_iter(&self.chain).collect::<Result<Vec<_>, _>>().ok();
        let chain = chain.filter(|chain| !chain.is_empty()).ok_or("the client certificate is not in PEM")?;
        let key = PrivateKeyDer::from_pem_slice(&self.key).map_err(|_| "the client key is encrypted, or not in PEM")?;
        let unsupported =
            "rustls cannot sign with the client key; make a new one with RSA-2048, P-256, P-384 or Ed25519";
        let key = CertifiedKey::new(chain, provider.key_provider.load_private_key(key).map_err(|_| unsupported)?);
        if key.keys_match() == Err(InconsistentKeys::KeyMismatch.into()) {
            return Err("the client key does not belong to the client certificate");
        }
        Ok(key)
    }
}

/// The user and the password in a URL.
fn login_in(url: &Uri) -> Option<(Vec<u8>, Vec<u8>)> {
    let (login, _) = url.authority()?.as_str().rsplit_once('@')?;
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    Some((percent_decode_str(user).collect(), percent_decode_str(password).collect()))
}

trait Stream: Read + Write + Send + Unpin {}

impl<T: Read + Write + Send + Unpin> Stream for T {}
