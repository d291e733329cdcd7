//! Replaces the libraries' advice for programmers with advice for users of `hasp`.

/// The words of a library, and ours. Neither may need an escape in JSON, because whole lines of the log pass here.
const WORDS: &[(&str, &str)] = &[
    ("raise the request limit", "raise --request-limit"),
    ("raise the connect limit", "raise --connect-limit"),
    ("use a longer ttl", "use a longer --ttl"),
    ("use a longer lease", "use a longer --ttl"),
    ("use a longer limit", "use a longer --wait"),
    ("use a renewed lease to hold for as long as needed", "use a shorter --ttl, because hasp renews the lock"),
    ("keep records for longer", "raise --keep"),
    ("`max_hold`", "--max-hold"),
    ("with `force_release`", "with `hasp unlock`"),
    ("its `Locks` was shut down", "hasp is ending"),
    ("this `Locks` was shut down", "hasp is ending"),
    ("`fence_outlives`", "`retention`"),
    ("set one in the options", "set one with ?prefix=TEXT"),
    ("set `RedlockOptions::prefix`", "set one with ?prefix=TEXT"),
    ("set one in `EtcdOptions`", "set one with ?prefix=TEXT"),
    ("correct the options", "correct the URL of the store"),
    ("its name in the options", "its name in ?schema=NAME"),
    ("give the `Secrets` a login that is valid for this server", "update --password-file, or the files for TLS"),
    (
        ", or `Connection::from_manager` or `from_pool` (with `with_pubsub` for wake-ups)",
        ", and no proxy that lacks it",
    ),
    ("pass one to `ConnectionOptions::with_certificates`", "name one with ?sslcert=FILE&sslkey=FILE"),
    (
        "pass that to `ConnectionOptions::with_certificates` or `redis::Client::build_with_tls`",
        "name it in ?sslrootcert=FILE",
    ),
    ("the crate's docs list them all", "the manual lists them all, in docs/operating.md"),
    ("the URL or the client's settings", "the URL of the store"),
    ("`Connection::connect_cluster`", "redis-cluster://HOST,HOST"),
    ("`Connection::connect`", "redis://HOST"),
    ("without braces, or `Token`", "without braces, or ?strategy=token"),
    (
        "write an endpoint as http://host:2379, or https:// with the feature `tls`",
        "write etcd://HOST, or etcds://HOST for TLS",
    ),
    ("`TlsOptions::ca_certificate`, or `with_enabled_roots` for the system's", "?sslrootcert=FILE"),
    ("pass one to `TlsOptions::identity`", "name one with ?sslcert=FILE&sslkey=FILE"),
    ("write http:// if", "write etcd:// if"),
    (
        "write https:// if the port expects TLS, otherwise http://",
        "write etcds:// if the port expects TLS, otherwise etcd://",
    ),
    ("as http://host:2379", "as etcd://HOST"),
    ("or https://host:2379", "or etcds://HOST"),
    ("`ConnectOptions::with_user`", "USER@HOST and --password-file"),
    (", or `Login::with_authority` if the secrets have a certificate", ""),
    (", or to `Login::with_certificate` if you use secrets", ""),
    ("`Login::with_authority`", "?sslrootcert=FILE"),
    ("`Login::with_certificate`", "?sslcert=FILE&sslkey=FILE"),
    ("set both in the `Login`", "set both with USER@HOST and --password-file"),
    ("`ZooKeeperOptions::with_tls`", "zookeepers://HOST"),
    ("write tcp+tls:// before its host", "begin the URL with zookeepers://"),
    ("(tcp+tls://)", "(zookeepers://)"),
    ("`creator_all`", "?acl=creator"),
    ("`Connector::with_auth`", "USER@HOST and --password-file"),
    ("raise `LeaseOptions::connections`, or check", "check"),
    ("use `LeaseOptions::with_pooler(true)`", "add ?pooler=true to the URL of the store"),
    ("enable the feature `tls` of this crate, and ", ""),
    ("`LeaseOptions::with_schema`, or ?schema=NAME for `hasp`", "?schema=NAME"),
    (" (`LeaseOptions::with_connections`; `Advisory` needs one for each lock)", ""),
    (" (`LeaseOptions::with_connections`)", ""),
    ("`Lease::migrate`", "`hasp doctor`"),
    (" and of tokio's blocking threads", ""),
];

/// The message with options, parameters and commands instead of the items of a library.
pub(crate) fn for_users(message: &str) -> String {
    WORDS.iter().fold(message.to_owned(), |message, (theirs, ours)| message.replace(theirs, ours))
}

#[cfg(test)]
mod tests;
