//! Interprets a URL or a `psql` connection string, together with the `PG...` environment variables.
//!
//! Where sqlx 0.8 and `psql` would reach different servers or tables, we follow sqlx. Clients that connect with sqlx
//! may still be running, and all clients must find the same locks.

pub(crate) mod file;
pub(crate) mod hosts;
pub(crate) mod parameters;
mod passfile;
pub(crate) mod security;
pub(crate) mod unsupported;

use std::time::Duration;

use sqlx::postgres::PgConnectOptions;
use tokio_postgres::Config;
use tokio_postgres::config::TargetSessionAttrs;

use self::hosts::Host;
use self::parameters::Parameters;
use self::passfile::Passfiles;
use self::security::Security;

/// Linux refuses larger values for its keepalives, which would make the connection fail.
const MAX_KEEPALIVE_SECONDS: u32 = 32_767;
const MAX_KEEPALIVE_COUNT: u32 = 127;

/// The servers, and how to log in. It has no `Debug`, because it may contain a password.
pub(crate) struct Address {
    /// At least one.
    pub(crate) hosts: Vec<Host>,
    pub(crate) user: String,
    pub(crate) password: Option<String>,
    pub(crate) passfiles: Passfiles,
    pub(crate) security: Security,
    pub(crate) connect_timeout: Duration,
    /// The settings that are the same for each host and login.
    pub(crate) config: Config,
}

impl Address {
    /// Logs a warning for each setting that has no effect. Errors quote no values, which may be parts of a password.
    pub(crate) fn read(parameters: &Parameters) -> Result<Self, String> {
        unsupported::warn(parameters);
        let defaults = PgConnectOptions::new_without_pgpass();
        let hosts = hosts::read(parameters, &defaults)?;
        Ok(Self {
            user: parameters.written("user").unwrap_or_else(|| defaults.get_username()).to_owned(),
            password: parameters.value("password", "PGPASSWORD"),
            passfiles: Passfiles::new(parameters, defaults.get_host()),
            security: Security::read(parameters, hosts.iter().all(Host::is_socket))?,
            connect_timeout: Duration::from_secs(parameters.positive("connect_timeout").unwrap_or(0).into()),
            config: config(parameters, &hosts),
            hosts,
        })
    }
}

fn config(parameters: &Parameters, hosts: &[Host]) -> Config {
    let mut config = Config::new();
    if let Some(database) = parameters.value("dbname", "PGDATABASE") {
        config.dbname(database);
    }
    let name = parameters.value("application_name", "PGAPPNAME");
    if let Some(name) = name.as_deref().or_else(|| parameters.written("fallback_application_name")) {
        config.application_name(name);
    }
    // `psql` ignores PGOPTIONS if `options` is set. We keep it, because its `search_path` may select the lock tables.
    let variable = parameters.variable("PGOPTIONS");
    let options: Vec<_> = variable.as_deref().into_iter().chain(parameters.all("options")).collect();
    if variable.is_some() && options.len() > 1 {
        tracing::warn!(
            "unlike in psql, `options` adds to PGOPTIONS, which may select the tables; use only one of them"
        );
    }
    if !options.is_empty() {
        config.options(options.join(" "));
    }
    // With several hosts, the search for the primary must be able to log in to read-only hosts too.
    let target = parameters.word("target_session_attrs", "PGTARGETSESSIONATTRS");
    if hosts.len() == 1 && matches!(target.as_deref(), Some("read-write" | "primary")) {
        config.target_session_attrs(TargetSessionAttrs::ReadWrite);
    }

    config.keepalives(parameters.written("keepalives") != Some("0"));
    let seconds =
        |name| parameters.positive(name).map(|seconds| Duration::from_secs(seconds.min(MAX_KEEPALIVE_SECONDS).into()));
    if let Some(idle) = seconds("keepalives_idle") {
        config.keepalives_idle(idle);
    }
    if let Some(interval) = seconds("keepalives_interval") {
        config.keepalives_interval(interval);
    }
    if let Some(count) = parameters.positive("keepalives_count") {
        config.keepalives_retries(count.min(MAX_KEEPALIVE_COUNT));
    }
    if let Some(millis) = parameters.positive("tcp_user_timeout") {
        config.tcp_user_timeout(Duration::from_millis(millis.into()));
    }
    config
}
