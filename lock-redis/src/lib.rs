#![doc = include_str!("../README.md")]
//!
//! ## Where to start
//!
//! The locks are [`Token`], [`Reentrant`] and [`Fair`]. For Sentinel, Cluster or your own client, create a
//! [`Connection`] first.
//!
//! The following items are only for writing a strategy of your own, as `lock-redlock` does. So are the methods of
//! `Connection` from [`set_if_absent`](Connection::set_if_absent) on.
//!
//! | to | use |
//! | --- | --- |
//! | send requests | [`Script`], [`Call`], [`SetIfAbsent`] |
//! | write their keys and arguments | [`key_beside`], [`Ttl`], [`Digits`] |
//! | wake waiters | [`Channel`], [`Listener`] |
//! | distinguish servers | [`Identity`] |
#![cfg_attr(not(feature = "deadpool"), allow(rustdoc::broken_intra_doc_links, reason = "some links lead to pools"))]

#[doc(hidden)]
pub mod cli;
mod connection;
mod error;
#[cfg(feature = "lab")]
#[doc(hidden)]
pub mod lab;
mod strategy;
#[cfg(test)]
mod tests;
mod wire;

pub use connection::credentials::Credentials;
pub use connection::{
    Call, Channel, Connection, ConnectionOptions, Digits, Identity, Listener, Risk, Script, SetIfAbsent, Ttl,
};
/// The crate of the pool that [`Connection::from_pool`] and [`Connection::with_pool`] take.
#[cfg(feature = "deadpool")]
pub use deadpool_redis;
/// The client library whose types the constructors of [`Connection`] take.
pub use redis;
#[doc(hidden)]
pub use strategy::REPLICA_LUA;
pub use strategy::fair::Fair;
pub use strategy::keys::key_beside;
#[doc(hidden)]
pub use strategy::lock_delay::wait_out_lock_delay;
pub use strategy::queue::options::FairOptions;
pub use strategy::reentrant::Reentrant;
pub use strategy::reentrant::options::ReentrantOptions;
pub use strategy::replication::MinReplicas;
pub use strategy::token::Token;
pub use strategy::token::options::{TokenOptions, Unlock};
