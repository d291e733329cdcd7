//! Endpoints that lead to another cluster: while a client runs, when it starts, and after a restore.

use std::sync::LazyLock;
use std::time::Duration;

use etcd_client::{Client, ConnectOptions, Permission};
use futures_util::FutureExt;
use lock_core::backend::Backend;
use lock_core::{Effect, Error, ErrorKind, Moment, Release, Result};
use lock_etcd::Etcd;
use lock_testkit::fault::{Direction, Proxy, Request, WrongAddress};
use lock_testkit::support::{acquire, eventually, fixed_claim, renewed_claim, soon};
use lock_testkit::{EtcdCluster, EtcdSnapshot, TempFolder};
use tokio::runtime::{Builder, Runtime};

use crate::fixture::{SHORT_TIMEOUT, admin, builder, etcd, keys, one, patient, proxy, renew, revoke, secs, url};

/// Each call is the first one of its client to reach the other cluster.
#[tokio::test]
async fn no_answer_of_another_cluster_counts() {
    let (ours, other) = (one(), one());
    let (expected, found) = (id(&ours).await, id(&other).await);
    let holder = etcd(&ours).await;
    let held = acquire(&holder, &renewed_claim("held", secs(600))).await;
    for call in ["read", "lease grant", "transaction", "transaction with a lease", "keep-alive"] {
        let proxy = proxy(&ours);
        let etcd = Etcd::connect_with([url(&proxy)], patient()).await.unwrap();
        park_watch(&etcd);
        redirect(&proxy, &other);
        let error = refusal("another cluster", async || match call {
            "read" => etcd.inspect(&held.claim.key).await.map(drop),
            "lease grant" => etcd.try_acquire(&renewed_claim("held", secs(600))).await.map(drop),
            "transaction" => etcd.release(&held).await.map(drop),
            "transaction with a lease" => etcd.abandon(&fixed_claim("held", secs(600))).await.map(drop),
            _ => renew(&etcd, &held).await.map(drop),
        })
        .await;
        let message = format!("{} leads to another cluster (id {found:x}, expected {expected:x})", proxy.addr());
        assert!(error.to_string().contains(&message), "{call}: {error}");
        assert_eq!(error.effect(), Effect::None, "{call}");

        // The repair leaves the connections to the other cluster open, as a change in DNS does.
        proxy.set_server(ours.member(0).addr());
        renew(&etcd, &held).await.unwrap();
    }
    assert_eq!(keys(&admin(&other).await, "hasp/").await, []);
}

/// With users, the empty cluster refuses the login and so never names its id.
#[tokio::test]
async fn a_holder_continues_with_the_right_endpoints() {
    let (ours, other) = (one(), one());
    for has_users in [false, true] {
        let options = if has_users { patient().with_client(enable_users(&ours).await) } else { patient() };
        // The empty cluster does not answer a request with a token of ours, so the timeout must end it.
        let options = options.with_request_limit(SHORT_TIMEOUT);
        let proxies = [proxy(&ours), proxy(&ours)];
        let etcd = Etcd::connect_with(proxies.iter().map(url), options).await.unwrap();
        let held = acquire(&etcd, &renewed_claim("a", secs(600))).await;
        let message = if has_users { "has authentication turned off" } else { "another cluster" };
        for (wrong, right) in [(&proxies[0], &proxies[1]), (&proxies[1], &proxies[0])] {
            // The client cannot avoid the wrong endpoint while the right one is down.
            right.refuse_connections();
            redirect(right, &ours);
            redirect(wrong, &other);
            refusal(message, async || renew(&etcd, &held).await.map(drop)).await;
            right.accept_connections().unwrap();
            eventually("the lock is renewed", async || renew(&etcd, &held).await.is_ok()).await;
            assert!(etcd.try_acquire(&fixed_claim("a", secs(600))).await.unwrap().is_none());
        }
        assert_eq!(etcd.release(&held).await.unwrap(), Release::Released);
    }
    // Without a login, only the wrong cluster answers.
    let error = Etcd::connect_with([ours.urls(), other.urls()].concat(), patient()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Rejected, "{error}");
}

/// The watch on the leases starts in the other cluster, and the read that follows it goes to ours.
#[tokio::test]
async fn a_watch_leaves_another_cluster() {
    let (ours, other) = (one(), one());
    let proxy = proxy(&ours);
    // Unlike our own connections, that of a provided client is not replaced, so only the check ends its watch.
    let mut client = Client::connect([url(&proxy)], None).await.unwrap();
    let etcd = Etcd::from_client(client.clone(), patient()).await.unwrap();
    let held = acquire(&etcd, &renewed_claim("a", secs(600))).await;
    eventually("the session is watched", async || proxy.count("Range") == 2).await;
    let (marker, lease) = keys(&admin(&ours).await, "hasp/%leases/").await.remove(0);
    let watch = proxy.when(Request::command("Watch")).hold_request();
    redirect(&proxy, &other);
    soon(watch.seen()).await;
    client.remove_endpoint(url(&proxy)).await.unwrap();
    client.add_endpoint(ours.member(0).url()).await.unwrap();
    client.get(marker, None).await.unwrap();
    watch.release();

    let watches = || ours.member(0).metric("etcd_debugging_mvcc_watcher_total").unwrap();
    eventually("the watch is back in our cluster", async || watches() > 0.0).await;
    assert!(!held.loss.as_ref().unwrap().is_fired());
    revoke(&admin(&ours).await, lease).await;
    soon(held.loss.as_ref().unwrap().fired()).await;
}

