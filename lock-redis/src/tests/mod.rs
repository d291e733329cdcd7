//! Tests that need private items.

mod error;
mod fair;
