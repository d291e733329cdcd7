//! Single requests that get a 429. A real server cannot be made to refuse just one.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::backend::Backend;
use lock_core::{Effect, ErrorKind, Moment, Release};
use lock_testkit::support::{acquire, fixed_claim};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy, copy_bidirectional, sink};
use tokio::net::{TcpListener, TcpStream};

use crate::fixture::{LONG, Namespace, renew};

/// A proxy that takes one request on each connection. It has the requests to refuse, each with its `Retry-After`.
#[derive(Clone, Default)]
struct Throttle(Arc<Mutex<Vec<(String, u64)>>>);

impl Throttle {
    /// Returns its URL.
    async fn start(&self, namespace: &Namespace<'_>) -> String {
        let (listener, throttle) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), self.clone());
        let (url, server) =
            (format!("http://{}", listener.local_addr().unwrap()), namespace.cluster.servers()[0].plain_addr());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let (mut client, mut line, throttle) = (BufReader::new(client), String::new(), throttle.clone());
                tokio::spawn(async move {
                    client.read_line(&mut line).await?;
                    if let Some(seconds) = throttle.pause_for(&line) {
                        let fields = format!("Retry-After: {seconds}\r\nContent-Length: 0\r\nConnection: close");
                        client.write_all(format!("HTTP/1.1 429 Error\r\n{fields}\r\n\r\n").as_bytes()).await?;
                        return copy(&mut client, &mut sink()).await.map(drop);
                    }
                    let mut server = TcpStream::connect(server).await?;
                    server.write_all(format!("{line}Connection: close\r\n").as_bytes()).await?;
                    copy_bidirectional(&mut client, &mut server).await.map(drop)
                });
            }
        });
        url
    }

    /// Refuses the next request that begins like this.
    fn refuse(&self, start: &str, seconds: u64) {
        self.0.lock().unwrap().push((start.to_owned(), seconds));
    }

    fn pause_for(&self, line: &str) -> Option<u64> {
        let mut refusals = self.0.lock().unwrap();
        let found = refusals.iter().position(|(start, _)| line.starts_with(start))?;
        Some(refusals.remove(found).1)
    }
}

#[tokio::test]
async fn a_call_waits_out_one_short_429_but_a_renewal_does_not() {
    let (namespace, throttle, claim) = (Namespace::new(), Throttle::default(), fixed_claim("a", LONG));
    let (url, leases) = (throttle.start(&namespace).await, namespace.leases());
    let [read, write] = ["GET", "PUT"].map(|method| format!("{method} {leases}/a"));
    throttle.refuse(&format!("PUT {leases}/hasp.test"), 0);
    let backend = namespace.connect_with(namespace.options_at(&url, &namespace.admin())).await;
    throttle.refuse(&format!("GET {leases}?"), 0);
    backend.list("").await.unwrap();
    throttle.refuse("GET /version", 0);
    backend.diagnose().await.unwrap();

    throttle.refuse(&write, 1);
    let began = Moment::now();
    let grant = acquire(&backend, &claim).await;
    assert!(grant.sent_at.saturating_duration_since(began) >= Duration::from_secs(1));
    throttle.refuse(&read, 0);
    assert!(backend.inspect(&claim.key).await.unwrap().held);

    throttle.refuse(&write, 0);
    assert_eq!(renew(&backend, &grant).await.unwrap_err().kind(), ErrorKind::Unavailable);
    for pauses in [&[0, 0][..], &[LONG.as_secs()]] {
        for seconds in pauses {
            throttle.refuse(&read, *seconds);
        }
        let error = backend.force_release(&claim.key).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None));
    }
    throttle.refuse(&format!("DELETE {leases}/a"), 0);
    assert_eq!(backend.force_release(&claim.key).await.unwrap(), Release::Released);
    assert_eq!(*throttle.0.lock().unwrap(), []);
}
