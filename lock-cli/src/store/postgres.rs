//! Locks in PostgreSQL.

mod migrating;
mod parameters;
mod self_signed;
mod ssl_mode;

use std::env;
use std::error::Error as _;
use std::path::Path;
use std::sync::Arc;

use lock_core::backend::Backend;
use lock_core::{Effect, Error, ErrorKind, LockKey, Result};
use lock_postgres::{Lease, LeaseOptions};

use self::migrating::Migrating;
use crate::failure::Failure;
use crate::input;
use crate::store::Limits;
use crate::store::tls::Files;
use crate::store::url::Url;

/// Why the certificate is checked only once.
pub(crate) const CHECKED_ONCE: &str = "the server's certificate fits `sslrootcert`, but it names another host or is \
    its own authority, so hasp checks it only on its first connection; issue one for this host, and write \
    sslmode=verify-full";

/// A PostgreSQL server, and the names of our tables there.
#[derive(Clone)]
pub(crate) struct Postgres {
    /// Has only the parameters of the client.
    url: Url,
    pub(crate) options: LeaseOptions,
    /// The files for TLS that the client reads.
    files: Files,
    /// Whether the user has written `sslmode=require`, and the client checks the authority all the same.
    is_raised: bool,
    /// Whether [`CHECKED_ONCE`] applies.
    pub(crate) is_checked_once: bool,
}

impl Postgres {
    pub(super) fn read(mut url: Url, limits: &mut Limits) -> std::result::Result<Self, Failure> {
        url.take_strategy(&["lease"], "postgres-")?;
        limits.connect = parameters::take_connect_limit(&mut url, limits.connect)?;
        let mut options = LeaseOptions::new().with_connect_limit(limits.connect);
        options.request_limit = limits.request.unwrap_or(options.request_limit);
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
                    return Err(Failure::usage(format!(
                        "the URL of the store has an unknown value of `{name}`; write true if PgBouncer or another \
                         pooler is in front of the server, or false"
                    )));
                }
            }
        }
        parameters::translate(&mut url)?;
        url.check_parameters(parameters::OF_THE_CLIENT, "prefix, schema, pooler, retention, and those of psql")?;
        let [host] = &*url.hosts else {
            let message = "postgres:// is for one server; write the address that always belongs to the primary";
            return Err(Failure::usage(message));
        };
        // With the brackets, the client would find no line in `.pgpass`.
        if let Some((address, _port)) = host.clone().strip_prefix('[').and_then(|host| host.split_once(']')) {
            url.set("host", address);
        }
        // The client ignores a space only at the very end of its URL.
        if !parameters::OF_THE_CLIENT.iter().any(|name| url.has(name)) {
            url.path.truncate(url.path.trim_ascii_end().len());
        }
        read_user(&mut url)?;
        if url.path.len() < 2 {
            input::warn_of_extras("PGDATABASE", &env::var("PGDATABASE").unwrap_or_default());
        }
        let (files, is_raised) = ssl_mode::translate(&mut url);
        Ok(Self { url, options, files, is_raised, is_checked_once: false })
    }

    /// The URL for lock-postgres. It may contain a password.
    pub(crate) fn url(&self) -> String {
        self.url.with_password()
    }

    /// Connects, and creates the tables if they are missing: a user of `hasp` may have no other tool for this.
    pub(super) async fn connect(&mut self) -> Result<Arc<dyn Backend>> {
        let mut connected = Lease::connect_with(&self.url(), self.options.clone()).await;
        if let Err(error) = &connected
            && self.is_raised
            && self.psql_accepts(error.to_string()).await
        {
            self.url.set(ssl_mode::MODE, "require");
            (self.is_raised, self.is_checked_once) = (false, true);
            connected = Lease::connect_with(&self.url(), self.options.clone()).await;
        }
        let lease = connected.map_err(|error| self.blame_files(error))?;
        let any = LockKey::new("hasp").expect("the name is short");
        match lease.inspect(&any).await {
            Err(error) if lacks_tables(&error) => lease.migrate().await?,
            found => drop(found?),
        }
        Ok(Arc::new(Migrating(lease)))
    }

    /// Whether psql accepts a certificate that the client has refused with this message.
    async fn psql_accepts(&self, message: String) -> bool {
        // sqlx 0.8 checks the name also for `verify-ca`, but only after the authority.
        if message.contains("not valid for name") {
            return true;
        }
        let Some(pem) = self.files.read().ok().and_then(|certificates| certificates.authority) else { return false };
        let (address, limit) = (self.url.hosts[0].clone(), self.options.connect_limit);
        message.contains("CaUsedAsEndEntity")
            && tokio::task::spawn_blocking(move || self_signed::check(&address, &pem, limit))
                .await
                .is_ok_and(|checked| checked.is_ok())
    }

    /// The client reads the files for each connection, and does not say if one of them is the cause.
    fn blame_files(&self, error: Error) -> Error {
        let has_bom =
            |file: &&String| input::read_file(Path::new(file), 1 << 20).is_ok_and(|text| text.starts_with('\u{feff}'));
        let Files { authority, certificate, key } = &self.files;
        let problem = match (self.files.read(), [authority, certificate, key].into_iter().flatten().find(has_bom)) {
            (Err(problem), _) => problem,
            (_, Some(file)) => format!("the file `{file}` begins with a byte order mark (BOM); save it without one"),
            _ => return error,
        };
        Error::new(ErrorKind::Rejected, Effect::None, "postgres-lease", "connect", problem)
    }
}

/// Removes a line end from the user, because the client panics at a control character there.
fn read_user(url: &mut Url) -> std::result::Result<(), Failure> {
    let user = if url.user.is_empty() { env::var("PGUSER").unwrap_or_default() } else { url.user.clone() };
    input::without_line_end(&user).clone_into(&mut url.user);
    if url.user.contains(char::is_control) {
        return Err(Failure::usage("the user in the URL or in PGUSER contains a control character; remove it"));
    }
    Ok(())
}

/// Whether the server knows no such table (42P01) or, through a pooler, no such function (42883).
fn lacks_tables(error: &Error) -> bool {
    let refusal = error.source().and_then(|source| source.downcast_ref::<sqlx::Error>());
    let code = refusal.and_then(sqlx::Error::as_database_error).and_then(sqlx::error::DatabaseError::code);
    matches!(code.as_deref(), Some("42P01" | "42883"))
}
