//! The program `hasp`, with real processes, stores and terminals.

#![allow(clippy::unwrap_used, reason = "the functions below are for tests only")]

mod also;
mod certificates;
mod command_line;
mod doctor;
mod doctor_consensus;
mod doctor_logins;
mod doctor_redis;
mod documentation;
mod flock;
mod hold;
mod input;
mod local;
mod loss;
mod messages;
mod modes;
mod nested;
mod once;
mod postgres;
mod program;
mod run;
mod status;
mod stores;
mod terminal;
mod unlock;
