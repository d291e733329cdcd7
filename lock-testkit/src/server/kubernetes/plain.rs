use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio_rustls::TlsConnector;

use crate::port::Port;

/// A port without TLS in front of a server that needs it.
pub(super) struct PlainPort {
    /// `None` only while this value is being dropped.
    runtime: Option<Runtime>,
    port: Port,
}

impl PlainPort {
    /// `ca_certificate` verifies the server's certificate, and is in PEM.
    pub(super) fn start(server: SocketAddr, ca_certificate: &str) -> io::Result<Self> {
        let mut roots = RootCertStore::empty();
        let ca_certificate = CertificateDer::from_pem_slice(ca_certificate.as_bytes()).map_err(io::Error::other)?;
        roots.add(ca_certificate).map_err(io::Error::other)?;
        #[allow(deprecated, reason = "newer rustls prefers aws-lc, but the feature `tls` has ring")]
        let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let config = config.with_safe_default_protocol_versions().map_err(io::Error::other)?;
        let connector = TlsConnector::from(Arc::new(config.with_root_certificates(roots).with_no_client_auth()));

        let (port, socket) = crate::fault::bind()?;
        let runtime = Builder::new_multi_thread().worker_threads(1).thread_name("plain port").enable_io().build()?;
        runtime.spawn(async move {
            let socket = TcpListener::from_std(socket).expect("the socket does not block and the runtime has I/O");
            loop {
                // A failure ends only its connection, which its client notices.
                if let Ok((client, _)) = socket.accept().await {
                    tokio::spawn(forward(client, server, connector.clone()));
                }
            }
        });
        Ok(Self { runtime: Some(runtime), port })
    }

    pub(super) fn addr(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port.number()).into()
    }
}

impl Drop for PlainPort {
    fn drop(&mut self) {
        // Unlike a plain drop, this is allowed in async code.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

async fn forward(mut client: TcpStream, server: SocketAddr, connector: TlsConnector) -> io::Result<()> {
    let stream = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    stream.set_nodelay(true)?;
    let mut stream = connector.connect(ServerName::from(server.ip()), stream).await?;
    copy_bidirectional(&mut client, &mut stream).await.map(drop)
}
