use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::{LockGuard, Locks, Result};
use lock_postgres::{Lease, LeaseOptions};
use lock_testkit::support::{TEST_LIMIT, soon};
use lock_testkit::{PgBouncer, PgBouncerBuilder, PostgresServer};
use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions as _, PgConnection};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

pub(crate) const MIGRATION_0_1_0: &str = include_str!("migration-0.1.0.sql");

pub(crate) const EXPIRE: &str = "UPDATE hasp_lease SET expires_at = clock_timestamp()";

/// A timeout or a ttl whose end a test awaits. It outlasts the stalls of a busy machine.
pub(crate) const BRIEF: Duration = Duration::from_secs(4);

/// Removes what a test has left on a server.
const RESET: &str = "
    SELECT pg_terminate_backend(pid, 50000) FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND pid <> pg_backend_pid();
    ALTER ROLE hasp RESET ALL;
    ALTER DATABASE hasp RESET ALL;
    ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO PUBLIC;
    DO $$ DECLARE name text; BEGIN
        FOR name IN SELECT nspname FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema)' LOOP
            EXECUTE format('DROP SCHEMA %I CASCADE', name);
        END LOOP;
        FOR name IN SELECT rolname FROM pg_roles WHERE rolname !~ '^(pg_|hasp$)' LOOP
            EXECUTE format('DROP ROLE %I', name);
        END LOOP;
    END $$;
    CREATE SCHEMA public;
    GRANT USAGE ON SCHEMA public TO PUBLIC";

pub(crate) struct Fixture {
    pub(crate) server: Arc<PostgresServer>,
}

impl Fixture {
    /// A server without tables. It serves one test after another, because its start costs more than most tests.
    pub(crate) fn empty() -> Self {
        static SERVERS: Mutex<Vec<Arc<PostgresServer>>> = Mutex::new(Vec::new());
        let unused = SERVERS.lock().unwrap().iter().find(|server| Arc::strong_count(server) == 1).cloned();
        let server = unused.unwrap_or_else(|| {
            let server = Arc::new(PostgresServer::builder().config("autovacuum", "off").start().unwrap());
            SERVERS.lock().unwrap().push(Arc::clone(&server));
            server
        });
        server.query(RESET).unwrap();
        Self { server }
    }

    /// A server with our tables.
    pub(crate) async fn start() -> Self {
        Self::empty().migrated().await
    }

    /// A server with the tables and functions of version 0.1.0.
    pub(crate) fn of_0_1_0() -> Self {
        let fixture = Self::empty();
        fixture.server.query(MIGRATION_0_1_0).unwrap();
        fixture
    }

    /// A server with our tables that no later test gets, so this one may stop or break it.
    pub(crate) async fn own() -> Self {
        Self::over(PostgresServer::start().unwrap()).await
    }

    pub(crate) async fn over(server: PostgresServer) -> Self {
        Self { server: server.into() }.migrated().await
    }

    async fn migrated(self) -> Self {
        self.lease().await.migrate().await.unwrap();
        self
    }

    /// A guard that knows that its lease has ended.
    pub(crate) async fn lost_guard(&self, key: &str) -> LockGuard {
        let guard = self.locks().await.lock(key).unwrap().acquire().await.unwrap();
        self.server.query(EXPIRE).unwrap();
        guard.extend(Duration::from_secs(60)).await.unwrap_err();
        soon(guard.lost()).await;
        guard
    }

    pub(crate) async fn lease(&self) -> Lease {
        self.lease_with(patient()).await
    }

    pub(crate) async fn lease_with(&self, options: LeaseOptions) -> Lease {
        Lease::connect_with(&self.server.url(), options).await.unwrap()
    }

    pub(crate) async fn locks(&self) -> Locks {
        Locks::new(self.lease().await)
    }

    /// A connection of the program's own.
    pub(crate) async fn connection(&self) -> PgConnection {
        connect(&self.server.url()).await
    }

    /// A pooler as a new installation has it.
    pub(crate) fn pooler(&self) -> PgBouncerBuilder<'_> {
        PgBouncer::builder(&self.server).default_settings()
    }

    /// Lets `role` log in and use locks.
    pub(crate) fn add_user(&self, role: &str) {
        let permissions = "SELECT, INSERT, UPDATE, DELETE ON hasp_lease, hasp_waiter";
        self.server.query(&format!("CREATE ROLE {role} LOGIN; GRANT {permissions} TO {role}")).unwrap();
    }

    /// The first column of the first row.
    pub(crate) fn value(&self, sql: &str) -> Option<String> {
        self.server.query(sql).unwrap().first()?.first()?.clone()
    }
}

/// A connection of the program's own, to a server or a pooler.
pub(crate) async fn connect(url: &str) -> PgConnection {
    url.parse::<PgConnectOptions>().unwrap().extra_float_digits(None).connect().await.unwrap()
}

/// The default options, with a request timeout that no slow machine reaches.
pub(crate) fn patient() -> LeaseOptions {
    LeaseOptions::new().with_request_limit(TEST_LIMIT)
}

pub(crate) async fn lease_at(url: &str) -> Result<Lease> {
    Lease::connect_with(url, patient()).await
}

/// Answers each login without TLS with this error. `file` is the server's source file that raises it.
pub(crate) async fn refusing(code: &str, message: &str, file: Option<&str>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let file = file.map_or_default(|file| format!("F{file}\0"));
    let (addr, fields) = (listener.local_addr().unwrap(), format!("SFATAL\0C{code}\0M{message}\0{file}\0"));
    let reply = [b"E", &u32::try_from(fields.len() + 4).unwrap().to_be_bytes()[..], fields.as_bytes()].concat();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let length = client.read_u32().await.unwrap() as usize;
            client.read_exact(&mut vec![0; length - 4]).await.unwrap();
            client.write_all(&reply).await.unwrap();
        }
    });
    addr
}
