//! How far each clock of this process is ahead of the real clock.

use core::ffi::{CStr, c_char, c_int};
use core::ptr;
use core::sync::atomic::{AtomicI64, AtomicPtr, AtomicUsize, Ordering::Relaxed};

use crate::kernel;
use crate::layout;

pub(crate) const REALTIME: c_int = 0;
pub(crate) const MONOTONIC: c_int = 1;
const MONOTONIC_RAW: c_int = 4;
const REALTIME_COARSE: c_int = 5;
const MONOTONIC_COARSE: c_int = 6;
const BOOTTIME: c_int = 7;
const REALTIME_ALARM: c_int = 8;
const BOOTTIME_ALARM: c_int = 9;
const TAI: c_int = 11;

/// The table, once it is mapped. It stays mapped until the process ends.
static TABLE: AtomicPtr<AtomicI64> = AtomicPtr::new(ptr::null_mut());
static SLOT: AtomicUsize = AtomicUsize::new(0);

/// How far this process's clock is ahead of the real clock, in nanoseconds. Clocks of processor time are never moved.
pub(crate) fn offset(clock: c_int) -> i64 {
    let table = TABLE.load(Relaxed);
    if table.is_null() {
        return 0;
    }
    let slot = SLOT.load(Relaxed);
    // SAFETY: the table has the words of every slot, and `map` has checked the slot.
    let word = |at: usize| unsafe { (*table.add(at)).load(Relaxed) };
    let own = match clock {
        REALTIME | REALTIME_COARSE | REALTIME_ALARM | TAI => word(layout::wall_at(slot)),
        MONOTONIC | MONOTONIC_COARSE => word(layout::monotonic_at(slot)),
        BOOTTIME | BOOTTIME_ALARM => word(layout::boottime_at(slot)),
        // The lab clock.
        MONOTONIC_RAW => 0,
        _ => return 0,
    };
    word(layout::COMMON_AT).saturating_add(own)
}

/// Maps the table that the environment names. If one of the two variables is missing, the clocks stay as they are.
///
/// # Errors
///
/// A message for standard error, if the variables do not lead to a table.
///
/// # Safety
///
/// `environment` must be an array of C strings that ends with a null pointer.
pub(crate) unsafe fn map(environment: *const *const c_char) -> Result<(), &'static str> {
    // SAFETY: the caller is responsible for the environment.
    let variables =
        unsafe { (variable(environment, layout::FILE_VARIABLE), variable(environment, layout::SLOT_VARIABLE)) };
    let (Some(path), Some(slot)) = variables else { return Ok(()) };
    let slot = slot.to_str().ok().and_then(|slot| slot.parse().ok()).filter(|slot| *slot < layout::SLOTS);
    let slot = slot.ok_or("hasp clock shim: HASP_CLOCK_SLOT is not the number of a slot\n")?;
    // SAFETY: the path ends with a NUL.
    let file = unsafe { kernel::open(path.as_ptr().cast()) };
    if file < 0 {
        return Err("hasp clock shim: the file HASP_CLOCK_FILE cannot be opened\n");
    }
    let table = kernel::map_shared(file, layout::BYTES);
    kernel::close(file);
    if table < 0 {
        return Err("hasp clock shim: the file HASP_CLOCK_FILE cannot be mapped\n");
    }
    let table = table as *mut AtomicI64;
    // SAFETY: a mapping is aligned to a page, and other processes change it only by atomic stores. If the file is
    // shorter than a table, the process ends with SIGBUS, which is loud enough.
    if unsafe { (*table.add(layout::MAGIC_AT)).load(Relaxed) } != layout::MAGIC {
        return Err("hasp clock shim: the file HASP_CLOCK_FILE is not a clock table\n");
    }
    SLOT.store(slot, Relaxed);
    TABLE.store(table, Relaxed);
    Ok(())
}

/// The value of an environment variable.
///
/// # Safety
///
/// As for [`map`].
unsafe fn variable(mut environment: *const *const c_char, name: &str) -> Option<&'static CStr> {
    // SAFETY: the loop stops at the null pointer, and libc keeps the strings of the initial environment.
    while let Some(entry) = unsafe { environment.as_ref() }.filter(|entry| !entry.is_null()) {
        let entry = unsafe { CStr::from_ptr(*entry) };
        if let Some(value) = entry.to_bytes_with_nul().strip_prefix(name.as_bytes())
            && let Some(value) = value.strip_prefix(b"=")
        {
            return CStr::from_bytes_with_nul(value).ok();
        }
        environment = unsafe { environment.add(1) };
    }
    None
}
