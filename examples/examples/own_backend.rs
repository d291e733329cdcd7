//! How do I keep locks in a store that Hasp does not know?
//!
//! Implement `Backend`. This one keeps locks in a SQLite file, for several processes on one machine. `main` runs the
//! conformance suite, which has a trial for each line of the contract. `docs/backend.md` explains this file.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{
    Backend, Claim, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, NodeFailure, OwnerCheck, Renew, Renewal,
    Stop, Undone, WakeUp, async_trait,
};
use lock_core::{Effect, Error, ErrorKind, FencingToken, LockKey, Moment, Release, Result};
use lock_testkit::{TempFolder, suite};
use rusqlite::{Connection, ErrorCode, OptionalExtension, Row, Transaction, TransactionBehavior};

/// `now` counts whole milliseconds, so a lock is held until the end of the millisecond in which it expires.
const SCHEMA: &str = "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;
    CREATE TABLE IF NOT EXISTS locks (key TEXT PRIMARY KEY, claim TEXT, token INTEGER, expires INTEGER);
    CREATE VIEW IF NOT EXISTS clock AS SELECT CAST(round(unixepoch('subsec') * 1000) AS INTEGER) AS now";
/// Grants a free lock. If this claim holds it already, only the ttl starts again.
const ACQUIRE: &str = "INSERT INTO locks SELECT ?1, ?2, now * 1000, now + ?3 FROM clock WHERE true
    ON CONFLICT (key) DO UPDATE SET claim = ?2, expires = max(expires, excluded.expires),
        token = CASE claim WHEN ?2 THEN token ELSE max(token + 1, excluded.token) END
    WHERE claim = ?2 OR expires < (SELECT now FROM clock) RETURNING token";
/// Only the last renewal (`?4`) may shorten the lease, because an extension can overtake any other.
const RENEW: &str = "UPDATE locks SET expires = iif(?4, now + ?3, max(expires, now + ?3)) FROM clock
    WHERE key = ?1 AND claim = ?2 AND expires >= now RETURNING token";
/// Keeps the row, because the next token must be greater. Without a claim, it releases the lock of any holder.
const RELEASE: &str = "UPDATE locks SET expires = 0 FROM clock
    WHERE key = ?1 AND claim = ifnull(?2, claim) AND expires >= now";
const INSPECT: &str = "SELECT claim, token, expires - now FROM locks, clock WHERE key = ?1 AND expires >= now";
const LIST: &str = "SELECT key FROM locks, clock WHERE instr(key, ?1) = 1 AND expires >= now";

const NAME: &str = "sqlite";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const GUARANTEES: Guarantees = Guarantees {
    exclusion: Exclusion::WhileLeaseHolds,
    fencing: Fencing::ServerClock,
    fair: false,
    reentrant: false,
    idempotent_acquire: true,
    release_check: OwnerCheck::Atomic,
    renew_check: OwnerCheck::Atomic,
    frees_after_crash: true,
    trusts_client_clock: true, // SQLite has no server, so the client's machine has the only clock
    wake_up: WakeUp::Poll,
    node_failure: NodeFailure::EndsHolders,
    expiry: Expiry::Entry,
    outlives_client: true,
    min_ttl: Duration::from_millis(100),
    ttl_step: Duration::from_millis(1),
    request_limit: REQUEST_TIMEOUT,
};

#[derive(Debug)]
struct Sqlite(Arc<Mutex<Connection>>);

impl Sqlite {
    async fn open(path: PathBuf) -> Result<Self> {
        let file = Connection::open(path).map_err(|error| explain("connect", error))?;
        let sqlite = Self(Arc::new(Mutex::new(file)));
        sqlite.run("connect", |file, _| file.execute_batch(SCHEMA)).await?;
        Ok(sqlite)
    }

    /// Runs `request` on a thread that may block. `request` also gets the moment from which its ttl counts.
    async fn run<T: Send + 'static>(
        &self,
        operation: &'static str,
        request: impl FnOnce(&Connection, Moment) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T> {
        let file = Arc::clone(&self.0);
        let sent_at = Moment::now();
        let answer = tokio::task::spawn_blocking(move || {
            let file = file.lock().expect("no request panics");
            file.busy_timeout(sent_at.saturating_add(REQUEST_TIMEOUT).remaining())?; // the wait for the mutex counts
            request(&file, sent_at)
        });
        let ended = |_| Error::new(ErrorKind::Unavailable, Effect::Unknown, NAME, operation, "the runtime has ended");
        answer.await.map_err(ended)?.map_err(|error| explain(operation, error))
    }

