#![doc = include_str!("../README.md")]

#[doc(hidden)]
pub mod cli;
mod connection;
mod error;
mod mysql;
mod options;
mod pool;
mod server;
mod settings;
mod table;

pub use mysql::MySql;
pub use options::MySqlOptions;
/// The client library, in the version whose pools this crate takes.
pub use sqlx;
