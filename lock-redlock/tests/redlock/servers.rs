//! Several names of one server give it only one vote. Also: missing permissions, clusters as nodes, and keys of other
//! programs.

use lock_core::backend::Backend;
use lock_core::{Effect, ErrorKind, Release};
use lock_redis::Connection;
use lock_redlock::Redlock;
use lock_testkit::fault::Proxy;
use lock_testkit::support::{eventually, fixed_claim, soon};
use lock_testkit::{RedisCluster, RedisNodes, RedisServer};

use crate::fixture::{NEVER, SHORT_TIMEOUT, connect, millis, options, without_lock_delay};

/// With a vote for each name, one server could be a majority.
#[tokio::test]
async fn a_server_with_two_names_is_refused() {
    let nodes = RedisNodes::start(2).unwrap();
    let (port, other) = (nodes[0].port(), nodes[1].url());
    for [one, two] in [
        [format!("redis://127.0.0.1:{port}"), format!("redis://127.0.0.1:{port}/")],
        [format!("redis://127.0.0.1:{port}"), format!("redis://localhost:{port}")],
        [format!("redis://127.0.0.1:{port}/0"), format!("redis://127.0.0.1:{port}/1")],
        [format!("redis://127.0.0.1:{port}"), nodes[0].unix_url()],
    ] {
        let error = connect([&one, &two, &other]).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::InvalidInput, Effect::None), "{error}");
        assert!(error.to_string().contains("each server has one vote; list each server once"), "{error}");
    }
}

#[tokio::test]
async fn without_info_servers_are_compared_by_address() {
    let nodes = [0; 2].map(|_| RedisServer::builder().config("rename-command", "INFO \"\"").start().unwrap());
    let url = |host: &str, node: usize| format!("redis://{host}:{}", nodes[node].port());
    connect([url("127.0.0.1", 0), url("127.0.0.1", 1)]).await.unwrap();
    let error = connect([url("127.0.0.1", 0), url("localhost", 0), url("127.0.0.1", 1)]).await.unwrap_err();
    assert!(error.to_string().contains("each server has one vote"), "{error}");
}

#[tokio::test]
async fn without_info_a_server_with_two_addresses_has_one_vote() {
    let nodes = [0; 2].map(|_| RedisServer::builder().config("rename-command", "INFO \"\"").start().unwrap());
    let address = Proxy::start(nodes[0].addr()).unwrap();
    let urls = [nodes[0].url(), format!("redis://{}", address.addr())];
    let is_refusal = |error: lock_core::Error| error.to_string().contains("each server has one vote");
    assert!(is_refusal(connect(&urls).await.unwrap_err()));

    address.set_server(nodes[1].addr());
    let redlock = connect(&urls).await.unwrap();
    assert_eq!(redlock.list("").await.unwrap(), []);
    address.set_server(nodes[0].addr());
    address.cut_connections();
    let claim = fixed_claim("a", NEVER);
    eventually("the second address has no vote", async || is_refusal(redlock.try_acquire(&claim).await.unwrap_err()))
        .await;
}

#[tokio::test]
async fn without_info_permissions_on_the_keys_of_the_locks_suffice() {
    let server = RedisServer::builder().config("user", "app on >secret ~job &* +@all -info").start().unwrap();
    let urls = [format!("redis://app:secret@{}", server.addr())];
    let redlock = Redlock::connect_with(urls, options(NEVER).with_prefix("")).await.unwrap();
    assert!(redlock.try_acquire(&fixed_claim("job", NEVER)).await.unwrap().is_some());
}

/// One of the two users of this server may not run INFO.
#[tokio::test]
async fn servers_are_compared_by_address_if_only_one_run_id_is_known() {
    let server = RedisServer::builder().config("user", "app on >secret ~* &* +@all -info").start().unwrap();
    let error = connect([server.url(), format!("redis://app:secret@{}", server.addr())]).await.unwrap_err();
    assert!(error.to_string().contains("each server has one vote"), "{error}");
}

#[tokio::test]
async fn two_connections_to_one_server_are_refused() {
    let nodes = RedisNodes::start(2).unwrap();
    let open =
        async |node: usize| Connection::connect_with(&nodes[node].url(), options(NEVER).connection).await.unwrap();
    let connections = [open(0).await, open(0).await, open(1).await];
    let error = Redlock::from_connections(connections, options(NEVER)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput);
    assert!(error.to_string().contains("is the same server as"), "{error}");
}

/// Three nodes. The address of the first one is a proxy, which can be redirected to another node.
async fn nodes_with_a_movable_address() -> (RedisNodes, Proxy, Redlock) {
    let nodes = RedisNodes::start(3).unwrap();
    let address = Proxy::start(nodes[0].addr()).unwrap();
    let urls = [format!("redis://{}", address.addr()), nodes[1].url(), nodes[2].url()];
    let redlock = connect(&urls).await.unwrap();
    (nodes, address, redlock)
}

