//! Faults of the proxy in front of a real etcd. A fault affects one of many calls on a connection.

use std::time::Duration;

use etcd_client::{Client, Compare, CompareOp, PutOptions, Txn, TxnOp, WatchStream};
use lock_testkit::EtcdCluster;
use lock_testkit::fault::{Armed, Direction, Proxy, Request, Segments};
use lock_testkit::support::{eventually, soon};
use lock_testkit::tier::quick_or_full;

/// Longer than a message needs to arrive if it is not held.
const A_WHILE: Duration = Duration::from_millis(200);

struct Fixture {
    etcd: EtcdCluster,
    proxy: Proxy,
}

impl Fixture {
    fn start() -> Self {
        let etcd = EtcdCluster::builder().quick().start().unwrap();
        let proxy = Proxy::start_etcd(etcd.member(0).addr()).unwrap();
        Self { etcd, proxy }
    }

    /// A client whose one connection goes through the proxy.
    async fn client(&self) -> Client {
        Client::connect([format!("http://{}", self.proxy.addr())], None).await.unwrap()
    }

    /// A client that connects to etcd directly.
    async fn direct(&self) -> Client {
        Client::connect(self.etcd.urls(), None).await.unwrap()
    }
}

/// The transaction of a lock: puts the key if it does not exist.
fn take(key: &str, lease: i64) -> Txn {
    let free = Compare::version(key, CompareOp::Equal, 0);
    let put = TxnOp::put(key, "owner", Some(PutOptions::new().with_lease(lease)));
    Txn::new().when([free]).and_then([put])
}

async fn holds(client: &mut Client, key: &str) -> bool {
    client.get(key, None).await.unwrap().count() == 1
}

async fn seen(armed: &Armed) {
    soon(armed.seen()).await;
}

async fn event(watch: &mut WatchStream) -> Vec<u8> {
    let response = soon(watch.message()).await.unwrap().unwrap();
    response.events()[0].kv().unwrap().key().to_vec()
}

#[tokio::test]
async fn one_call_is_held_by_its_key_and_the_others_on_its_connection_go_on() {
    let fixture = Fixture::start();
    let mut client = fixture.client().await;
    let lease = client.lease_grant(60, None).await.unwrap().id();
    let (mut keeper, mut kept) = client.lease_keep_alive(lease).await.unwrap();

    let held = fixture.proxy.when(Request::command("Txn").with_argument("lock/a")).hold_request();
    let mut other = client.clone();
    let first = tokio::spawn(async move { other.txn(take("lock/a", lease)).await });
    seen(&held).await;
    // The first key is a prefix of this one.
    assert!(soon(client.txn(take("lock/ab", lease))).await.unwrap().succeeded());
    for _ in 0..3 {
        soon(keeper.keep_alive()).await.unwrap();
        assert_eq!(soon(kept.message()).await.unwrap().unwrap().id(), lease);
    }
    assert!(!holds(&mut client, "lock/a").await);
    assert!(!first.is_finished());

    held.release();
    assert!(soon(first).await.unwrap().unwrap().succeeded());
    assert!(holds(&mut client, "lock/a").await);
    assert_eq!(fixture.proxy.connections(), 1);
    let count = |command| fixture.proxy.count(command);
    assert_eq!((count("Txn"), count("LeaseGrant"), count("LeaseKeepAlive"), count("Range")), (2, 1, 4, 2));
}

#[tokio::test]
async fn a_held_reply_comes_late_but_its_call_was_applied() {
    let fixture = Fixture::start();
    let mut client = fixture.client().await;
    let held = fixture.proxy.when(Request::command("Txn").with_argument("a")).hold_reply();
    let mut other = client.clone();
    let first = tokio::spawn(async move { other.txn(take("a", 0)).await });
    seen(&held).await;
    assert!(holds(&mut client, "a").await, "the other calls are forwarded");
    assert!(!first.is_finished());
    held.release();
    assert!(soon(first).await.unwrap().unwrap().succeeded());
}

#[tokio::test]
async fn a_lost_reply_cuts_the_connection_but_its_call_was_applied() {
    let fixture = Fixture::start();
    let mut client = fixture.client().await;
    let lost = fixture.proxy.when(Request::command("Txn").with_argument("a")).lose_reply();
    soon(client.txn(take("a", 0))).await.unwrap_err();
    assert_eq!(lost.times_seen(), 1);
    assert!(holds(&mut fixture.direct().await, "a").await);
    // The client connects again by itself.
    assert!(!soon(client.txn(take("a", 0))).await.unwrap().succeeded());
    assert_eq!(fixture.proxy.connections(), 2);
}

