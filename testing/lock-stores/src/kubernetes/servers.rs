use std::io;

use lock_testkit::{ApiServer, EtcdCluster, KubernetesCluster};

use crate::adapter::{Action, Running, Settings};
use crate::deployment::Deployment;
use crate::kind::Store;

pub(crate) fn start(settings: &Settings<'_>) -> io::Result<Box<dyn Running>> {
    let mut builder = KubernetesCluster::builder();
    if settings.has_members {
        builder = builder.servers(3).stacked();
    } else if settings.has_spare {
        builder = builder.servers(2);
    }
    Ok(Box::new(if settings.is_durable { builder.durable() } else { builder }.start()?))
}

/// A server is one machine of the control plane: an API server and its member of etcd.
impl Running for KubernetesCluster {
    fn deployment(&self) -> Deployment {
        let addrs = self.servers().iter().map(ApiServer::plain_addr);
        Deployment::private(Store::Kubernetes, addrs.map(|addr| (format!("http://{}@{addr}", self.token()), addr)))
    }

    fn apply(&self, server: usize, action: Action) -> io::Result<()> {
        let api = &self.servers()[server];
        // An API server that has lost its etcd needs many seconds to connect again, so only one of several loses it.
        if self.etcd().members().len() > 1 {
            self.etcd().apply(server, action)?;
        }
        match action {
            Action::Pause => api.stop(),
            Action::Resume => api.cont(),
            Action::Kill => api.kill(),
            Action::Restart => api.restart(),
        }
    }

    fn etcd(&self) -> Option<&EtcdCluster> {
        Some(self.etcd())
    }

    fn leads(&self, server: usize) -> bool {
        self.etcd().leads(server)
    }
}
