//! A server that keeps its connections, but answers every request with an error.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use lock_core::ErrorKind;
use lock_testkit::support::eventually;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::fixture::{Fixture, SHORT_TIMEOUT, claim, make_path, millis, open, patient};

/// `SYSTEMERROR` of `KeeperException.Code`.
const SYSTEM_ERROR: i32 = -1;

#[tokio::test(flavor = "multi_thread")]
async fn later_claims_leave_a_server_that_keeps_failing() {
    let fixture = Fixture::new().await;
    let (listener, server) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), fixture.ensemble.addr(0));
    let (hosts, fails) = (listener.local_addr().unwrap().to_string(), Arc::new(AtomicBool::new(false)));
    // Only the first connection can fail. The later ones stand for other servers.
    let mut first = Some(Arc::clone(&fails));
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client, TcpStream::connect(server).await.unwrap(), first.take().unwrap_or_default()));
        }
    });
    let ours = open(&(hosts + &fixture.root), patient().with_request_limit(SHORT_TIMEOUT)).await;
    fails.store(true, Ordering::Relaxed);
    eventually("another server answers", async || {
        tokio::time::sleep(millis(50)).await;
        let seen = ours.inspect(&claim("a").key).await;
        seen.inspect_err(|error| assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}")).is_ok()
    })
    .await;
    make_path(&ours, "a").await;
}

/// Forwards all messages. While `fails` is set, replaces the reply to each request with an error.
async fn relay(mut client: TcpStream, mut server: TcpStream, fails: Arc<AtomicBool>) -> io::Result<()> {
    let ((mut requests, mut to_client), (mut replies, mut to_server)) = (client.split(), server.split());
    let replying = async {
        loop {
            let mut reply = vec![0; replies.read_u32().await? as usize];
            replies.read_exact(&mut reply).await?;
            // A reply begins with its number, a zxid and its error. Pings and events have negative numbers.
            if fails.load(Ordering::Relaxed) && reply[0] < 0x80 {
                reply = [&reply[..12], &SYSTEM_ERROR.to_be_bytes()].concat();
            }
            let length = u32::try_from(reply.len()).map_err(io::Error::other)?;
            to_client.write_all(&[&length.to_be_bytes(), &reply[..]].concat()).await?;
        }
    };
    tokio::select! {
        copied = tokio::io::copy(&mut requests, &mut to_server) => copied.map(drop),
        failed = replying => failed,
    }
}
