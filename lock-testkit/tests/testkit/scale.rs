//! Tests that keep a core busy.

mod former_leader;
