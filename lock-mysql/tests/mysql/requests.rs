//! What the requests cost, and what happens if they are blocked, late or cut off.

use std::fs::{self, File};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::ErrorKind::{Lost, Rejected, Unavailable};
use lock_core::backend::{Backend, Renew, Stop, Undone};
use lock_core::{Effect, Locks, Moment, Release};
use lock_mysql::MySql;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{TEST_LIMIT, acquire, eventually, renewed_claim, soon};
use lock_testkit::{MySqlServer, TempFolder};
use tracing::Level;

use crate::{LONG, assert_error, claim, connect, options, renew, session, value};

async fn through_proxy(server: &MySqlServer) -> (Proxy, MySql) {
    let proxy = Proxy::start_mysql(server.addr()).unwrap();
    let backend = connect(&format!("mysql://root@{}/hasp", proxy.addr())).await;
    (proxy, backend)
}

fn requests(proxy: &Proxy) -> u64 {
    proxy.counts().values().sum()
}

#[tokio::test]
async fn an_acquire_a_batch_of_renewals_and_a_release_are_one_request_each() {
    let server = MySqlServer::start().unwrap();
    let (proxy, backend) = through_proxy(&server).await;
    let before = requests(&proxy);
    let mut grants = Vec::new();
    for number in 0..256 {
        grants.push(acquire(&backend, &claim(&format!("key-{number}"))).await);
    }
    assert_eq!(requests(&proxy) - before, 256);
    let batch: Vec<_> = grants.iter().map(|grant| Renew::new(grant, LONG)).collect();
    assert!(backend.renew(&batch).await.iter().all(Result::is_ok));
    assert_eq!(requests(&proxy) - before, 257);
    assert_eq!(backend.release(&grants[0]).await.unwrap(), Release::Released);
    assert_eq!(requests(&proxy) - before, 258);

    // Two more requests find the lost ones, and renew the rest.
    server.query("UPDATE hasp_lease SET claim = '' WHERE name LIKE '%7'").unwrap();
    for (grant, answer) in grants.iter().zip(backend.renew(&batch).await) {
        let key = grant.claim.key.as_str();
        assert_eq!(answer.err().map(|error| error.kind()), (key == "key-0" || key.ends_with('7')).then_some(Lost));
    }
    assert_eq!(requests(&proxy) - before, 261);
}

#[tokio::test]
async fn a_server_whose_commits_hang_gets_few_connections() {
    let server = MySqlServer::start().unwrap();
    connect(&server.url()).await;
    let proxy = Proxy::start_mysql(server.addr()).unwrap();
    let options = options().with_request_limit(Duration::from_millis(100)).with_connect_limit(TEST_LIMIT);
    let backend = MySql::connect_with(&format!("mysql://root@{}/hasp", proxy.addr()), options).await.unwrap();
    let stall = proxy.when(Request::command("INSERT")).every_time().hold_request();
    let began_at = Moment::now();
    for _ in 0..30 {
        assert_eq!(backend.try_acquire(&claim("a")).await.unwrap_err().kind(), Unavailable);
    }
    // A slow machine may have several logins under way, and gets one more after each pause.
    let pauses = Moment::now().saturating_duration_since(began_at).as_secs() / 10;
    assert!(stall.times_seen() <= 20 + pauses, "{}", stall.times_seen());
    stall.release();
    eventually("they serve again", async || backend.try_acquire(&claim("b")).await.is_ok()).await;
}

#[tokio::test]
async fn a_crowd_of_requests_shares_five_connections_and_a_renewal_goes_first() {
    let server = MySqlServer::start().unwrap();
    let (proxy, backend) = through_proxy(&server).await;
    let held = acquire(&backend, &claim("held")).await;
    let logins = proxy.count("connect");
    let first = proxy.when(Request::any().with_argument("key-0")).hold_request();
    let others = proxy.when(Request::command("INSERT")).every_time().hold_request();
    let crowd = join_all((0..20).map(|number| {
        let backend = &backend;
        async move { acquire(backend, &claim(&format!("key-{number}"))).await }
    }));
    let renewal = async {
        eventually("all connections are busy", async || others.times_seen() == 4).await;
        let (renewed, ()) = tokio::join!(biased; renew(&backend, &held), async { first.release() });
        renewed.unwrap();
        others.release();
    };
    soon(async { tokio::join!(crowd, renewal) }).await;
    assert_eq!(proxy.count("connect") - logins, 4);
}

