//! The time on which all processes of the machine agree.

use std::time::{Duration, SystemTime};

use crate::error::Result;
use crate::system;

#[derive(Debug)]
pub(crate) struct Clock {
    boot: u128,
    /// By how many microseconds the time namespace of this process shifts the time since the boot.
    pub(crate) offset: i64,
}

impl Clock {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self { boot: system::boot_id()?, offset: system::uptime_offset()? })
    }

    pub(crate) fn now(&self) -> Result<Time> {
        let uptime = micros(system::uptime()?).saturating_add_signed(-self.offset);
        let date = SystemTime::UNIX_EPOCH.elapsed().map_or(0, micros);
        let now = Time { boot: self.boot, uptime, date };
        #[cfg(all(test, target_os = "linux"))]
        let now = crate::tests::pretended(now);
        Ok(now)
    }
}

/// An instant on both clocks of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Time {
    /// The random id that the kernel draws at each boot.
    pub(crate) boot: u128,
    /// Microseconds since that boot, including time spent suspended. Setting the date does not change it.
    pub(crate) uptime: u64,
    /// Microseconds since 1970.
    pub(crate) date: u64,
}

impl Time {
    pub(crate) fn plus(self, duration: Duration) -> Self {
        let micros = micros(duration);
        Self { boot: self.boot, uptime: self.uptime.saturating_add(micros), date: self.date.saturating_add(micros) }
    }

    /// Returns the time from this instant to `end`, or `None` if `end` has come.
    ///
    /// Another boot id does not prove that the holder is dead, because some containers have their own. In that case the
    /// lease ends when either the date or the uptime reaches `end`. The uptime bounds the wait if the machine has
    /// started with a date in the past. This is safe after a reboot, because the uptime starts from zero and needs at
    /// least the ttl to reach `end`.
    pub(crate) fn until(self, end: Self) -> Option<Duration> {
        let by_uptime = end.uptime.saturating_sub(self.uptime);
        let left = if self.boot == end.boot { by_uptime } else { by_uptime.min(end.date.saturating_sub(self.date)) };
        (left > 0).then(|| Duration::from_micros(left))
    }
}

pub(crate) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
