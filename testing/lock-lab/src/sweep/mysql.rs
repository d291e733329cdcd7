//! MariaDB or MySQL.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lock_core::Result;
use lock_core::backend::{Backend, async_trait};
use lock_testkit::MySqlServer;
use lock_testkit::sweep::{Protocol, Target};

use super::support::endpoint;
use crate::failure::Failure;
use crate::strategy::Strategy;

pub(super) struct MySql {
    strategy: Strategy,
    server: MySqlServer,
    is_migrated: AtomicBool,
}

impl MySql {
    pub(super) fn start(strategy: Strategy) -> Result<Arc<dyn Target>, Failure> {
        Ok(Arc::new(Self { strategy, server: MySqlServer::start()?, is_migrated: AtomicBool::new(false) }))
    }
}

#[async_trait]
impl Target for MySql {
    fn protocol(&self) -> Protocol {
        Protocol::MySql
    }

    fn servers(&self) -> Vec<SocketAddr> {
        vec![self.server.addr()]
    }

    async fn connect(&self, at: Vec<SocketAddr>, request_limit: Duration) -> Result<Arc<dyn Backend>> {
        let mut endpoint = endpoint(&at, request_limit, |addr| format!("mysql://root@{addr}/hasp"));
        endpoint.is_migrated = self.is_migrated.swap(true, Ordering::Relaxed);
        self.strategy.backend(&endpoint).await
    }

    fn events(&self) -> &[&str] {
        &["restart"]
    }

    fn cause(&self, _: &str, _: &mut dyn FnMut()) -> io::Result<()> {
        self.server.restart()
    }
}