/// After a reconnect, an address may lead to another server.
#[tokio::test]
async fn a_server_has_one_vote_if_two_addresses_lead_to_it_later() {
    let (nodes, address, redlock) = nodes_with_a_movable_address().await;
    let held = redlock.try_acquire(&fixed_claim("held", millis(600_000))).await.unwrap().unwrap();
    soon(redlock.close()).await.unwrap();
    address.set_server(nodes[1].addr());
    address.cut_connections();
    nodes[2].kill().unwrap();
    for _ in 0..2 {
        let renewed = redlock.renew(&[lock_core::backend::Renew::new(&held, millis(600_000))]).await.remove(0);
        assert!(renewed.is_err(), "one server is a majority of three");
    }
    let failed = async {
        loop {
            match redlock.try_acquire(&fixed_claim("a", millis(60_000))).await {
                Err(error) if error.to_string().contains("is the same server as") => return,
                Err(_its_connection_was_cut) => {}
                Ok(grant) => panic!("one server is a majority of three: {grant:?}"),
            }
        }
    };
    soon(failed).await;
}

/// The address of a node may lead to another server for a moment, such as during a change of its DNS name.
#[tokio::test]
async fn a_node_votes_again_when_its_address_leads_to_it_again() {
    let (nodes, address, redlock) = nodes_with_a_movable_address().await;
    address.set_server(nodes[1].addr());
    address.cut_connections();
    drop(redlock.try_acquire(&fixed_claim("a", millis(500))).await);
    address.set_server(nodes[0].addr());
    nodes[2].kill().unwrap();
    let is_granted = async || matches!(redlock.try_acquire(&fixed_claim("b", millis(60_000))).await, Ok(Some(_)));
    eventually("the first and the second node grant the lock", is_granted).await;
}

/// A runtime is driven for a moment and then no longer, while its task still tries to acquire.
#[test]
fn a_runtime_that_is_not_driven_does_not_delay_another_runtime() {
    let running = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let idle = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let nodes = RedisNodes::start(3).unwrap();
    let proxies: Vec<_> = nodes.iter().map(|node| Proxy::start(node.addr()).unwrap()).collect();
    let redlock = running.block_on(async {
        let mut connections = Vec::new();
        for proxy in &proxies {
            let config = without_lock_delay().with_request_limit(SHORT_TIMEOUT);
            connections.push(Connection::connect_with(&format!("redis://{}", proxy.addr()), config).await.unwrap());
        }
        Redlock::from_connections(connections, options(millis(5_000))).await.unwrap()
    });
    let redlock = std::sync::Arc::new(redlock);
    proxies.iter().for_each(Proxy::black_hole);
    let trying = idle.spawn({
        let redlock = std::sync::Arc::clone(&redlock);
        async move { redlock.try_acquire(&fixed_claim("a", millis(500))).await }
    });
    idle.block_on(async { tokio::time::sleep(millis(50)).await });
    proxies.iter().for_each(Proxy::heal);
    let is_granted = async || matches!(redlock.try_acquire(&fixed_claim("b", millis(60_000))).await, Ok(Some(_)));
    running.block_on(eventually("the other runtime gets a lock", is_granted));
    drop(trying);
}

#[tokio::test]
async fn a_fenced_lock_works_over_clusters() {
    let clusters = [0; 2].map(|_| {
        let cluster = RedisCluster::start().unwrap();
        cluster.set_automatic_failover(false).unwrap();
        cluster
    });
    let mut connections = Vec::new();
    for cluster in &clusters {
        connections.push(Connection::connect_cluster(&cluster.urls(), options(NEVER).connection).await.unwrap());
    }
    let redlock = Redlock::from_connections(connections, options(NEVER)).await.unwrap().fenced();
    let grant = redlock.try_acquire(&fixed_claim("a", millis(60_000))).await.unwrap().unwrap();
    assert!(grant.fencing_token.is_some());
    assert_eq!(redlock.release(&grant).await.unwrap(), Release::Released);
}

/// Without this check, the user could acquire a lock with SET, but could neither renew nor release it.
#[tokio::test]
async fn connecting_fails_if_the_user_may_not_run_scripts() {
    let server = RedisServer::builder().config("user", "app on >secret ~* &* +@all -eval -evalsha").start().unwrap();
    let error = connect([format!("redis://app:secret@{}", server.addr())]).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
    assert!(error.to_string().contains("'evalsha' command"), "{error}");
}

#[tokio::test]
async fn a_key_that_another_program_has_replaced_is_not_held_and_not_changed() {
    let nodes = RedisNodes::start(1).unwrap();
    let redlock = connect([nodes[0].url()]).await.unwrap();
    let grant = redlock.try_acquire(&fixed_claim("a", millis(60_000))).await.unwrap().unwrap();
    nodes[0].command::<()>(&["DEL", "hasp:a"]).unwrap();
    nodes[0].command::<()>(&["LPUSH", "hasp:a", "theirs"]).unwrap();
    let renewed = redlock.renew(&[lock_core::backend::Renew::new(&grant, millis(60_000))]).await.remove(0);
    assert_eq!(renewed.unwrap_err().kind(), ErrorKind::Lost);
    assert_eq!(redlock.release(&grant).await.unwrap(), Release::NotHeld);
    let error = redlock.force_release(&grant.claim.key).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Rejected, "{error}");
    assert!(nodes[0].command::<bool>(&["EXISTS", "hasp:a"]).unwrap());
}