#[tokio::test]
async fn a_row_that_a_transaction_has_locked_delays_only_its_own_lock() {
    let server = MySqlServer::start().unwrap();
    let backend = connect(&server.url()).await;
    let blocked = acquire(&backend, &claim("blocked")).await;
    let other = acquire(&backend, &claim("other")).await;
    let _transaction = session(&server, "BEGIN; SELECT * FROM hasp_lease WHERE name = 'blocked' FOR UPDATE").await;

    let answers = backend.renew(&[Renew::new(&blocked, LONG), Renew::new(&other, LONG)]).await;
    assert_error(answers[0].as_ref().unwrap_err(), Unavailable, "end the transaction");
    assert!(answers[1].is_ok(), "{answers:?}");
    acquire(&backend, &claim("blocked-not")).await;
}

#[tokio::test]
async fn a_backup_is_an_outage_that_leaves_no_request_waiting() {
    let server = MySqlServer::start().unwrap();
    let backend = connect(&server.url()).await;
    let backup = session(&server, "FLUSH TABLES WITH READ LOCK").await;
    let error = backend.try_acquire(&claim("a")).await.unwrap_err();
    assert_error(&error, Unavailable, "the backup");
    assert_eq!(error.effect(), Effect::None);
    drop(backup);
    eventually("the backup is over", async || backend.try_acquire(&claim("a")).await.is_ok_and(|g| g.is_some())).await;
}

#[tokio::test]
async fn the_victim_of_a_deadlock_is_sent_again() {
    let server = MySqlServer::start().unwrap();
    let (proxy, backend) = through_proxy(&server).await;
    let grant = acquire(&backend, &claim("a")).await;
    let once = "CREATE TRIGGER deadlock BEFORE UPDATE ON hasp_lease FOR EACH ROW
        IF @has_failed IS NULL THEN SET @has_failed = 1; SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = 1213; END IF";
    server.query(once).unwrap();
    assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    assert_eq!(proxy.count("UPDATE"), 2);
}

#[tokio::test]
async fn no_statement_is_logged() {
    let server = MySqlServer::start().unwrap();
    let directory = TempFolder::new("hasp-mysql-").unwrap();
    let log = directory.path().join("log");
    let subscriber = tracing_subscriber::fmt().with_max_level(Level::TRACE).with_writer(File::create(&log).unwrap());
    // A subscriber for one thread may miss events while other tests run.
    tracing::subscriber::set_global_default(subscriber.finish()).unwrap();
    acquire(&connect(&server.url()).await, &claim("a")).await;
    session(&server, "DO 'a query of the program'").await;
    let log = fs::read_to_string(log).unwrap();
    assert!(log.contains("a query of the program") && !log.contains("INSERT INTO hasp_lease"), "{log}");
}

#[tokio::test]
async fn a_late_acquire_gets_a_new_token_which_the_old_grant_cannot_touch() {
    let server = MySqlServer::start().unwrap();
    let backend = connect(&server.url()).await;
    let claim = claim("a");
    let old = acquire(&backend, &claim).await;
    assert_eq!(backend.abandon(&claim).await.unwrap(), Undone::MayStillLand);
    let late = acquire(&backend, &claim).await;
    assert!(late.fencing_token > old.fencing_token);
    assert_eq!(renew(&backend, &old).await.unwrap_err().kind(), Lost);
    assert_eq!(backend.release(&old).await.unwrap(), Release::NotHeld);
}

/// The token is ahead of the clock, as after the clock was set back.
#[tokio::test]
async fn a_grant_that_the_server_has_lost_cannot_renew_another_with_its_token() {
    let server = MySqlServer::start().unwrap();
    let backend = connect(&server.url()).await;
    let restore = "REPLACE INTO hasp_lease VALUES ('a', '', 9000000000000000, 0, NULL)";
    server.query(restore).unwrap();
    let lost = acquire(&backend, &claim("a")).await;
    server.query(restore).unwrap();
    assert_eq!(acquire(&backend, &claim("a")).await.fencing_token, lost.fencing_token);
    assert_eq!(lost.fencing_token.unwrap().value(), 9_000_000_000_000_001);
    assert_eq!(renew(&backend, &lost).await.unwrap_err().kind(), Lost);
}

#[tokio::test]
async fn a_release_whose_reply_is_lost_is_not_reported_as_too_late() {
    let server = MySqlServer::start().unwrap();
    let (proxy, backend) = through_proxy(&server).await;
    let grant = acquire(&backend, &claim("a")).await;
    let _fault = proxy.when(Request::command("UPDATE")).lose_reply();
    let error = backend.release(&grant).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (Unavailable, Effect::Unknown));
}

