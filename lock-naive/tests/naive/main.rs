//! Tests the naive locks with real servers, a faulty network and bad input; one file per topic.

mod bad_input;
mod fixture;
mod logins;
mod scenarios;
mod wire;
