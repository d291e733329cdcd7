//! The trials of each foreign client. Most of them run twice, with the sides exchanged.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use lock_core::Moment;
use lock_stores::kind::Store;
use lock_testkit::support::block_until;
use nix::sys::signal::Signal;

use crate::client::{CLIENTS, ForeignClient, LateRelease};
use crate::fixture::{Fixture, Side};

/// A lease that is longer than any trial, so a lock is free only after a release. (ZooKeeper grants 10 s, and both
/// sides renew it.)
const LONG: Duration = Duration::from_secs(300);
/// A lease whose end a trial waits for.
const SHORT: Duration = Duration::from_secs(4);

type Run = fn(&Fixture, &ForeignClient);

/// The names and functions of the trials that apply to a client.
pub(crate) fn of(client: &ForeignClient) -> Vec<(&'static str, Run)> {
    let mut trials: Vec<(&'static str, Run)> = vec![
        ("we_cannot_acquire_while_they_hold", |fixture, client| excludes(fixture, client, Side::Theirs)),
        ("they_cannot_acquire_while_we_hold", |fixture, client| excludes(fixture, client, Side::Ours)),
        ("we_acquire_after_their_release", |fixture, client| hands_over(fixture, client, Side::Theirs)),
        ("they_acquire_after_our_release", |fixture, client| hands_over(fixture, client, Side::Ours)),
        ("we_acquire_after_they_are_killed", |fixture, client| kills_holder(fixture, client, Side::Theirs)),
        ("they_acquire_after_we_are_killed", |fixture, client| kills_holder(fixture, client, Side::Ours)),
        ("their_killed_waiter_does_not_block_us", |fixture, client| kills_waiter(fixture, client, Side::Theirs)),
        ("our_killed_waiter_does_not_block_them", |fixture, client| kills_waiter(fixture, client, Side::Ours)),
        ("they_acquire_when_we_pause", |fixture, client| pauses_holder(fixture, client, Side::Ours)),
        ("we_acquire_when_they_pause", |fixture, client| pauses_holder(fixture, client, Side::Theirs)),
        ("a_mixed_crowd_never_overlaps", excludes_in_a_crowd),
    ];
    if matches!(client.library.store, Store::Etcd | Store::ZooKeeper) {
        trials.push(("a_mixed_queue_is_served_in_order", serves_in_order));
        trials.push(("the_lock_of_the_readme_is_shared", shares_the_lock_of_the_readme));
    }
    if matches!(client.library.store, Store::ZooKeeper) {
        trials.push(("their_lock_works_after_its_empty_path_was_removed", survives_the_removal_of_its_path));
        trials.push(("their_lock_is_an_error_for_us_with_the_other_naming", meets_the_other_naming));
    }
    if client.reentrant {
        trials.push(("both_sides_count_their_re_entries", |fixture, client| re_enters(fixture, client, Side::Theirs)));
        trials.push(("both_sides_count_our_re_entries", |fixture, client| re_enters(fixture, client, Side::Ours)));
        trials.push(("one_owner_in_both_programs_has_one_count", shares_an_owner));
        trials.push(("a_lock_of_another_type_is_an_error_on_both_sides", refuses_another_type));
    }
    trials
}

fn excludes(fixture: &Fixture, client: &ForeignClient, holding: Side) {
    let name = fixture.name();
    let mut holder = fixture.driver(client, holding, LONG);
    let mut other = fixture.driver(client, holding.other(), LONG);
    assert_eq!(holder.ask("acquire", &name), "ok");
    assert_eq!(other.ask("try", &name), "busy");
    other.send("acquire", &name);
    other.stays_silent_for(Duration::from_secs(1));
    assert_eq!(holder.ask("release", &name), "ok");
    assert_eq!(other.answer(), "ok");
    assert_eq!(holder.ask("try", &name), "busy");
    assert_eq!(other.ask("release", &name), "ok");
    // Not `try`, for which the driver of etcdctl has a timeout.
    assert_eq!(holder.ask("acquire", &name), "ok");
    assert_eq!(holder.ask("release", &name), "ok");
}

