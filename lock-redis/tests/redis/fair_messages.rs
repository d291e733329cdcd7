//! The messages of a fair lock: who else receives them, and what they mean to clients of 0.1.0.

use std::sync::Arc;

use futures_util::StreamExt;
use lock_core::backend::{Backend, Claim};
use lock_redis::lab::{self, Scripts};
use lock_redis::{Fair, FairOptions};
use lock_testkit::RedisServer;
use lock_testkit::support::{TEST_LIMIT, Waiter, acquire, renewed_claim, soon};

use crate::fixture::{millis, open};
use crate::permissions::server_for;

/// It publishes a grant with its token before it writes the lock.
pub(crate) const RELEASE_OF_0_1_0: &str =
    concat!(include_str!("fair_0_1_0/queue.lua"), include_str!("fair_0_1_0/release.lua"));

/// A client whose waiters ask again only after a message.
async fn fair(url: &str) -> Fair {
    let options = FairOptions::new().with_heartbeat(millis(600_000));
    Fair::from_connection(open(url, TEST_LIMIT).await, options).await.unwrap()
}

fn claim() -> Claim {
    renewed_claim("a", millis(600_000))
}

/// Adds a waiter whose claim, client and ticket are this number.
fn enqueue(server: &RedisServer, number: u8) {
    let entry = format!("1:push:{number:032x}:{number:016x}:600000");
    server.command::<()>(&["ZADD", "hasp-queue:{hasp:a}", &number.to_string(), &entry]).unwrap();
    server.command::<()>(&["ZADD", "hasp-alive:{hasp:a}", "1e15", &entry]).unwrap();
}

async fn subscriber(server: &RedisServer) -> redis::aio::PubSub {
    redis::Client::open(server.url()).unwrap().get_async_pubsub().await.unwrap()
}

#[tokio::test]
async fn closed_waiters_cost_nothing_while_a_pattern_is_subscribed() {
    for permission in ["+pubsub", "-pubsub"] {
        let (server, url) = server_for(&format!("~* resetchannels &hasp-granted:* +@all {permission}"));
        let fair = Arc::new(fair(&url).await);
        let mut observer = subscriber(&server).await;
        observer.psubscribe("*").await.unwrap();
        let held = acquire(&*fair, &claim()).await;
        (1..=3).for_each(|number| enqueue(&server, number));
        let waiter = Waiter::start(Arc::clone(&fair), claim()).await;
        fair.release(&held).await.unwrap();
        waiter.granted().await;
        assert_eq!(server.command::<Vec<redis::Value>>(&["ACL", "LOG"]).unwrap(), [], "{permission}");
    }
}

/// Such a waiter reads `<claim> <token> <ttl>`. It asks the server at once if the token is not a new one.
#[tokio::test]
async fn a_waiter_of_0_1_0_is_made_to_confirm_a_lock_that_is_written() {
    for permission in ["+zrem", "-zrem"] {
        let (server, url) = server_for("~* &* +@all");
        let fair = fair(&url).await;
        let held = acquire(&fair, &claim()).await;
        let mut waiter = subscriber(&server).await;
        waiter.subscribe(format!("hasp-granted:{:016x}", 1)).await.unwrap();
        enqueue(&server, 1);
        server.command::<()>(&["ACL", "SETUSER", "app", permission]).unwrap();
        fair.release(&held).await.unwrap();
        let message: String = soon(waiter.on_message().next()).await.unwrap().get_payload().unwrap();
        assert_eq!(message, format!("{:032x} 0 0", 1));
        assert_eq!(server.command::<String>(&["GET", "hasp:a"]).unwrap(), format!("{:032x}", 1));
    }
}

#[tokio::test]
async fn a_waiter_confirms_the_message_of_a_release_of_0_1_0() {
    // Without ZREM, the script fails between the message and the write.
    for permission in ["+zrem", "-zrem"] {
        let (server, url) = server_for("~* &* +@all");
        let old = lab::fair_with_scripts(fair(&url).await, Scripts { release: RELEASE_OF_0_1_0, ..lab::FAIR_SCRIPTS });
        let held = acquire(&old, &claim()).await;
        let waiter = Waiter::start(fair(&server.url()).await, claim()).await;
        server.command::<()>(&["ACL", "SETUSER", "app", permission]).unwrap();
        old.release(&held).await.unwrap();
        let granted = waiter.granted().await;
        assert!(granted.fencing_token > held.fencing_token);
        assert!(server.command::<i64>(&["PTTL", "hasp:a"]).unwrap() > 500_000, "{permission}");
    }
}
