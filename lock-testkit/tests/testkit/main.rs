//! Tests of the private servers, the proxies and the checks of histories.

#![allow(clippy::unwrap_used, reason = "the functions below are for tests only")]

mod etcd_cluster;
mod etcd_proxy;
mod history;
mod mysql;
mod pgbouncer;
mod postgres_proxy;
mod postgres_server;
mod proxy;
mod redis_deployments;
mod redis_server;
mod temp_folder;
mod zookeeper_ensemble;
mod zookeeper_proxy;
