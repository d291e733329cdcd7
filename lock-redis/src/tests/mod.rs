//! Tests that need private items.

mod fair;
