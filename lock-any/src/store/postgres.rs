//! Locks in PostgreSQL.

use std::env;
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::Backend;
use lock_core::tables::Presence;
use lock_core::{Advice, Effect, Error, ErrorKind, Remedy, Result};
use lock_postgres::cli::{log_out_at_close, outdated, parameter_names, presence_of, remedy_if_unsupported};
use lock_postgres::{Lease, LeaseOptions};
use sqlx::postgres::PgSslMode;

use crate::input;
use crate::store::tls::Files;
use crate::store::url::Url;
use crate::store::{Limits, secrets, tables};

/// A trailing space is part of the database's name only if the URL has one of these parameters. A change of this list
/// would move some clients to another database, and so to other locks.
const KEEP_TRAILING_SPACE: &str =
    "application_name fallback_application_name options requiressl ssl sslcert sslkey sslmode sslrootcert";

/// PostgreSQL's error code.
const INSUFFICIENT_PRIVILEGE: &str = "42501";

const AS_OWNER: Advice =
    Advice::about(Remedy::Migration, "migrate as the owner of the tables, with CREATE on their schema");

/// A PostgreSQL server, and the names of our tables there.
#[derive(Clone)]
pub struct Postgres {
    /// Has only the connection parameters. Those of the locks are in `options`.
    url: Url,
    pub options: LeaseOptions,
    logs_out: bool,
    /// What the last connection knew of the tables.
    presence: Option<Arc<Presence>>,
}

impl Postgres {
    pub(super) fn read(mut url: Url, limits: &mut Limits) -> std::result::Result<Self, String> {
        url.take_strategy(&["lease"], "postgres-")?;
        limits.connect = take_connect_timeout(&mut url, limits.connect)?;
        let mut options = LeaseOptions::new().with_connect_limit(limits.connect);
        if let Some(limit) = limits.request {
            options = options.with_request_limit(limit);
        }
        if let Some(prefix) = url.take("prefix") {
            options = options.with_prefix(prefix);
        }
        if let Some(schema) = url.take("schema") {
            options = options.with_schema(schema);
        }
        if let Some(retention) = url.take_duration("retention")? {
            options = options.with_retention(retention);
        }
        // The second name is Prisma's.
        for name in ["pooler", "pgbouncer"] {
            match url.take_word(name).as_deref() {
                None | Some("false") => {}
                Some("true") => options = options.with_pooler(true),
                Some(_) => {
                    return Err(format!(
                        "the URL of the store has an unknown value of `{name}`; write true if PgBouncer or another \
                         pooler is in front of the server, or false"
                    ));
                }
            }
        }
        check_parameters(&url)?;
        if !KEEP_TRAILING_SPACE.split(' ').any(|name| url.has(name)) {
            url.path.truncate(url.path.trim_ascii_end().len());
        }
        read_user(&mut url)?;
        if !url.has_path() {
            input::warn_of_extras("PGDATABASE", &env::var("PGDATABASE").unwrap_or_default());
        }
        clean_variables(&mut url);
        // The library reads the files for TLS, and `.pgpass`.
        if url.password_file.is_some() || url.secrets.is_some() {
            options = options.with_secrets(secrets::read(&url, &Files::default())?);
        }
        Ok(Self { url, options, logs_out: limits.starts_quickly, presence: None })
    }

    /// The URL for lock-postgres. It may contain a password.
    pub fn url(&self) -> String {
        self.url.with_password()
    }

    pub fn has_several_hosts(&self) -> bool {
        self.url.hosts.len() > 1
    }

    /// The names of the tables and functions that need a migration.
    pub async fn outdated(&self) -> Result<Vec<String>> {
        outdated(&self.open().await?).await
    }

