//! A child of `fork` lacks the threads of its parent. No other test runs in this program, because the child could
//! inherit a mutex that such a test has locked.
#![cfg(unix)]

use std::panic::catch_unwind;

use lock_core::{Locks, Options};
use lock_memory::Memory;
use lock_testkit::support::{TEST_LIMIT, block_until};
use tokio::runtime::Builder;

#[test]
fn a_forked_child_gets_its_own_keeper_thread() {
    let renew_while_blocked = || {
        Builder::new_current_thread().enable_time().build().unwrap().block_on(async {
            let locks = Locks::with_options(Memory::new(), Options::new().with_keeper_thread());
            let guard = locks.lock("k").unwrap().acquire().await.unwrap();
            let mut extension = Box::pin(guard.extend(TEST_LIMIT * 10));
            let _sent = futures_util::poll!(&mut extension);
            block_until("the lease is renewed", || guard.remaining() > TEST_LIMIT * 5);
            locks.shutdown().await.unwrap();
        });
    };
    renew_while_blocked();
    let fork::Fork::Parent(child) = fork::fork().unwrap() else {
        std::process::exit(catch_unwind(renew_while_blocked).is_err().into());
    };
    assert_eq!(fork::waitpid(child).unwrap(), 0);
    renew_while_blocked();
}