    async fn free(&self, operation: &'static str, key: &LockKey, claim: Option<&Claim>) -> Result<Release> {
        let values = (key.to_string(), claim.map(id));
        let rows = self.run(operation, move |file, _| file.execute(RELEASE, values)).await?;
        Ok(if rows == 0 { Release::NotHeld } else { Release::Released })
    }
}

#[async_trait]
impl Backend for Sqlite {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        GUARANTEES
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        let values = values("acquire", claim, claim.lease.ttl())?;
        let claim = claim.clone();
        let ttl = Duration::from_millis(values.2);
        let request = move |file: &Connection, sent_at| {
            let token = file.query_row(ACQUIRE, values, |row| row.get(0)).optional()?;
            Ok(token.map(|token| Grant::new(claim, sent_at, ttl).with_fencing_token(FencingToken::new(token))))
        };
        self.run("acquire", request).await
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let attempt = |grant: Option<Grant>| grant.map_or(Attempt::Busy { remaining: None }, Attempt::Granted);
        wait::poll(stop, Duration::from_millis(50), async || self.try_acquire(claim).await.map(attempt)).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let leases: Vec<_> = batch.iter().map(|one| (values("renew", &one.grant.claim, one.ttl), one.last)).collect();
        let answers = self.run("renew", move |file, sent_at| {
            // Waits for other writers once, and not for each lease.
            let transaction = Transaction::new_unchecked(file, TransactionBehavior::Immediate)?;
            let renew = |(values, last): (Result<_>, bool)| {
                let (key, claim, ttl) = values?;
                let renewed = transaction.query_row(RENEW, (key, claim, ttl, last), |_| Ok(Duration::from_millis(ttl)));
                renewed.map(|ttl| Renewal::new(sent_at, ttl)).map_err(|error| explain("renew", error))
            };
            let answers = leases.into_iter().map(renew).collect();
            transaction.commit().map(|()| answers)
        });
        answers.await.unwrap_or_else(|error| vec![Err(error); batch.len()])
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        self.free("release", &grant.claim.key, Some(&grant.claim)).await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        // If a runtime has ended, a thread may still run its last request.
        self.free("abandon", &claim.key, Some(claim)).await.map(|_| Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let key = key.to_string();
        let read = |row: &Row<'_>| {
            let mut lock = Inspection::default();
            (lock.held, lock.holder) = (true, row.get(0)?);
            lock.fencing_token = Some(FencingToken::new(row.get(1)?));
            lock.remaining = Some(Duration::from_millis(row.get(2)?));
            Ok(lock)
        };
        let lock = self.run("inspect", move |file, _| file.query_row(INSPECT, [key], read).optional()).await?;
        Ok(lock.unwrap_or_default())
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        let prefix = prefix.to_owned();
        let request = move |file: &Connection, _| file.prepare(LIST)?.query_map([prefix], |row| row.get(0))?.collect();
        let keys: Vec<String> = self.run("list", request).await?;
        keys.into_iter().map(LockKey::new).collect()
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        self.free("force_release", key, None).await
    }

    async fn close(&self) -> Result<()> {
        Ok(()) // there are no sessions
    }
}

fn id(claim: &Claim) -> String {
    format!("{:032x}", claim.id.bits())
}

/// The key, the claim and the ttl in milliseconds. Rounds up, because the store must not end a lease early.
fn values(operation: &'static str, claim: &Claim, ttl: Duration) -> Result<(String, String, u64)> {
    let ttl = GUARANTEES.round_ttl(ttl, NAME, operation).map_err(|error| error.with_key(&claim.key))?;
    let ttl = u64::try_from(ttl.as_millis()).expect("a year has fewer than 2^64 ms");
    Ok((claim.key.to_string(), id(claim), ttl))
}

fn explain(operation: &'static str, error: rusqlite::Error) -> Error {
    let (kind, effect) = match error.sqlite_error_code() {
        None if error == rusqlite::Error::QueryReturnedNoRows => (ErrorKind::Lost, Effect::None), // by RENEW
        Some(ErrorCode::DatabaseBusy) => (ErrorKind::Unavailable, Effect::None), // then `Locks` tries again
        Some(ErrorCode::CannotOpen | ErrorCode::ReadOnly) => (ErrorKind::Rejected, Effect::None),
        _ => (ErrorKind::Backend, Effect::Unknown),
    };
    Error::new(kind, effect, NAME, operation, error.to_string()).with_source(error)
}

fn main() -> std::io::Result<()> {
    let directory = TempFolder::new("hasp-own-backend-")?;
    let conclusion = suite::run([suite::on_servers(NAME, directory.path().join("locks.db"), Sqlite::open)]);
    assert!(!conclusion.has_failed(), "the backend breaks its contract");
    Ok(())
}
