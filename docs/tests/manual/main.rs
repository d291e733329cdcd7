//! Checks the pages of the manual against each other and against the code.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod code_blocks;
#[cfg(feature = "kubernetes")]
mod guarantees;
mod links;
mod recipes;
mod repository;
mod tables;
mod urls;
mod web_recipe;
