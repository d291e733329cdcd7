//! What all connections to the servers of one store have in common.

use lock_redis::ConnectionOptions;
use lock_redis::redis::{Client, ClientTlsConfig, ConnectionAddr, RedisResult, TlsCertificates};

use crate::failure::Failure;
use crate::store::Limits;
use crate::store::tls::Files;

#[derive(Clone)]
pub(crate) struct Access {
    pub(crate) limits: Limits,
    certificates: TlsCertificates,
}

impl Access {
    pub(in crate::store) fn read(files: Files, is_tls: bool, limits: Limits) -> Result<Self, Failure> {
        let read = files.read_for(is_tls, "rediss")?;
        let client_tls = read
            .client
            .map(|(certificate, key)| ClientTlsConfig { client_cert: certificate.into(), client_key: key.into() });
        Ok(Self { limits, certificates: TlsCertificates { client_tls, root_cert: read.authority.map(Vec::from) } })
    }

    /// For the connections of the locks.
    pub(in crate::store) fn options(&self) -> ConnectionOptions {
        let mut options = ConnectionOptions::new().with_quick_start(true).with_connect_limit(self.limits.connect);
        options.request_limit = self.limits.request.unwrap_or(options.request_limit);
        options.with_certificates(self.certificates.clone())
    }

    /// A client for other requests.
    pub(crate) fn client(&self, url: &str) -> RedisResult<Client> {
        let client = Client::open(url)?;
        match client.get_connection_info().addr() {
            ConnectionAddr::TcpTls { .. } => Client::build_with_tls(url, self.certificates.clone()),
            _ => Ok(client),
        }
    }
}
