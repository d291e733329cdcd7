//! Cheaper Lua for the usual acquisition and release. The scripts beside this file are the reference, and
//! `tests/scripts` checks that the shortcuts do the same.

use crate::connection::Shortcut;

pub(crate) const ACQUIRE: Shortcut =
    Shortcut { alone: include_str!("shortcut/acquire.lua"), batch: include_str!("shortcut/acquire_batch.lua") };

pub(crate) const RELEASE: Shortcut =
    Shortcut { alone: include_str!("shortcut/release.lua"), batch: include_str!("shortcut/release_batch.lua") };
