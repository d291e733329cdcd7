//! Private servers, and the processes and directories that they use.

mod act;
#[cfg(feature = "tls")]
pub(crate) mod certificates;
pub(crate) mod etcd;
#[cfg(feature = "tls")]
pub(crate) mod kubernetes;
pub(crate) mod mysql;
pub(crate) mod postgres;
pub(crate) mod process;
mod program;
pub(crate) mod redis;
mod start;
pub(crate) mod temp_folder;
mod url;
pub(crate) mod zookeeper;
