//! Shared locks and permits: their rows, old clients beside them, fences and permissions.

mod busy;
mod faults;
mod queue;

use std::time::Duration;

use lock_core::backend::{Backend, Claim, Grant, Renew};
use lock_core::{Effect, ErrorKind, FencingToken, Locks, Mode, Release, Result};
use lock_postgres::{FenceStatement, FenceTransaction, Lease, lab};
use lock_testkit::support::{acquire, renewed_claim};
use sqlx::{Connection as _, Executor as _};

use crate::fixture::{Fixture, MIGRATION_0_1_0, patient};

const LONG: Duration = Duration::from_secs(300);

fn writer(key: &str) -> Claim {
    renewed_claim(key, LONG)
}

fn reader(key: &str) -> Claim {
    writer(key).with_mode(Mode::Shared)
}

fn permit(key: &str, of: usize) -> Claim {
    writer(key).with_mode(Mode::permit(of).unwrap())
}

fn id(claim: &Claim) -> String {
    format!("{:032x}", claim.id.bits())
}

async fn is_granted(lease: &dyn Backend, claim: Claim) -> bool {
    lease.try_acquire(&claim).await.unwrap().is_some()
}

async fn renew(lease: &dyn Backend, grant: &Grant, ttl: Duration) -> Result<()> {
    lease.renew(&[Renew::new(grant, ttl)]).await.remove(0).map(drop)
}

/// Ages all leases, as if this time had passed.
fn pass(fixture: &Fixture, time: Duration) {
    let seconds = time.as_secs();
    fixture.server.query(&format!("UPDATE hasp_lease SET expires_at = expires_at - interval '{seconds} s'")).unwrap();
}

/// The request of a claim `id` for a hold of `a`, which enters the queue if it `waits`.
fn request(id: &str, size: u16, waits: bool) -> String {
    format!("SELECT answer FROM hasp_share_acquire(NULL, 'a', '{id}', 300000000, NULL, {waits}, 0, {size})")
}

#[tokio::test]
async fn a_group_is_the_row_of_its_lock_and_each_hold_a_further_row() {
    let fixture = Fixture::start().await;
    let lease = fixture.lease().await;
    let first = acquire(&lease, &reader("a").with_label("one")).await;
    let second = acquire(&lease, &permit("a", 2).with_label("two")).await;
    assert_eq!(fixture.value(&request("third", 2, true)).unwrap(), "held");

    let rows = "SELECT string_agg(concat_ws(' ', name, claim, label, token), ', ' ORDER BY expires_at, name) \
                FROM hasp_lease";
    let (one, two, token) = (id(&first.claim), id(&second.claim), first.fencing_token.unwrap().value());
    let expected = format!("a\u{1}{one} {one} one {token}, a ~{one} shared {token}, a\u{1}{two} {two} two {token}");
    assert_eq!(fixture.value(rows).unwrap(), expected);
    assert_eq!(fixture.value("SELECT claim FROM hasp_waiter").unwrap(), "~2.third");

    for grant in [first, second] {
        assert_eq!(lease.release(&grant).await.unwrap(), Release::Released);
    }
    assert_eq!(fixture.value(rows).unwrap(), format!("a shared {token}"));
}

#[tokio::test]
async fn the_sweep_deletes_abandoned_holds_and_no_others() {
    let fixture = Fixture::start().await;
    let lease = fixture.lease().await;
    let staying = acquire(&lease, &reader("a")).await;
    acquire(&lease, &reader("a")).await;
    renew(&lease, &staying, Duration::from_secs(3 * 86_400)).await.unwrap();
    pass(&fixture, Duration::from_secs(2 * 86_400));
    fixture.server.query("UPDATE hasp_lease SET token = 1").unwrap();
    lab::sweep(&lease).await.unwrap();
    assert_eq!(fixture.value("SELECT count(*) FROM hasp_lease").unwrap(), "2");
    assert_eq!(lease.release(&staying.with_fencing_token(FencingToken::new(1))).await.unwrap(), Release::Released);
}

/// The functions of version 0.1.0 have the statements of its clients.
#[tokio::test]
async fn to_a_client_of_0_1_0_a_group_is_one_holder() {
    let fixture = Fixture::start().await;
    fixture.server.query(MIGRATION_0_1_0).unwrap();
    let lease = fixture.lease().await;
    let old = |sql: &str| fixture.value(&format!("SELECT {sql}")).unwrap();
    let acquires = || old("answer FROM hasp_acquire('a', 'old', 300000000, NULL, true, 0)");

    let holds = [acquire(&lease, &reader("a")).await, acquire(&lease, &permit("a", 9)).await];
    assert_eq!([acquires(), old("label FROM hasp_inspect('a')")], ["held", "shared"]);
    assert!(!is_granted(&lease, reader("a")).await, "the old client keeps its place");
    lease.release(&holds[0]).await.unwrap();
    assert_eq!(acquires(), "held");
    lease.release(&holds[1]).await.unwrap();
    assert_eq!(acquires(), "granted");
    assert!(!is_granted(&lease, reader("a")).await);
    assert_eq!(old("was_held FROM hasp_release('a', 'old')"), "t");

    // Its forced release leaves the rows of the holds, which no longer count.
    let forced = acquire(&lease, &permit("a", 1)).await;
    assert_eq!(old("was_held FROM hasp_release('a', (SELECT claim FROM hasp_inspect('a')))"), "t");
    assert_eq!(renew(&lease, &forced, LONG).await.unwrap_err().kind(), ErrorKind::Lost);
    acquire(&lease, &permit("a", 1)).await;
    assert_eq!(renew(&lease, &forced, LONG).await.unwrap_err().kind(), ErrorKind::Lost);
    assert_eq!(lease.inspect(&forced.claim.key).await.unwrap().holders, Some(1));
}

