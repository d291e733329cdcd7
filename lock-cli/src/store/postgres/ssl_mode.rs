//! `sslmode`, and the files that go with it.

use std::env;
use std::path::Path;

use crate::input;
use crate::store::tls::{AUTHORITY, CERTIFICATE, Files, KEY, SYSTEM};
use crate::store::url::Url;

pub(super) const MODE: &str = "sslmode";

/// Makes the parameters for TLS mean to the client what they mean to psql. Returns the files that the client reads, and
/// whether `require` has become `verify-ca`.
pub(super) fn translate(url: &mut Url) -> (Files, bool) {
    let or_variable = |value: Option<String>, name| {
        value
            .or_else(|| env::var(name).ok().map(|value| input::clean(&value).to_owned()))
            .filter(|text| !text.is_empty())
    };
    let written = Files::take(url);
    let is_written = written.authority.is_some();
    // The client also takes PEM itself from the variables.
    let file = |value, name| or_variable(value, name).filter(|file| !file.starts_with("-----BEGIN"));
    let mut files = Files {
        authority: file(written.authority, "PGSSLROOTCERT"),
        certificate: file(written.certificate, "PGSSLCERT"),
        key: file(written.key, "PGSSLKEY"),
    };
    let is_known = |mode: &String| {
        let parsed = mode.parse::<sqlx::postgres::PgSslMode>();
        parsed
            .inspect_err(|_| tracing::warn!("PGSSLMODE has an unknown value, and has no effect; write verify-full"))
            .is_ok()
    };
    let mode = url.take_word(MODE).or_else(|| or_variable(None, "PGSSLMODE").filter(is_known));
    let mode = mode.map(|mode| mode.to_ascii_lowercase());
    if mode.is_none() && env::var("PGREQUIRESSL").is_ok_and(|value| value.starts_with('1')) {
        tracing::warn!("PGREQUIRESSL has no effect; write sslmode=verify-full");
    }
    // A socket has no TLS, whatever the mode is.
    if url.hosts.iter().all(|host| host.to_ascii_uppercase().starts_with("%2F")) {
        url.set(MODE, "disable");
        return (Files::default(), false);
    }
    let (mode, is_raised) = match (mode.as_deref(), files.authority.as_deref()) {
        (None | Some("require" | "verify-ca"), Some(SYSTEM)) => ("verify-full", false),
        (Some("require"), Some(file)) if Path::new(file).exists() => ("verify-ca", true),
        (mode, _) => (mode.unwrap_or("prefer"), false),
    };
    url.set(MODE, mode);
    if let Some(file) = files.authority.take_if(|_| !mode.starts_with("verify")) {
        if mode == "require" {
            tracing::warn!(
                "the server's certificate is not checked, because `{file}` does not exist; correct `{AUTHORITY}`"
            );
        } else if is_written && mode != "disable" {
            tracing::warn!("`{AUTHORITY}` has no effect with sslmode={mode}; write sslmode=verify-full");
        }
    }
    if let Some(file) = &files.authority {
        // The client always trusts the system's authorities, too.
        url.set(AUTHORITY, if file == SYSTEM { "/dev/null" } else { file });
    }
    if let Some(file) = &files.certificate {
        url.set(CERTIFICATE, file);
    }
    let with_key = files.certificate.as_ref().filter(|_| env::var_os("PGSSLKEY").is_none());
    if let Some(file) = files.key.as_ref().or(with_key) {
        url.set(KEY, file);
    }
    (if matches!(mode, "disable" | "allow") { Files::default() } else { files }, is_raised)
}
