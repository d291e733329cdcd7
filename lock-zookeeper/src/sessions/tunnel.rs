//! Carries the connections of one session through TLS.
//!
//! The TLS of the client library turns on aws-lc in rustls. If ring is enabled too, that makes every
//! `ClientConfig::builder` of the program panic. The library also cannot use a stream that we open, so it connects to a
//! port of this process on 127.0.0.1.
//!
//! Other processes can reach that port, and must not get to use our certificate. So a connection is forwarded only
//! after it has sent a random *ticket*. The library sends it with its first request, as the credentials of the scheme
//! `ip`, which a server ignores (`IPAuthenticationProvider`).

use std::io;
use std::net::Ipv4Addr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::FutureExt;
use futures_util::future::Fuse;
use lock_core::backend::ClaimId;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use zookeeper_client::Connector;

use super::dialer::Refusals;
use super::tls::Tls;
use super::vote::PAUSE;
use crate::servers::{Server, Servers};

/// How many bytes may precede the ticket. They hold only the session request and the connector's own credentials.
const BEFORE_TICKET: usize = 64 << 10;

/// Each request begins with its length, in this many bytes.
const LENGTH_BYTES: usize = size_of::<u32>();

type Ticket = [u8; 16];

/// Opens a tunnel to each server. Returns the connector and the connect string that use them, and their tasks.
pub(super) async fn open(
    tls: &Arc<Tls>,
    refusals: &Refusals,
    connector: Connector,
    servers: &Servers,
) -> io::Result<(Connector, String, JoinSet<()>)> {
    let ticket = ClaimId::random().bits().to_be_bytes();
    let mut hosts = Vec::new();
    let mut tasks = JoinSet::new();
    for server in servers.all.iter().cloned() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        hosts.push(listener.local_addr()?.to_string());
        tasks.spawn(Tunnel { tls: Arc::clone(tls), refusals: refusals.clone(), server }.serve(listener, ticket));
    }
    Ok((connector.with_auth("ip", &ticket), hosts.join(",") + &servers.chroot, tasks))
}

struct Tunnel {
    tls: Arc<Tls>,
    refusals: Refusals,
    server: Server,
}

impl Tunnel {
    /// A session has one connection at a time, so a new connection with the ticket replaces the previous one.
    async fn serve(self, listener: TcpListener, ticket: Ticket) {
        let mut admitting = pin!(Fuse::terminated());
        let mut forwarding = pin!(Fuse::terminated());
        loop {
            tokio::select! {
                biased;
                ended = &mut forwarding => self.report(ended),
                admitted = &mut admitting => match admitted {
                    Some((local, sent)) => forwarding.set(self.forward(local, sent).fuse()),
                    None => tracing::debug!("a connection without the ticket was refused"),
                },
                local = accept(&listener) => admitting.set(admit(local, ticket).fuse()),
            }
        }
    }

    async fn forward(&self, mut local: TcpStream, mut sent: Vec<u8>) -> io::Result<()> {
        local.set_nodelay(true)?;
        // Send the credentials only after the session request is answered. A server with Netty may answer them first.
        let request_end = sent.first_chunk().map_or(0, |length| LENGTH_BYTES + u32::from_be_bytes(*length) as usize);
        let mut waiting = sent.split_off(request_end.min(sent.len()));
        let given_up = async { while local.read_buf(&mut waiting).await.is_ok_and(|read| read > 0) {} };
        let asking = async {
            let mut remote = self.tls.connect(&self.server).await?;
            remote.write_all(&sent).await?;
            remote.flush().await?;
            io::Result::Ok((remote.read_u8().await?, remote))
        };
        let (first_byte, remote) = tokio::select! {
            biased;
            // The client has moved on. A late session request would take the session away from its next server.
            () = given_up => return Ok(()),
            answered = asking => answered?,
        };
        // With TLS 1.3, only a reply shows that the server has accepted our certificate.
        self.tls.has_worked.store(true, Ordering::Relaxed);
        self.refusals.send_if_modified(|refusals| refusals.remove(&self.server.to_string()).is_some());
        local.write_u8(first_byte).await?;
        let (requests, mut to_client) = local.split();
        let (mut replies, mut to_server) = tokio::io::split(remote);
        let mut requests = waiting.as_slice().chain(requests);
        tokio::select! {
            // Replies first, because a server closes the connection right after it reports an expired session.
            biased;
            copied = copy(&mut replies, &mut to_client) => copied.map(drop),
            copied = copy(&mut requests, &mut to_server) => copied.map(drop),
        }
    }

    fn report(&self, ended: io::Result<()>) {
        let Err(error) = ended else { return };
        let server = &self.server;
        let is_new_refusal = error.kind() == io::ErrorKind::InvalidData
            && self
                .refusals
                .send_if_modified(|refusals| refusals.insert(server.to_string(), error.to_string()).is_none());
        // At the start, `connect` returns this error. Later requests only see a missing connection, so log the cause.
        if is_new_refusal && self.tls.has_worked.load(Ordering::Relaxed) {
            tracing::warn!(%server, %error, "TLS is refused; check the certificates");
        } else {
            tracing::debug!(%server, %error, "a connection with TLS has ended");
        }
    }
}

async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((local, _)) => return local,
            Err(error) => tracing::debug!(%error, "a tunnel cannot accept a connection"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Waits for the ticket. Returns the connection and what it has sent, with zeros in place of the ticket.
async fn admit(mut local: TcpStream, ticket: Ticket) -> Option<(TcpStream, Vec<u8>)> {
    let mut sent = Vec::new();
    while sent.len() < BEFORE_TICKET && local.read_buf(&mut sent).await.ok()? > 0 {
        // Compare as integers, which takes constant time.
        let is_ticket =
            |bytes: &[u8]| bytes.try_into().ok().map(u128::from_be_bytes) == Some(u128::from_be_bytes(ticket));
        if let Some(at) = sent.windows(ticket.len()).position(is_ticket) {
            sent[at..][..ticket.len()].fill(0);
            return Some((local, sent));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_connection_with_the_ticket_is_admitted() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        for (shown, expected) in [([7; 16], Some([[1; 16], [0; 16]].concat())), ([8; 16], None)] {
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            client.write_all(&[[1; 16], shown].concat()).await.unwrap();
            drop(client);
            assert_eq!(admit(accept(&listener).await, [7; 16]).await.map(|(_, sent)| sent), expected);
        }
    }
}
