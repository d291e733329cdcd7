//! A node gives the scripts the right arguments, and reads their answers. `tests/scripts` tests the scripts alone.

use std::sync::Arc;
use std::time::Duration;

use lock_core::{Effect, ErrorKind, FencingToken};
use lock_redis::{ConnectionOptions, Ttl};
use lock_testkit::RedisServer;
use lock_testkit::support::{TEST_LIMIT, fixed_claim};

use crate::entry::{Entry, Names};
use crate::node::{Ballot, GrantId, Node, VoteRenewal, Waiters};

const LOCK: &str = "hasp:a";
const FENCE: &str = "hasp-redlock-fence:{hasp:a}";
const TTL: Duration = Duration::from_secs(6_000);

struct Fixture {
    server: RedisServer,
    node: Node,
    ttl: Ttl,
}

impl Fixture {
    fn new() -> Self {
        let server = RedisServer::start().unwrap();
        let options = ConnectionOptions::new().with_request_limit(TEST_LIMIT).with_connect_limit(TEST_LIMIT);
        let node = Node::at(&server.url(), options).unwrap();
        Self { server, node, ttl: Ttl::new(TTL, "redlock", "acquire").unwrap() }
    }

    fn value(&self) -> Option<String> {
        self.server.command(&["GET", LOCK]).unwrap()
    }

    fn fence(&self) -> Option<String> {
        self.server.command(&["GET", FENCE]).unwrap()
    }
}

fn entry(fenced: bool) -> Entry {
    let claim = fixed_claim("a", TTL).with_label("host:1");
    let names = Names::new("hasp:", &claim.key, fenced, "redlock", "acquire").unwrap();
    Entry::new(names, &claim)
}

fn vote_renewal(entry: Entry, round: u64, ttl: Ttl) -> VoteRenewal {
    VoteRenewal { entry: Arc::new(entry), grant: GrantId { round, token: None }, ttl, last: false }
}

fn ballot(entry: &Entry, round: u64, ttl: &Ttl) -> Ballot {
    Ballot::new(&Arc::new(entry.clone()), round, ttl)
}

#[tokio::test]
async fn undoing_an_old_round_keeps_a_newer_vote() {
    let Fixture { node, ttl, .. } = &Fixture::new();
    let entry = entry(false);
    assert!(node.acquire(&ballot(&entry, 3, ttl)).await.unwrap().is_ok());
    assert!(node.acquire(&ballot(&entry, 5, ttl)).await.unwrap().is_ok());
    assert_eq!(node.undo(&entry, 3, Waiters::LeaveAsleep).await.unwrap(), None);
    assert!(node.inspect(&entry.names).await.unwrap().is_some());
    assert_eq!(node.undo(&entry, 5, Waiters::LeaveAsleep).await.unwrap(), Some(()));
    assert_eq!(node.inspect(&entry.names).await.unwrap(), None);
}

#[tokio::test]
async fn a_late_request_of_an_old_round_does_not_change_a_newer_vote() {
    let fixture = Fixture::new();
    let entry = entry(false);
    assert!(fixture.node.acquire(&ballot(&entry, 5, &fixture.ttl)).await.unwrap().is_ok());
    let before = fixture.value();
    assert!(fixture.node.acquire(&ballot(&entry, 3, &fixture.ttl)).await.unwrap().is_err());
    assert_eq!(fixture.value(), before);
    // Undoing the old round then has no effect.
    assert_eq!(fixture.node.undo(&entry, 3, Waiters::LeaveAsleep).await.unwrap(), None);
    assert_eq!(fixture.value(), before);
}

