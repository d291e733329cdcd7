use lock_core::Locks;
use lock_postgres::{Lease, LeaseOptions};
use lock_testkit::{PgBouncer, PgBouncerBuilder, PostgresServer};
use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions as _, PgConnection};

pub(crate) const MIGRATION_0_1_0: &str = include_str!("migration-0.1.0.sql");

pub(crate) struct Fixture {
    pub(crate) server: PostgresServer,
}

impl Fixture {
    /// A server with our tables.
    pub(crate) async fn start() -> Self {
        Self::over(PostgresServer::start().unwrap()).await
    }

    /// A server with the tables and functions of version 0.1.0.
    pub(crate) fn of_0_1_0() -> Self {
        let server = PostgresServer::start().unwrap();
        server.query(MIGRATION_0_1_0).unwrap();
        Self { server }
    }

    pub(crate) async fn over(server: PostgresServer) -> Self {
        let fixture = Self { server };
        fixture.lease().await.migrate().await.unwrap();
        fixture
    }

    pub(crate) async fn lease(&self) -> Lease {
        self.lease_with(LeaseOptions::new()).await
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
        let rights = "SELECT, INSERT, UPDATE, DELETE ON hasp_lease, hasp_waiter";
        self.server.query(&format!("CREATE ROLE {role} LOGIN; GRANT {rights} TO {role}")).unwrap();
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
