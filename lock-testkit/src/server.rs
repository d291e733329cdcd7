//! Private servers, and the processes and folders that they use.

mod act;
#[cfg(feature = "tls")]
pub(crate) mod certificates;
pub(crate) mod etcd;
pub(crate) mod folder;
#[cfg(feature = "tls")]
pub(crate) mod kubernetes;
pub(crate) mod postgres;
pub(crate) mod process;
mod program;
pub(crate) mod redis;
mod start;
mod url;
pub(crate) mod zookeeper;
