//! System calls, made directly, because this library overrides the functions of libc that would make them.

use core::arch::asm;
use core::ffi::{c_int, c_long};

#[cfg(target_arch = "x86_64")]
mod number {
    pub(crate) const READ: i64 = 0;
    pub(crate) const CLOSE: i64 = 3;
    pub(crate) const MMAP: i64 = 9;
    pub(crate) const FUTEX: i64 = 202;
    pub(crate) const CLOCK_GETTIME: i64 = 228;
    pub(crate) const OPENAT: i64 = 257;
}

#[cfg(target_arch = "aarch64")]
mod number {
    pub(crate) const OPENAT: i64 = 56;
    pub(crate) const CLOSE: i64 = 57;
    pub(crate) const READ: i64 = 63;
    pub(crate) const FUTEX: i64 = 98;
    pub(crate) const CLOCK_GETTIME: i64 = 113;
    pub(crate) const MMAP: i64 = 222;
}

pub(crate) use number::FUTEX;

unsafe extern "C" {
    fn __errno_location() -> *mut c_int;
}

const SECOND: i64 = 1_000_000_000;

#[derive(Clone, Copy)]
#[repr(C)]
pub(crate) struct Timespec {
    pub(crate) seconds: i64,
    pub(crate) nanoseconds: i64,
}

impl Timespec {
    /// The time that is `offset` nanoseconds later.
    pub(crate) fn plus(self, offset: i64) -> Self {
        let nanoseconds = self.nanoseconds + offset.rem_euclid(SECOND);
        let seconds = self.seconds.saturating_add(offset.div_euclid(SECOND));
        if nanoseconds < SECOND {
            return Self { seconds, nanoseconds };
        }
        Self { seconds: seconds.saturating_add(1), nanoseconds: nanoseconds - SECOND }
    }

    /// Converts a time of a clock that is `offset` ahead to the real clock; `None` for a time that the kernel refuses.
    ///
    /// The kernel takes no negative time, so a time before the clock's start becomes the start. Both are in the past.
    pub(crate) fn to_real(self, offset: i64) -> Option<Self> {
        if !(0..SECOND).contains(&self.nanoseconds) {
            return None;
        }
        let real = self.plus(offset.saturating_neg());
        Some(if real.seconds < 0 { Self { seconds: 0, nanoseconds: 0 } } else { real })
    }
}

/// Makes any system call. An error is a negative number of errno(3).
///
/// # Safety
///
/// The arguments must meet the requirements of the call.
#[cfg(target_arch = "x86_64")]
pub(crate) unsafe fn call(number: c_long, arguments: [c_long; 6]) -> c_long {
    let [a, b, c, d, e, f] = arguments;
    let answer;
    // SAFETY: the kernel changes rcx and r11 besides the result, and memory only as the call defines.
    unsafe {
        asm!(
            "syscall",
            inlateout("rax") number => answer,
            in("rdi") a, in("rsi") b, in("rdx") c, in("r10") d, in("r8") e, in("r9") f,
            lateout("rcx") _, lateout("r11") _,
            options(nostack),
        );
    }
    answer
}

/// Makes any system call. An error is a negative number of errno(3).
///
/// # Safety
///
/// The arguments must meet the requirements of the call.
#[cfg(target_arch = "aarch64")]
pub(crate) unsafe fn call(number: c_long, arguments: [c_long; 6]) -> c_long {
    let [a, b, c, d, e, f] = arguments;
    let answer;
    // SAFETY: the kernel preserves all registers but x0, and changes memory only as the call defines.
    unsafe {
        asm!(
            "svc 0",
            in("x8") number,
            inlateout("x0") a => answer,
            in("x1") b, in("x2") c, in("x3") d, in("x4") e, in("x5") f,
            options(nostack),
        );
    }
    answer
}

/// Converts the result of a system call to that of a libc function: -1 and errno for an error.
pub(crate) fn with_errno(answer: c_long) -> c_long {
    if (-4095..0).contains(&answer) {
        // SAFETY: libc returns the address of this thread's errno.
        unsafe { *__errno_location() = (-answer) as c_int };
        return -1;
    }
    answer
}

/// The real time of a clock, or a negative number of errno(3).
pub(crate) fn clock_gettime(clock: c_int) -> Result<Timespec, c_long> {
    let mut now = Timespec { seconds: 0, nanoseconds: 0 };
    // SAFETY: `now` is a timespec to write to.
    match unsafe { call(number::CLOCK_GETTIME, [clock.into(), &raw mut now as c_long, 0, 0, 0, 0]) } {
        0 => Ok(now),
        error => Err(error),
    }
}

/// Opens a file for reading. A negative result is an error.
///
/// # Safety
///
/// `path` must end with a NUL.
pub(crate) unsafe fn open(path: *const u8) -> c_long {
    const AT_FDCWD: c_long = -100;
    const O_CLOEXEC: c_long = 0o2_000_000;
    // SAFETY: the caller guarantees the NUL.
    unsafe { call(number::OPENAT, [AT_FDCWD, path as c_long, O_CLOEXEC, 0, 0, 0]) }
}

/// Reads up to the length of `into`. A negative result is an error.
pub(crate) fn read(file: c_long, into: &mut [u8]) -> c_long {
    // SAFETY: the kernel writes only into the slice.
    unsafe { call(number::READ, [file, into.as_mut_ptr() as c_long, into.len() as c_long, 0, 0, 0]) }
}

pub(crate) fn close(file: c_long) {
    // SAFETY: the callers close only files that they opened.
    unsafe { call(number::CLOSE, [file, 0, 0, 0, 0, 0]) };
}

/// Maps the first bytes of a file for reading, and shares them with the processes that write them. A negative result is
/// an error.
pub(crate) fn map_shared(file: c_long, bytes: usize) -> c_long {
    const PROT_READ: c_long = 1;
    const MAP_SHARED: c_long = 1;
    // SAFETY: a new mapping touches no memory that is in use.
    unsafe { call(number::MMAP, [0, bytes as c_long, PROT_READ, MAP_SHARED, file, 0]) }
}