#[tokio::test]
async fn the_status_of_a_refused_call_is_its_reply() {
    let fixture = Fixture::start();
    let mut client = fixture.client().await;
    let held = fixture.proxy.when(Request::command("LeaseRevoke")).hold_reply();
    let mut other = client.clone();
    let revoke = tokio::spawn(async move { other.lease_revoke(4_711).await });
    seen(&held).await;
    assert!(!holds(&mut client, "a").await);
    assert!(!revoke.is_finished());
    held.release();
    let error = soon(revoke).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("lease not found"), "{error}");
}

#[tokio::test]
async fn a_cut_call_is_not_applied() {
    let fixture = Fixture::start();
    let mut client = fixture.client().await;
    let cut = fixture.proxy.when(Request::command("Put").with_argument("a")).every_time().cut();
    for times in 1..=2 {
        soon(client.put("a", "1", None)).await.unwrap_err();
        assert_eq!(cut.times_seen(), times);
    }
    assert!(!holds(&mut client, "a").await);
    cut.release();
    soon(client.put("a", "1", None)).await.unwrap();
}

#[tokio::test]
async fn a_held_call_is_applied_although_its_client_has_cancelled_it_or_disconnected() {
    let fixture = Fixture::start();
    let (mut client, mut direct) = (fixture.client().await, fixture.direct().await);
    for (key, is_disconnected) in [("cancelled", false), ("disconnected", true)] {
        for round in 0..quick_or_full(3, 10) {
            let key = format!("{key} {round}");
            let mut client = if is_disconnected { fixture.client().await } else { client.clone() };
            let held = fixture.proxy.when(Request::command("Put").with_argument(&key)).hold_request();
            let put = key.clone();
            let call = tokio::spawn(async move { client.put(put, "1", None).await });
            seen(&held).await;
            call.abort();
            assert!(call.await.unwrap_err().is_cancelled());
            tokio::time::sleep(Duration::from_millis(20)).await;
            assert!(!holds(&mut direct, &key).await);
            held.release();
            eventually("the call is applied", async || holds(&mut direct, &key).await).await;
        }
    }
    assert!(soon(client.put("a", "1", None)).await.is_ok(), "the connection is still open");
}

#[tokio::test]
async fn a_held_call_is_applied_although_it_is_cancelled_after_its_release() {
    let fixture = Fixture::start();
    let (client, mut direct) = (fixture.client().await, fixture.direct().await);
    for round in 0..10 {
        let key = format!("key {round}");
        let held = fixture.proxy.when(Request::command("Put").with_argument(&key)).hold_request();
        let (mut client, put) = (client.clone(), key.clone());
        let call = tokio::spawn(async move { client.put(put, "1", None).await });
        seen(&held).await;
        // The server would read the call and its cancellation together.
        fixture.etcd.member(0).stop().unwrap();
        held.release();
        tokio::time::sleep(Duration::from_millis(20)).await;
        call.abort();
        tokio::time::sleep(Duration::from_millis(20)).await;
        fixture.etcd.member(0).cont().unwrap();
        eventually("the call is applied", async || holds(&mut direct, &key).await).await;
    }
}

#[tokio::test]
async fn an_event_of_a_watch_is_a_push_that_can_be_held_discarded_and_lost() {
    let fixture = Fixture::start();
    let mut client = fixture.client().await;
    let mut watch = client.watch("a", None).await.unwrap();
    assert!(soon(watch.message()).await.unwrap().unwrap().created());
    client.put("a", "1", None).await.unwrap();
    assert_eq!(event(&mut watch).await, b"a");

    let held = fixture.proxy.when_pushed(Request::command("Watch").with_argument("a")).hold();
    client.put("a", "2", None).await.unwrap();
    seen(&held).await;
    client.put("a", "3", None).await.unwrap();
    assert!(tokio::time::timeout(A_WHILE, watch.message()).await.is_err());
    held.release();
    assert_eq!([event(&mut watch).await, event(&mut watch).await], [b"a", b"a"]);

    let discarded = fixture.proxy.when_pushed(Request::any()).discard();
    client.put("a", "4", None).await.unwrap();
    seen(&discarded).await;
    client.put("a", "5", None).await.unwrap();
    let after = soon(watch.message()).await.unwrap().unwrap();
    assert_eq!(after.events()[0].kv().unwrap().value(), b"5");

    let lost = fixture.proxy.when_pushed(Request::any()).lose();
    client.put("a", "6", None).await.ok();
    seen(&lost).await;
    assert!(soon(watch.message()).await.is_err(), "its connection is cut");
}

