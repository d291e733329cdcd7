//! How do the replicas of an operator choose a leader, and how does another program learn who it is?
//!
//! Two replicas stand for one Lease on a private API server. The first resigns, and the second takes over.

use std::error::Error;

use lock_core::{ErrorKind, Locks, Options};
use lock_kubernetes::{Kubernetes, KubernetesOptions};
use lock_testkit::KubernetesCluster;
use tokio::task::JoinSet;

const LEASE: &str = "my-operator";

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let cluster = KubernetesCluster::start()?;
    let connect = async |pod: &str| -> lock_core::Result<Locks> {
        // In a pod, `Kubernetes::connect(namespace)` is enough.
        let options = KubernetesOptions::new().with_kubeconfig(cluster.kubeconfig());
        Ok(Locks::with_options(Kubernetes::connect_with("default", options).await?, Options::new().with_label(pod)))
    };

    let (mut replicas, mut elections) = (Vec::new(), JoinSet::new());
    for pod in ["operator-a", "operator-b"] {
        let locks = connect(pod).await?;
        let leadership = locks.lock(LEASE)?;
        // The body is the controller. It is cancelled when the Lease is lost, and starts again with the next term.
        elections.spawn(async move { leadership.elect(async |_| std::future::pending::<()>().await).await });
        replicas.push((pod, locks));
    }

    let mut follower = connect("dashboard").await?.lock(LEASE)?.follow();
    let mut last_token = None;
    while !replicas.is_empty() {
        let seen = tokio::select! {
            seen = follower.changed() => seen?.state,
            Some(ended) = elections.join_next() => match ended? {
                // That replica is no candidate any more. End the program, so that Kubernetes restarts it.
                Err(error) if error.kind() != ErrorKind::ShutDown => return Err(error.into()),
                _ => continue,
            },
        };
        let Some(leader) = replicas.iter().position(|(pod, _)| seen.label.as_deref() == Some(pod)) else { continue };
        let (pod, locks) = replicas.remove(leader);
        println!("{pod} leads with the token {:?}", seen.fencing_token);
        assert!(seen.fencing_token > last_token);
        last_token = seen.fencing_token;
        // An operator does this on SIGTERM, so that the next one need not wait for the ttl.
        locks.shutdown().await?;
    }
    Ok(())
}
