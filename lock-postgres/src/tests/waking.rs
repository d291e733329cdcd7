//! The messages alone wake these waiters: they never try by themselves.

use lock_core::backend::Backend as _;
use lock_core::backend::wait::WakeSource as _;
use lock_testkit::support::{TEST_LIMIT, acquire, eventually, renewed_claim, soon};

use super::Fixture;
use crate::LeaseOptions;

#[test]
fn a_release_also_wakes_the_second_waiter_in_case_the_first_has_stopped() {
    let fixture = Fixture::start();
    // On one thread, the wake-up for the new connection is over when `listen` reports it.
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let lease = fixture.lease(LeaseOptions::new()).await;
        let held = acquire(&lease, &renewed_claim("a", TEST_LIMIT)).await;
        let queue = "INSERT INTO hasp_waiter VALUES ('a', 'stopped', 1, 'infinity'), ('a', 'second', 2, 'infinity')";
        fixture.server.query(queue).unwrap();
        let second = lease.table.wake_ups.as_ref().unwrap().wait_for(&held.claim.key, "second");
        eventually("messages arrive", async || second.listen(2)).await;
        let woken = second.woken();
        lease.release(&held).await.unwrap();
        soon(woken).await;
    });
}
