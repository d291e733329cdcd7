//! A connect string in which one server belongs to another ensemble.

#![allow(clippy::unwrap_used, reason = "helpers of a test may panic")]

use std::sync::Arc;

use futures_util::future::join_all;
use lock_core::ErrorKind;
use lock_core::backend::{Backend, Renew};
use lock_testkit::fault::{Armed, Proxy, Request};
use lock_testkit::support::{acquire, acquire_with_retries, eventually, soon};
use lock_zookeeper::ZooKeeper;
use zookeeper_client::{Acls, CreateMode};

use crate::fixture::{Fixture, SHORT_TIMEOUT, builder, claim, connector, millis, nodes, open, patient};
use crate::old_server::OLD_SERVER;

/// The client library chooses a server at random. One of this many clients is all but certain to choose the wrong one.
const CLIENTS: usize = 16;

/// Three addresses of the shared server.
struct Addresses {
    fixture: Fixture,
    proxies: [Proxy; 3],
}

impl Addresses {
    async fn new() -> Self {
        let fixture = Fixture::new().await;
        let other = connector().connect(&OLD_SERVER.0.hosts()).await.unwrap();
        other.mkdir(&fixture.root, &CreateMode::Persistent.with_acls(Acls::anyone_all())).await.unwrap();
        Self { proxies: [(); 3].map(|()| Proxy::start_zookeeper(fixture.ensemble.addr(0)).unwrap()), fixture }
    }

    fn hosts(&self) -> String {
        self.proxies.each_ref().map(|proxy| proxy.addr().to_string()).join(",") + &self.fixture.root
    }

    fn misdirect_the_last(&self) {
        self.proxies[2].set_server(OLD_SERVER.0.addr(0));
    }

    /// Makes the session reconnect at the first address. The others refuse connections.
    async fn hold_reconnection(&self) -> Armed {
        self.proxies.iter().for_each(Proxy::refuse_connections);
        self.proxies.iter().for_each(Proxy::cut_connections);
        let reconnection = self.proxies[0].when(Request::command("connect")).hold_reply();
        self.proxies[0].accept_connections().unwrap();
        soon(reconnection.seen()).await;
        reconnection
    }

