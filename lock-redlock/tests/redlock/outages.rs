//! Nodes that are dead, silent, or refuse every request.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::Backend;
use lock_core::{ErrorKind, Lease, Locks, Options, Release};
use lock_redlock::Redlock;
use lock_testkit::RedisNodes;
use lock_testkit::support::{TEST_LIMIT, acquire, eventually, fixed_claim, soon};
use lock_testkit::tier::quick_or_full;

use crate::fixture::{NEVER, SHORT_TIMEOUT, locks, millis, options};

#[derive(Clone, Copy, Debug)]
enum NodeFault {
    /// The server was killed: the kernel refuses connections.
    Dead,
    /// The server was stopped with SIGSTOP: it accepts connections, but never answers.
    Silent,
    /// The server runs, and refuses every request.
    Refusing,
}

const FAULTS: [NodeFault; 3] = [NodeFault::Dead, NodeFault::Silent, NodeFault::Refusing];

fn fail_nodes(nodes: &RedisNodes, which: impl IntoIterator<Item = usize>, fault: NodeFault) {
    for node in which.into_iter().map(|at| &nodes[at]) {
        match fault {
            NodeFault::Dead => node.kill().unwrap(),
            NodeFault::Silent => node.stop().unwrap(),
            // Take every permission from the user.
            NodeFault::Refusing => node.command::<()>(&["ACL", "SETUSER", "default", "-@all"]).unwrap(),
        }
    }
}

/// A node timeout for tests in which no single round must succeed.
const BRIEF: Duration = millis(300);

async fn open(nodes: &RedisNodes, limit: Duration) -> Redlock {
    Redlock::connect_with(&nodes.urls(), options(limit)).await.unwrap()
}

#[tokio::test]
async fn no_call_waits_for_a_minority_that_fails() {
    let cases = [(3, 1, false), (5, 2, true), (3, 1, true), (5, 2, false)];
    for fault in FAULTS {
        for &(count, down, fenced) in &cases[..quick_or_full(2, cases.len())] {
            let what = format!("{down} of {count} {fault:?}, fenced: {fenced}");
            let nodes = RedisNodes::start(count).unwrap();
            let backend = open(&nodes, NEVER).await;
            fail_nodes(&nodes, 0..down, fault);
            let locks = locks(if fenced { backend.fenced() } else { backend }, Lease::fixed(NEVER));

            let guard = soon(locks.lock("a").unwrap().acquire()).await.expect(&what);
            soon(guard.extend(NEVER * 2)).await.expect(&what);
            assert_eq!(soon(guard.release()).await.expect(&what), Release::Released, "{what}");
        }
    }
}

#[tokio::test]
async fn a_held_lock_survives_the_failure_of_a_minority() {
    let cases = FAULTS.map(|fault| (fault, RedisNodes::start(3).unwrap()));
    join_all(cases.map(async |(fault, nodes)| {
        let locks = locks(open(&nodes, NEVER).await, Lease::renewed(SHORT_TIMEOUT * 2));
        let guard = soon(locks.lock("a").unwrap().acquire()).await.unwrap();
        fail_nodes(&nodes, [1], fault);
        for _ in 0..2 {
            let deadline = guard.deadline();
            eventually("the lock is renewed", async || guard.deadline() > deadline || !guard.is_held()).await;
        }
        assert!(guard.is_held(), "{fault:?}");
        assert_eq!(soon(guard.release()).await.unwrap(), Release::Released, "{fault:?}");
    }))
    .await;
}

#[tokio::test]
async fn without_a_majority_every_call_fails_within_its_timeout() {
    let cases = [(3, 2), (4, 2), (5, 3)];
    for fault in FAULTS {
        for &(count, down) in &cases[..quick_or_full(2, cases.len())] {
            let nodes = RedisNodes::start(count).unwrap();
            let limit = if matches!(fault, NodeFault::Silent) { BRIEF } else { NEVER };
            let (holder, backend) = (open(&nodes, NEVER).await, open(&nodes, limit).await.fenced());
            let (held, fresh) = (acquire(&holder, &fixed_claim("held", NEVER)).await, fixed_claim("a", NEVER));
            soon(holder.close()).await.unwrap();
            fail_nodes(&nodes, 0..down, fault);

            let errors = [
                soon(backend.try_acquire(&fresh)).await.unwrap_err(),
                soon(backend.release(&held)).await.unwrap_err(),
                soon(backend.abandon(&fresh)).await.unwrap_err(),
                soon(backend.inspect(&held.claim.key)).await.unwrap_err(),
            ];
            // The kind shows that an operator must restore the permissions.
            let expected =
                if matches!(fault, NodeFault::Refusing) { ErrorKind::Rejected } else { ErrorKind::Unavailable };
            for error in errors {
                assert_eq!(error.kind(), expected, "{down} of {count} {fault:?}: {error}");
            }
        }
    }
}

#[tokio::test]
async fn release_and_shutdown_end_if_all_nodes_are_silent() {
    let nodes = RedisNodes::start(3).unwrap();
    let options = Options::new().with_lease(Lease::fixed(NEVER)).with_unavailable_after(millis(500));
    let locks = Locks::with_options(open(&nodes, BRIEF).await, options);
    let (first, second) = (locks.lock("a").unwrap(), locks.lock("b").unwrap());
    let (first, _second) =
        (first.acquire_within(TEST_LIMIT).await.unwrap(), second.acquire_within(TEST_LIMIT).await.unwrap());
    fail_nodes(&nodes, 0..3, NodeFault::Silent);
    assert_eq!(soon(first.release()).await.unwrap_err().kind(), ErrorKind::Unavailable);
    // The shutdown ends when no node has answered for twice the node timeout. It does not wait for the end of the
    // lease.
    let error = soon(locks.shutdown()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    assert!(error.to_string().contains("no answer arrived for"), "{error}");
}

#[tokio::test]
async fn a_node_that_is_down_at_the_start_votes_when_it_is_back() {
    let nodes = RedisNodes::start(3).unwrap();
    fail_nodes(&nodes, [0], NodeFault::Dead);
    let backend = open(&nodes, NEVER).await;
    let grant = acquire(&backend, &fixed_claim("a", millis(20_000))).await;
    assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    nodes[0].restart().unwrap();
    fail_nodes(&nodes, [1], NodeFault::Dead);
    let grant = acquire(&backend, &fixed_claim("b", millis(20_000))).await;
    assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
}

#[tokio::test]
async fn a_waiter_gets_the_lock_when_the_majority_is_back() {
    let nodes = RedisNodes::start(3).unwrap();
    let locks = Arc::new(locks(open(&nodes, BRIEF).await, Lease::fixed(millis(20_000))));
    fail_nodes(&nodes, [0, 1], NodeFault::Silent);
    let lock = locks.lock("a").unwrap();
    let waiter = tokio::spawn(async move { lock.acquire_within(TEST_LIMIT).await });
    tokio::time::sleep(millis(700)).await;
    for node in [0, 1] {
        nodes[node].cont().unwrap();
    }
    drop(soon(waiter).await.unwrap().unwrap());
    eventually("no vote is left", async || nodes.iter().all(|node| node.command::<u64>(&["DBSIZE"]).unwrap() == 0))
        .await;
}
