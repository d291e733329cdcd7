//! Tests that need the crate's private items.

mod mint;
mod round;
mod scripts;
mod simulation;
