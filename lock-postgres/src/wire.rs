//! How a statement reaches the server: connections, names and values as SQL, and the rows that come back.

mod addresses;
pub(crate) mod client;
pub(crate) mod connections;
pub(crate) mod login;
pub(crate) mod names;
mod pool;
mod primary;
mod replicas;
pub(crate) mod row;
pub(crate) mod server;
pub(crate) mod statement;
#[cfg_attr(not(feature = "tls-no-provider"), path = "wire/no_tls.rs")]
mod tls;
pub(crate) mod value;
