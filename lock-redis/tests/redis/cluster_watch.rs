//! What a client asks a cluster in order to follow its failovers, and how seldom an idle one does.

use std::collections::HashMap;

use lock_core::backend::Backend;
use lock_core::{Effect, ErrorKind};
use lock_redis::{Connection, ConnectionOptions, Reentrant, ReentrantOptions, Token, TokenOptions};
use lock_testkit::fault::{Armed, Direction, Proxy, Request};
use lock_testkit::support::{TEST_LIMIT, acquire, acquire_with_retries, eventually, fixed_claim, soon};
use lock_testkit::{RedisCluster, RedisServer};

use crate::failovers::{count, take_over};
use crate::fixture::{LONG, long_limit, millis, start_cluster, without_lock_delay};

fn total(cluster: &RedisCluster, label: &str) -> u64 {
    cluster.iter().map(|node| count(node, label)).sum()
}

fn reads_of_slots(cluster: &RedisCluster) -> u64 {
    total(cluster, "cmdstat_cluster|slots:calls=")
}

/// Of the keys of a probe, a master serves one and redirects the others.
fn probes(cluster: &RedisCluster) -> u64 {
    total(cluster, "cmdstat_pttl:calls=")
}

/// Waits for more probes than a single request causes.
async fn until_probed(cluster: &RedisCluster) {
    let before = probes(cluster);
    eventually("the masters are probed", async || probes(cluster) >= before + 4).await;
}

/// Waits for a pause that only an idle client makes.
async fn until_quiet(cluster: &RedisCluster) {
    eventually("the client pauses", async || {
        let before = probes(cluster) + reads_of_slots(cluster);
        tokio::time::sleep(millis(1_500)).await;
        probes(cluster) + reads_of_slots(cluster) == before
    })
    .await;
}

/// A user with these permissions and keys, who may use no other subcommand of `CLUSTER` than `SLOTS`.
async fn connect_with_keys(cluster: &RedisCluster, keys: &[&str]) -> Connection {
    let user = ["ACL", "SETUSER", "app", "on", ">secret", "&*", "+@all", "-cluster", "+cluster|slots"];
    for node in cluster.iter() {
        node.command::<()>(&[&user, keys].concat()).unwrap();
    }
    Connection::connect_cluster([format!("redis://app:secret@{}", cluster[0].addr())], long_limit()).await.unwrap()
}

async fn token(connection: &Connection) -> Token {
    Token::from_connection(connection.clone(), TokenOptions::new()).await.unwrap()
}

/// Whether `node` redirects commands for the slot of `{a}` to `master`.
fn names(node: &RedisServer, master: &RedisServer) -> bool {
    node.command::<()>(&["GET", "a"]).is_err_and(|redirect| redirect.to_string().ends_with(&master.addr().to_string()))
}

