//! The options and variables that name a store.

use std::ffi::{OsStr, OsString};
use std::time::Duration;
use std::{env, fmt};

use clap::builder::TypedValueParser;
use clap::parser::ValueSource;
use clap::{Arg, Args, Command};
use lock_any::input;
use lock_any::store::Limits;
use lock_any::store::password::PasswordFile;
use lock_any::store::url::Url;
use tracing::subscriber::{NoSubscriber, with_default};

use super::sources::{PASSWORD_FILE, STORE, Sources};
use super::{Store, password};
use crate::duration;
use crate::failure::{Failure, MIGRATE_COMMAND};

const CONNECT_TIMEOUT: &str = "5s";

/// Each paragraph is one line, because clap breaks the lines.
const HELP: &str = "\
The URL of the store that keeps the locks:

  local:/PATH                     files, for the processes of this machine
  redis://HOST                    one Redis, also redis+unix:///PATH
  redis-cluster://HOST,HOST       a Redis Cluster
  redis-sentinel://HOST,HOST/NAME the master with this name under Sentinel
  redlock:URL,URL,URL             a majority of independent Redis servers
  etcd://HOST,HOST                an etcd cluster
  zookeeper://HOST,HOST/PATH      a ZooKeeper ensemble, with an optional chroot
  postgres://HOST/DATABASE        a PostgreSQL server, also 'host=HOST dbname=DATABASE'
  mysql://HOST/DATABASE           a MySQL server, also mariadb://
  kubernetes:NAMESPACE            Leases, if hasp has the feature kubernetes

Example: --store 'redis://app:PASSWORD@10.0.0.1/0?prefix=jobs:'

Percent-encode special characters in a password. hasp hides it from `ps` at once, but the shell's history keeps it, \
so prefer HASP_STORE or --password-file.

rediss://, rediss-cluster://, rediss-sentinel://, etcds:// and zookeepers:// use TLS, and PostgreSQL needs \
?sslmode=verify-full for that. hasp trusts the system's CAs, unless ?sslrootcert=FILE names a CA certificate. \
?sslcert=FILE&sslkey=FILE name a client certificate and its key. Regular files are read again for each login.

?prefix=TEXT sets the prefix of the stored keys. On Redis, ?strategy=fair serves the waiters in order, and \
?strategy=reentrant shares Redisson's locks. ?strategy=plain is a Redlock without fencing tokens, \
?prefix=&names=raw shares the locks of `etcdctl lock`, and ?naming=kazoo shares those of kazoo. On ZooKeeper, \
?acl=creator admits only clients with the same login.

With ?min-replicas=1, a lock on Redis counts only when a replica has it, which may take ?replica-timeout=1s. On etcd, \
?cluster-id=ID refuses any other cluster.

New locks wait up to 3s after a Redis has started, was flushed or has failed over, so that former holders can stop. \
A Redis that is about to evict keys is refused. ?accept=data-loss and ?accept=evictions accept these risks instead.

In PostgreSQL, locks are rows of a table, which `hasp migrate` creates. ?prefix=jobs changes its name to \
jobs_lease, and ?schema=NAME its schema. Add ?pooler=true if PgBouncer is in front of the server.

MySQL and MariaDB have such a table too, and ?prefix. ?ssl-mode=verify_identity demands TLS and checks the server, \
and ?socket=PATH names a Unix socket.

hasp connects to Kubernetes like kubectl, or as the pod's service account. ?kubeconfig=FILE and ?context=NAME choose \
the cluster, and ?clock-margin=5s is how far the clocks of its API servers may differ.

Redis, PostgreSQL and the local store remember each key for a day after its last use. If you use many keys, shorten \
this time, as in ?retention=1h.

The page docs/urls.md of the manual has all parameters and their defaults.";

/// Where the locks are.
#[derive(Clone, Args)]
pub(crate) struct StoreOptions {
    /// The URL of the store that keeps the locks, such as redis://127.0.0.1 or local:/var/lib/hasp.
    #[arg(long = "store", value_name = "URL", env = STORE, hide_env_values = true, long_help = HELP)]
    url: Option<String>,
    /// A file with the password for the store, if the URL has none. HASP_PASSWORD can contain the password itself. A
    /// password may have up to 32 KiB. A regular file is read again for each login.
    #[arg(long, value_name = "FILE", env = PASSWORD_FILE, hide_env_values = true)]
    password_file: Option<OsString>,
    /// The timeout for connecting and logging in. At its start, hasp retries an unreachable store for this time. Raise
    /// it for a database that wakes up slowly. A longer request timeout may extend it. On Kubernetes, the default is
    /// 10s for each attempt, and 30s for a login plug-in.
    #[arg(long, value_name = "DURATION", env = "HASP_CONNECT_LIMIT", default_value = CONNECT_TIMEOUT)]
    #[arg(value_parser = ConnectTimeoutParser)]
    connect_limit: ConnectTimeout,
    /// The timeout for one request; keep it well below a third of the ttl. By default it starts at 2s or less, and
    /// grows up to 10s while the store is slow.
    #[arg(long, value_name = "DURATION", env = "HASP_REQUEST_LIMIT", value_parser = parse_request_timeout)]
    request_limit: Option<Duration>,
}

