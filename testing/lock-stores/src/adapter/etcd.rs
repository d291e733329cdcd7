//! An etcd cluster. Its clock cannot be set, because Go reads the kernel's clock without the C library.

use std::io;

use lock_testkit::EtcdCluster;
use lock_testkit::fault::Proxy;
use serde_json::json;

use super::{Action, Adapter, Feature, ForDrivers, Network, Requests, Running, below_path};
use crate::deployment::Deployment;
use crate::kind::{Kind, Store};

pub(crate) const ADAPTER: Adapter = Adapter {
    name: "etcd",
    software: "etcd",
    features: &[Feature::Leader, Feature::Quota, Feature::Watches],
    network: Some(Network {
        proxy: Proxy::start_etcd,
        // The client library uses the port of http.
        port: 80,
        oldest: Some((3, 4)),
        tested_by: Kind::Etcd,
        url_of_run: below_path,
    }),
    drivers: Some(ForDrivers { gets_all_servers: false, name_prefix: "", connection_commands: &["LeaseKeepAlive"] }),
    start: |settings| Ok(Box::new(EtcdCluster::builder().members(if settings.has_members { 3 } else { 1 }).start()?)),
};

impl Running for EtcdCluster {
    fn deployment(&self) -> Deployment {
        Deployment::private(Store::Etcd, self.members().iter().map(|member| (member.url(), member.addr())))
    }

    fn apply(&self, server: usize, action: Action) -> io::Result<()> {
        let member = self.member(server);
        match action {
            Action::Pause => member.stop(),
            Action::Resume => member.cont(),
            Action::Kill => member.kill(),
            Action::Restart => member.restart(),
        }
    }

    fn leads(&self, server: usize) -> bool {
        let status = self.member(server).call("/v3/maintenance/status", &json!({}));
        status.is_ok_and(|status| status["leader"] == status["header"]["member_id"])
    }

    fn etcd(&self) -> Option<&EtcdCluster> {
        Some(self)
    }

    fn requests(&self) -> Option<Requests> {
        Some(Requests { total: self.member(0).metric("grpc_server_msg_received_total").ok()? as u64, of_reading: 0 })
    }
}
