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

/// A parameter of which only some values are honoured.
struct Limited {
    name: &'static str,
    /// Its environment variable. It is empty if we check none.
    variable: &'static str,
    honoured: &'static [&'static str],
    /// What to do instead of using another value.
    remedy: &'static str,
}

const LIMITED: &[Limited] = &[
    Limited {
        name: "channel_binding",
        variable: "PGCHANNELBINDING",
        honoured: &["disable", "prefer", "require"],
        remedy: "write require",
    },
    Limited { name: "gssencmode", variable: "PGGSSENCMODE", honoured: &["disable", "prefer"], remedy: VERIFY },
    Limited { name: "min_protocol_version", variable: "", honoured: &["3.0"], remedy: "remove it" },
    Limited {
        name: "replication",
        variable: "",
        honoured: &["0", "false", "no", "off"],
        remedy: "remove it, because locks need an ordinary connection",
    },
    Limited { name: "require_auth", variable: "PGREQUIREAUTH", honoured: &[], remedy: VERIFY },
    Limited {
        name: "requirepeer",
        variable: "PGREQUIREPEER",
        honoured: &[],
        remedy: "remove it, and keep the socket in a directory that only the server can write to",
    },
    Limited { name: "requiressl", variable: "", honoured: &["0", "1", "false", "true"], remedy: VERIFY },
    Limited {
        name: "service",
        variable: "PGSERVICE",
        honoured: &[],
        remedy: "write the host, the database and the user of that service instead",
    },
    Limited { name: "ssl", variable: "", honoured: &["0", "1", "false", "true"], remedy: VERIFY },
    Limited { name: "ssl_max_protocol_version", variable: "", honoured: &["tlsv1.3"], remedy: ON_SERVER },
    Limited {
        name: "ssl_min_protocol_version",
        variable: "PGSSLMINPROTOCOLVERSION",
        honoured: &["tlsv1", "tlsv1.1", "tlsv1.2"],
        remedy: ON_SERVER,
    },
    Limited {
        name: "sslcertmode",
        variable: "PGSSLCERTMODE",
        honoured: &["allow"],
        remedy: "remove it, because a certificate is sent only with `sslcert`",
    },
    Limited { name: "sslcrl", variable: "PGSSLCRL", honoured: &[], remedy: REVOKED },
    Limited { name: "sslcrldir", variable: "PGSSLCRLDIR", honoured: &[], remedy: REVOKED },
    Limited {
        name: "sslnegotiation",
        variable: "",
        honoured: &["postgres"],
        remedy: "remove it, because every server also accepts the usual handshake",
    },
    Limited {
        name: "sslpassword",
        variable: "",
        honoured: &[],
        remedy: "remove the passphrase from the key with `openssl pkey -in FILE`",
    },
    Limited {
        name: "sslsni",
        variable: "",
        honoured: &["1"],
        remedy: "remove it, and write an address instead of the host's name",
    },
    Limited {
        name: "target_session_attrs",
        variable: "PGTARGETSESSIONATTRS",
        honoured: &["any", "primary", "read-write"],
        remedy: "write read-write, because locks need the primary",
    },
];

/// The names of all known parameters.
pub fn parameter_names() -> impl Iterator<Item = &'static str> {
    HONOURED.split(' ').chain(WITHOUT_EFFECT.split(' ')).chain(LIMITED.iter().map(|limited| limited.name))
}

/// What to do instead, if this value of a parameter cannot be honoured.
#[must_use]
pub fn remedy_if_unsupported(name: &str, value: &str) -> Option<&'static str> {
    let Limited { honoured, remedy, .. } = LIMITED.iter().find(|limited| limited.name == name)?;
    (!value.is_empty() && !honoured.contains(&&*value.trim().to_ascii_lowercase())).then_some(remedy)
}

/// Warns of unsupported settings. They are not errors, because other clients may share the URL and the variables.
pub(super) fn warn(parameters: &Parameters) {
    for Limited { name, variable, .. } in LIMITED {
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