    /// Migrates, and returns the names of what has changed.
    pub(super) async fn migrate(&self) -> Result<Vec<String>> {
        let lease = self.open().await?;
        let due = outdated(&lease).await?;
        lease
            .migrate()
            .await
            .map_err(|error| if lacks_permission(&error) { error.with_advice(AS_OWNER) } else { error })?;
        // The migration leaves out a function that is optional, if this user may not create it.
        let left = outdated(&lease).await?.join(", ");
        lease.close().await?;
        if !left.is_empty() {
            let message = format!("this user cannot create {left}");
            let error = Error::new(ErrorKind::Rejected, Effect::None, lease.name(), "migrate", message);
            return Err(error.with_advice(AS_OWNER));
        }
        Ok(due)
    }

    /// The backend of a later call remembers a loss of the tables.
    pub(super) async fn connect(&mut self) -> Result<Arc<dyn Backend>> {
        let mut lease = self.open().await?;
        let presence = presence_of(&mut lease);
        if let Some(earlier) = &self.presence {
            *presence = Arc::clone(earlier);
        }
        let presence = Arc::clone(presence);
        if !presence.has_seen_tables() {
            tables::check(&lease).await?;
        }
        self.presence = Some(presence);
        Ok(Arc::new(lease))
    }

    async fn open(&self) -> Result<Lease> {
        let mut lease = Lease::connect_with(&self.url(), self.options.clone()).await?;
        if self.logs_out {
            log_out_at_close(&mut lease);
        }
        Ok(lease)
    }
}

/// Removes `connect_timeout`, and returns it or `limit`, whichever is longer.
fn take_connect_timeout(url: &mut Url, limit: Duration) -> Result<Duration, String> {
    let Some(seconds) = url.take("connect_timeout") else { return Ok(limit) };
    match seconds.parse::<i32>() {
        // psql accepts a negative number, too.
        Ok(seconds) => Ok(limit.max(Duration::from_secs(seconds.try_into().unwrap_or_default()))),
        Err(_) => Err("`connect_timeout` is not a number; write whole seconds, such as 10".to_owned()),
    }
}

/// Refuses unsupported parameters, about which the library would only warn. The same settings in `PG` variables cause
/// only the library's warning.
fn check_parameters(url: &Url) -> Result<(), String> {
    let mut rest = url.clone();
    for name in parameter_names() {
        if let Some(instead) = rest.take(name).and_then(|value| remedy_if_unsupported(name, &value)) {
            return Err(format!("Hasp does not support this value of `{name}`; {instead}"));
        }
    }
    rest.check_parameters(&[], "prefix, schema, pooler, retention, and those of psql")
}

/// If a `.env` file has left spaces or quotes around a `PGSSL*` variable, writes the clean value into the URL.
fn clean_variables(url: &mut Url) {
    let variable = |name: &str| {
        let value = env::var(format!("PG{}", name.to_ascii_uppercase())).ok()?;
        Some(input::clean(&value).to_owned()).filter(|clean| *clean != value)
    };
    for name in ["sslrootcert", "sslcert", "sslkey"] {
        if let Some(file) = url.take(name).filter(|file| !file.is_empty()).or_else(|| variable(name)) {
            url.set(name, &file);
        }
    }
    if let Some(mode) = variable("sslmode").filter(|mode| !url.has("sslmode") && mode.parse::<PgSslMode>().is_ok()) {
        url.set("sslmode", &mode);
    }
}

/// Takes the user from the URL or else from `PGUSER`, and removes a final line end.
fn read_user(url: &mut Url) -> std::result::Result<(), String> {
    let user = if url.user.is_empty() { env::var("PGUSER").unwrap_or_default() } else { url.user.clone() };
    input::without_line_end(&user).clone_into(&mut url.user);
    if url.user.contains(char::is_control) {
        return Err("the user in the URL or in PGUSER contains a control character; remove it".to_owned());
    }
    Ok(())
}

fn lacks_permission(error: &Error) -> bool {
    let refusal = error.source().and_then(|source| source.downcast_ref::<sqlx::Error>());
    let code = refusal.and_then(sqlx::Error::as_database_error).and_then(sqlx::error::DatabaseError::code);
    code.is_some_and(|code| code == INSUFFICIENT_PRIVILEGE)
}
