//! The test of each rule.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{FutureExt, TryFutureExt};
use lock_core::backend::{Backend, Grant, Renew, Stop};
use lock_core::{Effect, ErrorKind, Release, Result};
use lock_testkit::fault::{Direction, Proxy, Request, WrongAddress};
use lock_testkit::support::{TEST_LIMIT, acquire, acquire_with_retries, renewed_claim, soon};
use tokio::time::sleep;

use crate::client::{Client, HOST, LONG, PASSWORD, Timeouts, after_outages, assert_explained, assert_outage, runtime};

const SHORT: Duration = Duration::from_millis(400);

/// A request may time out by chance, but a login does not.
const SHORT_REQUESTS: Timeouts = Timeouts { request: Some(SHORT), connect: LONG };
const ALL_SHORT: Timeouts = Timeouts { request: Some(SHORT), connect: SHORT.saturating_mul(3) };
const DEFAULT_REQUESTS: Timeouts = Timeouts { request: None, connect: TEST_LIMIT };
/// Nothing fails because the machine is slow.
const PATIENT: Timeouts = Timeouts { request: Some(TEST_LIMIT), connect: TEST_LIMIT };

pub(crate) async fn start(client: &Client) {
    for fault in [Proxy::black_hole, Proxy::refuse_connections] {
        client.each_proxy(fault);
        let error = soon(client.try_connect(ALL_SHORT)).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");
        assert_explained(&error, HOST);
    }
}

pub(crate) async fn slow_login(client: &Client) {
    let backend = client.connect(SHORT_REQUESTS).await;
    let held = client.acquire(&*backend, "held").await;
    client.each_proxy(|proxy| proxy.set_connect_delay(SHORT * 3 / 2));
    client.each_proxy(Proxy::cut_connections);
    let (newcomer, ()) = tokio::join!(client.connect(SHORT_REQUESTS), until_renewed(&*backend, &held));
    tokio::join!(client.acquire(&*backend, "next"), client.acquire(&*newcomer, "first"));
}

pub(crate) async fn silence(client: &Client) {
    let backend = client.connect(ALL_SHORT).await;
    let held = client.acquire(&*backend, "held").await;
    assert_each_call_fails(client, &*backend, Proxy::black_hole).await;
    client.each_proxy(Proxy::silence_connections);
    client.each_proxy(Proxy::heal);
    until_renewed(&*backend, &held).await;
}

pub(crate) async fn recovery(client: &Client) {
    let backend = client.connect(DEFAULT_REQUESTS).await;
    let held = client.acquire(&*backend, "held").await;
    until_renewed(&*backend, &held).await;
    client.each_proxy(Proxy::refuse_connections);
    client.each_proxy(Proxy::black_hole);
    for _ in 0..3 {
        assert_outage(&renew(&*backend, &held).await.unwrap_err());
    }
    client.each_proxy(Proxy::heal);
    until_renewed(&*backend, &held).await;
    // The late reply to an earlier renewal may have counted instead.
    after_outages("a new request is answered", async || backend.inspect(&held.claim.key).await).await;
}

pub(crate) async fn late_replies(client: &Client) {
    let backend = client.connect(DEFAULT_REQUESTS).await;
    let held = client.acquire(&*backend, "held").await;
    until_renewed(&*backend, &held).await;
    let delay = backend.guarantees().request_limit + Duration::from_millis(100);
    client.each_proxy(|proxy| proxy.set_connect_delay(LONG));
    client.each_proxy(|proxy| proxy.set_delay(Direction::ToClient, delay));
    until_renewed(&*backend, &held).await;
}

pub(crate) async fn outage(client: &Client) {
    let backend = client.connect(ALL_SHORT).await;
    let held = client.acquire(&*backend, "held").await;
    assert_each_call_fails(client, &*backend, |proxy| {
        proxy.refuse_connections();
        proxy.cut_connections();
    })
    .await;
    client.each_proxy(|proxy| proxy.accept_connections().unwrap());
    until_renewed(&*backend, &held).await;
}