    async fn clients(&self) -> Vec<Arc<dyn Backend>> {
        let hosts = self.hosts();
        join_all((0..CLIENTS).map(|_| open(&hosts, patient()))).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_clients_use_the_ensemble_of_most_servers_and_leave_no_node() {
    let addresses = Addresses::new().await;
    addresses.misdirect_the_last();
    let clients = addresses.clients().await;
    assert!(nodes(&addresses.fixture.admin().await, "/").await.is_empty());
    let _held = acquire(&addresses.fixture.direct().await, &claim("a")).await;
    for client in clients {
        assert!(client.try_acquire(&claim("a")).await.unwrap().is_none(), "two holders");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_that_may_only_read_the_prefix_finds_the_ensemble_too() {
    let addresses = Addresses::new().await;
    addresses.misdirect_the_last();
    let _held = acquire(&addresses.fixture.direct().await, &claim("a")).await;
    addresses.fixture.admin().await.set_acl("/hasp", &Acls::anyone_read(), None).await.unwrap();
    for client in addresses.clients().await {
        assert!(client.try_acquire(&claim("a")).await.unwrap().is_none(), "two holders");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_that_disagree_without_a_majority_are_refused() {
    let addresses = Addresses::new().await;
    addresses.misdirect_the_last();
    addresses.proxies[0].refuse_connections();
    let error = ZooKeeper::connect_with(&addresses.hosts(), patient()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    let is_named = |proxy: &Proxy| error.to_string().contains(&proxy.addr().to_string());
    assert!(addresses.proxies[1..].iter().all(is_named) && error.to_string().contains("ensemble"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_server_suffices_but_one_that_answers_later_does_not_take_its_place() {
    let addresses = Addresses::new().await;
    addresses.misdirect_the_last();
    let [right, down, wrong] = &addresses.proxies;
    down.refuse_connections();
    wrong.refuse_connections();
    let client = open(&addresses.hosts(), patient()).await;
    let _held = acquire(&addresses.fixture.direct().await, &claim("a")).await;
    // The next claim needs a new session.
    client.close().await.unwrap();

    right.refuse_connections();
    wrong.accept_connections().unwrap();
    let error = client.try_acquire(&claim("a")).await.unwrap_err();
    assert!(error.kind() == ErrorKind::Unavailable && error.to_string().contains("another ensemble"), "{error}");

    wrong.refuse_connections();
    right.accept_connections().unwrap();
    assert!(client.try_acquire(&claim("a")).await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reconnection_to_another_ensemble_costs_no_lock() {
    let addresses = Addresses::new().await;
    let clients = addresses.clients().await;
    let grants = clients.iter().enumerate().map(async |(at, client)| acquire(client, &claim(&at.to_string())).await);
    let grants = join_all(grants).await;
    addresses.misdirect_the_last();
    addresses.proxies.iter().for_each(Proxy::cut_connections);
    for (client, grant) in clients.iter().zip(&grants) {
        eventually("the lock is renewed", async || {
            let renewal = client.renew(&[Renew::new(grant, grant.ttl)]).await.remove(0);
            renewal.inspect_err(|error| assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}")).is_ok()
        })
        .await;
        assert!(!grant.loss.as_ref().unwrap().is_fired());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_no_server_knows_is_lost() {
    let addresses = Addresses::new().await;
    let client = open(&addresses.hosts(), patient()).await;
    let grant = acquire(&client, &claim("a")).await;
    for proxy in &addresses.proxies {
        proxy.set_server(OLD_SERVER.0.addr(0));
    }
    addresses.proxies.iter().for_each(Proxy::cut_connections);
    soon(grant.loss.as_ref().unwrap().fired()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_restarted_standalone_grants_and_renews_nothing() {
    let ensemble = builder(3).config("syncLimit", "1000").start().unwrap();
    let leader = ensemble.leader().unwrap();
    let members = [1, 2, 0].map(|offset| (leader + offset) % 3);
    let proxies = members.map(|member| Proxy::start_zookeeper(ensemble.addr(member)).unwrap());
    let client = open(&proxies.each_ref().map(|proxy| proxy.addr().to_string()).join(","), patient()).await;
    let grant = acquire(&client, &claim("a")).await;
    for proxy in &proxies {
        proxy.refuse_connections();
        proxy.cut_connections();
    }
    // A server accepts only a client that has seen nothing newer than its own data.
    let admin = connector().connect(&ensemble.addr(members[0]).to_string()).await.unwrap();
    admin.sync("/").await.unwrap();
    drop(admin);
    ensemble.restart_standalone(members[0]).unwrap();
    let rival = open(&ensemble.addr(leader).to_string(), patient()).await;
    let _held = acquire(&rival, &claim("b")).await;

    let reconnection = proxies[0].when(Request::command("connect")).hold_reply();
    proxies[0].accept_connections().unwrap();
    soon(reconnection.seen()).await;
    proxies[1..].iter().for_each(|proxy| proxy.accept_connections().unwrap());
    reconnection.release();

    let (second, batch) = (claim("b"), [Renew::new(&grant, grant.ttl)]);
    let (tried, renewed) = tokio::join!(client.try_acquire(&second), client.renew(&batch));
    assert!(!matches!(tried, Ok(Some(_))), "two holders");
    assert!(renewed[0].is_err());
    soon(grant.loss.as_ref().unwrap().fired()).await;
    assert!(client.try_acquire(&claim("b")).await.unwrap().is_none(), "a new session uses the ensemble");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undecided_vote_is_repeated_and_requests_wait_for_it() {
    let addresses = Addresses::new().await;
    let client = open(&addresses.hosts(), patient()).await;
    let grant = acquire(&client, &claim("a")).await;
    let reconnection = addresses.hold_reconnection().await;
    let [right, down, wrong] = &addresses.proxies;
    addresses.misdirect_the_last();
    wrong.accept_connections().unwrap();
    let (markers, renewals) = (right.count("delete"), right.count("multi"));
    reconnection.release();

    let batch = [Renew::new(&grant, grant.ttl)];
    let (renewed, ()) = tokio::join!(client.renew(&batch), async {
        eventually("the servers have voted twice", async || right.count("delete") >= markers + 2).await;
        assert_eq!(right.count("multi"), renewals);
        down.accept_connections().unwrap();
    });
    assert!(renewed[0].is_ok(), "{renewed:?}");
    assert!(!grant.loss.as_ref().unwrap().is_fired());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_vote_that_no_host_answers_costs_no_lock() {
    let addresses = Addresses::new().await;
    let client = open(&addresses.hosts(), patient().with_request_limit(SHORT_TIMEOUT)).await;
    let grant = acquire_with_retries(&client, &claim("a")).await;
    let reconnection = addresses.hold_reconnection().await;
    // Two hosts refuse the connection, and one is silent.
    addresses.proxies[0].set_connect_delay(millis(600_000));
    reconnection.release();
    eventually("the lock is renewed", async || client.renew(&[Renew::new(&grant, grant.ttl)]).await[0].is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_may_take_longer_than_the_connection_timeout() {
    let addresses = Addresses::new().await;
    addresses.proxies.iter().for_each(|proxy| proxy.set_connect_delay(millis(1_100)));
    let options = patient().with_connector(connector().with_connection_timeout(millis(500)));
    let client = open(&addresses.hosts(), options.with_connect_limit(millis(20_000))).await;
    acquire(&client, &claim("a")).await;
}
