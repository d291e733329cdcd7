//! Runs the code in the README and in these pages as doc tests.

#[doc = include_str!("../README.md")]
mod readme {}

#[doc = include_str!("start.md")]
mod start {}

#[doc = include_str!("story.md")]
mod story {}

#[doc = include_str!("recipes.md")]
mod recipes {}

#[doc = include_str!("sharing.md")]
mod sharing {}

#[doc = include_str!("troubleshooting.md")]
mod troubleshooting {}

#[doc = include_str!("faults.md")]
mod faults {}

#[doc = include_str!("drivers.md")]
mod drivers {}

#[doc = include_str!("urls.md")]
mod urls {}

#[doc = include_str!("cli.md")]
mod cli {}

#[doc = include_str!("choosing.md")]
mod choosing {}

#[doc = include_str!("monitoring.md")]
mod monitoring {}

#[doc = include_str!("safety.md")]
mod safety {}

#[doc = include_str!("stores/memory.md")]
mod memory {}

#[doc = include_str!("stores/local.md")]
mod local {}

#[doc = include_str!("stores/naive.md")]
mod naive {}

#[doc = include_str!("stores/redis.md")]
mod redis {}

#[doc = include_str!("stores/redlock.md")]
mod redlock {}

#[doc = include_str!("stores/etcd.md")]
mod etcd {}

#[doc = include_str!("stores/zookeeper.md")]
mod zookeeper {}

#[doc = include_str!("stores/postgres.md")]
mod postgres {}

#[doc = include_str!("stores/mysql.md")]
mod mysql {}

#[cfg(feature = "kubernetes")]
#[doc = include_str!("stores/kubernetes.md")]
mod kubernetes {}

#[doc = include_str!("../testing/README.md")]
mod testing {}

#[doc = include_str!("backend.md")]
mod backend {}

#[doc = include_str!("../CONTRIBUTING.md")]
mod contributing {}