impl StoreOptions {
    /// Reads the URL and the credentials. No I/O, except for the files with a password or certificates.
    pub(crate) fn read(&self) -> Result<Store, Failure> {
        let guards_locks = true;
        self.read_with(guards_locks)
    }

    /// Like [`read`](Self::read), for a command that runs no work under a lock. An operator needs it most on a server
    /// that is in trouble.
    pub(crate) fn read_to_operate(&self) -> Result<Store, Failure> {
        let guards_locks = false;
        self.read_with(guards_locks)
    }

    fn read_with(&self, guards_locks: bool) -> Result<Store, Failure> {
        let Some(text) = self.url.as_deref().filter(|text| !input::clean(text).is_empty()) else {
            return Err(Failure::usage(format!(
                "there is no store; set {STORE} or --store, such as --store redis://127.0.0.1, or --store local:/PATH \
                 for locks on this machine only"
            )));
        };
        let mut sources = Sources::of(text);
        let (mut urls, is_redlock) =
            Url::parse_list(text).map_err(|message| sources.blame_url(Failure::usage(message)))?;
        if urls.iter().any(Url::lacks_password)
            && let Some((password, source)) = password::read(self.password_file.as_deref())?
        {
            let file = self.password_file.as_deref().and_then(PasswordFile::if_regular);
            for url in urls.iter_mut().filter(|url| url.lacks_password()) {
                url.password.clone_from(&password);
                url.password_file.clone_from(&file);
            }
            source.clone_into(&mut sources.password);
        }
        let request = self.request_limit.filter(|limit| !limit.is_zero());
        let ConnectTimeout { limit: connect, is_set: is_connect_set } = self.connect_limit;
        let limits = Limits { connect, is_connect_set, request, starts_quickly: true, guards_locks };
        let store = Store::new(urls, is_redlock, limits, sources)?;
        MIGRATE_COMMAND.get_or_init(|| self.migrate_command(&store));
        Ok(store)
    }

    /// It never shows the password itself, but names its file.
    fn migrate_command(&self, store: &Store) -> String {
        let quoted = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
        let file = self.password_file.as_ref().filter(|_| store.urls[0].password_file.is_some());
        let option = file.map_or_default(|file| format!(" --password-file {}", quoted(&file.to_string_lossy())));
        format!("`hasp migrate --store {}{option}`", quoted(&store.url_without_password()))
    }

    /// Reads the store of the parent process, as [`Store::environment`] describes it. The inherited URL contains the
    /// password if its file cannot be read again, as with `--password-file <(vault read ...)`.
    pub(crate) fn read_inherited(&self) -> Result<Store, Failure> {
        let inherited = Self { url: env::var(STORE).ok(), ..self.clone() };
        // The parent has printed the warnings.
        with_default(NoSubscriber::new(), || inherited.read())
    }

    #[cfg(test)]
    pub(crate) fn of(url: &str) -> Self {
        Self {
            url: Some(url.to_owned()),
            password_file: None,
            connect_limit: ConnectTimeout { limit: Duration::from_secs(5), is_set: false },
            request_limit: None,
        }
    }
}

impl fmt::Debug for StoreOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Without the URL, which may contain a password.
        f.debug_struct("StoreOptions").finish_non_exhaustive()
    }
}

#[derive(Clone, Copy)]
struct ConnectTimeout {
    limit: Duration,
    is_set: bool,
}

/// Notes whether the user has set the timeout, even to the default value. An empty variable counts as one that is not
/// set.
#[derive(Clone)]
struct ConnectTimeoutParser;

impl TypedValueParser for ConnectTimeoutParser {
    type Value = ConnectTimeout;

    fn parse_ref(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        text: &OsStr,
    ) -> Result<ConnectTimeout, clap::Error> {
        let parse = |text: &str| {
            let is_set = !input::clean(text).is_empty();
            duration::parse_timeout(if is_set { text } else { CONNECT_TIMEOUT })
                .map(|limit| ConnectTimeout { limit, is_set })
        };
        parse.parse_ref(command, argument, text)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        text: &OsStr,
        source: ValueSource,
    ) -> Result<ConnectTimeout, clap::Error> {
        self.parse_ref(command, argument, if source == ValueSource::DefaultValue { OsStr::new("") } else { text })
    }
}

/// An empty variable gives zero, which counts as not set.
fn parse_request_timeout(text: &str) -> Result<Duration, String> {
    if input::clean(text).is_empty() { Ok(Duration::ZERO) } else { duration::parse_timeout(text) }
}
