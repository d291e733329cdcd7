use std::time::Duration;

use lock_core::backend::{Backend as _, Renew};
use lock_core::{Locks, Release};
use lock_postgres::Lease;
use lock_testkit::PostgresServer;
use lock_testkit::support::{acquire, block_until, eventually, renewed_claim as claim, soon};
use sqlx::postgres::PgPoolOptions;

use crate::fixture::{Fixture, patient};

const LONG: Duration = Duration::from_secs(300);

/// As in a web service whose requests hold all connections while they wait for a lock.
#[tokio::test]
async fn the_programs_pool_may_be_empty() {
    let fixture = Fixture::start().await;
    let pool = PgPoolOptions::new().max_connections(1).connect(&fixture.server.url()).await.unwrap();
    let locks = Locks::new(Lease::from_pool(&pool, patient()).await.unwrap());
    let _all_of_the_pool = pool.acquire().await.unwrap();
    let guard = soon(locks.lock("a").unwrap().acquire()).await.unwrap();
    soon(guard.extend(LONG)).await.unwrap();
    assert_eq!(soon(guard.release()).await.unwrap(), Release::Released);
}

#[tokio::test]
async fn a_restart_of_the_server_keeps_the_locks_and_costs_no_error() {
    let fixture = Fixture::own().await;
    let lease = fixture.lease().await;
    let held = acquire(&lease, &claim("held", LONG)).await;
    fixture.server.restart().unwrap();
    // The connection was closed while it was idle.
    assert!(lease.try_acquire(&claim("held", LONG)).await.unwrap().is_none(), "the lock is on disk");
    lease.renew(&[Renew::new(&held, LONG)]).await.remove(0).unwrap();
    assert_eq!(lease.release(&held).await.unwrap(), Release::Released);
}

/// Some web servers have one runtime for each core.
#[test]
fn each_runtime_keeps_its_connection_until_it_ends() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let main = runtime();
    let fixture = main.block_on(Fixture::start());
    let lease = main.block_on(fixture.lease());
    let use_lock = async || lease.release(&acquire(&lease, &claim("a", LONG)).await).await.unwrap();
    let sessions = || {
        let pids = "SELECT pid FROM pg_stat_activity WHERE query LIKE '/* hasp%' ORDER BY pid";
        fixture.server.query(pids).unwrap()
    };
    let runtimes = Vec::from_iter((0..8).map(|_| runtime()));
    let use_all = || runtimes.iter().all(|runtime| runtime.block_on(use_lock()) == Release::Released);
    assert!(use_all());
    block_until("the session of the migration ends", || sessions().len() <= 9);
    let first = sessions();
    assert!(use_all());
    assert_eq!((sessions(), first.len()), (first, 9), "one for each runtime, and for the main one");
    drop(runtimes);
    runtime().block_on(async {
        use_lock().await;
        eventually("the sessions of the others end", async || sessions().len() == 2).await;
    });
}

#[tokio::test]
async fn a_role_that_does_not_wait_for_the_disk_still_gets_durable_grants() {
    // No standby has this name, so a commit that waits for one never ends.
    let server = PostgresServer::builder().config("synchronous_standby_names", "nobody").start().unwrap();
    server.query("SET synchronous_commit = off; ALTER ROLE hasp SET synchronous_commit = off").unwrap();
    let fixture = Fixture { server: server.into() };
    let options = patient();
    let prepared = fixture.lease_with(options.clone()).await;
    let by_text = fixture.lease_with(options.clone().with_pooler(true)).await;
    fixture.server.query(&prepared.migration()).unwrap();
    let by_function = fixture.lease_with(options.with_pooler(true)).await;
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    for (lease, count) in [(prepared, "1"), (by_text, "2"), (by_function, "3")] {
        let wanted = claim(count, LONG);
        tokio::select! {
            answer = lease.try_acquire(&wanted) => panic!("client {count} does not wait: {answer:?}"),
            () = eventually("its commit waits", async || fixture.value(waiting).unwrap() == count) => {}
        }
    }
}
