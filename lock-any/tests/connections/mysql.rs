use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use lock_core::Result;
use lock_core::backend::{Backend, async_trait};
use lock_mysql::{MySql, MySqlOptions};
use lock_testkit::MySqlServer;
use lock_testkit::fault::Proxy;

use crate::client::{Client, Store, Timeouts, Way, runtime};

/// A pool only provides the address, so it is no other way.
pub(crate) const WAYS: &[Way] = &[Way { name: "mysql::url", store: &Url }];

static SERVER: LazyLock<MySqlServer> = LazyLock::new(|| {
    let server = MySqlServer::start().unwrap();
    runtime().block_on(lock_any::migrate(&server.url())).unwrap();
    server
});

struct Url;

#[async_trait]
impl Store for Url {
    fn servers(&self) -> Vec<SocketAddr> {
        vec![SERVER.addr()]
    }

    fn proxy(&self, server: SocketAddr) -> io::Result<Proxy> {
        Proxy::start_mysql(server)
    }

    async fn set_password(&self, user: &str, password: &str) {
        let create = format!("CREATE USER IF NOT EXISTS {user}; GRANT ALL ON hasp.* TO {user}");
        SERVER.query(&format!("{create}; ALTER USER {user} IDENTIFIED BY '{password}'")).unwrap();
    }

    async fn connect(&self, client: &Client, timeouts: Timeouts) -> Result<Arc<dyn Backend>> {
        // The proxies cannot read TLS.
        let url = format!("mysql://{}@{}/hasp?ssl-mode=disabled", client.user, client.proxies[0].addr());
        let options = MySqlOptions::new().with_connect_limit(timeouts.connect).with_secrets(client.secrets());
        Ok(Arc::new(MySql::connect_with(&url, timeouts.limited(options, MySqlOptions::with_request_limit)).await?))
    }
}
