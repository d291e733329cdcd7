use std::ffi::OsString;
use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{env, io};

use nix::sys::time::TimeValLike;
use nix::time::{ClockId, clock_gettime};

use crate::layout;
use crate::shared::{LIBRARY_NAME, Shared};

/// How much the time that a process reports may differ: it may come from a coarse clock and lack fractions of a second.
const COARSE: Duration = Duration::from_secs(2);

/// The clocks of one process.
///
/// The child processes of that process use the same slot, unless their environment variables are changed.
#[derive(Clone, Debug)]
pub struct Slot {
    shared: Arc<Shared>,
    number: usize,
}

/// A clock that a process can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clock {
    /// CLOCK_REALTIME, the time since the start of 1970: `SystemTime` in Rust, and `TIME` in Redis.
    Wall,
    /// CLOCK_MONOTONIC, which does not count suspend: `Instant` in Rust on Linux.
    Monotonic,
    /// CLOCK_BOOTTIME, which counts suspend.
    Boottime,
    /// CLOCK_MONOTONIC_RAW, which has only the common offset.
    Lab,
}

impl Slot {
    pub(crate) fn new(shared: Arc<Shared>, number: usize) -> Self {
        Self { shared, number }
    }

    /// The environment variables that put a process under the shim. Set them only for the process that is started.
    /// The entries of this process's own `LD_PRELOAD` and `LD_LIBRARY_PATH` are kept.
    ///
    /// The variables become invalid when the `Clocks` and all their slots are dropped.
    #[must_use]
    pub fn env(&self) -> [(&'static str, OsString); 4] {
        [
            // The loader splits this variable at spaces, so the directory has to be in the other one.
            (PRELOAD, before(LIBRARY_NAME.into(), env::var_os(PRELOAD))),
            (SEARCH_PATH, before(self.shared.folder.clone(), env::var_os(SEARCH_PATH))),
            (layout::FILE_VARIABLE, self.shared.file().into_os_string()),
            (layout::SLOT_VARIABLE, self.number.to_string().into()),
        ]
    }

    /// Steps the process's wall clock forward; its other clocks stay. The process may run meanwhile, like a server
    /// whose clock is corrected.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if all steps together exceed 146 years.
    pub fn step_wall_forward(&self, by: Duration) -> io::Result<()> {
        self.shared.table.add(layout::wall_at(self.number), nanoseconds(by)?)
    }

    /// Steps the process's wall clock back; its other clocks stay.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if all steps together exceed 146 years.
    pub fn step_wall_back(&self, by: Duration) -> io::Result<()> {
        self.shared.table.add(layout::wall_at(self.number), -nanoseconds(by)?)
    }

    /// Steps the process's CLOCK_MONOTONIC forward. It cannot be stepped back. If the process is a contender, call this
    /// only while it is stopped.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if all steps together exceed 146 years.
    pub fn step_monotonic(&self, by: Duration) -> io::Result<()> {
        self.shared.table.add(layout::monotonic_at(self.number), nanoseconds(by)?)
    }

    /// Steps the process's CLOCK_BOOTTIME forward. It cannot be stepped back. If the process is a contender, call this
    /// only while it is stopped.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if all steps together exceed 146 years.
    pub fn step_boottime(&self, by: Duration) -> io::Result<()> {
        self.shared.table.add(layout::boottime_at(self.number), nanoseconds(by)?)
    }

    /// The time that the process reads on `clock` now.
    ///
    /// # Errors
    ///
    /// If the kernel does not have this clock. Linux has had all of them since 2.6.39.
    pub fn now(&self, clock: Clock) -> io::Result<Duration> {
        let own = match clock {
            Clock::Wall => self.shared.table.offset(layout::wall_at(self.number)),
            Clock::Monotonic => self.shared.table.offset(layout::monotonic_at(self.number)),
            Clock::Boottime => self.shared.table.offset(layout::boottime_at(self.number)),
            Clock::Lab => 0,
        };
        clock.ahead_by(self.shared.table.offset(layout::COMMON_AT).saturating_add(own))
    }

    /// Checks that the process in this slot is under the shim. `read` must return the time of `clock` as the process
    /// sees it. That time must lie between the results of [`now`](Slot::now) before and after the call, with a
    /// tolerance of 2 s.
    ///
    /// A lab calls this for each kind of process that it starts, before the first verdict. Without this check, a server
    /// that the shim does not reach would look like a lock that survives every jump of the server's clock. The clocks
    /// of such a process are at least an hour behind, unless the slot's own offsets compensate for the common offset.
    ///
    /// # Errors
    ///
    /// The error of `read`; or if the process reports another time, an error with both times and possible causes.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::process::Command;
    /// use std::time::Duration;
    ///
    /// use lock_clock::{Clock, Clocks};
    ///
    /// let clocks = Clocks::start()?;
    /// let slot = clocks.slot()?;
    /// let read = |command: &mut Command| -> std::io::Result<Duration> {
    ///     let seconds = String::from_utf8(command.output()?.stdout).expect("date writes ASCII");
    ///     Ok(Duration::from_secs(seconds.trim().parse().expect("date writes a number")))
    /// };
    /// slot.prove(Clock::Wall, || read(Command::new("date").arg("+%s").envs(slot.env())))?;
    /// assert!(slot.prove(Clock::Wall, || read(Command::new("date").arg("+%s"))).is_err());
    /// # Ok::<(), std::io::Error>(())
    /// ```
    pub fn prove(&self, clock: Clock, read: impl FnOnce() -> io::Result<Duration>) -> io::Result<()> {
        let before = self.now(clock)?;
        let reported = read()?;
        let after = self.now(clock)?;
        if (before.saturating_sub(COARSE)..=after.saturating_add(COARSE)).contains(&reported) {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "the clock shim does not reach the process in slot {}: its {clock:?} clock shows {reported:?}, but must \
             show {before:?} to {after:?}. Was it started with the environment variables of this slot? Is it linked \
             statically, or does it make system calls without libc? Does the temporary folder forbid execution?",
            self.number
        )))
    }

    pub(crate) fn is_of(&self, shared: &Arc<Shared>) -> bool {
        Arc::ptr_eq(&self.shared, shared)
    }

    /// Subtracts a common step from the process's CLOCK_MONOTONIC, so that this clock stays where it was.
    pub(crate) fn hold_monotonic(&self, by: Duration) -> io::Result<()> {
        self.shared.table.add(layout::monotonic_at(self.number), -nanoseconds(by)?)
    }
}

