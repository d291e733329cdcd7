//! Faults of the proxy in front of a real ZooKeeper.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::LazyLock;
use std::time::Duration;

use lock_testkit::ZooKeeperEnsemble;
use lock_testkit::fault::{Armed, Direction, Proxy, Request, Segments};
use lock_testkit::support::{TEST_LIMIT, soon};
use lock_testkit::tier::quick_or_full;
use zookeeper_client::{Acls, Client, CreateMode, CreateOptions, Error, EventType};

/// Longer than a message needs to arrive if it is not held.
const A_WHILE: Duration = Duration::from_millis(200);

/// No session or connection times out during a test.
const SESSION: Duration = Duration::from_secs(600);

/// The tests share a server, because the start of a JVM is expensive. Each test creates other paths.
static SERVER: LazyLock<ZooKeeperEnsemble> = LazyLock::new(|| {
    ZooKeeperEnsemble::builder(1).config("maxSessionTimeout", &SESSION.as_millis().to_string()).start().unwrap()
});

const PERSISTENT: CreateOptions<'static> = CreateMode::Persistent.with_acls(Acls::anyone_all());
const TICKET: CreateOptions<'static> = CreateMode::EphemeralSequential.with_acls(Acls::anyone_all());

struct Fixture {
    proxy: Proxy,
}

impl Fixture {
    fn start() -> Self {
        Self { proxy: Proxy::start_zookeeper(SERVER.addr(0)).unwrap() }
    }

    /// A client whose connections go through the proxy.
    async fn client(&self) -> Client {
        connect(&self.proxy.addr().to_string()).await
    }

    /// A client that connects to ZooKeeper directly.
    async fn direct(&self) -> Client {
        connect(&SERVER.hosts()).await
    }
}

async fn connect(hosts: &str) -> Client {
    soon(Client::connector().with_session_timeout(SESSION).connect(hosts)).await.unwrap()
}

async fn seen(armed: &Armed) {
    soon(armed.seen()).await;
}

async fn exists(client: &Client, path: &str) -> bool {
    soon(client.check_stat(path)).await.unwrap().is_some()
}

/// Repeats a read that failed because its connection was cut.
async fn again<T>(mut read: impl AsyncFnMut() -> Result<T, Error>) -> T {
    soon(async {
        loop {
            match read().await {
                Ok(value) => return value,
                Err(Error::ConnectionLoss) => tokio::time::sleep(Duration::from_millis(5)).await,
                Err(error) => panic!("{error}"),
            }
        }
    })
    .await
}

#[tokio::test]
async fn a_create_with_a_lost_reply_has_created_the_node_and_the_session_continues() {
    let fixture = Fixture::start();
    let client = fixture.client().await;
    let session = client.session_id();
    soon(client.create("/lost", &[], &PERSISTENT)).await.unwrap();
    let lost = fixture.proxy.when(Request::command("create2").with_argument("/lost/n-")).lose_reply();
    let error = soon(client.create("/lost/n-", b"a", &TICKET)).await.unwrap_err();
    assert_eq!(error, Error::ConnectionLoss);
    assert_eq!(lost.times_seen(), 1);

    let children = again(async || client.list_children("/lost").await).await;
    assert_eq!(children, ["n-0000000000"]);
    let (_, stat) = soon(client.get_data("/lost/n-0000000000")).await.unwrap();
    assert_eq!((client.session_id(), stat.ephemeral_owner), (session, session.0));
    assert_eq!(fixture.proxy.count("connect"), 2);
}

