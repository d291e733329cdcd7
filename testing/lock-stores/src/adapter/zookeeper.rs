//! A ZooKeeper ensemble. The testkit's tick of 200 ms ends sessions on time.

use std::io;
use std::time::Duration;

use lock_testkit::ZooKeeperEnsemble;
use lock_testkit::fault::Proxy;

use super::{Action, Adapter, Feature, ForDrivers, Network, Requests, Running, Settings, below_path};
use crate::deployment::Deployment;
use crate::kind::{Kind, Store};

pub(crate) const ADAPTER: Adapter = Adapter {
    name: "zookeeper",
    software: "ZooKeeper",
    features: &[Feature::Leader, Feature::Watches],
    network: Some(Network {
        proxy: Proxy::start_zookeeper,
        port: 2_181,
        oldest: Some((3, 5)),
        tested_by: Kind::ZooKeeper,
        url_of_run: below_path,
    }),
    drivers: Some(ForDrivers { gets_all_servers: false, name_prefix: "/", connection_commands: &["connect", "ping"] }),
    start,
};

fn start(settings: &Settings<'_>) -> io::Result<Box<dyn Running>> {
    let mut builder = if settings.has_members {
        // Followers replace a silent leader after eight ticks. The testkit's default is 25.
        ZooKeeperEnsemble::builder(3).config("syncLimit", "8")
    } else {
        ZooKeeperEnsemble::builder(1)
    };
    if settings.is_durable {
        builder = builder.config("forceSync", "yes");
    }
    let session = settings.session.unwrap_or(Duration::from_secs(60));
    builder = builder.config("maxSessionTimeout", &session.as_millis().to_string());
    Ok(Box::new(settings.clock.iter().fold(builder, |it, (name, value)| it.env(name, value)).start()?))
}

impl Running for ZooKeeperEnsemble {
    fn deployment(&self) -> Deployment {
        let addrs = (0..self.size()).map(|member| self.addr(member));
        Deployment::private(Store::ZooKeeper, addrs.map(|addr| (addr.to_string(), addr)))
    }

    fn apply(&self, server: usize, action: Action) -> io::Result<()> {
        match action {
            Action::Pause => self.stop(server),
            Action::Resume => self.cont(server),
            Action::Kill => self.kill(server),
            Action::Restart => self.restart(server),
        }
    }

    fn leads(&self, server: usize) -> bool {
        self.command(server, "srvr").is_ok_and(|answer| answer.contains("Mode: leader"))
    }

    fn requests(&self) -> Option<Requests> {
        let counters = self.command(0, "mntr").ok()?;
        let total = counters.lines().find_map(|line| line.strip_prefix("zk_packets_received")?.trim().parse().ok())?;
        Some(Requests { total, of_reading: 0 })
    }
}
