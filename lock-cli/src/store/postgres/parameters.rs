//! What becomes of the parameters of libpq. The client in lock-postgres knows only a few of them.

use std::env;
use std::time::Duration;

use crate::failure::Failure;
use crate::store::url::Url;

/// What lock-postgres reads from the URL by itself.
pub(super) const OF_THE_CLIENT: &[&str] =
    &["sslmode", "sslrootcert", "sslcert", "sslkey", "application_name", "options"];

/// These only tune a connection. Each request for a lock has a limit of its own, which finds a dead server sooner.
const WITHOUT_EFFECT: &[&str] = &[
    "client_encoding",
    "gssdelegation",
    "gsslib",
    "keepalives",
    "keepalives_count",
    "keepalives_idle",
    "keepalives_interval",
    "krbsrvname",
    "load_balance_hosts",
    "max_protocol_version",
    "sslcompression",
    "tcp_user_timeout",
];

const VERIFY: &str = "write sslmode=verify-full instead, which checks that it is the right server";
const REVOKED: &str = "remove it, and name an authority in `sslrootcert` that has no revoked certificates";

/// Parameters of which hasp honours only some values: the name, its variable, those values, and what to write instead.
const LIMITED: &[(&str, &str, &[&str], &str)] = &[
    ("channel_binding", "PGCHANNELBINDING", &["disable", "prefer"], VERIFY),
    ("gssencmode", "PGGSSENCMODE", &["disable", "prefer"], VERIFY),
    ("require_auth", "PGREQUIREAUTH", &[], VERIFY),
    ("requirepeer", "PGREQUIREPEER", &[], "remove it, and keep the socket in a folder that only the server can write"),
    ("sslcertmode", "PGSSLCERTMODE", &["allow"], "remove it, because hasp sends a certificate only with `sslcert`"),
    ("sslcrl", "PGSSLCRL", &[], REVOKED),
    ("sslcrldir", "PGSSLCRLDIR", &[], REVOKED),
    ("sslpassword", "", &[], "remove the passphrase from the key with `openssl pkey -in FILE`"),
    ("sslsni", "", &["1"], "remove it, and write an address instead of the host's name"),
    ("sslnegotiation", "", &["postgres"], "remove it, because every server also accepts the usual handshake"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION", &["tlsv1", "tlsv1.1", "tlsv1.2"], "set it on the server"),
    ("ssl_max_protocol_version", "", &["tlsv1.3"], "set it on the server"),
    ("min_protocol_version", "", &["3.0"], "remove it"),
    ("target_session_attrs", "", &["any", "primary", "read-write"], "write read-write, because locks need the primary"),
    ("replication", "", &["0", "false", "no", "off"], "remove it, because locks need an ordinary connection"),
    ("passfile", "", &[], "name the file in PGPASSFILE instead"),
    ("service", "PGSERVICE", &[], "write the host, the database and the user of that service instead"),
];

/// Removes the parameters that the client does not know, or says why one cannot be removed.
pub(super) fn translate(url: &mut Url) -> Result<(), Failure> {
    for name in WITHOUT_EFFECT {
        url.take(name);
    }
    for (name, variable, honoured, instead) in LIMITED {
        let is_ignored = |value: &String| !value.is_empty() && !honoured.contains(&&*value.to_ascii_lowercase());
        match url.take(name) {
            Some(value) if is_ignored(&value) => {
                return Err(Failure::usage(format!("hasp does not support this value of `{name}`; {instead}")));
            }
            // Other programs may need the variable.
            None if !variable.is_empty() && env::var(variable).is_ok_and(|value| is_ignored(&value)) => {
                tracing::warn!("hasp does not support this value of {variable}, and connects without it; {instead}");
            }
            _ => {}
        }
    }
    if let Some(name) = url.take("fallback_application_name").filter(|_| !url.has("application_name")) {
        url.set("application_name", &name);
    }
    for name in ["ssl", "requiressl"] {
        match url.take_word(name).as_deref() {
            None | Some("0" | "false") => {}
            Some("1" | "true") => match url.take_word("sslmode").as_deref() {
                Some(mode @ ("verify-ca" | "verify-full")) => url.set("sslmode", mode),
                _ => url.set("sslmode", "require"),
            },
            Some(_) => return Err(Failure::usage(format!("`{name}` has an unknown value; {VERIFY}"))),
        }
    }
    Ok(())
}

/// Removes `connect_timeout`, and returns it or `limit`, whichever is longer.
pub(super) fn take_connect_limit(url: &mut Url, limit: Duration) -> Result<Duration, Failure> {
    match url.take("connect_timeout").map(|seconds| seconds.parse::<i32>()) {
        None => Ok(limit),
        Some(Ok(seconds)) => Ok(limit.max(Duration::from_secs(seconds.try_into().unwrap_or_default()))),
        Some(Err(_)) => Err(Failure::usage("`connect_timeout` is no number; write whole seconds, such as 10")),
    }
}
