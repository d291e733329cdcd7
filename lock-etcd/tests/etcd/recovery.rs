//! A connection that ends is an outage, and nothing of an outage is left after it.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use lock_core::backend::{Backend, Stop};
use lock_core::{Effect, ErrorKind, Result};
use lock_etcd::Etcd;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{acquire, renewed_claim, soon};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::fixture::{answered, etcd, etcd_at, one, patient, renew, secs, url};

#[tokio::test]
async fn a_connection_that_ends_at_any_byte_of_its_start_is_an_outage() {
    let cluster = one();
    let relay = Relay::start(cluster.member(0).addr()).await;
    for bytes in 0.. {
        if !relay.cuts(bytes, Effect::None, Etcd::connect_with([&relay.url], patient())).await {
            break;
        }
    }
}

#[tokio::test]
async fn a_connection_that_ends_at_any_byte_of_a_renewal_is_an_outage() {
    let cluster = one();
    let relay = Relay::start(cluster.member(0).addr()).await;
    let etcd = etcd_at(relay.url.clone()).await;
    let held = acquire(&etcd, &renewed_claim("a", secs(600))).await;
    for bytes in 0.. {
        answered(|| etcd.inspect(&held.claim.key)).await;
        if !relay.cuts(bytes, Effect::Unknown, renew(&etcd, &held)).await {
            break;
        }
    }
    assert!(!held.loss.unwrap().is_fired());
}

#[tokio::test]
async fn a_connection_that_ends_at_any_byte_of_a_watch_is_an_outage() {
    /// So many run at once, because a waiter pauses after its watch has ended.
    const WAITERS: usize = 4;
    /// More than the confirmation and the event have together.
    const BYTES: usize = 170;

    let cluster = one();
    let holder = etcd(&cluster).await;
    let play = async |first: usize| {
        let proxy = Proxy::start_etcd(cluster.member(0).addr()).unwrap();
        let relay = Relay::start(proxy.addr()).await;
        let etcd = etcd_at(relay.url.clone()).await;
        let _session = acquire(&etcd, &renewed_claim(&format!("session {first}"), secs(600))).await;
        for bytes in (first..BYTES).step_by(WAITERS) {
            let (key, stop) = (bytes.to_string(), Stop::new());
            let (held, claim) =
                (acquire(&holder, &renewed_claim(&key, secs(600))).await, renewed_claim(&key, secs(600)));
            answered(|| etcd.inspect(&claim.key)).await;
            let watch = proxy.when(Request::command("Watch").with_part(format!("hasp/{key}/"))).hold_reply();
            let mut wait = etcd.acquire(&claim, &stop);
            tokio::select! {
                early = &mut wait => panic!("the lock is held: {early:?}"),
                () = soon(watch.seen()) => {}
            }
            // The event waits behind the confirmation.
            holder.release(&held).await.unwrap();
            let rest = async {
                watch.release();
                wait.await
            };
            relay.cuts(bytes, Effect::Unknown, rest).await;
        }
    };
    join_all((0..WAITERS).map(play)).await;
}

#[tokio::test]
async fn after_an_outage_and_one_answer_no_call_fails() {
    let cluster = one();
    for count in [1, 3] {
        let proxies: Vec<_> = (0..count).map(|_| Proxy::start_opaque(cluster.member(0).addr()).unwrap()).collect();
        let etcd = Etcd::connect_with(proxies.iter().map(url), patient()).await.unwrap();
        let held = acquire(&etcd, &renewed_claim(&format!("of {count}"), secs(600))).await;
        let claims: Vec<_> = (0..100).map(|key| renewed_claim(&format!("{key} of {count}"), secs(600))).collect();
        let try_all = || join_all(claims.iter().map(|claim| etcd.try_acquire(claim)));
        for healthy in &proxies {
            proxies.iter().for_each(Proxy::refuse_connections);
            proxies.iter().for_each(Proxy::cut_connections);
            assert!(try_all().await.iter().all(Result::is_err) && renew(&etcd, &held).await.is_err());
            healthy.accept_connections().unwrap();
            answered(|| etcd.inspect(&held.claim.key)).await;
            assert!(try_all().await.into_iter().all(|grant| grant.unwrap().is_some()));
            renew(&etcd, &held).await.unwrap();
        }
    }
}

/// Forwards connections, and can close one between any two bytes of the server.
struct Relay {
    url: String,
    /// How many bytes pass before the next cut.
    left: Arc<Mutex<Option<usize>>>,
}

impl Relay {
    async fn start(server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let relay = Self { url: format!("http://{}", listener.local_addr().unwrap()), left: Arc::default() };
        let left = Arc::clone(&relay.left);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, server, Arc::clone(&left)));
            }
        });
        relay
    }

    /// Cuts after so many `bytes`, and checks that `call` succeeds or reports an outage. Returns whether it got so far.
    async fn cuts<T>(&self, bytes: usize, effect: Effect, call: impl Future<Output = Result<T>> + Send) -> bool {
        *self.left.lock().unwrap() = Some(bytes);
        if let Err(error) = soon(call).await {
            assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, effect), "byte {bytes}: {error}");
        }
        let was_cut = self.left.lock().unwrap().take().is_none();
        assert!(was_cut || bytes > 100, "the replies had fewer than {bytes} bytes");
        was_cut
    }
}

async fn forward(mut client: TcpStream, server: SocketAddr, left: Arc<Mutex<Option<usize>>>) -> io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) = (client.split(), server.split());
    let replies = async {
        let mut bytes = [0; 1_024];
        loop {
            let read = from_server.read(&mut bytes).await?;
            let passed = {
                let mut left = left.lock().unwrap();
                let passed = left.unwrap_or(read).min(read);
                *left = left.and_then(|left| left.checked_sub(read));
                passed
            };
            to_client.write_all(&bytes[..passed]).await?;
            if read == 0 || passed < read {
                return to_client.shutdown().await;
            }
        }
    };
    tokio::select! {
        ended = tokio::io::copy(&mut from_client, &mut to_server) => ended.map(drop),
        ended = replies => ended,
    }
}
