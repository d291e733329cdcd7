//! Locks in ZooKeeper.

use std::io;
use std::sync::Arc;

use lock_core::backend::Backend;
use lock_core::{Effect, Error, ErrorKind, Result};
use lock_zookeeper::{Naming, ZooKeeperOptions};

use crate::failure::Failure;
use crate::store::Limits;
use crate::store::url::Url;

/// The servers of a ZooKeeper ensemble, and how the locks are named there.
#[derive(Clone)]
pub(crate) struct ZooKeeper {
    /// `host:port` of each.
    pub(crate) hosts: Vec<String>,
    /// Empty, or with a slash at its beginning.
    chroot: String,
    options: ZooKeeperOptions,
}

impl ZooKeeper {
    pub(super) fn read(mut url: Url, limits: Limits) -> Result<Self, Failure> {
        url.take_strategy(&["zookeeper"], "")?;
        let mut options = ZooKeeperOptions::new().with_connect_limit(limits.connect);
        options.request_limit = limits.request.unwrap_or(options.request_limit);
        if let Some(prefix) = url.take("prefix") {
            options = options.with_prefix(prefix);
        }
        match url.take_word("naming").as_deref() {
            None | Some("curator") => {}
            Some("kazoo") => options = options.with_naming(Naming::Kazoo),
            Some(_) => {
                let message = "the URL of the store has an unknown value of `naming`; write curator or kazoo, after \
                               the library that uses the same locks";
                return Err(Failure::usage(message));
            }
        }
        url.check_parameters(&[], "prefix, naming")?;
        url.check_login("zookeeper")?;
        if !url.user.is_empty() {
            let login = format!("{}:{}", url.user, url.password);
            options.connector = options.connector.with_auth("digest", login.as_bytes());
        }
        Ok(Self { chroot: url.path.trim_end_matches('/').to_owned(), hosts: url.hosts, options })
    }

    /// Tries once to connect to one of the servers.
    pub(crate) async fn connect_to(&self, host: &str) -> Result<Arc<dyn Backend>> {
        let mut one = Self { hosts: vec![host.to_owned()], ..self.clone() };
        one.options.connector = one.options.connector.with_fail_eagerly();
        one.connect().await
    }

    /// The client tries again by itself, until the connect limit has passed.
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