#[tokio::test]
async fn a_new_client_follows_the_majority_of_its_endpoints() {
    let (ours, other) = (one(), one());
    let holder = etcd(&ours).await;
    let held = acquire(&holder, &renewed_claim("a", secs(600))).await;
    let slow = [proxy(&ours), proxy(&ours)];
    for proxy in &slow {
        proxy.set_delay(Direction::ToClient, Duration::from_millis(50));
    }
    let (closed, silent) = (WrongAddress::closed().unwrap(), WrongAddress::silent().unwrap());
    let [first, second] = slow.each_ref().map(url);
    let [wrong, closed, silent] = [other.member(0).url(), format!("http://{closed}"), format!("http://{silent}")];
    let named = patient().with_cluster_id(id(&ours).await);
    for (urls, options) in [
        ([&wrong, &first, &second], patient()),
        // A majority does not wait for the timeout.
        ([&silent, &first, &second], patient().with_request_limit(secs(3_600))),
        ([&closed, &closed, &first], patient()),
        ([&wrong, &wrong, &first], named.clone()),
    ] {
        let etcd = soon(Etcd::connect_with(urls, options)).await.unwrap();
        assert!(etcd.inspect(&held.claim.key).await.unwrap().held, "{urls:?}");
    }

    let error = Etcd::connect_with([&wrong, &first, &closed], patient()).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");
    for (addr, cluster) in [(other.member(0).addr(), &other), (slow[0].addr(), &ours)] {
        let message = format!("{addr} has id {:x}", id(cluster).await);
        assert!(error.to_string().contains(&message), "{error}");
    }
    Etcd::connect_with([&wrong, &closed], named).await.expect_err("only the wrong cluster answers");
}

#[tokio::test]
async fn a_member_without_a_leader_has_a_vote() {
    let (ours, other) = (builder().members(2).start().unwrap(), one());
    ours.member(1).kill().unwrap();
    eventually("there is no leader", async || ours.member(0).metric("etcd_server_has_leader").unwrap() < 1.0).await;
    let error = Etcd::connect_with([ours.urls(), other.urls()].concat(), patient()).await.unwrap_err();
    assert!(error.to_string().contains("lead to different clusters"), "{error}");
}

#[tokio::test]
async fn a_restored_cluster_is_refused_even_if_it_has_the_same_id() {
    let (original, directory) = (one(), TempFolder::new("hasp-restore-").unwrap());
    let proxy = proxy(&original);
    let old = Etcd::connect_with([url(&proxy)], patient()).await.unwrap();
    let held = acquire(&old, &renewed_claim("a", secs(600))).await;
    let snapshot = EtcdSnapshot::save(original.member(0), &directory.path().join("snapshot")).unwrap();
    let restore = |name| snapshot.restore(&directory.path().join(name)).unwrap();
    let restored = restore("first");
    redirect(&proxy, &restored);
    refusal("another cluster", async || renew(&old, &held).await.map(drop)).await;
    // The old client neither keeps the copy of its lock alive nor deletes it.
    let keep_alives = proxy.count("LeaseKeepAlive");
    for error in [renew(&old, &held).await.unwrap_err(), old.release(&held).await.unwrap_err()] {
        assert!(error.to_string().contains("restart this program if the cluster was restored"), "{error}");
    }
    assert_eq!(proxy.count("LeaseKeepAlive"), keep_alives);
    let new = Etcd::connect_with([url(&proxy)], patient()).await.unwrap();
    assert!(new.inspect(&held.claim.key).await.unwrap().held);

    // A restore with the same peer URLs and token has the same id. It has lost `b`, so its revision is earlier.
    let holder = Etcd::connect_with([url(&proxy)], patient()).await.unwrap();
    // The first request of each refused client still writes there, which must not close the gap.
    for number in 0..20 {
        acquire(&holder, &renewed_claim(&format!("c{number}"), secs(600))).await;
    }
    let held = acquire(&holder, &renewed_claim("b", secs(600))).await;
    assert!(new.inspect(&held.claim.key).await.unwrap().held);
    let named = Etcd::connect_with([url(&proxy)], patient().with_cluster_id(id(&restored).await)).await.unwrap();
    let twin = restore("second");
    redirect(&proxy, &twin);
    for standby in [new, named] {
        eventually("the standby asks for a restart", async || {
            let error = standby.try_acquire(&renewed_claim("b", secs(2))).await.unwrap_err();
            error.kind() == ErrorKind::Rejected && error.to_string().contains("a cluster that has lost data (revision")
        })
        .await;
    }
    // A new client would get the lock, so the holder must not wait for its deadline.
    eventually("the lock is lost", async || renew(&holder, &held).await.unwrap_err().kind() == ErrorKind::Lost).await;
}

