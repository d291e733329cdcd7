//! How many round trips a program needs until it has its lock, and what a quick start still finds.

use std::mem;
use std::sync::{Arc, Mutex};

use lock_core::backend::{Backend, WakeUp};
use lock_core::{ErrorKind, Release, Result};
use lock_redis::{Connection, Reentrant, ReentrantOptions, Token, TokenOptions};
use lock_testkit::RedisServer;
use lock_testkit::fault::{Direction, Message, Proxy};
use lock_testkit::support::{acquire, fixed_claim};

use crate::fixture::{long_limit, millis, renewed};
use crate::permissions::server_for;

async fn token(url: &str, quick_start: bool) -> Result<Arc<dyn Backend>> {
    let options = long_limit().with_quick_start(quick_start);
    let connection = Connection::connect_with(url, options).await?;
    Ok(Arc::new(Token::from_connection(connection, TokenOptions::new()).await?))
}

async fn reentrant(url: &str) -> Result<Arc<dyn Backend>> {
    let options = long_limit().with_quick_start(true);
    let connection = Connection::connect_with(url, options).await?;
    Ok(Arc::new(Reentrant::from_connection(connection, ReentrantOptions::new()).await?))
}

#[tokio::test]
async fn a_quick_start_has_its_lock_after_three_round_trips() {
    let server = RedisServer::start().unwrap();
    let proxy = Proxy::start(server.addr()).unwrap();
    let trips = round_trips(&proxy);
    let url = server.url_at(proxy.addr());
    // The first complete start sends the script of the renewal twice, because the server does not have it.
    for (start, expected) in [("token", 3), ("reentrant", 3), ("complete", 11), ("complete", 10)] {
        let backend = match start {
            "reentrant" => reentrant(&url).await,
            start => token(&url, start == "token").await,
        };
        let backend = backend.unwrap();
        let grant = acquire(&*backend, &fixed_claim("a", millis(30_000))).await;
        let until_held = trips.lock().unwrap().clone();
        assert_eq!(until_held.len(), expected, "{start}: {until_held:?}");
        assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
        let trips = mem::take(&mut *trips.lock().unwrap());
        assert_eq!(trips.len(), expected + 1, "{start}: {trips:?}");
        let count = |command| trips.iter().flatten().filter(|sent| *sent == command).count();
        assert_eq!((count("SUBSCRIBE"), count("UNSUBSCRIBE")), (1, 1), "{start}: {trips:?}");
    }
}

/// The commands of each round trip. Requests that are sent without waiting for a reply in between share one.
fn round_trips(proxy: &Proxy) -> Arc<Mutex<Vec<Vec<String>>>> {
    // With this delay, requests that are sent together arrive before the first reply.
    proxy.set_delay(Direction::ToServer, millis(50));
    let trips = Arc::new(Mutex::new(Vec::<Vec<String>>::new()));
    let (seen, mut is_answered) = (Arc::clone(&trips), true);
    proxy.on_message(move |message| match message {
        Message::Request(arguments) => {
            let mut trips = seen.lock().unwrap();
            if mem::take(&mut is_answered) || trips.is_empty() {
                trips.push(Vec::new());
            }
            trips.last_mut().unwrap().push(String::from_utf8_lossy(&arguments[0]).into_owned());
        }
        Message::Reply { .. } => is_answered = true,
        Message::Push(_) | Message::Fault(_) => {}
    });
    trips
}

#[tokio::test]
async fn a_quick_start_finds_missing_permissions_for_the_channels_and_waiters_poll() {
    for missing in ["-subscribe", "-publish", "resetchannels"] {
        let (_server, url) = server_for(&format!("~* &* +@all {missing}"));
        for backend in [token(&url, true).await.unwrap(), reentrant(&url).await.unwrap()] {
            assert_eq!(backend.guarantees().wake_up, WakeUp::Poll, "{missing}");
            let (holders, waiters) = (renewed(&backend, millis(30_000)), renewed(&backend, millis(30_000)));
            let held = holders.lock("a").unwrap().acquire().await.unwrap();
            let waiting = tokio::spawn(async move { waiters.lock("a").unwrap().acquire().await });
            held.release().await.unwrap();
            waiting.await.unwrap().unwrap().release().await.unwrap();
        }
    }
    let (_server, url) = server_for("~* &* +@all");
    assert_eq!(token(&url, true).await.unwrap().guarantees().wake_up, WakeUp::Push);
}

#[tokio::test]
async fn after_a_quick_start_the_first_lock_names_the_missing_permission() {
    let (_server, url) = server_for("~* &* +@all -set");
    let backend = token(&url, true).await.unwrap();
    let error = backend.try_acquire(&fixed_claim("a", millis(30_000))).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Rejected);
    assert!(error.to_string().contains("SET on the key `hasp-fence:{hasp:a}`"), "{error}");
}
