use std::sync::atomic::{AtomicUsize, Ordering};

use lock_core::backend::async_trait;
use lock_postgres::{Lease, LeaseOptions, lab};
use sqlx::postgres::{PgConnection, PgListener};
use sqlx::{Connection as _, Executor as _};
use tokio::sync::{Mutex, MutexGuard};

use crate::Failure;
use crate::endpoint::Endpoint;
use crate::yardstick::Floor;

/// The default of `Lease`, in microseconds.
const TTL: i64 = 30_000_000;

/// The ttl of the rows that are renewed. It must outlast the creation of all of them.
const HELD_TTL: i64 = 20 * TTL;

/// The owner of the rows that are renewed.
const OWNER: &str = "raw";

/// Their token.
const TOKEN: i64 = 1;

const CHANNEL: &str = "raw";

/// The statements of `lock_postgres::Lease`, prepared on as many connections as it has. Tasks take turns.
pub(super) struct PostgresRows {
    connections: Vec<Mutex<PgConnection>>,
    /// How many tasks have had to wait for one.
    waits: AtomicUsize,
    listener: Mutex<PgListener>,
}

impl PostgresRows {
    pub(super) async fn connect(at: &Endpoint) -> Result<Self, Failure> {
        let url = at.urls.first().ok_or("there is no address of a PostgreSQL")?;
        Lease::connect(url).await?.migrate().await?;
        let mut listener = PgListener::connect(url).await?;
        listener.listen(CHANNEL).await?;
        let mut connections = Vec::new();
        for _ in 0..LeaseOptions::new().connections {
            connections.push(Mutex::new(PgConnection::connect(url).await?));
        }
        Ok(Self { connections, waits: AtomicUsize::new(0), listener: Mutex::new(listener) })
    }

    async fn connection(&self) -> MutexGuard<'_, PgConnection> {
        match self.connections.iter().find_map(|connection| connection.try_lock().ok()) {
            Some(free) => free,
            None => self.connections[self.waits.fetch_add(1, Ordering::Relaxed) % self.connections.len()].lock().await,
        }
    }
}

#[async_trait]
impl Floor for PostgresRows {
    /// Sends a message from one connection to another.
    async fn request(&self, _: &str) -> Result<(), Failure> {
        let mut listener = self.listener.lock().await;
        let notify = sqlx::query("SELECT pg_notify($1, '')").bind(CHANNEL);
        self.connection().await.execute(notify).await?;
        listener.recv().await?;
        Ok(())
    }

    async fn pair(&self, name: &str, claim: &str) -> Result<(), Failure> {
        let mut connection = self.connection().await;
        acquire(&mut connection, name, claim, TTL).await?;
        let released = connection.fetch_all(sqlx::query(lab::RELEASE).bind(name).bind(claim).bind(0_i64)).await?;
        if released.len() == 1 { Ok(()) } else { Err("a raw lock was lost".into()) }
    }

    async fn hold(&self, names: &[String]) -> Result<(), Failure> {
        let mut connection = self.connection().await;
        // A commit for each row would wait for the disk each time.
        let mut transaction = connection.begin().await?;
        for name in names {
            acquire(&mut transaction, name, OWNER, HELD_TTL).await?;
        }
        let same_token = sqlx::query("UPDATE hasp_lease SET token = $1 WHERE name = ANY ($2)");
        transaction.execute(same_token.bind(TOKEN).bind(names)).await?;
        Ok(transaction.commit().await?)
    }

    async fn renew(&self, names: &[String]) -> Result<(), Failure> {
        let (owners, ttls, are_last) =
            (vec![OWNER; names.len()], vec![HELD_TTL; names.len()], vec![false; names.len()]);
        let renew = sqlx::query(lab::RENEW).bind(names).bind(owners).bind(ttls).bind(are_last);
        let renewed = self.connection().await.fetch_all(renew.bind(vec![TOKEN; names.len()])).await?;
        if renewed.len() == names.len() { Ok(()) } else { Err("a raw row ended before its renewal".into()) }
    }
}

async fn acquire(connection: &mut PgConnection, name: &str, claim: &str, ttl: i64) -> Result<(), Failure> {
    let acquire = sqlx::query(lab::ACQUIRE).bind(name).bind(claim).bind(ttl).bind(None::<&str>);
    let granted = connection.fetch_all(acquire.bind(false).bind(0_i64)).await?;
    if granted.len() == 1 { Ok(()) } else { Err("a raw lock was busy".into()) }
}
