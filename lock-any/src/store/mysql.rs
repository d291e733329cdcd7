//! Locks in MySQL or MariaDB.

use std::sync::Arc;

use lock_core::Result;
use lock_core::backend::Backend;
use lock_mysql::MySqlOptions;
use lock_mysql::cli::has_seen_tables;

use crate::store::tls::{CA, CERTIFICATE, Files, KEY, SYSTEM};
use crate::store::url::Url;
use crate::store::{Limits, missing_feature, secrets, tables};

/// How MySQL's clients name the parameters for TLS, each with the name that it has on our other stores.
const ALIASES: [(&str, &str); 5] =
    [("ssl-mode", MODE), ("ssl-ca", CA), ("sslca", CA), ("ssl-cert", CERTIFICATE), ("ssl-key", KEY)];

const MODE: &str = "sslmode";

/// A MySQL or MariaDB server, and the name of our table there.
#[derive(Clone)]
pub struct MySql {
    /// Has only the connection parameters. Those of the locks are in `options`.
    url: Url,
    pub options: MySqlOptions,
    connected: Option<lock_mysql::MySql>,
}

impl MySql {
    pub(super) fn read(mut url: Url, limits: Limits) -> Result<Self, String> {
        url.take_only_strategy("mysql")?;
        let mut options = MySqlOptions::new().with_connect_limit(limits.connect);
        if let Some(limit) = limits.request {
            options = options.with_request_limit(limit);
        }
        if let Some(prefix) = url.take("prefix") {
            options = options.with_prefix(prefix);
        }
        let files = take_files(&mut url)?;
        // These parameters of the program's own connections mean nothing to the locks.
        for name in ["charset", "collation", "timezone", "time-zone", "statement-cache-capacity"] {
            url.take(name);
        }
        url.check_parameters(&[MODE, "socket"], "prefix, socket, ssl-mode, ssl-ca, ssl-cert, ssl-key")?;
        url.check_login("mysql")?;
        if url.password_file.is_some() || url.secrets.is_some() || files != Files::default() {
            options = options.with_secrets(secrets::read(&url, &files)?);
        }
        Ok(Self { url, options, connected: None })
    }

    /// The URL for lock-mysql. It may contain a password.
    pub fn url(&self) -> String {
        self.url.with_password()
    }

    /// Migrates, and returns the name of the table if it was missing.
    pub(super) async fn migrate(&self) -> Result<Vec<String>> {
        let backend = self.open().await?;
        let due = (!has_seen_tables(&backend)).then(|| format!("{}_lease", self.options.prefix));
        backend.migrate().await?;
        backend.close().await?;
        Ok(Vec::from_iter(due))
    }

    /// A later call returns the same backend, which logs in again by itself, and remembers a loss of its table.
    pub(super) async fn connect(&mut self) -> Result<Arc<dyn Backend>> {
        let backend = match self.connected.take() {
            Some(backend) => backend,
            None => self.open().await?,
        };
        if !has_seen_tables(&backend) {
            tables::check(&backend).await?;
        }
        Ok(Arc::new(self.connected.insert(backend).clone()))
    }

    async fn open(&self) -> Result<lock_mysql::MySql> {
        lock_mysql::MySql::connect_with(&self.url(), self.options.clone()).await
    }
}

/// Removes the files for TLS from `url`. With a CA, the server is verified.
fn take_files(url: &mut Url) -> Result<Files, String> {
    for (alias, name) in ALIASES {
        let Some(value) = url.take(alias) else { continue };
        if url.has(name) {
            return Err(format!("the URL of the store has both `{alias}` and another name for it; remove one"));
        }
        url.set(name, &value);
    }
    let files = Files::take(url);
    if files == Files::default() {
        return Ok(files);
    }
    if !cfg!(feature = "tls-no-provider") {
        return Err(missing_feature("tls"));
    }
    match url.take_word(MODE).as_deref() {
        Some("disabled") => return Err("the URL of the store names files for TLS, but disables TLS".to_owned()),
        _ if files.ca.as_deref() == Some(SYSTEM) => url.set(MODE, "verify_identity"),
        mode => url.set(MODE, mode.unwrap_or("required")),
    }
    Ok(files)
}
