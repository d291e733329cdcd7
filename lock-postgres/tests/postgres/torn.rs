//! Connections that end inside a reply. The replies of a real server are recorded once, and played up to each byte.

use std::iter::{repeat, repeat_n};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use lock_core::backend::{Backend as _, Renew, Stop};
use lock_core::{Effect, Error, ErrorKind, Mode, Result};
use lock_postgres::{Advisory, Lease, lab};
use lock_testkit::support::{Waiter, acquire, eventually, renewed_claim as claim, soon};
use tokio::io::{self, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::fixture::{Fixture, patient};

const LONG: Duration = Duration::from_secs(300);

/// What the server has sent on each connection.
type Recording = Arc<Mutex<Vec<Vec<u8>>>>;

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("postgres://hasp@{}/hasp", listener.local_addr().unwrap());
    (listener, url)
}

async fn record(server: SocketAddr) -> (String, Recording) {
    let ((listener, url), recording) = (listen().await, Recording::default());
    let shared = Arc::clone(&recording);
    tokio::spawn(async move {
        for number in 0..usize::MAX {
            let (mut from_client, mut to_client) = listener.accept().await.unwrap().0.into_split();
            let (mut from_server, mut to_server) = TcpStream::connect(server).await.unwrap().into_split();
            let shared = Arc::clone(&shared);
            shared.lock().unwrap().push(Vec::new());
            tokio::spawn(async move { io::copy(&mut from_client, &mut to_server).await });
            tokio::spawn(async move {
                let mut bytes = [0; 1024];
                while let length @ 1.. = from_server.read(&mut bytes).await? {
                    shared.lock().unwrap()[number].extend(&bytes[..length]);
                    to_client.write_all(&bytes[..length]).await?;
                }
                io::Result::Ok(())
            });
        }
    });
    (url, recording)
}

/// Sends `bytes` to the next connection, each reply after its request. It reads on, as a reset could overtake them.
async fn play(listener: &TcpListener, bytes: &[u8], then_ends: bool) {
    let (mut connection, bytes) = (listener.accept().await.unwrap().0, bytes.to_vec());
    tokio::spawn(async move {
        connection.set_nodelay(true)?;
        let (about_tls, mut rest) = bytes.split_at(bytes.len().min(1));
        skip_message(&mut connection).await?;
        connection.write_all(about_tls).await?;
        if !rest.is_empty() {
            skip_message(&mut connection).await?;
            connection.write_all(next_reply(&mut rest)).await?;
        }
        while let Some(kind) = rest.first() {
            // A request ends with Query or Sync, and a notification needs none.
            let mut is_due = *kind == b'A';
            while !is_due {
                is_due = b"QS".contains(&connection.read_u8().await?);
                skip_message(&mut connection).await?;
            }
            connection.write_all(next_reply(&mut rest)).await?;
        }
        if then_ends {
            connection.shutdown().await?;
        }
        io::copy(&mut connection, &mut io::sink()).await
    });
}

async fn skip_message(connection: &mut TcpStream) -> io::Result<usize> {
    let length = connection.read_u32().await? as usize;
    connection.read_exact(&mut vec![0; length - 4]).await
}

/// Takes the messages up to a ReadyForQuery or a notification, or what is left of them.
fn next_reply<'a>(rest: &mut &'a [u8]) -> &'a [u8] {
    let mut end = 0;
    while let Some(&[kind, a, b, c, d]) = rest.get(end..end + 5) {
        end += 1 + u32::from_be_bytes([a, b, c, d]) as usize;
        if b"ZA".contains(&kind) {
            return rest.split_off(..end.min(rest.len())).unwrap();
        }
    }
    std::mem::take(rest)
}

async fn lease(url: &str) -> Result<Lease> {
    Lease::connect_with(url, patient().with_request_limit(LONG)).await
}

