//! The state of a lock, which is the name of a file.
//!
//! In format 1, a key's directory is `HH/HASH`. `HASH` is the SHA-256 of the prefix, a line feed and the key, and `HH`
//! is its first two hex digits. The one file in it has one of these names:
//!
//! ```text
//! v1.NONCE.TOKEN.free
//! v1.NONCE.TOKEN.CLAIM.BOOT.UPTIME.DATE
//! ```
//!
//! | field | content |
//! | --- | --- |
//! | `v1` | the format; clients reject other formats |
//! | `NONCE` | 16 random hex digits |
//! | `TOKEN` | the last fencing token; the next is this plus one, or the date in microseconds if that is greater |
//! | `CLAIM`, `BOOT` | the holder's claim id and the kernel's boot id, with 32 hex digits each |
//! | `UPTIME`, `DATE` | the end of the lease, in microseconds since boot and since 1970 |
//!
//! The content of the file is a [record](crate::record).

use std::fmt;
use std::path::Path;
use std::time::Duration;

use lock_core::ErrorKind;

use crate::clock::Time;
use crate::error::{Failure, Result};

const VERSION: u32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct State {
    /// Random for each state, so that a name is never used twice.
    nonce: u64,
    /// The fencing token of the last grant. Before the first grant it is the date of the key's creation.
    pub(crate) token: u64,
    /// The last grant, unless it was released. Its lease may have ended.
    pub(crate) hold: Option<Hold>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hold {
    pub(crate) claim: u128,
    pub(crate) end: Time,
}

impl State {
    pub(crate) fn free(token: u64) -> Self {
        Self { nonce: random(), token, hold: None }
    }

    pub(crate) fn held(token: u64, claim: u128, end: Time) -> Self {
        Self { nonce: random(), token, hold: Some(Hold { claim, end }) }
    }

    /// Reads the state that is the file `name` in `directory`.
    pub(crate) fn parse(directory: &Path, name: &str) -> Result<Self> {
        let version = name.split_once('.').and_then(|(version, _)| version.strip_prefix('v')?.parse::<u32>().ok());
        if let Some(version) = version.filter(|version| *version != VERSION) {
            let message = format!(
                "the lock in `{}` has format {version}, but this program knows only format {VERSION}; update this \
                 program",
                directory.display()
            );
            return Err(Failure::new(ErrorKind::Backend, message));
        }
        let state = Self::from_fields(name).filter(|state| state.to_string() == name);
        state.ok_or_else(|| Failure::foreign(&directory.join(name)))
    }

    /// Returns how long the lock stays held, or `None` if it is free.
    pub(crate) fn remaining(&self, now: Time) -> Option<Duration> {
        now.until(self.hold?.end)
    }

    /// Returns whether the last grant is that of `claim`, and was not released.
    pub(crate) fn belongs_to(&self, claim: u128) -> bool {
        self.hold.is_some_and(|hold| hold.claim == claim)
    }

    fn from_fields(name: &str) -> Option<Self> {
        let hex = |field| u128::from_str_radix(field, 16).ok();
        let number = |field: &str| u64::try_from(field.parse::<i64>().ok()?).ok();
        let fields: Vec<_> = name.split('.').collect();
        let [_version, nonce, token, ref hold @ ..] = fields[..] else { return None };
        let hold = match *hold {
            ["free"] => None,
            [claim, boot, uptime, date] => {
                let end = Time { boot: hex(boot)?, uptime: number(uptime)?, date: number(date)? };
                Some(Hold { claim: hex(claim)?, end })
            }
            _ => return None,
        };
        Some(Self { nonce: hex(nonce)?.try_into().ok()?, token: number(token)?, hold })
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{VERSION}.{:016x}.{}.", self.nonce, self.token)?;
        match self.hold {
            Some(Hold { claim, end }) => write!(f, "{claim:032x}.{:032x}.{}.{}", end.boot, end.uptime, end.date),
            None => f.write_str("free"),
        }
    }
}

/// Draws from the operating system, because a forked process would repeat the numbers of a generator.
pub(crate) fn random() -> u64 {
    getrandom::u64().expect("the operating system provides random numbers")
}
