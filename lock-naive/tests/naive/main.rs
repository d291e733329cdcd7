//! Tests the naive locks with real servers, a faulty network and bad input; one file per topic.

mod bad_input;
mod fixture;
#[path = "../../../lock-redis/tests/redis/relay.rs"]
mod relay;
mod scenarios;
mod torn;
mod wire;