/// Turns the last replica into a master without slots.
async fn add_master(cluster: &RedisCluster) -> usize {
    let (new, others) = cluster.split_last().unwrap();
    new.command::<()>(&["CLUSTER", "RESET"]).unwrap();
    for other in others {
        let (_, bus): (String, String) = other.command(&["CONFIG", "GET", "cluster-port"]).unwrap();
        new.command::<()>(&["CLUSTER", "MEET", "127.0.0.1", &other.port().to_string(), &bus]).unwrap();
    }
    let knows_four_masters = |node: &RedisServer| {
        let ask = |subcommand| node.command::<String>(&["CLUSTER", subcommand]).unwrap();
        ask("NODES").matches("master").count() == 4 && ask("INFO").contains("cluster_state:ok")
    };
    eventually("all nodes know the new master", async || cluster.iter().all(knows_four_masters)).await;
    others.len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_without_leases_or_waiters_seldom_asks_and_leaves_a_deposed_master_before_its_next_grant() {
    let cluster = start_cluster();
    let at = cluster.master_of(cluster.slot("a").unwrap()).unwrap();
    let (old, new) = (&cluster[at], &cluster[at + 3]);
    let connection = connect_with_keys(&cluster, &["~*"]).await;
    let token = token(&connection).await;
    acquire(&token, &fixed_claim("{a}before", millis(500))).await;
    let waiter = connection.subscribe("c").unwrap();
    until_probed(&cluster).await;
    drop(waiter);
    until_quiet(&cluster).await;

    take_over(old, new);
    let others = || (0..3).filter(|other| *other != at).map(|other| &cluster[other]);
    eventually("the other masters know the new one", async || others().all(|other| names(other, new))).await;
    acquire(&token, &fixed_claim("{a}after", LONG)).await;
    assert!(new.command::<bool>(&["EXISTS", "hasp:{a}after"]).unwrap());
}

/// A proxy before each node, and a client that uses them.
async fn behind_proxies(cluster: &RedisCluster, options: ConnectionOptions) -> (Vec<Proxy>, Token) {
    let proxies = Vec::from_iter(cluster.iter().map(|node| Proxy::start(node.addr()).unwrap()));
    let ports: HashMap<_, _> = proxies.iter().map(|proxy| (proxy.server().port(), proxy.addr().port())).collect();
    let options = options.with_address_map(move |host, port| (host.into(), ports[&port]));
    let connect = async || {
        let connection = Connection::connect_cluster([cluster[0].url_at(proxies[0].addr())], options.clone()).await?;
        Token::from_connection(connection, TokenOptions::new()).await
    };
    // On a busy machine, the default timeout may be too short.
    let mut token = None;
    eventually("the client connects", async || {
        token = connect().await.ok();
        token.is_some()
    })
    .await;
    (proxies, token.unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_client_replaces_its_connections_before_a_request_needs_them() {
    let cluster = start_cluster();
    let (proxies, _token) = behind_proxies(&cluster, long_limit()).await;
    until_quiet(&cluster).await;
    let connections = || proxies.iter().map(Proxy::connections).sum::<u64>();
    let before = connections();
    proxies.iter().for_each(Proxy::cut_connections);
    eventually("it connects again", async || connections() > before).await;
}

/// Lets the replica of the master `at` take over, and holds back all replies that would tell a client of it. Returns
/// these, and whether the old master knows nothing.
async fn take_over_unseen(cluster: &RedisCluster, proxies: &[Proxy], at: usize) -> (Vec<Armed>, bool) {
    let new = &cluster[at + 3];
    let others = || (0..cluster.len()).filter(|other| *other != at);
    let late_replies = Vec::from_iter(others().map(|other| proxies[other].when(Request::any()).hold_reply()));
    let is_cut = take_over(&cluster[at], new);
    let know_it = || others().all(|other| other == at + 3 || names(&cluster[other], new));
    eventually("the other nodes know the new master", async || know_it()).await;
    (late_replies, is_cut)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_quick_cluster_a_request_waits_for_a_long_catch_up_and_goes_to_the_new_master() {
    let cluster = start_cluster();
    let at = cluster.master_of(cluster.slot("a").unwrap()).unwrap();
    let (proxies, token) = behind_proxies(&cluster, long_limit()).await;
    // This loads the script. Otherwise the client would send its request twice.
    acquire(&token, &fixed_claim("{a}before", millis(500))).await;
    until_quiet(&cluster).await;
    let (late_replies, _) = take_over_unseen(&cluster, &proxies, at).await;

    let claim = fixed_claim("{a}after", LONG);
    tokio::join!(acquire(&token, &claim), async {
        // Longer than the head start of the catch-up.
        tokio::time::sleep(TEST_LIMIT / 8).await;
        late_replies.iter().for_each(Armed::release);
    });
    assert!(cluster[at + 3].command::<bool>(&["EXISTS", "hasp:{a}after"]).unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_slow_cluster_a_request_does_not_wait_for_the_catch_up_but_its_answer_does() {
    let cluster = start_cluster();
    let at = cluster.master_of(cluster.slot("a").unwrap()).unwrap();
    // Only the default timeout grows.
    let (proxies, token) = behind_proxies(&cluster, without_lock_delay()).await;
    // This loads the script. Otherwise the client would send its request twice.
    acquire_with_retries(&token, &fixed_claim("{a}before", millis(500))).await;
    proxies[at].set_delay(Direction::ToClient, millis(4_000));
    eventually("a probe finds the master slow", async || token.grown_request_limit() > Some(millis(8_000))).await;
    until_quiet(&cluster).await;
    let (late_replies, is_cut) = take_over_unseen(&cluster, &proxies, at).await;

    let (claim, sent) = (fixed_claim("{a}after", LONG), proxies[at].count("EVALSHA"));
    let (answer, ()) = tokio::join!(token.try_acquire(&claim), async {
        eventually("the request is sent", async || proxies[at].count("EVALSHA") > sent).await;
        late_replies.iter().for_each(Armed::release);
    });
    // A master that knows of its successor redirects the request.
    match answer {
        Ok(grant) => assert!(!is_cut && grant.is_some()),
        Err(error) => assert!(error.kind() == ErrorKind::Unavailable && (!is_cut || error.effect() == Effect::Unknown)),
    }
}

/// The client has one seed. Of the masters that it knows, only the deposed one answers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_pause_the_replicas_outvote_a_deposed_master() {
    let cluster = start_cluster();
    let at = cluster.master_of(cluster.slot("a").unwrap()).unwrap();
    let (old, new) = (&cluster[at], &cluster[at + 3]);
    // The slots list only replicas that have received something.
    let lists_replicas = || {
        for master in &cluster[..3] {
            master.command::<()>(&["EVAL", "redis.call('PUBLISH', 'c', '')", "0"]).unwrap();
        }
        old.command::<Vec<Vec<redis::Value>>>(&["CLUSTER", "SLOTS"]).unwrap().iter().all(|range| range.len() == 4)
    };
    eventually("the slots list all replicas", async || lists_replicas()).await;
    let token = token(&Connection::connect_cluster([old.url()], long_limit()).await.unwrap()).await;
    until_quiet(&cluster).await;

    take_over(old, new);
    let others = || (0..3).filter(|other| *other != at);
    eventually("the replicas know the new master", async || others().all(|other| names(&cluster[other + 3], new)))
        .await;
    others().for_each(|other| cluster[other].kill().unwrap());
    acquire(&token, &fixed_claim("{a}after", LONG)).await;
    assert!(new.command::<bool>(&["EXISTS", "hasp:{a}after"]).unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redirect_to_an_added_master_makes_the_client_read_the_slots_and_confirm_its_locks_there() {
    let cluster = start_cluster();
    let added = add_master(&cluster).await;
    let client = token(&connect_with_keys(&cluster, &["~*"]).await).await;
    let grant = acquire(&client, &fixed_claim("{a}held", LONG)).await;
    cluster.move_slot(cluster.slot("a").unwrap(), added).unwrap();
    // This loads the script. Otherwise the client would send its request twice, and read the slots in between.
    acquire(&token(&connect_with_keys(&cluster, &["~*"]).await).await, &fixed_claim("{a}other", LONG)).await;
    // As if this master had meanwhile replaced another one that had the lock.
    cluster[added].command::<()>(&["DEL", "hasp:{a}held"]).unwrap();

    let read = reads_of_slots(&cluster);
    acquire(&client, &fixed_claim("{a}redirected", LONG)).await;
    let probed = probes(&cluster);
    eventually("the client checks", async || reads_of_slots(&cluster) > read || probes(&cluster) >= probed + 4).await;
    assert!(reads_of_slots(&cluster) > read);
    soon(grant.loss.as_ref().unwrap().fired()).await;
}

/// A new master could lack the release, so the client follows failovers until the lease would have ended.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_a_lease_seldom_reads_all_slots_even_if_the_slot_of_a_probe_has_moved() {
    let cluster = start_cluster();
    let token = token(&connect_with_keys(&cluster, &["~hasp:*", "~hasp-fence:*"]).await).await;
    let grant = acquire(&token, &fixed_claim("a", LONG)).await;
    token.release(&grant).await.unwrap();
    let slot = cluster.slot("hasp:hasp-probe-0").unwrap();
    cluster.move_slot(slot, (cluster.master_of(slot).unwrap() + 1) % 3).unwrap();
    eventually("probes are enough", async || {
        let before = reads_of_slots(&cluster);
        until_probed(&cluster).await;
        reads_of_slots(&cluster) == before
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_who_may_not_probe_reads_the_slots_instead() {
    let cluster = start_cluster();
    let connection = connect_with_keys(&cluster, &["~jobs:*", "~hasp-fence:*"]).await;
    let reentrant = Reentrant::from_connection(connection, ReentrantOptions::new()).await.unwrap();
    acquire(&reentrant, &fixed_claim("jobs:a", LONG)).await;
    let refusals = || total(&cluster, "errorstat_NOPERM:count=");
    eventually("the slots are read without further probes", async || {
        let (refused, read) = (refusals(), reads_of_slots(&cluster));
        eventually("the slots are read", async || reads_of_slots(&cluster) >= read + 3).await;
        refusals() == refused
    })
    .await;
}