/// Returns the errors of `calls` if their last connection ends before each of its bytes. The first `whole` connections
/// get all of these bytes, and later ones none.
async fn errors(fixture: &Fixture, whole: usize, calls: impl AsyncFn(&str) -> Result<()>) -> Vec<Error> {
    let (url, recording) = record(fixture.server.addr()).await;
    calls(&url).await.unwrap();
    let bytes = recording.lock().unwrap().iter().max_by_key(|bytes| bytes.len()).unwrap().clone();
    let mut errors = Vec::new();
    for length in 0..bytes.len() {
        let (listener, url) = listen().await;
        let server = async {
            for bytes in repeat_n(&bytes[..], whole).chain([&bytes[..length]]).chain(repeat(&[][..])) {
                play(&listener, bytes, true).await;
            }
        };
        tokio::select! {
            answer = soon(calls(&url)) => errors.push(answer.unwrap_err()),
            () = server => unreachable!("it serves for ever"),
        }
    }
    errors
}

#[tokio::test]
async fn each_torn_reply_to_a_lease_is_an_outage() {
    let fixture = Fixture::start().await;
    // The second claim is sent as text.
    let claims = [claim("a", LONG), claim("b", Duration::from_secs(19)).with_mode(Mode::Shared)];
    let calls = async |url: &str| {
        let lease = lease(url).await?;
        let grant = lease.try_acquire(&claims[0]).await?.unwrap();
        lease.renew(&[Renew::new(&grant, LONG)]).await.remove(0)?;
        lease.acquire(&claims[1], &Stop::new()).await?;
        lease.release(&grant).await.map(drop)
    };
    let errors = errors(&fixture, 0, calls).await;
    for error in &errors {
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    }
    assert_unknown_after_the_start(&errors);
}

#[tokio::test]
async fn each_torn_reply_to_an_advisory_lock_is_an_outage_or_its_loss() {
    let calls = async |url: &str| {
        let advisory = lab::with_request_limit(Advisory::connect(url).await?, LONG);
        let grant = advisory.try_acquire(&claim("a", LONG)).await?.unwrap();
        advisory.renew(&[Renew::new(&grant, LONG)]).await.remove(0)?;
        advisory.release(&grant).await.map(drop)
    };
    let mut errors = errors(&Fixture::empty(), 1, calls).await;
    for error in &errors {
        // The lock ends with its connection.
        let expected = if error.operation() == "renew" { ErrorKind::Lost } else { ErrorKind::Unavailable };
        assert_eq!(error.kind(), expected, "{error}");
    }
    errors.retain(|error| error.kind() != ErrorKind::Lost);
    assert_unknown_after_the_start(&errors);
}

/// Nothing is applied before the first acquiring request is sent.
fn assert_unknown_after_the_start(errors: &[Error]) {
    let mut later = errors.iter().skip_while(|error| error.effect() == Effect::None);
    assert_eq!(later.next().unwrap().operation(), "acquire");
    assert!(later.all(|error| error.effect() == Effect::Unknown));
}

#[tokio::test]
async fn a_waiter_replaces_a_torn_connection_for_messages() {
    let fixture = Fixture::start().await;
    acquire(&fixture.lease().await, &claim("a", LONG)).await;
    let wait = async |url: &str| Waiter::start(lease(url).await.unwrap(), claim("a", LONG)).await;
    let (url, recording) = record(fixture.server.addr()).await;
    let _waiter = wait(&url).await;
    eventually("a message is recorded", async || {
        fixture.server.query("NOTIFY hasp_waiter, 'other a'").unwrap();
        recording.lock().unwrap().get(1).is_some_and(|bytes| bytes.ends_with(b"other a\0"))
    })
    .await;
    let bytes = recording.lock().unwrap().clone();
    let tear = async |length| {
        let (listener, url) = listen().await;
        let (waiter, ()) = tokio::join!(wait(&url), play(&listener, &bytes[0], false));
        soon(play(&listener, &bytes[1][..length], true)).await;
        soon(listener.accept()).await.unwrap();
        assert!(!waiter.is_finished(), "after {length} bytes");
        waiter.cancel();
    };
    stream::iter(0..bytes[1].len()).for_each_concurrent(40, tear).await;
}
