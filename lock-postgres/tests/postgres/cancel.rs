//! `begin_fenced` is dropped while it waits for the server.

use lock_postgres::FenceTransaction;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{eventually, soon};
use sqlx::{Connection as _, Executor as _, Row as _};

use crate::fixture::{Fixture, connect};

#[tokio::test]
async fn a_dropped_begin_leaves_no_transaction_and_no_fence() {
    let fixture = Fixture::start().await;
    fixture.server.query("CREATE TABLE visits ()").unwrap();
    let pooler = fixture.pooler().start().unwrap();
    let (lock, mut visits) = (fixture.locks().await.lock("a").unwrap(), 0);
    for server in [fixture.server.addr(), pooler.addr()] {
        let proxy = Proxy::start_postgres(server).unwrap();
        let mut connection = connect(&fixture.server.url_at(proxy.addr())).await;
        for step in ["BEGIN", "SAVEPOINT", "hasp_fence"] {
            let guard = soon(lock.acquire()).await.unwrap();
            let reply = proxy.when(Request::any().with_part(step)).hold_reply();
            let is_open = format!("SELECT 1 FROM pg_stat_activity WHERE state LIKE 'idle in%' AND query ~ '{step}'");
            tokio::select! {
                _ = guard.begin_fenced(&mut connection) => panic!("it has not waited for {step}"),
                () = eventually("the server has run it", async || fixture.value(&is_open).is_some()) => reply.release(),
            }
            guard.release().await.unwrap();
            drop(soon(lock.acquire()).await.unwrap());

            connection.execute("INSERT INTO visits DEFAULT VALUES").await.unwrap();
            let mut transaction = connection.begin().await.unwrap();
            transaction.execute("INSERT INTO visits DEFAULT VALUES").await.unwrap();
            transaction.commit().await.unwrap();
            visits += 2;
            assert_eq!(fixture.value("SELECT count(*) FROM visits").unwrap(), visits.to_string(), "{step}");
        }
    }
}

#[tokio::test]
async fn the_transaction_is_an_ordinary_one() {
    let fixture = Fixture::start().await;
    let guard = fixture.locks().await.lock("a").unwrap().acquire().await.unwrap();
    let mut connection = fixture.connection().await;
    let mut transaction = guard.begin_fenced(&mut connection).await.unwrap();
    // The server refuses this inside a savepoint.
    transaction.execute("CREATE TABLE dropped (); SELECT pg_export_snapshot()").await.unwrap();
    transaction.begin().await.unwrap().commit().await.unwrap();
    drop(transaction);
    assert!(connection.fetch_one("SELECT to_regclass('dropped') IS NULL").await.unwrap().get::<bool, _>(0));
}
