#![doc = include_str!("../README.md")]

mod allowed;
mod answer;
mod api;
mod cleanup;
mod client;
mod diagnosis;
mod kubeconfig;
mod kubernetes;
mod limiter;
mod name;
mod observation;
mod options;
mod problem;
mod record;
mod role;
mod watch;

pub use diagnosis::Diagnosis;
pub use kubernetes::Kubernetes;
pub use options::KubernetesOptions;