/// Our side has the key of the README's program, and theirs the name that the README gives for it.
fn shares_the_lock_of_the_readme(_: &Fixture, client: &ForeignClient) {
    const ETCD: &str = include_str!("../../../lock-etcd/README.md");
    const ZOOKEEPER: &str = include_str!("../../../lock-zookeeper/README.md");

    let (page, their_call, ours) = match client.library.name {
        "etcdctl" => (ETCD, "etcdctl lock ", "etcd"),
        "etcd-go" => (ETCD, "NewMutex(", "etcd"),
        "curator" => (ZOOKEEPER, "InterProcessMutex(", client.ours),
        "kazoo" => (ZOOKEEPER, "client.Lock(", client.ours),
        other => panic!("no README names {other}"),
    };
    assert!(page.contains("::connect("), "our driver has the default prefix and escaping");
    let [key, name] =
        ["locks.lock(", their_call].map(|call| page.split_once(call).unwrap().1.split('"').nth(1).unwrap());
    // A server of its own, because the trials of two clients use the same name.
    let fixture = Fixture::default();
    let client = ForeignClient { ours, prefix: "", ..*client };
    let [mut ours, mut theirs] = [Side::Ours, Side::Theirs].map(|side| fixture.driver(&client, side, LONG));
    assert_eq!(theirs.ask("acquire", name), "ok");
    assert_eq!(ours.ask("try", key), "busy");
    assert_eq!(theirs.ask("release", name), "ok");
    assert_eq!(ours.ask("acquire", key), "ok");
    assert_eq!(theirs.ask("try", name), "busy");
    assert_eq!(ours.ask("release", key), "ok");
}

/// A foreign client that expects a wake-up does not ask again before the end of the lease, which is too late. Ours
/// would, so it waits without its timers.
fn hands_over(fixture: &Fixture, client: &ForeignClient, holding: Side) {
    let wait = if holding == Side::Theirs && client.wakes_us { "await-wake-up" } else { "acquire" };
    let name = fixture.name();
    let mut holder = fixture.driver(client, holding, LONG);
    let mut waiter = fixture.driver(client, holding.other(), LONG);
    for _ in 0..3 {
        assert_eq!(holder.ask("acquire", &name), "ok");
        waiter.send(wait, &name);
        waiter.stays_silent_for(Duration::from_millis(300));
        assert_eq!(holder.ask("release", &name), "ok");
        assert_eq!(waiter.answer(), "ok");
        if wait == "acquire" {
            assert_eq!(waiter.ask("release", &name), "ok");
        }
    }
}

fn kills_holder(fixture: &Fixture, client: &ForeignClient, holding: Side) {
    let name = fixture.name();
    let mut holder = fixture.driver(client, holding, SHORT);
    let mut waiter = fixture.driver(client, holding.other(), LONG);
    let asked = Moment::now();
    assert_eq!(holder.ask("acquire", &name), "ok");
    let is_renewed = holding == Side::Ours || client.renews;
    if is_renewed {
        waiter.stays_silent_for(SHORT * 3 / 2);
        assert_eq!(waiter.ask("try", &name), "busy", "the holder renews its lease");
    }
    waiter.send("acquire", &name);
    if is_renewed {
        waiter.stays_silent_for(Duration::from_millis(300));
    }
    holder.program.processes().kill().unwrap();
    assert_eq!(waiter.answer(), "ok");
    assert!(Moment::now().saturating_duration_since(asked) > SHORT * 9 / 10, "the lock was free within its lease");
    assert_eq!(waiter.ask("release", &name), "ok");
}

