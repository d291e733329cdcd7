//! The parameters of libpq, and those of their values that this client cannot honour.

use super::parameters::Parameters;

const HONOURED: &str = "application_name connect_timeout dbname fallback_application_name host hostaddr keepalives \
    keepalives_count keepalives_idle keepalives_interval options passfile password port sslcert sslkey sslmode \
    sslrootcert tcp_user_timeout user";

/// These change nothing that matters to a lock.
const WITHOUT_EFFECT: &str = "client_encoding gssdelegation gsslib krbsrvname load_balance_hosts max_protocol_version \
    sslcompression statement-cache-capacity";

/// The URL parameters that only `hasp` and `lock-any` read. In this crate they are fields of `LeaseOptions`.
const OF_HASP: [&str; 4] = ["prefix", "schema", "pooler", "retention"];

const VERIFY: &str = "remove it, and check that it is the right server with sslmode=verify-full";
const REVOKED: &str = "remove it, and name a CA in `sslrootcert` that has no revoked certificates";
const ON_SERVER: &str = "remove it, and set it on the server";

/// Parameters of which only some values are honoured: the name, its variable, those values, and what to do instead.
const LIMITED: &[(&str, &str, &[&str], &str)] = &[
    ("channel_binding", "PGCHANNELBINDING", &["disable", "prefer", "require"], "write require"),
    ("gssencmode", "PGGSSENCMODE", &["disable", "prefer"], VERIFY),
    ("min_protocol_version", "", &["3.0"], "remove it"),
    ("replication", "", &["0", "false", "no", "off"], "remove it, because locks need an ordinary connection"),
    ("require_auth", "PGREQUIREAUTH", &[], VERIFY),
    (
        "requirepeer",
        "PGREQUIREPEER",
        &[],
        "remove it, and keep the socket in a directory that only the server can write to",
    ),
    ("requiressl", "", &["0", "1", "false", "true"], VERIFY),
    ("service", "PGSERVICE", &[], "write the host, the database and the user of that service instead"),
    ("ssl", "", &["0", "1", "false", "true"], VERIFY),
    ("ssl_max_protocol_version", "", &["tlsv1.3"], ON_SERVER),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION", &["tlsv1", "tlsv1.1", "tlsv1.2"], ON_SERVER),
    ("sslcertmode", "PGSSLCERTMODE", &["allow"], "remove it, because a certificate is sent only with `sslcert`"),
    ("sslcrl", "PGSSLCRL", &[], REVOKED),
    ("sslcrldir", "PGSSLCRLDIR", &[], REVOKED),
    ("sslnegotiation", "", &["postgres"], "remove it, because every server also accepts the usual handshake"),
    ("sslpassword", "", &[], "remove the passphrase from the key with `openssl pkey -in FILE`"),
    ("sslsni", "", &["1"], "remove it, and write an address instead of the host's name"),
    (
        "target_session_attrs",
        "PGTARGETSESSIONATTRS",
        &["any", "primary", "read-write"],
        "write read-write, because locks need the primary",
    ),
];

/// The names of all known parameters.
pub fn parameter_names() -> impl Iterator<Item = &'static str> {
    HONOURED.split(' ').chain(WITHOUT_EFFECT.split(' ')).chain(LIMITED.iter().map(|(name, ..)| *name))
}

/// What to do instead, if this value of a parameter cannot be honoured.
#[must_use]
pub fn remedy_if_unsupported(name: &str, value: &str) -> Option<&'static str> {
    let (_, _, honoured, instead) = LIMITED.iter().find(|(known, ..)| *known == name)?;
    (!value.is_empty() && !honoured.contains(&&*value.trim().to_ascii_lowercase())).then_some(instead)
}

/// Warns of unsupported settings. They are not errors, because other clients may share the URL and the variables.
pub(super) fn warn(parameters: &Parameters) {
    for (name, variable, ..) in LIMITED {
        if let Some(instead) = parameters.value(name, variable).and_then(|value| remedy_if_unsupported(name, &value)) {
            let source = if parameters.written(name).is_some() { name } else { variable };
            tracing::warn!("this value of {source} is not supported, and has no effect on the locks; {instead}");
        }
    }
    let mut may_be_password = false;
    for (name, _) in &parameters.list {
        if parameter_names().any(|known| known == name) {
            may_be_password = name.ends_with("password");
        } else if let Some(name) = OF_HASP.iter().find(|known| known.eq_ignore_ascii_case(name)) {
            tracing::warn!(
                "the parameter `{name}` has no effect here, so `hasp` may use other locks; pass the URL to \
                 `lock_any::connect`, or replace the parameter by `LeaseOptions::with_{name}`"
            );
        } else if may_be_password {
            tracing::warn!("an unknown parameter follows the password; remove it, or write `%26` for `&`");
        } else {
            tracing::warn!("the parameter `{name}` is unknown, and has no effect on the locks");
        }
    }
}
