//! The locks with real servers, a bad network and bad input; one file per topic.

mod access;
mod batches;
mod cancelled;
mod ensembles;
mod errors;
mod failures;
mod fixture;
mod forced;
mod group_faults;
mod groups;
mod hostile;
mod idle;
mod input;
mod load;
mod nodes;
mod numbers;
mod old_server;
#[path = "../../../lock-redis/tests/redis/relay.rs"]
mod relay;
mod replies;
mod runtimes;
mod secrets;
mod sessions;
mod upkeep;
mod waiting;
