use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tempfile::TempDir;

use crate::layout;
use crate::shared::Shared;
use crate::slot::{Clock, Slot, nanoseconds};

/// How far every clock is ahead at the start.
const HEAD_START: Duration = Duration::from_secs(3600);

/// The clocks of all processes of a lab.
///
/// The common offset is one hour from the start. If the shim does not reach a process, all clocks of that process are
/// an hour behind, and [`Slot::prove`] detects it. If the shim fails to convert a wait, the wait lasts for an hour and
/// not for unnoticed milliseconds.
///
/// The offsets are in a temporary directory. It is removed when this value and all its slots are dropped. If this
/// process is killed, the directory stays behind; its name starts with `hasp-clock-`. Two `Clocks` are independent of
/// each other.
///
/// The [rules for stepping clocks](crate#rules-for-stepping-clocks) say when to call `step` and `suspend`.
#[derive(Debug)]
pub struct Clocks {
    shared: Arc<Shared>,
    slots_given: AtomicUsize,
}

impl Clocks {
    /// Creates the file of offsets and writes the library next to it.
    ///
    /// # Errors
    ///
    /// If the operating system refuses; `InvalidInput` if the path of the temporary directory contains `:` or `;`,
    /// which separate paths in `LD_LIBRARY_PATH`.
    pub fn start() -> io::Result<Self> {
        let folder = tempfile::Builder::new().prefix("hasp-clock-").tempdir()?;
        Self::start_with(folder.path().to_owned(), Some(folder), HEAD_START)
    }

    /// Like [`start`](Clocks::start), but in an existing directory. The caller removes the directory when the last
    /// process under the shim has ended.
    ///
    /// # Errors
    ///
    /// As for [`start`](Clocks::start); `AlreadyExists` if the directory already contains clocks.
    pub fn start_in(folder: &Path) -> io::Result<Self> {
        Self::start_with(folder.to_owned(), None, HEAD_START)
    }

    /// As [`start_in`](Self::start_in), but the clocks show the real time until they are stepped. So they agree with
    /// processes that the shim does not reach, and [`Slot::prove`] cannot detect those.
    ///
    /// # Errors
    ///
    /// As for [`start_in`](Self::start_in).
    pub fn at_real_time_in(folder: &Path) -> io::Result<Self> {
        Self::start_with(folder.to_owned(), None, Duration::ZERO)
    }

    fn start_with(folder: PathBuf, own: Option<TempDir>, ahead: Duration) -> io::Result<Self> {
        let shared = Shared::start(folder, own)?;
        shared.table.add(layout::COMMON_AT, nanoseconds(ahead)?)?;
        Ok(Self { shared: Arc::new(shared), slots_given: AtomicUsize::new(0) })
    }

    /// A slot for one more process, with own offsets of zero. A slot is never reused, because a process may outlive its
    /// [`Slot`].
    ///
    /// # Errors
    ///
    /// If all 16,383 slots are in use.
    pub fn slot(&self) -> io::Result<Slot> {
        let number = self.slots_given.fetch_add(1, Ordering::Relaxed);
        if number >= layout::SLOTS {
            // Keeps the counter from wrapping around in a very long run.
            self.slots_given.fetch_sub(1, Ordering::Relaxed);
            return Err(io::Error::other(format!("all {} slots of these clocks are in use", layout::SLOTS)));
        }
        Ok(Slot::new(Arc::clone(&self.shared), number))
    }

    /// Lets time pass for every process: steps every clock forward, including the lab clock. With it a test reaches the
    /// end of a lease without waiting.
    ///
    /// All clocks step at the same instant, by one atomic store. Call it only while every contender is stopped.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if all steps together exceed 146 years.
    pub fn step(&self, by: Duration) -> io::Result<()> {
        self.shared.table.add(layout::COMMON_AT, nanoseconds(by)?)
    }

    /// Suspends the machine of one process for a while, which takes no real time. The clocks of every other process
    /// step forward. So do the BOOTTIME and the wall clock of this process, but its CLOCK_MONOTONIC stays, because it
    /// does not count suspend.
    ///
    /// The process must be stopped, as it would be on a suspended machine. The change takes two stores, and a running
    /// process could see its clock go backwards between them. Every other contender must be stopped too, as for
    /// [`step`](Clocks::step).
    ///
    /// # Errors
    ///
    /// `InvalidInput` if the slot belongs to other `Clocks`, or if all steps together exceed 146 years.
    pub fn suspend(&self, slot: &Slot, by: Duration) -> io::Result<()> {
        if !slot.is_of(&self.shared) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "this slot belongs to other clocks"));
        }
        self.step(by)?;
        slot.hold_monotonic(by)
    }

    /// The time of the lab clock: CLOCK_MONOTONIC_RAW plus the common offset. Every process under the shim reads the
    /// same time as its CLOCK_MONOTONIC_RAW. The zero point is arbitrary.
    ///
    /// # Errors
    ///
    /// If the kernel does not have this clock. Linux has had it since 2.6.28.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use lock_clock::Clocks;
    ///
    /// let clocks = Clocks::start()?;
    /// let before = clocks.lab_now()?;
    /// clocks.step(Duration::from_secs(11))?;
    /// assert!(clocks.lab_now()? - before >= Duration::from_secs(11));
    /// # Ok::<(), std::io::Error>(())
    /// ```
    pub fn lab_now(&self) -> io::Result<Duration> {
        Clock::Lab.ahead_by(self.shared.table.offset(layout::COMMON_AT))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_is_removed_with_the_last_value_that_needs_it() {
        let clocks = Clocks::start().unwrap();
        let folder = clocks.shared.folder.clone();
        let slot = clocks.slot().unwrap();
        drop(clocks);
        assert!(folder.join("libhasp_clock.so").is_file() && folder.join("clocks").is_file());
        drop(slot);
        assert!(!folder.exists());
    }

    #[test]
    fn a_step_beyond_the_limit_is_refused_and_changes_nothing() {
        const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);
        let clocks = Clocks::start().unwrap();
        let slot = clocks.slot().unwrap();
        clocks.step(CENTURY).unwrap();
        slot.step_wall_back(CENTURY).unwrap();
        let (lab, wall) = (clocks.lab_now().unwrap(), slot.now(Clock::Wall).unwrap());
        for refused in [
            clocks.step(CENTURY),
            clocks.step(Duration::MAX),
            clocks.suspend(&slot, CENTURY),
            slot.step_wall_back(CENTURY),
        ] {
            assert_eq!(refused.unwrap_err().kind(), io::ErrorKind::InvalidInput);
        }
        assert!(clocks.lab_now().unwrap() - lab < Duration::from_secs(60));
        assert!(slot.now(Clock::Wall).unwrap() - wall < Duration::from_secs(60));
    }

    #[test]
    fn no_slot_left_is_an_error() {
        let clocks = Clocks::start().unwrap();
        clocks.slots_given.store(layout::SLOTS - 1, Ordering::Relaxed);
        let last = clocks.slot().unwrap();
        last.step_boottime(HEAD_START).unwrap();
        assert!(clocks.slot().is_err());
        assert!(clocks.slot().is_err());
    }
}
