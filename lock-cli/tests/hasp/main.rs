//! The program `hasp`, with real processes, stores and terminals.

#![allow(clippy::unwrap_used, reason = "the functions below are for tests only")]

mod command_line;
mod doctor;
mod doctor_consensus;
mod doctor_logins;
mod doctor_redis;
mod documentation;
mod hold;
mod loss;
mod postgres;
mod program;
mod run;
mod status;
mod stores;
mod terminal;
mod unlock;
