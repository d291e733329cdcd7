#![doc = include_str!("../README.md")]

mod blind_delete;
mod connection;
mod error;
mod getset;
mod keys;
mod options;
mod setnx_expire;
mod stamp;
#[cfg(test)]
mod tests;
mod transport;

pub use blind_delete::BlindDelete;
pub use getset::GetSet;
pub use options::NaiveOptions;
pub use setnx_expire::SetnxExpire;
