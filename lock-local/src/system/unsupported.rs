//! Takes the place of `system.rs` on every system except Linux. It makes each constructor fail.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use lock_core::ErrorKind;

use crate::error::{Failure, Result};

pub(crate) fn try_lock_shared(_: &File) -> bool {
    false
}

pub(crate) fn is_locked(_: &File) -> bool {
    false
}

pub(crate) fn boot_id() -> Result<u128> {
    unsupported()
}

pub(crate) fn uptime() -> Result<Duration> {
    unsupported()
}

pub(crate) fn uptime_offset() -> Result<i64> {
    unsupported()
}

pub(crate) fn home() -> Option<PathBuf> {
    None
}

pub(crate) fn open(_: &mut OpenOptions, _: &Path) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn create_directory(_: &Path) -> Result<()> {
    unsupported()
}

pub(crate) fn check_directory(_: &Path) -> Result<Access> {
    unsupported()
}

#[derive(Debug)]
pub(crate) enum Access {}

impl Access {
    pub(crate) fn apply_to(&self, _: &File) -> io::Result<()> {
        match *self {}
    }
}

fn unsupported<T>() -> Result<T> {
    let message = format!("local locks need Linux, but this is {}; use a store with a server", std::env::consts::OS);
    Err(Failure::new(ErrorKind::Unsupported, message))
}
