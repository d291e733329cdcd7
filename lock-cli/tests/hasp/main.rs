//! The program `hasp`, with real processes, stores and terminals.
//!
//! The machine may stand still for two seconds. So a `--wait` that must find the lock busy is about 3 s. A lock that
//! must stay held has a `--ttl` of about 9 s, because `hasp` gives it up when a renewal is late by a third of that.

#![allow(clippy::unwrap_used, reason = "the functions below are for tests only")]

mod also;
mod background;
mod certificates;
mod command_line;
mod consensus_access;
mod data_loss;
mod doctor;
mod doctor_consensus;
mod doctor_logins;
mod doctor_redis;
mod documentation;
mod flock;
mod grant;
mod hold;
mod input;
mod local;
mod local_directories;
mod long_wait;
mod loss;
mod messages;
mod migrate;
mod modes;
#[cfg(feature = "mysql")]
mod mysql;
mod nested;
#[cfg(feature = "kubernetes")]
mod on_kubernetes;
mod once;
mod postgres;
mod program;
mod quiet;
mod recipes;
mod redis_logins;
mod request_timeout;
mod run;
mod servers;
mod service;
mod status;
mod stopping;
mod stores;
mod terminal;
mod unattended;
mod unlock;
mod zookeeper_tls;
