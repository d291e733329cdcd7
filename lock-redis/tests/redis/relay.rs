//! Ends a connection at a chosen byte of what its server sends. Other crates' tests include this file.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use lock_core::{ErrorKind, Result};
use lock_testkit::support::soon;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{TcpListener, TcpStream};

/// Counts the bytes that all its connections together may still deliver.
#[derive(Clone, Default)]
pub(crate) struct Relay(Arc<Mutex<Option<usize>>>);

impl Relay {
    /// Returns an address that leads to `server` until the runtime ends.
    pub(crate) async fn to(&self, server: SocketAddr) -> SocketAddr {
        let (relay, listener) = (self.clone(), TcpListener::bind("127.0.0.1:0").await.expect("a port is free"));
        let address = listener.local_addr().expect("it is bound");
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay.clone().serve(client, server));
            }
        });
        address
    }

    /// Runs `play` with one cut after 0, `step`, 2 * `step` bytes and so on, until it ends before its cut.
    #[allow(clippy::future_not_send, reason = "a test is not spawned")]
    pub(crate) async fn cut_at_each(&self, step: usize, play: impl AsyncFn(usize)) {
        for bytes in (0..usize::MAX).step_by(step) {
            if !self.cuts(bytes, play(bytes)).await {
                assert!(bytes > 0, "nothing has passed the relay");
                return;
            }
        }
    }

    /// Runs `play` with one cut after so many `bytes`. Returns whether it got that far.
    #[allow(clippy::future_not_send, reason = "a test is not spawned")]
    pub(crate) async fn cuts(&self, bytes: usize, play: impl Future<Output = ()>) -> bool {
        *self.0.lock().expect("no panic") = Some(bytes);
        soon(Box::pin(play)).await;
        self.0.lock().expect("no panic").take().is_none()
    }

    async fn serve(self, mut client: TcpStream, server: SocketAddr) -> std::io::Result<()> {
        let (mut server, mut bytes) = (TcpStream::connect(server).await?, vec![0; 8_192]);
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let ((mut requests, mut to_client), (mut replies, mut to_server)) = (client.split(), server.split());
        let answering = async {
            loop {
                let length = replies.read(&mut bytes).await?;
                let passing = self.pass(length);
                to_client.write_all(&bytes[..passing]).await?;
                if length == 0 || passing < length {
                    return Ok(());
                }
            }
        };
        tokio::select! {
            copied = copy(&mut requests, &mut to_server) => copied.map(drop),
            answered = answering => answered,
        }
    }

    fn pass(&self, length: usize) -> usize {
        let mut left = self.0.lock().expect("no panic");
        let passing = left.map_or(length, |left| left.min(length));
        *left = left.and_then(|left| left.checked_sub(length));
        passing
    }
}

/// Repeats a call after an outage. Any other error fails the test.
#[allow(clippy::future_not_send, reason = "a test is not spawned")]
pub(crate) async fn after_outages<T>(call: impl AsyncFn() -> Result<T>) -> T {
    loop {
        match call().await {
            Ok(value) => return value,
            Err(error) => assert_eq!(error.kind(), ErrorKind::Unavailable, "{error:?}"),
        }
        tokio::task::yield_now().await;
    }
}
