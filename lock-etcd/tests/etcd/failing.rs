//! A member that answers every request with an error is left, whatever its words are.

use std::io;
use std::net::SocketAddr;

use lock_core::backend::Backend;
use lock_core::{ErrorKind, LockKey};
use lock_etcd::Etcd;
use lock_testkit::fault::Proxy;
use lock_testkit::support::eventually;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tonic::Code;

use crate::fixture::{one, patient, url};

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

/// Starts a gRPC server that answers each call with this status.
async fn failing_member(code: Code, words: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(refuse_calls(stream, code, words));
        }
    });
    addr
}

/// The frames are those of RFC 9113, and the header fields are literals of RFC 7541.
async fn refuse_calls(mut stream: TcpStream, code: Code, words: &str) -> io::Result<()> {
    const HEADERS: u8 = 1;
    const SETTINGS: u8 = 4;
    const ENDS_HEADERS_AND_STREAM: u8 = 5;

    let length = |bytes: &[u8]| u8::try_from(bytes.len()).unwrap();
    let code = (code as i32).to_string();
    let mut fields = Vec::new();
    for (name, value) in
        [(":status", "200"), ("content-type", "application/grpc"), ("grpc-status", &code), ("grpc-message", words)]
    {
        let (name, value) = (name.as_bytes(), value.as_bytes());
        fields.extend([&[0, length(name)], name, &[length(value)], value].concat());
    }
    stream.read_exact(&mut [0; b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".len()]).await?;
    // Our settings, and the acknowledgement of the client's.
    stream.write_all(&[[0, 0, 0, SETTINGS, 0, 0, 0, 0, 0], [0, 0, 0, SETTINGS, 1, 0, 0, 0, 0]].concat()).await?;
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await?;
        stream.read_exact(&mut vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))]).await?;
        if head[3] == HEADERS {
            let start = [0, 0, length(&fields), HEADERS, ENDS_HEADERS_AND_STREAM];
            stream.write_all(&[&start, &head[5..], &fields[..]].concat()).await?;
        }
    }
}
