//! A PostgreSQL server.

use std::io;
use std::str::FromStr;
use std::time::Duration;

use lock_testkit::PostgresServer;
use lock_testkit::fault::Proxy;

use super::{Action, Adapter, Feature, ForDrivers, Network, Requests, Running, Settings};
use crate::address::with_setting;
use crate::deployment::Deployment;
use crate::kind::{Kind, Store};

pub(crate) const ADAPTER: Adapter = Adapter {
    name: "postgres",
    software: "PostgreSQL",
    features: &[Feature::Replicas, Feature::WallClock],
    network: Some(Network {
        proxy: Proxy::start_postgres,
        port: 5_432,
        oldest: Some((14, 0)),
        tested_by: Kind::PostgresLease,
        // A run has its own schema.
        url_of_run: |url, run| with_setting(url, "search_path", &format!("\"{run}\"")),
    }),
    drivers: Some(ForDrivers {
        gets_all_servers: false,
        name_prefix: "",
        connection_commands: &["connect", "Parse", "Sync"],
    }),
    start,
};

fn start(settings: &Settings<'_>) -> io::Result<Box<dyn Running>> {
    let mut builder = settings.clock.iter().fold(PostgresServer::builder(), |it, (name, value)| it.env(name, value));
    if settings.is_durable {
        builder = builder.config("fsync", "on").config("full_page_writes", "on");
    }
    if settings.counts_requests {
        builder = builder.config("shared_preload_libraries", "pg_stat_statements");
    }
    if let Some(connections) = settings.connections {
        builder = builder.config("max_connections", &connections.to_string());
    }
    let server = builder.start()?;
    if settings.counts_requests {
        server.query("CREATE EXTENSION pg_stat_statements")?;
    }
    Ok(Box::new(server))
}

impl Running for PostgresServer {
    fn deployment(&self) -> Deployment {
        Deployment::private(Store::Postgres, [(self.url(), self.addr())])
    }

    fn apply(&self, _: usize, action: Action) -> io::Result<()> {
        match action {
            Action::Pause => self.stop(),
            Action::Resume => self.cont(),
            Action::Kill => self.kill(),
            Action::Restart => self.restart(),
        }
    }

    fn close_connections(&self, _: usize) -> io::Result<()> {
        const CLOSE: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
                             WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";

        self.query(CLOSE).map(drop)
    }

    fn wall_clock(&self) -> io::Result<Duration> {
        number(self, "SELECT extract(epoch FROM clock_timestamp())").map(Duration::from_secs_f64)
    }

    fn requests(&self) -> Option<Requests> {
        Some(Requests { total: number(self, "SELECT sum(calls) FROM pg_stat_statements").ok()?, of_reading: 1 })
    }
}

fn number<T: FromStr>(server: &PostgresServer, sql: &str) -> io::Result<T> {
    let number = server.query(sql)?.first().and_then(|row| row.first()?.as_ref()?.parse().ok());
    number.ok_or_else(|| io::Error::other(format!("`{sql}` returns no number")))
}
