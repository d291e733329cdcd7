//! Nodes that are dead, silent, or refuse every request.

use std::sync::Arc;

use lock_core::backend::Backend;
use lock_core::{ErrorKind, Lease, Locks, Options, Release};
use lock_redis::ConnectionOptions;
use lock_redlock::Redlock;
use lock_testkit::RedisNodes;
use lock_testkit::support::{TEST_LIMIT, acquire, eventually, fixed_claim, soon};

use crate::fixture::{locks, millis, options, timed};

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
            // Take every right from the user.
            NodeFault::Refusing => node.command::<()>(&["ACL", "SETUSER", "default", "-@all"]).unwrap(),
        }
    }
}

const LIMIT: std::time::Duration = millis(500);

/// The longest that a call may take: three times the limit per node.
const BOUND: std::time::Duration = millis(1_500);

async fn open(nodes: &RedisNodes, fenced: bool) -> Redlock {
    // Far above the bound, so that only the limit per node can keep a call within it.
    let config = ConnectionOptions::new().with_request_limit(millis(3_000));
    let redlock = Redlock::connect_with(&nodes.urls(), options(LIMIT).with_connection(config)).await.unwrap();
    if fenced { redlock.fenced() } else { redlock }
}

#[tokio::test]
async fn calls_end_within_three_node_limits_if_a_minority_fails() {
    for fault in FAULTS {
        for (count, down) in [(3, 1), (5, 2)] {
            for fenced in [false, true] {
                let what = format!("{down} of {count} {fault:?}, fenced: {fenced}");
                let nodes = RedisNodes::start(count).unwrap();
                let backend = open(&nodes, fenced).await;
                fail_nodes(&nodes, 0..down, fault);

                let locks = locks(backend, Lease::fixed(millis(20_000)));
                let lock = locks.lock("a").unwrap();
                let (guard, took) = timed(lock.acquire()).await;
                let guard = guard.unwrap();
                assert!(took < BOUND, "{what}: acquire took {took:?}");
                let (extended, took) = timed(guard.extend(millis(30_000))).await;
                extended.unwrap();
                assert!(took < BOUND, "{what}: extend took {took:?}");
                let (released, took) = timed(guard.release()).await;
                assert_eq!(released.unwrap(), Release::Released, "{what}");
                assert!(took < BOUND, "{what}: release took {took:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_held_lock_survives_the_failure_of_a_minority() {
    for fault in FAULTS {
        let nodes = RedisNodes::start(3).unwrap();
        let locks = locks(open(&nodes, false).await, Lease::renewed(millis(3_000)));
        let guard = soon(locks.lock("a").unwrap().acquire()).await.unwrap();
        fail_nodes(&nodes, [1], fault);
        tokio::time::sleep(millis(4_500)).await;
        assert!(guard.is_held(), "{fault:?}");
        let (released, took) = timed(guard.release()).await;
        assert_eq!(released.unwrap(), Release::Released, "{fault:?}");
        assert!(took < BOUND, "{fault:?}: {took:?}");
    }
}

#[tokio::test]
async fn without_a_majority_every_call_fails_within_its_limit() {
    for fault in FAULTS {
        for (count, down) in [(3, 2), (5, 3), (4, 2)] {
            let what = format!("{down} of {count} {fault:?}");
            let nodes = RedisNodes::start(count).unwrap();
            let backend = open(&nodes, true).await;
            let held = backend.try_acquire(&fixed_claim("held", millis(20_000))).await.unwrap().unwrap();
            fail_nodes(&nodes, 0..down, fault);

            let fresh = fixed_claim("a", millis(20_000));
            let (answer, took) = timed(backend.try_acquire(&fresh)).await;
            let kind = answer.unwrap_err().kind();
            // The kind shows that an operator must restore the rights.
            let expected =
                if matches!(fault, NodeFault::Refusing) { ErrorKind::Rejected } else { ErrorKind::Unavailable };
            assert_eq!(kind, expected, "{what}");
            assert!(took < BOUND, "{what}: acquire took {took:?}");
            let (answer, took) = timed(backend.release(&held)).await;
            assert_eq!(answer.unwrap_err().kind(), expected, "{what}");
            assert!(took < BOUND, "{what}: release took {took:?}");
            let (answer, took) = timed(backend.abandon(&fresh)).await;
            assert_eq!(answer.unwrap_err().kind(), expected, "{what}");
            assert!(took < BOUND, "{what}: abandon took {took:?}");
            let (answer, took) = timed(backend.inspect(&held.claim.key)).await;
            assert_eq!(answer.unwrap_err().kind(), expected, "{what}");
            assert!(took < BOUND, "{what}: inspect took {took:?}");
        }
    }
}

#[tokio::test]
async fn release_and_shutdown_end_if_all_nodes_are_silent() {
    let nodes = RedisNodes::start(3).unwrap();
    let options = Options::new().with_lease(Lease::fixed(millis(60_000))).with_unavailable_after(millis(500));
    let locks = Locks::with_options(open(&nodes, false).await, options);
    let (first, second) = (locks.lock("a").unwrap(), locks.lock("b").unwrap());
    let (first, _second) = (first.acquire().await.unwrap(), second.acquire().await.unwrap());
    fail_nodes(&nodes, 0..3, NodeFault::Silent);
    let (answer, took) = timed(first.release()).await;
    assert_eq!(answer.unwrap_err().kind(), ErrorKind::Unavailable);
    assert!(took < millis(5_000), "{took:?}");
    // The shutdown ends when no node has answered for twice the limit per node. It does not wait for the end of the
    // lease.
    let error = soon(locks.shutdown()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    assert!(error.to_string().contains("no answer arrived for"), "{error}");
}

#[tokio::test]
async fn a_node_that_is_down_at_the_start_votes_when_it_is_back() {
    let nodes = RedisNodes::start(3).unwrap();
    fail_nodes(&nodes, [0], NodeFault::Dead);
    let backend = open(&nodes, false).await;
    let grant = acquire(&backend, &fixed_claim("a", millis(20_000))).await;
    assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    nodes[0].restart().unwrap();
    fail_nodes(&nodes, [1], NodeFault::Dead);
    let grant = acquire(&backend, &fixed_claim("b", millis(20_000))).await;
    assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
}

#[tokio::test]
async fn connecting_fails_without_a_majority() {
    for fault in [NodeFault::Dead, NodeFault::Silent] {
        let nodes = RedisNodes::start(3).unwrap();
        fail_nodes(&nodes, [0, 2], fault);
        let config = ConnectionOptions::new().with_connect_limit(millis(2_000));
        let opened = soon(Redlock::connect_with(nodes.urls(), options(LIMIT).with_connection(config))).await;
        let error = opened.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        assert!(error.to_string().contains("1 of 3 nodes answered and 2 are needed"), "{error}");
    }
}

#[tokio::test]
async fn a_waiter_gets_the_lock_when_the_majority_is_back() {
    let nodes = RedisNodes::start(3).unwrap();
    let locks = Arc::new(locks(open(&nodes, false).await, Lease::fixed(millis(20_000))));
    fail_nodes(&nodes, [0, 1], NodeFault::Silent);
    let lock = locks.lock("a").unwrap();
    let waiter = tokio::spawn(async move { lock.acquire_within(TEST_LIMIT).await });
    tokio::time::sleep(millis(700)).await;
    for node in [0, 1] {
        nodes[node].cont().unwrap();
    }
    let guard = soon(waiter).await.unwrap().unwrap();
    assert_eq!(guard.release().await.unwrap(), Release::Released);
    eventually("no vote is left", async || nodes.iter().all(|node| node.command::<u64>(&["DBSIZE"]).unwrap() == 0))
        .await;
}
