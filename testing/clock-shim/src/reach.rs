//! Whether the shim reaches a process that cannot be asked for its time.

use std::{fs, io};

use crate::shared::LIBRARY_NAME;

/// Whether a running process reads the shim's clocks: it has loaded the library, and is not written in Go. Go reads the
/// kernel's clocks even if it uses libc for other things.
///
/// # Errors
///
/// If the process has ended, or belongs to another user.
pub fn reaches(pid: u32) -> io::Result<bool> {
    /// The beginning of the build information, which Go's linker puts into every program.
    const GO: &[u8] = b"\xff Go buildinf:";
    /// The build information is aligned to this many bytes.
    const ALIGNMENT: usize = 16;

    // In this order, because a process that has just ended has empty maps, but no program.
    let maps = fs::read(format!("/proc/{pid}/maps"))?;
    let program = fs::read(format!("/proc/{pid}/exe"))?;
    // The size of a pointer follows. Without it, this function would find its own constant.
    let is_go = program.chunks_exact(ALIGNMENT).any(|bytes| bytes.strip_prefix(GO).is_some_and(|rest| rest[0] == 8));
    Ok(!is_go && String::from_utf8_lossy(&maps).contains(LIBRARY_NAME))
}