/// The open connections stay with a server that refuses each request for a lock. New connections reach one that works.
pub(crate) async fn refusal(client: &Client) {
    let refusing = Vec::from_iter(client.proxies.iter().map(|proxy| client.store.proxy(proxy.server()).unwrap()));
    for (proxy, refusing) in client.proxies.iter().zip(&refusing) {
        proxy.set_server(refusing.addr());
    }
    // A request that times out would lead to a new connection, too.
    let backend = client.connect(if client.store.is_slow_to_leave() { SHORT_REQUESTS } else { PATIENT }).await;
    client.acquire(&*backend, "before").await;
    let claim = renewed_claim(&client.key("after"), LONG);
    after_outages("the lock's server is connected", async || backend.inspect(&claim.key).await).await;
    let of_lock = Request::any().with_part(claim.key.as_str());
    let refusals = Vec::from_iter(refusing.iter().map(|proxy| proxy.when(of_lock.clone()).every_time().fail()));
    for (proxy, refusing) in client.proxies.iter().zip(&refusing) {
        proxy.set_server(refusing.server());
    }
    acquire_with_retries(&*backend, &claim).await;
    assert!(client.store.is_slow_to_leave() || refusals.iter().any(|refusal| refusal.times_seen() > 0));
}

pub(crate) async fn new_secrets(client: &Client) {
    let backend = client.connect(PATIENT).await;
    let held = client.acquire(&*backend, "held").await;
    let new = format!("{PASSWORD}-new");
    client.store.set_password(&client.user, &new).await;
    client.each_proxy(Proxy::cut_connections);
    for _ in 0..3 {
        client.assert_explained_outage(&renew(&*backend, &held).await.unwrap_err());
    }
    let error = client.try_connect(PATIENT).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
    assert!(error.to_string().contains("check user and password"), "{error}");
    assert_explained(&error, HOST);

    client.file.replace(client.file.current().with_password(new));
    until_renewed(&*backend, &held).await;
    assert!(!format!("{backend:?}").contains(PASSWORD), "{backend:?}");
}

/// The server has moved, and its name leads to the old host for a while. The connect timeout outlasts the test.
pub(crate) async fn new_address(client: &Client) {
    let backend = client.connect(SHORT_REQUESTS).await;
    let held = client.acquire(&*backend, "held").await;
    let old_host = WrongAddress::silent().unwrap();
    client.each_proxy(|proxy| proxy.set_server(old_host.addr()));
    client.each_proxy(Proxy::cut_connections);
    for _ in 0..2 {
        assert_outage(&soon(renew(&*backend, &held)).await.unwrap_err());
    }
    for (proxy, server) in client.proxies.iter().zip(client.store.servers()) {
        proxy.set_server(server);
    }
    until_renewed(&*backend, &held).await;
}

pub(crate) async fn idle(client: &Client) {
    let backend = client.connect(PATIENT).await;
    let _released = backend.release(&client.acquire(&*backend, "before").await).await.unwrap();
    client.each_proxy(Proxy::cut_connections);
    // In each turn of the runtime, its tasks read their sockets. So the number of turns counts here, not their length.
    for _ in 0..20 {
        sleep(Duration::from_millis(5)).await;
    }
    acquire(&*backend, &renewed_claim(&client.key("after"), LONG)).await;
}

pub(crate) fn ended_runtime(client: &Client) {
    let first = runtime();
    let backend = first.block_on(client.connect(PATIENT));
    let held = first.block_on(client.acquire(&*backend, "held"));
    drop(first);
    runtime().block_on(renew(&*backend, &held)).unwrap();
    assert_eq!(runtime().block_on(backend.release(&held)).unwrap(), Release::Released);
}

pub(crate) fn stalled_runtime(client: &Client) {
    let stalled = runtime();
    let backend = stalled.block_on(client.connect(SHORT_REQUESTS));
    stalled.block_on(client.acquire(&*backend, "first"));
    runtime().block_on(client.acquire(&*backend, "second"));
}

async fn renew(backend: &dyn Backend, held: &Grant) -> Result<()> {
    backend.renew(&[Renew::new(held, held.ttl)]).await.remove(0).map(drop)
}

async fn until_renewed(backend: &dyn Backend, held: &Grant) {
    after_outages("the lock is renewed", async || renew(backend, held).await).await;
}

async fn assert_each_call_fails(client: &Client, backend: &dyn Backend, fault: fn(&Proxy)) {
    let grant = client.acquire(backend, "disturbed").await;
    let claim = renewed_claim(&client.key("wanted"), LONG);
    let stop = Stop::new();
    client.each_proxy(fault);
    let calls = [
        backend.try_acquire(&claim).map_ok(drop).boxed(),
        backend.acquire(&claim, &stop).map_ok(drop).boxed(),
        renew(backend, &grant).boxed(),
        backend.inspect(&claim.key).map_ok(drop).boxed(),
        backend.list("").map_ok(drop).boxed(),
        backend.force_release(&claim.key).map_ok(drop).boxed(),
        backend.release(&grant).map_ok(drop).boxed(),
        backend.abandon(&claim).map_ok(drop).boxed(),
    ];
    for answer in soon(join_all(calls)).await {
        client.assert_explained_outage(&answer.unwrap_err());
    }
}