#[tokio::test]
async fn tables_of_0_1_0_serve_writers_and_tell_others_to_migrate() {
    let fixture = Fixture::of_0_1_0();
    // The functions in this schema belong to other tables.
    fixture.server.query("CREATE SCHEMA later; ALTER ROLE hasp SET search_path = public, later").unwrap();
    for has_later_functions in [false, true] {
        if has_later_functions {
            fixture.lease_with(patient().with_schema("later")).await.migrate().await.unwrap();
        }
        for pooler in [false, true] {
            let locks = Locks::new(fixture.lease_with(patient().with_pooler(pooler)).await);
            let error = locks.semaphore("a", 2).unwrap().acquire().await.unwrap_err();
            assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
            assert!(error.to_string().contains("`Lease::migrate`"), "{error}");
            locks.backend().abandon(&permit("a", 2)).await.unwrap();
            locks.lock("a").unwrap().acquire().await.unwrap().release().await.unwrap();
        }
    }
    let lease = fixture.lease().await;
    // Its connection must not keep calling the other functions.
    lease.try_acquire(&reader("a")).await.unwrap_err();
    lease.abandon(&reader("a")).await.unwrap();
    lease.migrate().await.unwrap();
    let hold = acquire(&lease, &reader("a")).await;
    assert!(!is_granted(&fixture.lease().await, writer("a")).await);
    assert_eq!(lease.release(&hold).await.unwrap(), Release::Released);
}

#[tokio::test]
async fn holds_need_only_the_permissions_of_a_writer_also_with_other_names() {
    let fixture = Fixture::start().await;
    let options = patient().with_prefix("p".repeat(32)).with_schema("It's \"ours\"");
    let schema = "\"It's \"\"ours\"\"\"";
    fixture.server.query(&format!("CREATE SCHEMA {schema}")).unwrap();
    fixture.lease_with(options.clone()).await.migrate().await.unwrap();
    let permissions = format!(
        "CREATE ROLE app LOGIN; GRANT USAGE ON SCHEMA {schema} TO app;
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {schema} TO app;
         ALTER ROLE app SET default_transaction_isolation = serializable"
    );
    fixture.server.query(&permissions).unwrap();
    for pooler in [false, true] {
        let url = fixture.server.url_as("app");
        let lease = Lease::connect_with(&url, options.clone().with_pooler(pooler)).await.unwrap();
        lease.migrate().await.unwrap();
        let key = "it's $2 -- hasp_lease";
        let holds = [acquire(&lease, &permit(key, 2)).await, acquire(&lease, &permit(key, 2)).await];
        renew(&lease, &holds[0], LONG).await.unwrap();
        lease.abandon(&holds[0].claim).await.unwrap();
        assert_eq!(lease.force_release(&holds[1].claim.key).await.unwrap(), Release::Released);
    }
    assert_eq!(fixture.value("SELECT count(*) FROM hasp_lease").unwrap(), "0");
}

#[tokio::test]
async fn the_fence_of_a_reader_keeps_writers_out_and_lets_readers_in() {
    let fixture = Fixture::start().await;
    let (lease, mut connection) = (fixture.lease().await, fixture.connection().await);
    let founder = acquire(&lease, &reader("a")).await;
    let guard = fixture.locks().await.lock("a").unwrap().shared().acquire().await.unwrap();
    lease.release(&founder).await.unwrap();

    let transaction = guard.begin_fenced(&mut connection).await.unwrap();
    let other = acquire(&lease, &reader("a")).await;
    renew(&lease, &other, LONG).await.unwrap();
    assert_eq!(lease.release(&other).await.unwrap(), Release::Released);
    pass(&fixture, LONG);
    // A new group would change the token, and the next writer would then not wait for this transaction.
    assert!(!is_granted(&lease, writer("a")).await && !is_granted(&lease, reader("a")).await);
    assert!(lease.inspect(guard.key()).await.unwrap().blocked_by.is_some());
    transaction.commit().await.unwrap();

    lease.release(&acquire(&lease, &writer("a")).await).await.unwrap();
    acquire(&lease, &founder.claim).await;
    assert_eq!(guard.begin_fenced(&mut connection).await.unwrap_err().kind(), ErrorKind::Lost);
}

#[tokio::test]
async fn a_permit_has_no_fence_and_its_transaction_commits_nothing() {
    let fixture = Fixture::start().await;
    let mut connection = fixture.connection().await;
    let guard = fixture.locks().await.semaphore("a", 2).unwrap().acquire().await.unwrap();
    assert_eq!(FenceStatement::new(&guard).unwrap_err().kind(), ErrorKind::Unsupported);
    assert_eq!(guard.begin_fenced(&mut connection).await.unwrap_err().kind(), ErrorKind::Unsupported);
    let mut transaction = connection.begin().await.unwrap();
    transaction.execute("CREATE TABLE written ()").await.unwrap();
    assert_eq!(guard.fenced(&mut transaction).await.unwrap_err().kind(), ErrorKind::Unsupported);
    transaction.commit().await.unwrap();
    assert_eq!(fixture.value("SELECT to_regclass('written')"), None);
}
