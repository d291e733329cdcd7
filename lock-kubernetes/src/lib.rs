//! Distributed locks and leader election on the Leases of Kubernetes: [`Kubernetes`].
//!
//! ```no_run
//! # async fn example() -> lock_core::Result<()> {
//! use lock_core::Locks;
//! use lock_kubernetes::Kubernetes;
//!
//! let locks = Locks::new(Kubernetes::connect("shop").await?);
//! locks.lock("my-operator")?.run(async |guard| println!("token {:?}", guard.fencing_token())).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # What it guarantees
//!
//! - A lock never has two holders before their deadlines, as long as the cluster keeps its data, and the clocks of the
//!   API servers stay within [a margin](KubernetesOptions::clock_margin). Nobody else may delete its Lease, or change
//!   the holder or Hasp's annotations; with client-go or Hasp 0.1.2, nor the duration. No client's wall clock can end a
//!   lease.
//! - Fencing tokens come from the cluster's resource versions, so they grow even after a Lease was deleted. They
//!   are below 2^63, but on some clusters above 2^53.
//! - A release wakes all waiters, and they race.
//! - The leader election of client-go can share a Lease. Use the Lease's name as the key.
//!
//! # What it does not
//!
//! - It has no shared locks and no semaphores, and a ttl counts in whole seconds.
//! - Each grant, renewal and release is a write to the cluster's etcd. Use it for leaders and jobs, not for each
//!   request.
//! - A holder that is paused past its deadline can still write, as with every lease. Let the resource check the fencing
//!   token.
//!
//! # Features
//!
//! `latest`, on by default, chooses the version of Kubernetes for the crate `k8s-openapi`, which needs exactly one. If
//! your program chooses another, turn this feature off. Locks work the same with each.

mod answer;
mod api;
mod client;
mod diagnosis;
mod kubeconfig;
mod kubernetes;
mod name;
mod observation;
mod options;
mod problem;
mod record;
mod tidy;
mod turns;
mod watch;
mod worked;

pub use diagnosis::Diagnosis;
pub use kubernetes::Kubernetes;
pub use options::KubernetesOptions;