#[tokio::test]
async fn another_claim_is_refused_and_changes_nothing() {
    let fixture = Fixture::new();
    let (ours, theirs) = (entry(true), entry(true));
    assert!(fixture.node.acquire(&ballot(&ours, 1, &fixture.ttl)).await.unwrap().is_ok());
    assert_eq!(fixture.value().unwrap(), format!("{}:1:host:1", ours.claim));
    assert!(fixture.node.acquire(&ballot(&theirs, 2, &fixture.ttl)).await.unwrap().is_err());
    assert_eq!(fixture.node.mint(&ballot(&theirs, 2, &fixture.ttl), 7).await.unwrap(), None);
    assert_eq!(fixture.node.release(&theirs, None, "release").await.unwrap(), None);
    let answers = fixture
        .node
        .renew(&[vote_renewal(theirs, 2, fixture.ttl.clone()), vote_renewal(ours.clone(), 1, fixture.ttl.clone())])
        .await;
    assert!(matches!(*answers, [Ok(None), Ok(Some(1))]), "{answers:?}");
    assert_eq!(fixture.fence(), None);
    assert_eq!(fixture.value().unwrap(), format!("{}:1:host:1", ours.claim));
}

#[tokio::test]
async fn only_the_last_renewal_shortens_a_ttl() {
    let fixture = Fixture::new();
    let entry = entry(false);
    let shorter = Ttl::new(Duration::from_secs(1_000), "redlock", "renew").unwrap();
    fixture.node.acquire(&ballot(&entry, 1, &fixture.ttl)).await.unwrap().unwrap();
    fixture.node.acquire(&ballot(&entry, 2, &shorter)).await.unwrap().unwrap();
    let renewal = vote_renewal(entry, 2, shorter);
    fixture.node.renew(std::slice::from_ref(&renewal)).await;
    let left: u64 = fixture.server.command(&["PTTL", LOCK]).unwrap();
    assert!((3_000_000..=6_000_000).contains(&left), "{left}");
    fixture.node.renew(&[VoteRenewal { last: true, ..renewal }]).await;
    let left: u64 = fixture.server.command(&["PTTL", LOCK]).unwrap();
    assert!(left <= 1_000_000, "{left}");
}

#[tokio::test]
async fn tokens_never_decrease_and_no_two_claims_share_one() {
    let fixture = Fixture::new();
    let (first, second) = (entry(true), entry(true));
    // Greater than any clock, so that only the fence decides.
    let base = 1 << 52;
    let reading = fixture.node.acquire(&ballot(&first, 1, &fixture.ttl)).await.unwrap().unwrap();
    assert_eq!(reading.last, 0);
    assert!((1_500_000_000_000_000..1 << 52).contains(&reading.time), "{reading:?}");
    assert_eq!(fixture.node.mint(&ballot(&first, 1, &fixture.ttl), base).await.unwrap(), Some(()));
    assert_eq!(fixture.fence().unwrap(), format!("{base} {}", first.claim));
    assert_eq!(fixture.node.mint(&ballot(&first, 1, &fixture.ttl), base - 1).await.unwrap(), None);
    assert_eq!(fixture.node.mint(&ballot(&first, 1, &fixture.ttl), base).await.unwrap(), Some(()));
    let repeated = fixture.node.acquire(&ballot(&first, 2, &fixture.ttl)).await.unwrap().unwrap();
    assert_eq!(repeated.last, base);

    fixture.node.release(&first, None, "release").await.unwrap();
    assert_eq!(fixture.node.mint(&ballot(&first, 1, &fixture.ttl), base + 1).await.unwrap(), None);
    let reading = fixture.node.acquire(&ballot(&second, 3, &fixture.ttl)).await.unwrap().unwrap();
    assert_eq!(reading.last, base);
    assert_eq!(fixture.node.mint(&ballot(&second, 3, &fixture.ttl), base).await.unwrap(), None);
    assert_eq!(fixture.node.mint(&ballot(&second, 3, &fixture.ttl), base + 1).await.unwrap(), Some(()));
    assert_eq!(fixture.fence().unwrap(), format!("{} {}", base + 1, second.claim));
}

