//! Locks in ZooKeeper.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::Backend;
use lock_core::{Effect, Error, ErrorKind, Result};
use lock_zookeeper::{Naming, ZooKeeperOptions};
use zookeeper_client::Acls;

use crate::store::tls::Files;
use crate::store::url::Url;
use crate::store::{Limits, login};

/// The servers of a ZooKeeper ensemble, and how the locks are named there.
#[derive(Clone)]
pub struct ZooKeeper {
    /// `host:port` of each.
    pub hosts: Vec<String>,
    /// Empty, or with a slash at its beginning.
    chroot: String,
    pub options: ZooKeeperOptions,
}

impl ZooKeeper {
    pub(super) fn read(mut url: Url, limits: Limits) -> Result<Self, String> {
        url.take_only_strategy("zookeeper")?;
        let mut options = ZooKeeperOptions::new().with_connect_limit(limits.connect);
        if let Some(limit) = limits.request {
            options = options.with_request_limit(limit);
        }
        if let Some(prefix) = url.take("prefix") {
            options = options.with_prefix(prefix);
        }
        match url.take_word("naming").as_deref() {
            None | Some("curator") => {}
            Some("kazoo") => options = options.with_naming(Naming::Kazoo),
            Some(_) => {
                let message = "the URL of the store has an unknown value of `naming`; write curator or kazoo, to match \
                               the library that uses the same locks";
                return Err(message.to_owned());
            }
        }
        let files = Files::take(&mut url);
        match url.take_word("acl").as_deref() {
            None | Some("open") => {}
            Some("creator") if url.user.is_empty() && files.certificate.is_none() && url.secrets.is_none() => {
                let message = "the URL of the store has acl=creator, but no login; add a user and a password, or a \
                               client certificate";
                return Err(message.to_owned());
            }
            Some("creator") => options = options.with_acls(&Acls::creator_all()),
            Some(_) => {
                let message = "the URL of the store has an unknown value of `acl`; write open, or creator to admit \
                               only clients with the same login";
                return Err(message.to_owned());
            }
        }
        url.check_parameters(&[], "prefix, naming, acl, sslrootcert, sslcert, sslkey")?;
        url.check_login("zookeeper")?;
        files.check_scheme(url.is_tls, "zookeepers")?;
        options.secrets = login::read(&url, &files)?;
        #[cfg(feature = "tls-no-provider")]
        if url.is_tls {
            options = options.with_tls();
        }
        Ok(Self { chroot: url.path.trim_end_matches('/').to_owned(), hosts: url.hosts, options })
    }

    /// Asks for a session of twice `ttl`, because a lease is at most half of its session.
    ///
    /// The session timeout is at least 10 s. A connect timeout above 5 s raises this minimum, up to 30 s.
    pub(super) fn fit_session(&mut self, ttl: Duration) {
        /// The protocol counts milliseconds in 31 bits.
        const LONGEST: Duration = Duration::from_secs(24 * 24 * 60 * 60);
        const FAST_LOGIN: Duration = Duration::from_secs(5);
        const SLOW_LOGIN: Duration = Duration::from_secs(15);
        /// The lease that the default session allows.
        const DEFAULT_LEASE: Duration = Duration::from_secs(15);
        /// How long a client with a shorter lease stays with a silent server.
        const SHORT_SILENCE: Duration = Duration::from_secs(3);

        // The client gives up a login that takes most of the session timeout, so a slow login needs a longer session.
        let shortest = self.options.connect_limit.clamp(FAST_LOGIN, SLOW_LOGIN) * 2;
        let session = ttl.saturating_mul(2).clamp(shortest, LONGEST);
        self.options.connector = self.options.connector.clone().with_session_timeout(session);
        if ttl < DEFAULT_LEASE {
            // With a short lease, the client must leave a silent server sooner to renew in time.
            self.options.connector = self.options.connector.clone().with_connection_timeout(SHORT_SILENCE);
        }
    }

    /// Tries once to connect to one of the servers.
    pub async fn connect_to(&self, host: &str) -> Result<Arc<dyn Backend>> {
        let mut one = Self { hosts: vec![host.to_owned()], ..self.clone() };
        one.options.connector = one.options.connector.with_fail_eagerly();
        one.connect().await
    }

    /// The client tries again by itself, until the connect timeout has passed.
    pub(super) async fn connect(&self) -> Result<Arc<dyn Backend>> {
        // The client opens three files and a socket, and panics if it cannot open the files.
        if let Err(error) = io::pipe().and_then(|first| Ok([first, io::pipe()?])) {
            let message = format!("{error}; raise the limit of open files");
            return Err(Error::new(ErrorKind::Rejected, Effect::None, "zookeeper", "connect", message));
        }
        let servers = self.hosts.join(",") + &self.chroot;
        Ok(Arc::new(lock_zookeeper::ZooKeeper::connect_with(&servers, self.options.clone()).await?))
    }
}