const PRELOAD: &str = "LD_PRELOAD";
const SEARCH_PATH: &str = "LD_LIBRARY_PATH";

impl Clock {
    /// The real time of this clock plus `offset` nanoseconds.
    pub(crate) fn ahead_by(self, offset: i64) -> io::Result<Duration> {
        let id = match self {
            Self::Wall => ClockId::CLOCK_REALTIME,
            Self::Monotonic => ClockId::CLOCK_MONOTONIC,
            Self::Boottime => ClockId::CLOCK_BOOTTIME,
            Self::Lab => ClockId::CLOCK_MONOTONIC_RAW,
        };
        let real = clock_gettime(id)?.num_nanoseconds();
        // A clock that was stepped to a time before its zero point reads zero.
        Ok(Duration::from_nanos(u64::try_from(real.saturating_add(offset)).unwrap_or(0)))
    }
}

/// Puts a path before those that are already in a variable of the loader.
fn before(path: PathBuf, others: Option<OsString>) -> OsString {
    let mut all = path.into_os_string();
    if let Some(others) = others.filter(|others| !others.is_empty()) {
        all.push(":");
        all.push(others);
    }
    all
}

/// Converts a step to the unit of the table.
pub(crate) fn nanoseconds(by: Duration) -> io::Result<i64> {
    i64::try_from(by.as_nanos())
        .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "a clock cannot be stepped by more than 146 years"))
}

/// Sets the own offset of this process's CLOCK_BOOTTIME, also back to zero, for a test that needs one wrong reading of
/// the clock.
///
/// # Errors
///
/// If this process is not under the shim.
#[doc(hidden)]
pub fn set_own_boottime(ahead: Duration) -> io::Result<()> {
    let slot = env::var(layout::SLOT_VARIABLE).ok().and_then(|slot| slot.parse().ok());
    let (Some(file), Some(slot)) = (env::var_os(layout::FILE_VARIABLE), slot) else {
        return Err(io::Error::other("cannot set the clock of this process: it is not under the clock shim"));
    };
    let table = OpenOptions::new().write(true).open(file)?;
    table.write_all_at(&nanoseconds(ahead)?.to_ne_bytes(), 8 * layout::boottime_at(slot) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_that_are_already_preloaded_are_kept() {
        assert_eq!(before("/a.so".into(), None), "/a.so");
        assert_eq!(before("/a.so".into(), Some("".into())), "/a.so");
        assert_eq!(before("/a.so".into(), Some("/b.so:/c.so".into())), "/a.so:/b.so:/c.so");
    }
}
