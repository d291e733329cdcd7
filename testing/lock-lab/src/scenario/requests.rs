//! The requests of a lock that scenarios delay, lose or wait for.

use lock_core::backend::WakeUp;
use lock_redis::lab::FAIR_CHANNELS;
use lock_testkit::fault::{Proxy, Request};

use crate::scenario::case::Case;
use crate::strategy::kind::Kind;

/// The request that takes the lock: the first one that writes the lock's name. In a queue, it creates the queue entry.
/// A request of PostgreSQL has the name that a comment in its SQL gives it.
pub(super) fn takes_the_lock(case: &Case<'_>) -> Request {
    if Kind::KUBERNETES(case.kind()) {
        return Request::matching(|words| words[0] == "create" || words[0] == "update").with_part(&case.key);
    }
    Request::matching(|arguments| {
        let is = |name: &[u8]| arguments.first().is_some_and(|first| first.eq_ignore_ascii_case(name));
        [&b"SETNX"[..], b"SET", b"EVALSHA", b"EVAL", b"Txn", b"create2", b"hasp acquire"].into_iter().any(is)
    })
    .with_part(&case.key)
}

/// The request that starts the lease. `SetnxExpire` sends a separate one; otherwise it is the request that takes the
/// lock.
pub(super) fn begins_the_lease(case: &Case<'_>) -> Request {
    if case.kind() == Kind::SetnxExpire {
        Request::command("EXPIRE").with_part(&case.key)
    } else {
        takes_the_lock(case)
    }
}

/// The last request of a release of this case's lock.
pub(super) fn ends_the_release(case: &Case<'_>) -> Request {
    let names_the_lock = Request::any().with_part(&case.key);
    Request::matching(move |arguments| {
        let is = |name: &[u8]| arguments.first().is_some_and(|first| first.eq_ignore_ascii_case(name));
        let ends =
            [&b"DEL"[..], b"UNLINK", b"EVALSHA", b"EVAL", b"Txn", b"delete", b"hasp release"].into_iter().any(is);
        is(b"EXEC") || (ends && names_the_lock.matches(arguments))
    })
}

/// The request with which a waiter subscribes to notifications that the lock is free.
pub(super) fn subscribes(case: &Case<'_>) -> Request {
    if case.kind() == Kind::PostgresLease {
        // All locks of a database share one channel.
        return Request::command("LISTEN");
    }
    Request::matching(|arguments| {
        let is = |name: &[u8]| arguments.first().is_some_and(|first| first.eq_ignore_ascii_case(name));
        [&b"SUBSCRIBE"[..], b"Watch", b"exists"].into_iter().any(is)
    })
    .with_part(named_by_notifications(case))
}

/// The message that notifies a waiter that the lock is free.
pub(super) fn notifies(case: &Case<'_>) -> Request {
    Request::any().with_part(named_by_notifications(case))
}

/// The waiters of `Fair` have a channel for each client. With the other strategies, all notifications name the lock.
fn named_by_notifications<'a>(case: &'a Case<'_>) -> &'a str {
    if case.kind() == Kind::Fair { FAIR_CHANNELS } else { &case.key }
}

/// The requests with which a client begins to wait, and how many of them each client sends.
pub(super) fn begins_to_wait(case: &Case<'_>) -> (Request, usize) {
    let names_the_lock = Request::any().with_part(&case.key);
    match case.guarantees().wake_up {
        WakeUp::Poll => (names_the_lock, 1),
        // It asks for the lock, subscribes, and then joins the queue.
        _ if case.kind() == Kind::Fair => (names_the_lock, 2),
        // It joins the queue, subscribes, and asks again.
        _ if case.kind() == Kind::PostgresLease => (asks_with_a_ticket(case), 1),
        _ => (subscribes(case), 1),
    }
}

/// The acquire of a waiter of `lock_postgres::Lease` that has already joined the queue.
fn asks_with_a_ticket(case: &Case<'_>) -> Request {
    /// The last parameter, after the command and its SQL. It is zero before the waiter has a ticket.
    const TICKET: usize = 7;

    let takes_the_lock = takes_the_lock(case);
    Request::matching(move |arguments| {
        takes_the_lock.matches(arguments)
            && arguments.get(TICKET).is_some_and(|ticket| ticket.iter().any(|byte| *byte != 0))
    })
}

/// How many matching requests have passed the proxies.
pub(super) fn count(proxies: &[Proxy], request: &Request) -> usize {
    proxies.iter().flat_map(Proxy::recent).filter(|arguments| request.matches(arguments)).count()
}
