//! Distributed locks in one Redis, which may run alone, under Sentinel or as a cluster: [`Token`], [`Reentrant`]
//! and [`Fair`].
//!
//! ```no_run
//! # async fn example() -> lock_core::Result<()> {
//! use lock_core::Locks;
//! use lock_redis::Token;
//!
//! let locks = Locks::new(Token::connect("redis://127.0.0.1").await?);
//! locks.lock("orders/42")?.run(async |guard| println!("token {:?}", guard.fencing_token())).await?;
//! # Ok(())
//! # }
//! ```
//!
//! | | use it when |
//! | --- | --- |
//! | [`Token`] | you need a plain lock: the usual choice |
//! | [`Reentrant`] | one owner must be able to acquire the lock again, or programs with Redisson's `RLock` use the same locks |
//! | [`Fair`] | waiters must be served in order, or many clients wait for one lock |
//!
//! # What it guarantees
//!
//! A lock has at most one holder whose deadline has not passed, as long as the server keeps its data and its clock does
//! not jump. A request that is repeated after a lost reply counts once. Fencing tokens grow with every grant, also
//! after a restart or FLUSHALL, unless both the data and the server's clock go back.
//!
//! # What it does not guarantee
//!
//! A server that loses its data loses its locks. This happens at a restart without persistence, at a failover to a
//! replica that lacks the last writes, and by eviction. Another client can then acquire a lock whose old holder still
//! believes that it holds the lock, until its next renewal. Set `maxmemory-policy noeviction`; any other policy is
//! logged as a warning when the connection is made. Redis expires keys by its wall clock, so a clock that jumps ends
//! leases early or late.
//!
//! # Rights
//!
//! The server must be Redis 6.0 or newer, and the user needs the right to run scripts. Without rights on the channels
//! locks still work: waiters poll, and the [`Guarantees`](lock_core::backend::Guarantees) say so.
//!
//! # Your own clients
//!
//! A [`Connection`] can also use a client, a connection manager or a pool that the program already has. Their types
//! must come from the same crate versions as ours: `redis` 1 (1.8 or newer) and `deadpool-redis` 0.23. Both crates are
//! re-exported, as `lock_redis::redis` and `lock_redis::deadpool_redis`.
//!
//! # Your own strategy
//!
//! These items are for the author of a strategy that keeps its locks over a [`Connection`], as `lock-redlock` does. A
//! program that uses locks needs none of them.
//!
//! | to | use |
//! | --- | --- |
//! | send requests | [`Script`], [`Call`], [`SetIfAbsent`] |
//! | write their keys and arguments | [`key_beside`], [`Ttl`], [`Digits`] |
//! | wake waiters | [`Channel`], [`Listener`] |
//! | distinguish servers | [`Identity`] |
//!
//! The methods of `Connection` that serve them form their own block, which begins with [`Connection::set_if_absent`].
//!
//! # Features
//!
//! `deadpool`: pools of `deadpool-redis`, with [`Connection::from_pool`] and [`Connection::with_pool`]. Without this
//! feature [`Unlock::Watch`] is `Unsupported`.
//!
//! `tls`: `rediss://` URLs, with rustls and the system's certificates.
//!
//! `tls-no-provider`: the same without ring, for a program that has its own provider for rustls.

#![cfg_attr(not(feature = "deadpool"), allow(rustdoc::broken_intra_doc_links, reason = "some links lead to pools"))]

#[doc(hidden)]
pub mod cli;
mod connection;
mod deprecated;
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
    Call, Channel, Connection, ConnectionOptions, Digits, Identity, Listener, Script, SetIfAbsent, Ttl,
};
/// The crate of the pool that [`Connection::from_pool`] and [`Connection::with_pool`] take.
#[cfg(feature = "deadpool")]
pub use deadpool_redis;
#[doc(hidden)]
pub use deprecated::*;
/// The client crate whose types the constructors of [`Connection`] take.
pub use redis;
#[doc(hidden)]
pub use strategy::REPLICA_LUA;
pub use strategy::fair::Fair;
pub use strategy::keys::key_beside;
pub use strategy::queue::options::FairOptions;
pub use strategy::reentrant::Reentrant;
pub use strategy::reentrant::options::ReentrantOptions;
pub use strategy::replication::MinReplicas;
pub use strategy::token::Token;
pub use strategy::token::options::{TokenOptions, Unlock};
