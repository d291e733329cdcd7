//! Tests the locks with real servers, a faulty network and bad input; one file per topic.

#![allow(clippy::unwrap_used, reason = "helpers of tests may panic")]

mod access;
mod address_map;
mod batches;
mod bounds;
mod clash;
mod cluster;
mod cluster_watch;
mod credentials;
mod data_loss;
mod demoted;
mod errors;
mod eviction;
mod failovers;
mod fair;
mod fair_messages;
mod fair_server;
mod fencing;
mod fixture;
mod force;
#[path = "../scripts/hashes.rs"]
mod hashes;
mod holds;
mod holds_random;
mod idle;
mod input;
mod log;
mod logins;
mod monitoring;
mod outages;
mod permissions;
mod pipelines;
mod pubsub;
mod refusals;
mod relay;
mod replicas;
mod replies;
mod round_trips;
mod runtimes;
mod scale;
mod secrets;
mod secured;
mod sentinel;
mod sentinels_down;
mod server;
mod shards;
mod start;
mod torn;
mod waiting;
mod wire;