#[tokio::test]
async fn a_stream_takes_many_requests_and_each_can_be_held() {
    let fixture = Fixture::start();
    let mut client = fixture.client().await;
    let lease = client.lease_grant(60, None).await.unwrap().id();
    let (mut keeper, mut kept) = client.lease_keep_alive(lease).await.unwrap();
    for _ in 0..2 {
        let held = fixture.proxy.when(Request::command("LeaseKeepAlive")).hold_request();
        keeper.keep_alive().await.unwrap();
        seen(&held).await;
        assert!(tokio::time::timeout(A_WHILE, kept.message()).await.is_err());
        held.release();
        soon(kept.message()).await.unwrap().unwrap();

        let held = fixture.proxy.when(Request::command("LeaseKeepAlive")).hold_reply();
        keeper.keep_alive().await.unwrap();
        seen(&held).await;
        assert!(tokio::time::timeout(A_WHILE, kept.message()).await.is_err());
        held.release();
        soon(kept.message()).await.unwrap().unwrap();
    }

    // The watch was requested, but the client has no confirmation yet.
    let held = fixture.proxy.when(Request::command("Watch").with_argument("b")).hold_reply();
    let mut watch = client.watch("b", None).await.unwrap();
    seen(&held).await;
    client.put("b", "1", None).await.unwrap();
    assert!(tokio::time::timeout(A_WHILE, watch.message()).await.is_err());
    held.release();
    assert!(soon(watch.message()).await.unwrap().unwrap().created());
    assert_eq!(event(&mut watch).await, b"b");
}

#[tokio::test]
async fn locks_work_through_the_proxy_also_with_small_segments() {
    const CONTENDERS: usize = 4;

    let rounds = quick_or_full(5, 50);
    let fixture = Fixture::start();
    for direction in [Direction::ToServer, Direction::ToClient] {
        fixture.proxy.set_segments(direction, Some(Segments::of(5)));
    }
    let client = fixture.client().await;
    let contenders: Vec<_> = (0..CONTENDERS)
        .map(|_| {
            let mut client = client.clone();
            tokio::spawn(async move {
                let lease = client.lease_grant(60, None).await.unwrap().id();
                let (mut keeper, mut kept) = client.lease_keep_alive(lease).await.unwrap();
                for _ in 0..rounds {
                    loop {
                        let mut watch = client.watch("lock", None).await.unwrap();
                        assert!(watch.message().await.unwrap().unwrap().created());
                        if client.txn(take("lock", lease)).await.unwrap().succeeded() {
                            break;
                        }
                        watch.message().await.unwrap().unwrap();
                    }
                    keeper.keep_alive().await.unwrap();
                    assert!(kept.message().await.unwrap().unwrap().ttl() > 0);
                    assert_eq!(client.delete("lock", None).await.unwrap().deleted(), 1);
                }
                client.lease_revoke(lease).await.unwrap();
            })
        })
        .collect();
    for contender in contenders {
        soon(contender).await.unwrap();
    }
    assert_eq!(fixture.proxy.connections(), 1);
    let deletes = u64::try_from(CONTENDERS * rounds).unwrap();
    assert_eq!(fixture.proxy.count("DeleteRange"), deletes);
    assert_eq!(fixture.proxy.count("Watch"), fixture.proxy.count("Txn"));
}

#[tokio::test]
async fn large_values_are_forwarded_completely_in_both_directions() {
    let fixture = Fixture::start();
    let mut client = fixture.client().await;
    let value: Vec<u8> = (0..1_000_000_u32).map(|n| n.to_le_bytes()[0]).collect();
    soon(client.put("large", value.clone(), None)).await.unwrap();
    let answer = soon(client.get("large", None)).await.unwrap();
    assert!(answer.kvs()[0].value() == value);
    let longest = fixture.proxy.recent().into_iter().flatten().map(|argument| argument.len()).max();
    assert!(longest > Some(value.len()), "the tap has the whole message");
}

#[tokio::test]
async fn the_faults_of_whole_connections_work_too() {
    let fixture = Fixture::start();
    let mut client = fixture.client().await;
    client.put("a", "1", None).await.unwrap();

    fixture.proxy.black_hole();
    let mut other = client.clone();
    let put = tokio::spawn(async move { other.put("a", "2", None).await });
    tokio::time::sleep(A_WHILE).await;
    assert!(!put.is_finished());
    fixture.proxy.heal();
    soon(put).await.unwrap().unwrap();

    fixture.proxy.set_delay(Direction::ToClient, A_WHILE);
    let sent = lock_core::Moment::now();
    soon(client.put("a", "3", None)).await.unwrap();
    assert!(lock_core::Moment::now().saturating_duration_since(sent) >= A_WHILE);
    fixture.proxy.set_delay(Direction::ToClient, Duration::ZERO);

    let held = fixture.proxy.when(Request::command("Put")).hold_request();
    let mut other = client.clone();
    let put = tokio::spawn(async move { other.put("a", "4", None).await });
    seen(&held).await;
    fixture.proxy.refuse_connections();
    fixture.proxy.cut_connections();
    soon(put).await.unwrap().unwrap_err();
    soon(client.put("a", "5", None)).await.unwrap_err();
    fixture.proxy.accept_connections().unwrap();
    soon(client.put("a", "6", None)).await.unwrap();
    assert_eq!(client.get("a", None).await.unwrap().kvs()[0].value(), b"6");
}
