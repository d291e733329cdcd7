use std::time::Duration;

use lock_core::backend::{Claim, Grant, Renew};
use lock_core::{LockKey, Moment, Owner};
use lock_testkit::support::fixed_claim;

use crate::table::{Joined, MIN_SWEEP_SIZE, Queued, Table};

const SECOND: Duration = Duration::from_secs(1);

fn claim_of(owner: Owner, ttl: Duration) -> Claim {
    let mut claim = fixed_claim("a", ttl);
    claim.owner = owner;
    claim
}

fn queued(joined: Joined) -> Queued {
    match joined {
        Joined::Queued(queued) => queued,
        Joined::Granted(grant) => panic!("{grant:?}"),
    }
}

#[test]
fn a_lock_is_free_at_the_very_end_of_its_ttl() {
    let (mut table, start) = (Table::new(), Moment::now());
    let [first, second] = [(); 2].map(|()| fixed_claim("a", SECOND));
    assert!(table.try_join(&first, start).is_some());
    let last = start.saturating_add(SECOND - Duration::from_nanos(1));
    assert!(table.try_join(&second, last).is_none());
    assert!(table.try_join(&second, start.saturating_add(SECOND)).is_some());
    assert!(!table.release(&first, start.saturating_add(SECOND)));
}

#[test]
fn the_end_of_a_lease_skips_waiters_that_have_left() {
    let (mut table, start) = (Table::new(), Moment::now());
    let held = fixed_claim("a", SECOND);
    assert!(table.try_join(&held, start).is_some());
    let gone = queued(table.join(&fixed_claim("a", SECOND), start));
    let mut next = queued(table.join(&fixed_claim("a", SECOND), start));
    drop(gone);
    assert_eq!(table.watch(&held.key, next.ticket, start.saturating_add(SECOND)), None);
    assert!(next.grant.try_recv().is_ok());
}

#[test]
fn a_release_skips_waiters_that_have_left() {
    let (mut table, now) = (Table::new(), Moment::now());
    let held = fixed_claim("a", SECOND);
    assert!(table.try_join(&held, now).is_some());
    let gone = queued(table.join(&fixed_claim("a", SECOND), now));
    let mut next = queued(table.join(&fixed_claim("a", SECOND), now));
    drop(gone);
    assert!(table.release(&held, now));
    assert!(next.grant.try_recv().is_ok());
}

/// How many waiters of the key `change` accesses.
fn accesses(table: &mut Table, key: &LockKey, change: impl FnOnce(&mut Table)) -> u64 {
    let before = table.entries[key].queue.accesses;
    change(table);
    table.entries[key].queue.accesses - before
}

/// How many waiters each operation accesses if the queue has this length.
fn work(waiters: usize) -> Vec<u64> {
    let (mut table, now) = (Table::new(), Moment::now());
    let mut held = fixed_claim("a", SECOND);
    let key = held.key.clone();
    assert!(table.try_join(&held, now).is_some());
    let claims: Vec<_> = (0..waiters).map(|_| fixed_claim("a", SECOND)).collect();
    let mut waiting: Vec<_> = claims.iter().map(|claim| queued(table.join(claim, now))).collect();
    let mut work = Vec::new();
    // A waiter joins and is abandoned, another checks the table, one leaves from the middle, and the hold is
    // renewed.
    let late = fixed_claim("a", SECOND);
    work.push(accesses(&mut table, &key, |table| drop(queued(table.join(&late, now)))));
    work.push(accesses(&mut table, &key, |table| table.abandon(&late, now)));
    work.push(accesses(&mut table, &key, |table| assert_eq!(table.watch(&key, waiting[5].ticket, now), None)));
    let middle = waiting.remove(waiters / 2).ticket;
    work.push(accesses(&mut table, &key, |table| table.leave(&key, middle, now)));
    let grant = Grant::new(held.clone(), now, SECOND);
    work.push(accesses(&mut table, &key, |table| assert!(table.renew(&Renew::new(&grant, SECOND), now))));
    // The lock is handed over, by a release and by the end of the lease.
    let mut next = waiting.remove(0);
    work.push(accesses(&mut table, &key, |table| assert!(table.release(&held, now))));
    held = next.grant.try_recv().unwrap().claim;
    work.push(accesses(&mut table, &key, |table| assert!(!table.release(&held, now.saturating_add(SECOND)))));
    assert!(waiting.remove(0).grant.try_recv().is_ok());
    work
}

#[test]
fn the_work_does_not_grow_with_the_length_of_the_queue() {
    let work = [10, 1_000].map(work);
    assert_eq!(work[0], work[1]);
    assert!(work[0].iter().all(|accesses| *accesses <= 8), "{work:?}");
}

#[test]
fn thousands_of_waiters_that_leave_at_once_are_accessed_a_few_times_each() {
    let (mut table, now) = (Table::new(), Moment::now());
    let held = fixed_claim("a", SECOND);
    assert!(table.try_join(&held, now).is_some());
    let mut waiting: Vec<_> = (0..4_000).map(|_| queued(table.join(&fixed_claim("a", SECOND), now))).collect();
    let mut last = waiting.pop().unwrap();
    // Half of the waiters leave the queue. The others have only dropped their receivers, as a dropped wait does
    // just before it leaves the queue.
    let gone = waiting.split_off(2_000);
    let accesses = accesses(&mut table, &held.key, |table| {
        for waiter in waiting {
            table.leave(&held.key, waiter.ticket, now);
        }
        drop(gone);
        assert!(table.release(&held, now));
    });
    assert!(last.grant.try_recv().is_ok());
    assert!(accesses <= 5 * 4_000, "{accesses}");
}

#[test]
fn waiters_of_the_next_owner_are_found_without_accessing_the_others() {
    let (mut table, now, next) = (Table::new(), Moment::now(), Owner::random());
    let held = fixed_claim("a", SECOND);
    assert!(table.try_join(&held, now).is_some());
    let mut waiting: Vec<_> = (0..4_000)
        .map(|number| {
            let owner = if number % 400 == 0 { next } else { Owner::random() };
            (owner, queued(table.join(&claim_of(owner, SECOND), now)))
        })
        .collect();
    let accesses = accesses(&mut table, &held.key, |table| assert!(table.release(&held, now)));
    assert!(accesses <= 20, "{accesses}");
    for (owner, waiter) in &mut waiting {
        assert_eq!(waiter.grant.try_recv().is_ok(), *owner == next);
    }
}

#[test]
fn expired_locks_do_not_accumulate() {
    let (mut table, mut now) = (Table::new(), Moment::now());
    for name in 0..10_000 {
        assert!(table.try_join(&fixed_claim(&name.to_string(), SECOND), now).is_some());
        now = now.saturating_add(SECOND / 10);
    }
    assert!(table.len() <= MIN_SWEEP_SIZE, "{}", table.len());
}
