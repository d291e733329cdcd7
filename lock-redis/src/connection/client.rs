//! Clients for the connections that this crate opens itself, and their settings.

use std::time::Duration;

use lock_core::Result;
use redis::io::tcp::socket2::TcpKeepalive;
use redis::{Client, ConnectionInfo, ProtocolVersion};

use super::options::ConnectionOptions;
use crate::error::{CONNECT, explain};
use crate::wire::url;

pub(crate) fn clients_of<U: AsRef<str>>(
    urls: impl IntoIterator<Item = U>,
    options: &mut ConnectionOptions,
) -> Result<Vec<Client>> {
    urls.into_iter().map(|url| client_of(url.as_ref(), options)).collect()
}

/// Also adds to `options` what the URL sets.
pub(crate) fn client_of(url: &str, options: &mut ConnectionOptions) -> Result<Client> {
    options.is_for_urls = true;
    let client = url::client(url).and_then(|client| {
        options.accepted.extend(url::accepted(url)?);
        Ok(client)
    });
    #[cfg(feature = "tls-no-provider")]
    let client = client.and_then(|client| with_certificates(client, options));
    client.map_err(|failure| explain(&failure, "redis", CONNECT))
}

/// Checks that the certificates of the options can be read. They are stored in the client only for an `#insecure` URL.
/// For other URLs, each login chooses its own certificates.
#[cfg(feature = "tls-no-provider")]
fn with_certificates(client: Client, options: &ConnectionOptions) -> Result<Client, crate::error::Failure> {
    let info = client.get_connection_info();
    let certificates = options.certificates.as_ref().filter(|_| options.secrets.is_none());
    let (redis::ConnectionAddr::TcpTls { insecure, .. }, Some(certificates)) = (info.addr(), certificates) else {
        return Ok(client);
    };
    let certified = Client::build_with_tls(info.clone(), certificates.clone()).map_err(|error| {
        crate::error::Cause::Url(format!("the certificates cannot be read ({error}); pass them in PEM"))
    })?;
    Ok(if *insecure { certified } else { client })
}

/// Sets RESP3, which pushes need; TCP_NODELAY, because requests are small; and keep-alive, so that the kernel detects a
/// dead server. A machine that has crashed closes no connection, but resets it at the first probe after its restart.
/// Holders must learn of that within the lock delay, so the probes are frequent.
pub(crate) fn with_settings(info: &ConnectionInfo) -> ConnectionInfo {
    const PROBE_INTERVAL: Duration = Duration::from_secs(1);
    const PROBES: u32 = 20;

    let redis = info.redis_settings().clone().set_protocol(ProtocolVersion::RESP3);
    let mut tcp = info.tcp_settings().clone().set_nodelay(true);
    if tcp.keepalive().is_none() {
        let keepalive = TcpKeepalive::new().with_time(PROBE_INTERVAL).with_interval(PROBE_INTERVAL);
        tcp = tcp.set_keepalive(keepalive.with_retries(PROBES));
    }
    #[cfg(any(target_os = "android", target_os = "fuchsia", target_os = "linux"))]
    if tcp.user_timeout().is_none() {
        tcp = tcp.set_user_timeout(PROBE_INTERVAL * PROBES);
    }
    info.clone().set_redis_settings(redis).set_tcp_settings(tcp)
}
