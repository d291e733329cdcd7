//! A MariaDB or MySQL server.

use std::io;

use lock_testkit::MySqlServer;
use lock_testkit::fault::Proxy;

use super::{Action, Adapter, Feature, Network, Requests, Running, Settings};
use crate::deployment::Deployment;
use crate::kind::{Kind, Store};

pub(crate) const ADAPTER: Adapter = Adapter {
    name: "mysql",
    software: "MySQL",
    features: &[Feature::Replicas, Feature::WallClock],
    network: Some(Network {
        proxy: Proxy::start_mysql,
        port: 3_306,
        oldest: None,
        tested_by: Kind::MySql,
        url_of_run: |url, _| url.to_owned(),
    }),
    drivers: None,
    start,
};

fn start(settings: &Settings<'_>) -> io::Result<Box<dyn Running>> {
    let mut builder = MySqlServer::builder();
    if settings.is_durable {
        builder = builder.durable();
    }
    if let Some(connections) = settings.connections {
        builder = builder.config("max_connections", &connections.to_string());
    }
    Ok(Box::new(builder.start()?))
}

impl Running for MySqlServer {
    fn deployment(&self) -> Deployment {
        Deployment::private(Store::MySql, [(self.url(), self.addr())])
    }

    fn apply(&self, _: usize, action: Action) -> io::Result<()> {
        match action {
            Action::Pause => self.pause(),
            Action::Resume => self.resume(),
            Action::Kill => self.kill(),
            Action::Restart => self.restart(),
        }
    }

    fn requests(&self) -> Option<Requests> {
        let rows = self.query("SHOW GLOBAL STATUS LIKE 'Questions'").ok()?;
        Some(Requests { total: rows.first()?.last()?.as_ref()?.parse().ok()?, of_reading: 1 })
    }
}