#[tokio::test]
async fn a_rebuilt_cluster_stays_refused_at_an_endpoint_that_comes_back_late() {
    let (original, directory) = (one(), TempFolder::new("hasp-restore-").unwrap());
    let snapshot = EtcdSnapshot::save(original.member(0), &directory.path().join("snapshot")).unwrap();
    let [first, twin] = ["first", "second"].map(|name| snapshot.restore(&directory.path().join(name)).unwrap());
    let proxies = [proxy(&first), proxy(&first), proxy(&first)];
    let standby = Etcd::connect_with(proxies.iter().map(url), patient()).await.unwrap();
    let claim = renewed_claim("a", secs(600));
    let write = async |etcd: &Etcd, times| {
        for _ in 0..times {
            etcd.release(&acquire(etcd, &renewed_claim("other", secs(600))).await).await.unwrap();
        }
    };
    write(&standby, 3).await;
    proxies[2].refuse_connections();
    proxies.iter().for_each(|proxy| redirect(proxy, &twin));
    let setbacks = async || standby.inspect(&claim.key).await.unwrap_err().to_string().matches("has lost data").count();
    eventually("two endpoints show the loss", async || setbacks().await == 2).await;
    write(&*etcd(&twin).await, 10).await;
    proxies[2].accept_connections().unwrap();
    eventually("the third is refused too", async || setbacks().await == 3).await;
}

/// A restart would choose the other cluster. That is right only if ours is gone, and its leases have ended.
#[tokio::test]
async fn a_client_asks_for_a_restart_only_when_most_endpoints_have_led_elsewhere_for_a_ttl() {
    let (ours, other, ttl) = (one(), one(), secs(2));
    let proxies = [proxy(&ours), proxy(&ours), proxy(&ours)];
    let connect = async |options| Etcd::connect_with(proxies.iter().map(url), options).await.unwrap();
    let (etcd, named) = (connect(patient()).await, connect(patient().with_cluster_id(id(&ours).await)).await);
    let error = async |etcd: &Etcd| etcd.try_acquire(&renewed_claim("a", ttl)).await.unwrap_err();
    let stays_an_outage = async |etcd: &Etcd| {
        let end = Moment::now().saturating_add(ttl + ttl / 2);
        eventually("the ttl has passed", async || {
            let error = error(etcd).await;
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
            end.remaining().is_zero()
        })
        .await;
    };
    proxies[1..].iter().for_each(Proxy::refuse_connections);
    proxies.iter().for_each(|proxy| redirect(proxy, &other));
    stays_an_outage(&etcd).await;

    let start = Moment::now();
    proxies[1].accept_connections().unwrap();
    let refused = eventually("the client gives up", async || error(&etcd).await.kind() == ErrorKind::Rejected);
    tokio::join!(stays_an_outage(&named), async {
        refused.await;
        assert!(start.saturating_add(ttl) <= Moment::now());
    });
}

/// Repeats a call that fails with its connection until its error contains `message`, and returns that error.
#[allow(clippy::future_not_send, reason = "the test does not spawn it")]
async fn refusal(message: &str, call: impl AsyncFn() -> Result<()>) -> Error {
    let mut refusal = None;
    eventually(&format!("an error contains `{message}`"), async || {
        let error = call().await.expect_err("only the other cluster can answer");
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
        println!("{error}");
        refusal.insert(error).to_string().contains(message)
    })
    .await;
    refusal.unwrap()
}

/// Starts the watch on the leases in a runtime that never runs. Otherwise it could notice the other cluster first, or
/// connect to it again just before the repair.
fn park_watch(etcd: &Etcd) {
    static PARKED: LazyLock<Runtime> = LazyLock::new(|| Builder::new_current_thread().build().unwrap());

    let _entered = PARKED.enter();
    etcd.renew(&[]).now_or_never().expect("an empty batch sends nothing");
}

fn redirect(proxy: &Proxy, cluster: &EtcdCluster) {
    proxy.set_server(cluster.member(0).addr());
    proxy.cut_connections();
}

async fn id(cluster: &EtcdCluster) -> u64 {
    admin(cluster).await.status().await.unwrap().header().unwrap().cluster_id()
}

/// Returns the login of a user with only the documented permission.
async fn enable_users(cluster: &EtcdCluster) -> ConnectOptions {
    let mut root = admin(cluster).await;
    root.role_add("app").await.unwrap();
    root.role_grant_permission("app", Permission::read_write("hasp/").with_prefix()).await.unwrap();
    for name in ["root", "app"] {
        root.user_add(name, "secret", None).await.unwrap();
        root.user_grant_role(name, name).await.unwrap();
    }
    root.auth_enable().await.unwrap();
    ConnectOptions::new().with_user("app", "secret")
}
