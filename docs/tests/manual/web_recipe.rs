//! Runs the recipe for a web service, with a client that disconnects.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use lock_memory::Memory;
use lock_testkit::support::{TEST_LIMIT, soon};
use tokio::sync::{Notify, oneshot};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::repository::read;

include!("web_recipe/service.rs");

static BEGUN: Notify = Notify::const_new();
static MAY_END: Notify = Notify::const_new();
static ENDED: Notify = Notify::const_new();

async fn charge(_order: u64) {
    BEGUN.notify_one();
    MAY_END.notified().await;
    ENDED.notify_one();
}

#[tokio::test]
async fn a_payment_ends_although_its_client_disconnects_and_the_service_stops() {
    assert!(read("docs/recipes.md").contains(include_str!("web_recipe/service.rs")), "the page has another recipe");
    let (listener, (stop, stopped)) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), oneshot::channel());
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let sigterm = async { stopped.await.unwrap() };
    let mut service = tokio::spawn(async { serve(listener, Locks::new(Memory::new()), sigterm).await.unwrap() });
    client.write_all(b"POST /orders/42/pay HTTP/1.1\r\nHost: shop\r\n\r\n").unwrap();
    soon(BEGUN.notified()).await;

    client.shutdown(Shutdown::Write).unwrap();
    client.set_read_timeout(Some(TEST_LIMIT)).unwrap();
    assert_eq!(spawn_blocking(move || client.read(&mut [0]).unwrap()).await.unwrap(), 0, "the service hangs up");
    stop.send(()).unwrap();
    timeout(Duration::from_millis(200), &mut service).await.expect_err("the service waits for the payment");
    MAY_END.notify_one();
    soon(ENDED.notified()).await;
    soon(service).await.unwrap();
}
