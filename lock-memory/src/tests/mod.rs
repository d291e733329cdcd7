//! Tests that need private items, or paused time.

mod memory;
mod model;
mod outage;
mod table;
