//! Logins at a server that must get no request: a former master, or one in protected mode.

use std::time::Duration;

use lock_core::ErrorKind;
use lock_core::backend::Backend;
use lock_redis::{Connection, ConnectionOptions, Token, TokenOptions};
use lock_testkit::fault::{Proxy, Request, WrongAddress};
use lock_testkit::support::{fixed_claim, soon};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::time::sleep;

use crate::fixture::{Fixture, in_time, millis, token_at, without_lock_delay};
use crate::server::{bulk, responder};

const LIMIT: Duration = Duration::from_millis(600);

const TTL: Duration = Duration::from_secs(120);

fn options() -> ConnectionOptions {
    without_lock_delay().with_request_limit(LIMIT)
}

#[tokio::test]
async fn a_former_master_gets_no_request_over_a_connection_or_a_login_that_was_silent() {
    let naming = async |port: u16| {
        responder(&[("SENTINEL", &format!("*2\r\n{}{}", bulk("127.0.0.1"), bulk(&port.to_string())))]).await
    };
    let play = async |is_login: bool| {
        let (old, new) = (Fixture::new(), WrongAddress::closed().unwrap());
        let sentinel = Proxy::start(naming(old.proxy.addr().port()).await).unwrap();
        let sentinels = [format!("redis://{}", sentinel.addr())];
        let connection =
            in_time(async || Connection::connect_sentinel(&sentinels, "redis://master", options()).await).await;
        let backend = in_time(|| Token::from_connection(connection.clone(), TokenOptions::new())).await;
        let try_lock = async |name| backend.try_acquire(&fixed_claim(name, TTL)).await;
        let held = old.proxy.when(Request::command(if is_login { "ROLE" } else { "EVALSHA" })).every_time();
        let held = held.hold_request();
        if is_login {
            old.proxy.cut_connections();
        } else {
            old.proxy.refuse_connections();
        }
        for _ in 0..2 {
            try_lock("early").await.unwrap_err();
        }
        soon(held.seen()).await;
        sentinel.set_server(naming(new.addr().port()).await);
        // On an open connection, the sentinel would still name the former master.
        sentinel.cut_connections();
        let slow = sentinel.when(Request::command("SENTINEL")).every_time().hold_reply();
        // A login trusts an answer for one request timeout. Once the client asks again, it has read all old answers.
        soon(slow.seen()).await;
        sleep(LIMIT).await;
        // The watch of the sentinels never gets its answer, so the requests must find the new master themselves.
        sentinel.silence_connections();
        // The former master answers before the sentinel does.
        held.release();
        try_lock("late").await.unwrap_err();
        slow.release();
        for _ in 0..3 {
            sleep(millis(100)).await;
            try_lock("late").await.unwrap_err();
        }
    };
    tokio::join!(play(false), play(true));
}

/// Newer servers take every address of this machine for local, so the test says their words itself.
#[tokio::test]
async fn protected_mode_is_reported() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let refusing = async {
        let message =
            b"-DENIED Redis is running in protected mode because protected mode is enabled and no password\r\n";
        listener.accept().await.unwrap().0.write_all(message).await.unwrap();
    };
    let error = tokio::join!(token_at(&url), refusing).0.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Rejected, "{error}");
    assert!(error.to_string().contains("running in protected mode; it accepts only clients"), "{error}");
}