fn kills_waiter(fixture: &Fixture, client: &ForeignClient, waiting: Side) {
    let name = fixture.name();
    let mut holder = fixture.driver(client, waiting.other(), LONG);
    let mut waiter = fixture.driver(client, waiting, SHORT);
    assert_eq!(holder.ask("acquire", &name), "ok");
    waiter.send("acquire", &name);
    waiter.stays_silent_for(Duration::from_millis(500));
    waiter.program.processes().kill().unwrap();
    assert_eq!(holder.ask("release", &name), "ok");
    holder.send("acquire", &name);
    assert_eq!(holder.answer(), "ok");
}

fn pauses_holder(fixture: &Fixture, client: &ForeignClient, holding: Side) {
    let name = fixture.name();
    let mut holder = fixture.driver(client, holding, SHORT);
    let mut next = fixture.driver(client, holding.other(), LONG);
    assert_eq!(holder.ask("acquire", &name), "ok");
    holder.program.processes().signal(Signal::SIGSTOP).unwrap();
    next.send("acquire", &name);
    assert_eq!(next.answer(), "ok");
    holder.program.processes().signal(Signal::SIGCONT).unwrap();
    let late = holder.ask("release", &name);
    let may_be_unnoticed = holding == Side::Theirs && client.late_release == LateRelease::Unnoticed;
    assert!(late == "lost" || may_be_unnoticed && late == "ok", "{late}");
    let mut third = fixture.driver(client, holding, LONG);
    assert_eq!(third.ask("try", &name), "busy", "the late release did not free the lock");
    assert_eq!(next.ask("release", &name), "ok");
}

fn excludes_in_a_crowd(fixture: &Fixture, client: &ForeignClient) {
    let name = fixture.name();
    let inside = AtomicBool::new(false);
    thread::scope(|scope| {
        for side in [Side::Theirs, Side::Ours, Side::Theirs, Side::Ours] {
            let mut driver = fixture.driver(client, side, LONG);
            let (name, inside) = (&name, &inside);
            scope.spawn(move || {
                for _ in 0..5 {
                    driver.send("acquire", name);
                    assert_eq!(driver.answer(), "ok");
                    assert!(!inside.swap(true, Ordering::SeqCst), "two clients hold the lock at once");
                    thread::sleep(Duration::from_millis(5));
                    inside.store(false, Ordering::SeqCst);
                    assert_eq!(driver.ask("release", name), "ok");
                }
            });
        }
    });
}

fn serves_in_order(fixture: &Fixture, client: &ForeignClient) {
    let name = fixture.name();
    let mut holder = fixture.driver(client, Side::Ours, LONG);
    assert_eq!(holder.ask("acquire", &name), "ok");
    let mut queue = VecDeque::new();
    for side in [Side::Theirs, Side::Ours, Side::Theirs, Side::Ours] {
        let mut waiter = fixture.driver(client, side, LONG);
        waiter.send("acquire", &name);
        queue.push_back(waiter);
        block_until("the waiter is in the queue", || holder.ask("waiters", &name) == queue.len().to_string());
    }
    while let Some(mut next) = queue.pop_front() {
        assert_eq!(holder.ask("release", &name), "ok");
        assert_eq!(next.answer(), "ok");
        for waiter in &mut queue {
            waiter.stays_silent_for(Duration::from_millis(50));
        }
        holder = next;
    }
}

/// A program keeps a lock object while the lock is free for so long that the server removes its empty container.
fn survives_the_removal_of_its_path(fixture: &Fixture, client: &ForeignClient) {
    let name = fixture.name();
    let mut ours = fixture.driver(client, Side::Ours, LONG);
    let mut theirs = fixture.driver(client, Side::Theirs, LONG);
    for pause in [0, 3, 3] {
        thread::sleep(Duration::from_secs(pause));
        // Our client creates the path the first time. After each pause the path is gone, once for each client.
        let drivers = if pause == 0 { [&mut ours, &mut theirs] } else { [&mut theirs, &mut ours] };
        for driver in drivers {
            assert_eq!(driver.ask("try", &name), "ok");
            assert_eq!(driver.ask("release", &name), "ok");
        }
    }
}

