use std::fmt;
use std::io;
use std::net::Ipv4Addr;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose};

/// New certificates for a private server: one of a CA, and one for `localhost` and 127.0.0.1 that the CA
/// has signed. Needs the feature `tls`.
///
/// # Examples
///
/// ```
/// use lock_testkit::{Certificates, RedisServer};
///
/// let certificates = Certificates::new()?;
/// # use rustls as _;
/// let server = RedisServer::builder().tls(certificates.server(), certificates.key()).start()?;
///
/// let trusted = redis::TlsCertificates { client_tls: None, root_cert: Some(certificates.authority().into()) };
/// let url = server.tls_url().expect("the server has a certificate");
/// let mut connection = redis::Client::build_with_tls(url, trusted)?.get_connection()?;
/// assert_eq!(redis::cmd("PING").query::<String>(&mut connection)?, "PONG");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Certificates {
    ca: String,
    server: String,
    key: String,
}

impl Certificates {
    /// Creates the certificates with new keys.
    ///
    /// # Errors
    ///
    /// If the operating system cannot provide random numbers.
    pub fn new() -> io::Result<Self> {
        Self::make().map_err(io::Error::other)
    }

    /// The CA certificate, in PEM. Clients must trust it.
    #[must_use]
    pub fn authority(&self) -> &str {
        &self.ca
    }

    /// The server's certificate, in PEM.
    #[must_use]
    pub fn server(&self) -> &str {
        &self.server
    }

    /// The server's private key, in PEM.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    fn make() -> Result<Self, rcgen::Error> {
        let mut ca = CertificateParams::new(Vec::new())?;
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        ca.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        ca.distinguished_name.push(DnType::CommonName, "lock-testkit");
        let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate()?)?;

        let key = KeyPair::generate()?;
        let server = CertificateParams::new(["localhost".to_owned(), Ipv4Addr::LOCALHOST.to_string()])?;
        let server = server.signed_by(&key, &ca)?;
        Ok(Self { ca: ca.pem(), server: server.pem(), key: key.serialize_pem() })
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates").field("server", &self.server).finish_non_exhaustive()
    }
}
