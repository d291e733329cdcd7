//! Shared locks and permits: their nodes, their order, and what they cost.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::join_all;
use lock_core::backend::{Backend, ClaimId, Grant, Stop};
use lock_core::{ErrorKind, Mode, Release};
use lock_testkit::fault::Request;
use lock_testkit::support::{Waiter, acquire, eventually, soon};
use lock_zookeeper::Naming;
use zookeeper_client::{Acl, Acls, AuthId, CreateMode, Permission};

use crate::fixture::{Fixture, claim, claim_in, make_path, nodes, open, patient, permit, queue};

async fn release(backend: &dyn Backend, grant: &Grant) {
    assert_eq!(backend.release(grant).await.expect("the server runs"), Release::Released);
}

/// The numbers of holds and of waiters.
async fn counts(backend: &dyn Backend, name: &str) -> (Option<u64>, Option<u64>) {
    let inspection = backend.inspect(&claim(name).key).await.expect("the server runs");
    (inspection.holders, inspection.waiters)
}

/// Earlier releases, Curator and kazoo wait for every node whose name ends in their word and a number.
#[tokio::test(flavor = "multi_thread")]
async fn holds_have_the_documented_names_and_wait_for_foreign_nodes() {
    let fixture = Fixture::new().await;
    let admin = fixture.admin().await;
    // These permissions are all that an exclusive lock needs.
    let rights = [Acl::new(Permission::CREATE | Permission::READ | Permission::DELETE, AuthId::anyone())];
    let (id, uuid) = (0x8ef8_5463_0bb3_4529_9249_7670_28c8_9b94, "8ef85463-0bb3-4529-9249-767028c89b94");
    let hex = uuid.replace('-', "");
    for (naming, foreign, names) in [
        (Naming::Curator, "x-~0-lock-", [0, 1_000].map(|size| format!("_c_{uuid}-~{size}-lock-"))),
        (Naming::Kazoo, "x~0__lock__", [0, 1_000].map(|size| format!("{hex}~{size}__lock__"))),
    ] {
        let options = patient().with_naming(naming).with_acls(&Acls::new(&rights));
        let ours = open(&fixture.hosts(), options).await;
        for (mode, stem) in [Mode::Shared, permit(1_000)].into_iter().zip(names) {
            let name = format!("{naming:?}-{}", mode.stored_size().unwrap());
            let mut named = claim_in(&name, mode).with_label("host 7");
            named.id = ClaimId::from_bits(id);
            let hold = acquire(&ours, &named).await;
            let node = format!("/hasp/{name}/{stem}0000000000");
            assert_eq!(queue(&admin, &name).await, [&*node]);
            let (data, stat) = admin.get_data(&node).await.unwrap();
            assert_eq!((&*data, stat.czxid.try_into()), (&b"host 7"[..], Ok(hold.fencing_token.unwrap().value())));

            let ephemeral = CreateMode::EphemeralSequential.with_acls(Acls::anyone_all());
            admin.create(&format!("/hasp/{name}/{foreign}"), b"", &ephemeral).await.unwrap();
            assert!(ours.try_acquire(&claim_in(&name, mode)).await.unwrap().is_none());
            let waiter = Waiter::start(Arc::clone(&ours), claim_in(&name, mode)).await;
            admin.delete(&queue(&admin, &name).await[1], None).await.unwrap();
            waiter.granted().await;
            // The key was refused a moment ago, so this try reads the queue first.
            acquire(&ours, &claim_in(&name, mode)).await;
            assert_eq!(ours.force_release(&named.key).await.unwrap(), Release::Released);
            assert!(nodes(&admin, &format!("/hasp/{name}")).await.is_empty());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn claims_of_all_modes_are_served_in_the_order_of_the_queue() {
    let fixture = Fixture::new().await;
    a_writer_follows_the_last_hold_in_any_order(&fixture).await;
    a_reader_waits_for_each_earlier_writer_and_no_later_one(&fixture).await;
    the_end_of_any_hold_wakes_a_permit(&fixture).await;
    nobody_overtakes_a_permit_with_a_smaller_size(&fixture).await;
}

async fn a_writer_follows_the_last_hold_in_any_order(fixture: &Fixture) {
    let (readers, writers) = (fixture.direct().await, fixture.proxied().await);
    let asked = || fixture.proxy.count("exists");
    for order in [[0, 1, 2], [1, 0, 2], [2, 1, 0], [2, 0, 1]] {
        let mut holds = Vec::new();
        for mode in [Mode::Shared, permit(2), Mode::Shared] {
            holds.push(acquire(&readers, &claim_in("order", mode)).await);
        }
        let writer = Waiter::start(Arc::clone(&writers), claim("order")).await;
        for (released, hold) in order.into_iter().enumerate() {
            assert!(!writer.is_finished(), "granted beside a hold");
            let before = asked();
            release(&readers, &holds[hold]).await;
            if hold == 2 && released < 2 {
                eventually("the writer watches another hold", async || asked() > before).await;
            }
        }
        let grant = writer.granted().await;
        assert!(holds.iter().all(|hold| hold.fencing_token < grant.fencing_token));
        release(&writers, &grant).await;
    }
}

async fn a_reader_waits_for_each_earlier_writer_and_no_later_one(fixture: &Fixture) {
    let (writers, readers) = (fixture.direct().await, fixture.proxied().await);
    let first = acquire(&writers, &claim("writers")).await;
    let second = Waiter::start(Arc::clone(&writers), claim("writers")).await;
    let reader = Waiter::start(Arc::clone(&readers), claim_in("writers", Mode::Shared)).await;
    let later = Waiter::start(Arc::clone(&writers), claim("writers")).await;

    let listed = fixture.proxy.count("getChildren");
    second.stop();
    assert!(second.ended().await.expect("the server runs").is_none());
    eventually("the reader has listed the queue", async || fixture.proxy.count("getChildren") > listed).await;
    assert!(!reader.is_finished(), "granted beside a writer");
    release(&writers, &first).await;
    let hold = reader.granted().await;
    assert_eq!(counts(&writers, "writers").await, (Some(1), Some(1)));
    release(&readers, &hold).await;
    let last = later.granted().await;
    assert!(first.fencing_token < hold.fencing_token && hold.fencing_token < last.fencing_token);
}

/// The proxy must see the event, because a waiter that misses one would still find the room by itself.
async fn the_end_of_any_hold_wakes_a_permit(fixture: &Fixture) {
    for ending in 0..3 {
        let (holders, waiting) = (fixture.direct().await, fixture.proxied().await);
        let claim = || claim_in(&format!("room-{ending}"), permit(3));
        let mut holds = Vec::new();
        for _ in 0..3 {
            holds.push(acquire(&holders, &claim()).await);
        }
        let watching = Request::matching(|request| request[0] == "getChildren" && request[2].ends_with(&[1]));
        let watched = fixture.proxy.when(watching).hold_reply();
        let waiter = Waiter::start(waiting, claim()).await;
        soon(watched.seen()).await;
        let event = fixture.proxy.when_pushed(Request::any().with_part(format!("room-{ending}"))).hold();
        release(&holders, &holds[ending]).await;
        // The list in this reply is out of date, and the event follows it.
        watched.release();
        soon(event.seen()).await;
        event.release();
        waiter.granted().await;
    }
}

async fn nobody_overtakes_a_permit_with_a_smaller_size(fixture: &Fixture) {
    let ours = fixture.direct().await;
    let hold = acquire(&ours, &claim_in("sizes", permit(5))).await;
    let small = Waiter::start(Arc::clone(&ours), claim_in("sizes", permit(1))).await;
    let large = Waiter::start(Arc::clone(&ours), claim_in("sizes", permit(5))).await;
    assert!(ours.try_acquire(&claim_in("sizes", Mode::Shared)).await.expect("the server runs").is_none());
    assert_eq!(counts(&ours, "sizes").await, (Some(1), Some(2)));

    assert_eq!(ours.force_release(&hold.claim.key).await.expect("the server runs"), Release::Released);
    let _holds = (small.granted().await, large.granted().await);
    assert_eq!(counts(&ours, "sizes").await, (Some(2), Some(0)));
}

#[tokio::test(flavor = "multi_thread")]
async fn holds_send_no_needless_request() {
    let fixture = Fixture::new().await;
    let (ours, theirs) = (fixture.proxied().await, fixture.direct().await);
    let sent = || ["create2", "delete", "getChildren", "getData", "exists", "multi"].map(|op| fixture.proxy.count(op));
    let sent_since = |before: [u64; 6]| -> Vec<_> { sent().iter().zip(before).map(|(now, then)| now - then).collect() };

    let before = sent();
    let oversized = claim_in("free", Mode::from_stored_size(Some(1_001)));
    assert_eq!(ours.try_acquire(&oversized).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    assert_eq!(sent(), before);

    make_path(&ours, "free").await;
    for mode in [Mode::Exclusive, Mode::Shared, permit(8), Mode::Exclusive] {
        let before = sent();
        release(&ours, &acquire(&ours, &claim_in("free", mode)).await).await;
        assert_eq!(sent_since(before), [1, 1, 1, 0, 0, 0], "{mode}");
    }

    // The first hold was alone, but its end does not make the next node the first.
    let first = acquire(&ours, &claim_in("free", permit(2))).await;
    let _second = acquire(&ours, &claim_in("free", permit(2))).await;
    release(&ours, &first).await;
    assert!(ours.try_acquire(&claim("free")).await.unwrap().is_none());
    assert!(ours.try_acquire(&claim_in("free", permit(1))).await.unwrap().is_none());

    acquire(&ours, &claim_in("free", Mode::Shared)).await;
    let before = sent();
    acquire(&ours, &claim_in("free", Mode::Shared)).await;
    assert_eq!(sent_since(before), [1, 0, 1, 0, 0, 0], "a reader joins a group");

    let writer = acquire(&theirs, &claim("many")).await;
    let mut readers = Vec::new();
    for _ in 0..20 {
        readers.push(Waiter::start(Arc::clone(&ours), claim_in("many", Mode::Shared)).await);
    }
    let listed = fixture.proxy.count("getChildren");
    release(&theirs, &writer).await;
    for reader in readers {
        reader.granted().await;
    }
    assert_eq!(fixture.proxy.count("getChildren"), listed, "readers behind one writer need no list");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_release_ends_a_large_group_and_no_waiter() {
    const HOLDS: u64 = 300;

    let fixture = Fixture::new().await;
    let ours = fixture.direct().await;
    for _ in 0..HOLDS {
        acquire(&ours, &claim_in("large", Mode::Shared)).await;
    }
    let writer = Waiter::start(Arc::clone(&ours), claim("large")).await;
    let _reader = Waiter::start(Arc::clone(&ours), claim_in("large", Mode::Shared)).await;
    assert_eq!(counts(&ours, "large").await, (Some(HOLDS), Some(2)));
    assert_eq!(ours.force_release(&claim("large").key).await.unwrap(), Release::Released);
    writer.granted().await;
    assert_eq!(counts(&ours, "large").await, (None, Some(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn hundreds_of_holds_enter_a_free_lock_together_and_share_a_list() {
    let fixture = Fixture::new().await;
    let ours = fixture.proxied().await;
    let lists = || fixture.proxy.count("getChildren");
    for (name, mode, fitting) in [("readers", Mode::Shared, 300), ("permits", permit(250), 250)] {
        make_path(&ours, name).await;
        let (all_sent, listed) = (fixture.proxy.count("create2") + 300, lists());
        let first = fixture.proxy.when(Request::command("create2")).hold_reply();
        let entering = join_all((0..300).map(async |_| ours.try_acquire(&claim_in(name, mode)).await.unwrap()));
        let (grants, ()) = tokio::join!(soon(entering), async {
            eventually("no claim waits for another", async || fixture.proxy.count("create2") == all_sent).await;
            first.release();
        });
        assert_eq!((grants.iter().flatten().count(), lists() - listed), (fitting, 9));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_does_not_use_a_list_that_is_older_than_its_node() {
    let fixture = Fixture::new().await;
    let (ours, stop) = (fixture.proxied().await, Stop::new());
    make_path(&ours, "a").await;
    let read = async || ours.acquire(&claim_in("a", Mode::Shared), &stop).await.unwrap().unwrap();
    // These send their creates and then stall, so their list stays in use.
    let mut stalled: Vec<_> = (0..20).map(|_| Box::pin(read())).collect();
    let first = fixture.proxy.when(Request::command("create2")).hold_reply();
    assert!(stalled.iter_mut().all(|reader| reader.now_or_never().is_none()));
    first.release();
    soon(read()).await;
    soon(read()).await;
    soon(join_all(stalled)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_that_arrive_together_create_their_path_once() {
    let fixture = Fixture::new().await;
    let ours = fixture.proxied().await;
    make_path(&ours, "other").await;
    let (all_sent, paths) = (fixture.proxy.count("create2") + 20, fixture.proxy.count("createContainer"));
    let first = fixture.proxy.when(Request::command("create2")).hold_reply();
    tokio::join!(join_all((0..20).map(async |_| acquire(&ours, &claim_in("a", Mode::Shared)).await)), async {
        eventually("all have arrived", async || fixture.proxy.count("create2") == all_sent).await;
        first.release();
    });
    assert_eq!(fixture.proxy.count("createContainer"), paths + 1);
}
