//! Servers that announce addresses which this program cannot reach, as behind NAT or in Docker.

use lock_core::backend::Backend;
use lock_core::{ErrorKind, Release};
use lock_redis::{Connection, Token, TokenOptions};
use lock_testkit::fault::Proxy;
use lock_testkit::support::{acquire, acquire_with_retries, eventually, fixed_claim};
use lock_testkit::{RedisCluster, RedisSentinel, RedisServer};

use crate::fixture::{long_limit, millis, replace_master, start_cluster, start_sentinel};

fn proxies<'a>(servers: impl IntoIterator<Item = &'a RedisServer>) -> Vec<Proxy> {
    servers.into_iter().map(|server| Proxy::start(server.addr()).unwrap()).collect()
}

/// Makes the nodes announce host names that do not resolve, or only their ports.
async fn announce(cluster: &RedisCluster, endpoint: &str, hosts: &[String]) {
    for (number, node) in cluster.iter().enumerate() {
        node.command::<()>(&["CONFIG", "SET", "cluster-announce-hostname", &format!("node-{number}.invalid")]).unwrap();
        node.command::<()>(&["CONFIG", "SET", "cluster-preferred-endpoint-type", endpoint]).unwrap();
    }
    for node in cluster.iter() {
        let slots = || format!("{:?}", node.command::<redis::Value>(&["CLUSTER", "SLOTS"]).unwrap());
        eventually("every node knows all announced hosts", async || hosts.iter().all(|host| slots().contains(host)))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_nodes_of_a_cluster_are_reached_at_the_translated_address() {
    let cluster = start_cluster();
    for endpoint in ["hostname", "unknown-endpoint"] {
        let is_named = endpoint == "hostname";
        let hosts: Vec<_> =
            (0..6).map(|number| if is_named { format!("node-{number}.invalid") } else { "nil".into() }).collect();
        announce(&cluster, endpoint, &hosts).await;
        let proxies = proxies(cluster.iter());
        let ports: Vec<_> =
            cluster.iter().zip(&proxies).map(|(node, proxy)| (node.port(), proxy.addr().port())).collect();
        let options = long_limit().with_address_map(move |host, port| {
            let number =
                ports.iter().position(|(announced, _)| *announced == port).expect("a node announces this port");
            // If a node announces no host, the function gets the host that was asked.
            assert_eq!(host, if is_named { &hosts[number] } else { "127.0.0.1" });
            ("127.0.0.1".to_owned(), ports[number].1)
        });
        let seed = cluster[0].url_at(proxies[0].addr());
        let connection = Connection::connect_cluster(&[seed], options).await.unwrap();
        let backend = Token::from_connection(connection, TokenOptions::new()).await.unwrap();
        for name in ["a", "b", "c", "d", "e", "f", "g", "h"] {
            let grant = acquire(&backend, &fixed_claim(name, millis(60_000))).await;
            assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
        }
        assert!(proxies[..3].iter().all(|proxy| proxy.count("EVALSHA") > 0), "every master has had locks");

        // MOVED contains the announced address of the new master, like CLUSTER SLOTS.
        let grant = acquire(&backend, &fixed_claim("a", millis(60_000))).await;
        let slot = cluster.slot("hasp:a").unwrap();
        let to = (cluster.master_of(slot).unwrap() + 1) % 3;
        cluster.move_slot(slot, to).unwrap();
        assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);

        proxies[to].refuse_connections();
        proxies[to].cut_connections();
        let error = loop {
            // The first request fails on the cut connection.
            let error = backend.try_acquire(&fixed_claim("a", millis(5_000))).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
            if error.to_string().contains("refused the connection") {
                break error;
            }
        };
        assert!(error.to_string().contains(&proxies[to].addr().to_string()), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_master_under_sentinel_is_reached_at_the_translated_address() {
    let redis = start_sentinel();
    let [first, second] = redis.servers() else { panic!("there are two") };
    let proxies = proxies(redis.servers());
    let [from, to] = [[first.port(), second.port()], [proxies[0].addr().port(), proxies[1].addr().port()]];
    let options = long_limit().with_address_map(move |host, port| {
        let place = from.iter().position(|from| *from == port).expect("only addresses of masters are translated");
        (host.to_owned(), to[place])
    });
    let master = format!("redis://{}", RedisSentinel::NAME);
    let connection = Connection::connect_sentinel(&redis.urls(), &master, options).await.unwrap();
    let backend = Token::from_connection(connection, TokenOptions::new()).await.unwrap();
    let assert_lock_passes = async |proxy: &Proxy| {
        let grant = acquire_with_retries(&backend, &fixed_claim("a", millis(60_000))).await;
        assert!(proxy.count("EVALSHA") > 0, "{:?}", proxy.counts());
        assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    };
    assert_lock_passes(&proxies[0]).await;
    first.kill().unwrap();
    replace_master(&redis).await;
    assert_lock_passes(&proxies[1]).await;
}