/// Curator and kazoo name their nodes differently, so they do not exclude each other.
fn meets_the_other_naming(fixture: &Fixture, client: &ForeignClient) {
    let uses_the_other =
        |other: &&ForeignClient| matches!(other.library.store, Store::ZooKeeper) && other.ours != client.ours;
    let other = CLIENTS.iter().find(uses_the_other).unwrap();
    let name = fixture.name();
    let mut holder = fixture.driver(client, Side::Theirs, LONG);
    assert_eq!(holder.ask("try", &name), "ok");
    let refused = fixture.driver(other, Side::Ours, LONG).ask("try", &name);
    assert!(refused.starts_with("error ") && refused.contains("naming"), "{refused}");
    assert_eq!(fixture.driver(other, Side::Theirs, LONG).ask("try", &name), "ok");
    assert_eq!(holder.ask("release", &name), "ok");
}

fn re_enters(fixture: &Fixture, client: &ForeignClient, holding: Side) {
    let name = fixture.name();
    let mut holder = fixture.driver(client, holding, LONG);
    let mut other = fixture.driver(client, holding.other(), LONG);
    if holding == Side::Ours {
        assert_eq!(holder.ask("owner", "00000000-0000-0000-0000-000000000007"), "ok");
    }
    let holds = || fixture.redis().holds(&name).unwrap();
    for hold in 1..=3 {
        assert_eq!(holder.ask("acquire", &name), "ok");
        assert_eq!(holds(), [hold]);
    }
    for hold in [2, 1] {
        assert_eq!(holder.ask("release", &name), "ok");
        assert_eq!(holds(), [hold]);
        assert_eq!(other.ask("try", &name), "busy");
    }
    assert_eq!(holder.ask("release", &name), "ok");
    assert_eq!(other.ask("try", &name), "ok");
    assert_eq!(holds(), [1]);
}

/// Redisson's client and ours use the same owner, so each can re-enter the other's hold.
fn shares_an_owner(fixture: &Fixture, client: &ForeignClient) {
    let mut theirs = fixture.driver(client, Side::Theirs, LONG);
    let mut ours = fixture.driver(client, Side::Ours, LONG);
    let owner = theirs.ask("owner", "");
    assert_eq!(ours.ask("owner", &owner), "ok");

    // Our owner is thread 1 of that client. Java's main thread has another id.
    let mut ask = |side, command, name: &str| match side {
        Side::Theirs if command == "try" => theirs.ask("try-as", &format!("{name} 1")),
        Side::Theirs => theirs.ask("release-as", &format!("{name} 1")),
        Side::Ours => ours.ask(command, name),
    };
    for first_in in [Side::Theirs, Side::Ours] {
        for first_out in [Side::Theirs, Side::Ours] {
            let name = fixture.name();
            let holds = || fixture.redis().holds(&name).unwrap();
            assert_eq!(ask(first_in, "try", &name), "ok");
            assert_eq!(ask(first_in.other(), "try", &name), "ok");
            assert_eq!(holds(), [2]);
            assert_eq!(ask(first_out, "release", &name), "ok");
            assert_eq!(holds(), [1]);
            assert_eq!(ask(first_out.other(), "release", &name), "ok");
            assert_eq!(holds(), [0; 0]);
        }
    }
}

/// The key of a lock of `lock_redis::Token` is a string, and Redisson's is a hash.
fn refuses_another_type(fixture: &Fixture, client: &ForeignClient) {
    let name = fixture.name();
    let mut theirs = fixture.driver(client, Side::Theirs, LONG);
    let mut ours = fixture.driver(&ForeignClient { ours: "token-unprefixed", ..*client }, Side::Ours, LONG);
    for they_hold in [true, false] {
        let (holder, other) = if they_hold { (&mut theirs, &mut ours) } else { (&mut ours, &mut theirs) };
        assert_eq!(holder.ask("try", &name), "ok");
        let refused = other.ask("try", &name);
        assert!(refused.starts_with("error ") && refused.contains("WRONGTYPE"), "{refused}");
        assert_eq!(holder.ask("release", &name), "ok");
    }
}