#[tokio::test]
async fn a_cancelled_read_leaves_its_connection_to_the_others() {
    let server = MySqlServer::start().unwrap();
    let (proxy, backend) = through_proxy(&server).await;
    let held = acquire(&backend, &claim("held")).await;
    let fault = proxy.when(Request::command("SELECT")).hold_reply();
    proxy.refuse_connections();
    tokio::select! {
        answer = backend.inspect(&held.claim.key) => panic!("{answer:?}"),
        () = fault.seen() => fault.release(),
    }
    assert!(!backend.inspect(&claim("free").key).await.unwrap().held);
}

#[tokio::test]
async fn rows_of_free_locks_are_deleted_after_a_day() {
    const DAY: u64 = 86_400_000_000;

    let server = MySqlServer::start().unwrap();
    let backend = connect(&server.url()).await;
    let add_rows = format!(
        "SET @now = UNIX_TIMESTAMP() * 1000000; REPLACE INTO hasp_lease VALUES ('old', '', 1, @now - 2 * {DAY}, NULL),
         ('crashed', 'c', 1, @now - 2 * {DAY}, NULL), ('recent', '', 1, @now - {DAY} / 2, NULL),
         ('held', 'c', 1, @now + {DAY}, NULL)"
    );
    let names = || value(&server, "SELECT GROUP_CONCAT(name ORDER BY name) FROM hasp_lease");
    server.query(&add_rows).unwrap();
    connect(&server.url()).await;
    assert_eq!(names(), "held,recent");

    server.query(&add_rows).unwrap();
    let claim = claim("a");
    for _ in 0..500 {
        acquire(&backend, &claim).await;
    }
    eventually("a busy client cleans up", async || names() == "a,held,recent").await;
}

#[tokio::test]
async fn a_dropped_table_is_an_outage_until_a_migration_and_then_until_its_leases_have_ended() {
    const TTL: Duration = Duration::from_millis(500);

    let server = MySqlServer::start().unwrap();
    let holder = connect(&server.url()).await;
    let other = connect(&server.url()).await;
    let grant = acquire(&holder, &claim("a")).await;
    let dropped_at = Moment::now();
    server.query("DROP TABLE hasp_lease").unwrap();
    assert_eq!(renew(&holder, &grant).await.unwrap_err().kind(), Lost);
    assert_error(&other.try_acquire(&claim("a")).await.unwrap_err(), Unavailable, "restore them");
    assert_error(&other.inspect(&claim("job#hasp-once:1").key).await.unwrap_err(), Unavailable, "lacks the table");
    let newcomer = MySql::connect_with(&server.url(), options()).await.unwrap();
    assert_error(&newcomer.try_acquire(&claim("a")).await.unwrap_err(), Rejected, "`MySql::migrate`");

    holder.migrate().await.unwrap();
    acquire(&holder, &claim("after its own migration")).await;
    assert_error(&other.try_acquire(&claim("b")).await.unwrap_err(), Unavailable, "an earlier holder");
    let short = renewed_claim("a", TTL);
    eventually("the old leases have ended", async || other.try_acquire(&short).await.is_ok()).await;
    assert!(Moment::now() >= dropped_at.saturating_add(TTL));
}

/// The busy client holds the lock almost all the time, so a poll hardly ever finds it free by chance.
#[tokio::test]
async fn a_busy_client_steps_back_for_a_waiter() {
    let server = MySqlServer::start().unwrap();
    let (proxy, busy) = through_proxy(&server).await;
    let locks = Locks::new(busy);
    let is_over = Arc::new(AtomicBool::new(false));
    let tasks = [(); 2].map(|()| {
        let lock = locks.lock("a").unwrap();
        let is_over = Arc::clone(&is_over);
        tokio::spawn(async move {
            while !is_over.load(Ordering::SeqCst) {
                lock.run(async |_| tokio::time::sleep(Duration::from_millis(100)).await).await.unwrap();
            }
        })
    });
    let reads = proxy.count("SELECT");
    eventually("the busy client only looks at the lock", async || proxy.count("SELECT") > reads).await;
    let waiter = connect(&server.url()).await;
    let grant = soon(waiter.acquire(&claim("a"), &Stop::new())).await.unwrap().unwrap();
    is_over.store(true, Ordering::SeqCst);
    assert_eq!(waiter.release(&grant).await.unwrap(), Release::Released);
    assert!(soon(join_all(tasks)).await.iter().all(Result::is_ok));
}
