//! Members that answer every request with an error, or end a stream too early.

use std::collections::HashSet;
use std::io;
use std::net::SocketAddr;

use lock_core::backend::Backend;
use lock_core::{ErrorKind, LockKey};
use lock_etcd::Etcd;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{acquire, eventually, renewed_claim};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tonic::Code;

use crate::fixture::{etcd_at, one, patient, proxy, renew, secs, url};

// The types and flags of frames in RFC 9113.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// The header fields with which each answer begins.
const START: [(&str, &str); 2] = [(":status", "200"), ("content-type", "application/grpc")];

#[tokio::test]
async fn a_member_that_keeps_failing_is_left() {
    let cluster = one();
    let member = cluster.member(0).addr();
    let proxies = [(); 2].map(|()| Proxy::start_opaque(member).unwrap());
    let urls = proxies.each_ref().map(url);
    let etcd = Etcd::connect_with(urls, patient()).await.unwrap();
    // The client has no lease, because the watch on its leases would move it to another endpoint too.
    let key = LockKey::new("a").unwrap();
    for (code, words) in [
        (Code::Unknown, "not a primary lessor"),
        (Code::FailedPrecondition, "etcdserver: rpc not supported for learner"),
        (Code::Unknown, "new words"),
        (Code::Internal, "new words"),
        (Code::DataLoss, "new words"),
        (Code::FailedPrecondition, "new words"),
        (Code::PermissionDenied, "new words"),
        (Code::Unimplemented, "new words"),
        (Code::Unauthenticated, "etcdserver: invalid auth token"),
    ] {
        let [wrong, right] = &proxies;
        wrong.set_server(failing_member(code, words).await);
        // The client cannot avoid the failing member while the other one is down.
        right.refuse_connections();
        proxies.iter().for_each(Proxy::cut_connections);
        eventually(&format!("the client gets {code:?}: {words}"), async || {
            let error = etcd.inspect(&key).await.unwrap_err();
            assert!(code != Code::Unknown || error.kind() == ErrorKind::Unavailable, "it ends a wait: {error}");
            error.to_string().contains(words)
        })
        .await;
        right.accept_connections().unwrap();
        eventually(&format!("the client leaves after {code:?}: {words}"), async || etcd.inspect(&key).await.is_ok())
            .await;
    }
}

#[tokio::test]
async fn a_keep_alive_whose_stream_ends_without_a_reply_is_no_loss() {
    /// A message with a ttl of 30 s, which is also a valid answer to a read.
    const REPLY: &[u8] = &[0, 0, 0, 0, 2, 0x18, 30];

    let cluster = one();
    let proxy = proxy(&cluster);
    let etcd = etcd_at(url(&proxy)).await;
    // The watch on the leases would not find their markers.
    let _watches = proxy.when(Request::command("Watch")).every_time().hold_request();
    let held = acquire(&etcd, &renewed_claim("a", secs(600))).await;
    let mut answered = HashSet::new();
    let answer_once = move |kind, flags, stream| {
        let mut frames = Vec::new();
        let is_first = kind == DATA && answered.insert(stream);
        if is_first {
            frames.extend([frame(HEADERS, END_HEADERS, stream, &fields(&START)), frame(DATA, 0, stream, REPLY)]);
        }
        if kind == DATA && (!is_first || flags & END_STREAM != 0) {
            frames.push(frame(HEADERS, END_HEADERS | END_STREAM, stream, &fields(&[("grpc-status", "0")])));
        }
        frames.concat()
    };
    proxy.set_server(member(answer_once).await);
    proxy.cut_connections();
    eventually("the stream has ended", async || {
        let error = renew(&etcd, &held).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
        error.to_string().contains("without a reply")
    })
    .await;
}

/// Starts a gRPC server that answers each call with this status.
async fn failing_member(code: Code, words: &'static str) -> SocketAddr {
    let status = fields(&[START, [("grpc-status", &(code as i32).to_string()), ("grpc-message", words)]].concat());
    member(
        move |kind, _, stream| {
            if kind == HEADERS { frame(HEADERS, END_HEADERS | END_STREAM, stream, &status) } else { Vec::new() }
        },
    )
    .await
}

/// Starts an HTTP/2 server. `answer` gets the type, the flags and the stream of each frame.
async fn member(answer: impl FnMut(u8, u8, u32) -> Vec<u8> + Clone + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, answer.clone()));
        }
    });
    addr
}

async fn serve(mut stream: TcpStream, mut answer: impl FnMut(u8, u8, u32) -> Vec<u8> + Send) -> io::Result<()> {
    stream.read_exact(&mut [0; b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".len()]).await?;
    // Our settings, and the acknowledgement of the client's.
    stream.write_all(&[frame(SETTINGS, 0, 0, &[]), frame(SETTINGS, 1, 0, &[])].concat()).await?;
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await?;
        let [_, high, low, kind, flags, id @ ..] = head;
        stream.read_exact(&mut vec![0; usize::from(u16::from_be_bytes([high, low]))]).await?;
        stream.write_all(&answer(kind, flags, u32::from_be_bytes(id))).await?;
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, flags][..], &stream.to_be_bytes(), payload].concat()
}

/// Header fields as literals of RFC 7541.
fn fields(fields: &[(&str, &str)]) -> Vec<u8> {
    let text = |text: &str| [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
    fields.iter().flat_map(|(name, value)| [vec![0], text(name), text(value)].concat()).collect()
}