/// The token of a lost round is the greater one if only that round has read a clock that is ahead.
#[tokio::test]
async fn the_late_token_of_a_lost_round_does_not_end_a_grant() {
    let Fixture { node, ttl, .. } = &Fixture::new();
    let entry = entry(true);
    let (lost, won) = (ballot(&entry, 9, ttl), ballot(&entry, 10, ttl));
    node.acquire(&won).await.unwrap().unwrap();
    node.mint(&won, 7).await.unwrap().unwrap();
    node.mint(&lost, 8).await.unwrap();
    let grant = GrantId { round: 10, token: Some(FencingToken::new(7)) };
    let answers = node.renew(&[VoteRenewal { grant, ..vote_renewal(entry, 10, ttl.clone()) }]).await;
    assert!(matches!(*answers, [Ok(Some(10))]), "{answers:?}");
}

#[tokio::test]
async fn a_restoration_changes_no_vote_and_lowers_no_token() {
    let fixture = Fixture::new();
    let (ours, theirs) = (entry(true), entry(true));
    let restore = async |entry, round, token| {
        let token = Some((FencingToken::new(token), &fixture.ttl));
        fixture.node.restore(entry, round, fixture.ttl.given, token).await.unwrap()
    };
    assert_eq!(restore(&ours, 4, 7).await, Some(4));
    assert_eq!(restore(&ours, 5, 7).await, Some(4));
    assert_eq!(restore(&theirs, 6, 8).await, None);
    assert_eq!(fixture.value().unwrap(), format!("{}:4:host:1", ours.claim));
    assert_eq!(fixture.node.vote_of(&ours).await.unwrap(), Some(4));
    assert_eq!(fixture.node.vote_of(&theirs).await.unwrap(), None);

    fixture.node.release(&ours, None, "release").await.unwrap();
    for token in [6, 7] {
        assert_eq!(restore(&theirs, 6, token).await, Some(6));
        assert_eq!(fixture.fence().unwrap(), format!("7 {}", ours.claim));
    }
}

#[tokio::test]
async fn the_fence_outlives_its_lock_by_a_day() {
    let fixture = Fixture::new();
    let entry = entry(true);
    fixture.node.acquire(&ballot(&entry, 1, &fixture.ttl)).await.unwrap().unwrap();
    fixture.node.mint(&ballot(&entry, 1, &fixture.ttl), 7).await.unwrap();
    let left: u64 = fixture.server.command(&["PTTL", FENCE]).unwrap();
    assert!((86_400_000..=92_400_000).contains(&left), "{left}");
}

#[tokio::test]
async fn a_node_without_memory_releases_and_renews_but_does_not_vote() {
    let fixture = Fixture::new();
    let (ours, other) = (entry(false), entry(false));
    fixture.node.acquire(&ballot(&ours, 1, &fixture.ttl)).await.unwrap().unwrap();
    fixture.server.command::<()>(&["CONFIG", "SET", "maxmemory", "1"]).unwrap();
    assert!(matches!(*fixture.node.renew(&[vote_renewal(ours.clone(), 1, fixture.ttl.clone())]).await, [Ok(Some(1))]));
    assert_eq!(fixture.node.release(&ours, None, "release").await.unwrap(), Some(0));
    let error = fixture.node.acquire(&ballot(&other, 2, &fixture.ttl)).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None));
}

#[tokio::test]
async fn keys_of_other_programs_are_not_changed() {
    let fixture = Fixture::new();
    let entry = entry(true);
    for foreign in [&["SET", LOCK, "mine"][..], &["RPUSH", LOCK, "x"]] {
        fixture.server.command::<()>(&["DEL", LOCK]).unwrap();
        fixture.server.command::<()>(foreign).unwrap();
        let attempt = fixture.node.acquire(&ballot(&entry, 1, &fixture.ttl)).await;
        assert!(attempt.is_err() || attempt.unwrap().is_err());
        drop(fixture.node.release(&entry, None, "release").await);
        assert_eq!(fixture.server.command::<u64>(&["EXISTS", LOCK]).unwrap(), 1);
    }
}