#[tokio::test]
async fn a_create_is_held_by_its_path_and_applied_although_its_client_has_disconnected() {
    let fixture = Fixture::start();
    let (client, direct) = (fixture.client().await, fixture.direct().await);
    for round in 0..5 {
        let path = format!("/a{round}");
        let client = if round == 0 { client.clone() } else { fixture.client().await };
        let held = fixture.proxy.when(Request::command("create2").with_argument(&path)).hold_request();
        assert!(soon(client.create(&format!("{path}b"), &[], &PERSISTENT)).await.is_ok());
        let create = path.clone();
        let call = tokio::spawn(async move { client.create(&create, &[], &PERSISTENT).await.map(drop) });
        seen(&held).await;
        call.abort();
        assert!(call.await.unwrap_err().is_cancelled());
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert!(!exists(&direct, &path).await);
        held.release();
        soon(async {
            while !exists(&direct, &path).await {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        })
        .await;
    }
}

#[tokio::test]
async fn a_held_reply_belongs_to_the_request_with_its_number() {
    let fixture = Fixture::start();
    let client = fixture.client().await;
    let held = fixture.proxy.when(Request::command("exists").with_argument("/b")).hold_reply();
    let [a, b, c] = ["/a", "/b", "/c"].map(|path| tokio::spawn(client.check_stat(path)));
    seen(&held).await;
    assert!(soon(a).await.unwrap().unwrap().is_none(), "earlier replies are delivered");
    tokio::time::sleep(A_WHILE).await;
    assert!(!b.is_finished() && !c.is_finished());
    held.release();
    assert!(soon(b).await.unwrap().unwrap().is_none());
    assert!(soon(c).await.unwrap().unwrap().is_none());
}

#[tokio::test]
async fn a_cut_request_is_not_applied() {
    let fixture = Fixture::start();
    let client = fixture.client().await;
    let cut = fixture.proxy.when(Request::command("create2")).every_time().cut();
    for times in 1..=2 {
        assert_eq!(soon(client.create("/cut", &[], &PERSISTENT)).await.unwrap_err(), Error::ConnectionLoss);
        assert_eq!(cut.times_seen(), times);
        assert!(again(async || client.check_stat("/cut").await).await.is_none());
    }
    cut.release();
    soon(client.create("/cut", &[], &PERSISTENT)).await.unwrap();
}

#[tokio::test]
async fn a_notification_is_a_push_that_can_be_held() {
    let fixture = Fixture::start();
    let (client, direct) = (fixture.client().await, fixture.direct().await);
    let (_, watch) = soon(client.check_and_watch_stat("/watched")).await.unwrap();
    soon(direct.create("/watched", &[], &PERSISTENT)).await.unwrap();
    assert_eq!(soon(watch.changed()).await.event_type, EventType::NodeCreated);

    let (_, watch) = soon(client.check_and_watch_stat("/watched")).await.unwrap();
    let held = fixture.proxy.when_pushed(Request::command("notification").with_argument("/watched")).hold();
    soon(direct.delete("/watched", None)).await.unwrap();
    seen(&held).await;
    let mut changed = tokio::spawn(watch.changed());
    assert!(tokio::time::timeout(A_WHILE, &mut changed).await.is_err());
    held.release();
    assert_eq!(soon(changed).await.unwrap().event_type, EventType::NodeDeleted);
}

#[tokio::test]
async fn pings_keep_the_session_and_are_counted() {
    let fixture = Fixture::start();
    // The client sends a ping after three eighths of this time.
    let connector = Client::connector().with_session_timeout(SESSION).with_connection_timeout(Duration::from_secs(8));
    let client = soon(connector.connect(&fixture.proxy.addr().to_string())).await.unwrap();
    soon(async {
        while fixture.proxy.count("ping") < 2 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    assert!(!exists(&client, "/a").await);
    assert_eq!((fixture.proxy.connections(), fixture.proxy.count("connect"), fixture.proxy.count("exists")), (1, 1, 1));
    drop(client);
    soon(async {
        while fixture.proxy.count("closeSession") == 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn locks_work_through_the_proxy_also_with_small_segments() {
    const CONTENDERS: usize = 4;

    let rounds = quick_or_full(5, 50);
    let fixture = Fixture::start();
    for direction in [Direction::ToServer, Direction::ToClient] {
        fixture.proxy.set_segments(direction, Some(Segments::of(5)));
    }
    soon(fixture.client().await.create("/lock", &[], &PERSISTENT)).await.unwrap();
    let mut contenders = Vec::new();
    for _ in 0..CONTENDERS {
        let client = fixture.client().await;
        contenders.push(tokio::spawn(async move {
            for _ in 0..rounds {
                let (_, sequence) = client.create("/lock/n-", &[], &TICKET).await.unwrap();
                let own = format!("n-{sequence}");
                loop {
                    let mut children = client.list_children("/lock").await.unwrap();
                    children.sort();
                    let place = children.iter().position(|child| *child == own).unwrap();
                    let Some(before) = place.checked_sub(1) else { break };
                    let (stat, watch) =
                        client.check_and_watch_stat(&format!("/lock/{}", children[before])).await.unwrap();
                    if stat.is_some() {
                        assert_eq!(watch.changed().await.event_type, EventType::NodeDeleted);
                    }
                }
                client.delete(&format!("/lock/{own}"), None).await.unwrap();
            }
        }));
    }
    for contender in contenders {
        soon(contender).await.unwrap();
    }
    let takes = u64::try_from(CONTENDERS * rounds).unwrap();
    assert_eq!((fixture.proxy.count("create2"), fixture.proxy.count("delete")), (takes + 1, takes));
    assert_eq!(fixture.proxy.connections(), u64::try_from(CONTENDERS + 1).unwrap());
}

#[tokio::test]
async fn the_faults_of_whole_connections_work_too() {
    let fixture = Fixture::start();
    let client = fixture.client().await;

    fixture.proxy.black_hole();
    let stat = tokio::spawn(client.check_stat("/a"));
    tokio::time::sleep(A_WHILE).await;
    assert!(!stat.is_finished());
    fixture.proxy.heal();
    assert!(soon(stat).await.unwrap().unwrap().is_none());

    fixture.proxy.set_delay(Direction::ToServer, A_WHILE);
    let sent = lock_core::Moment::now();
    assert!(!exists(&client, "/a").await);
    assert!(lock_core::Moment::now().saturating_duration_since(sent) >= A_WHILE);
    fixture.proxy.set_delay(Direction::ToServer, Duration::ZERO);

    fixture.proxy.refuse_connections();
    fixture.proxy.cut_connections();
    tokio::time::sleep(A_WHILE).await;
    fixture.proxy.accept_connections().unwrap();
    assert!(again(async || client.check_stat("/a").await).await.is_none());
    assert_eq!(fixture.proxy.count("connect"), 2);
}

/// With such a command a client finds out why a server gives it no session.
#[test]
fn a_four_letter_command_is_forwarded() {
    let fixture = Fixture::start();
    for _ in 0..2 {
        let mut stream = TcpStream::connect(fixture.proxy.addr()).unwrap();
        stream.set_read_timeout(Some(TEST_LIMIT)).unwrap();
        stream.write_all(b"srvr").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.contains("Mode: standalone"), "{answer}");
    }
    assert_eq!((fixture.proxy.connections(), fixture.proxy.count("connect")), (2, 0));
}
