//! Whether the shim reaches a process that cannot be asked for its time.

use std::fs::{self, File};
use std::io::{self, Read};

use crate::shared::LIBRARY_NAME;

/// The program and the libraries of a process. It is quick to take, and stays valid when the process ends.
#[derive(Debug)]
pub struct Snapshot {
    has_library: bool,
    program: File,
}

impl Snapshot {
    /// Looks at a running process.
    ///
    /// # Errors
    ///
    /// If the process has ended, or belongs to another user.
    pub fn of(pid: u32) -> io::Result<Self> {
        // In this order, because a process that has just ended has empty maps, but no program.
        let has_library = has_library(&String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/maps"))?));
        Ok(Self { has_library, program: File::open(format!("/proc/{pid}/exe"))? })
    }

    /// Whether the process reads the shim's clocks: it has loaded the library, and is not written in Go. Go reads the
    /// kernel's clocks even if it uses libc for other things.
    ///
    /// # Errors
    ///
    /// If its program cannot be read.
    pub fn reads_the_shim(mut self) -> io::Result<bool> {
        /// The beginning of the build information, which Go's linker puts into every program.
        const GO: &[u8] = b"\xff Go buildinf:";
        /// The build information is aligned to this many bytes.
        const ALIGNMENT: usize = 16;

        let mut program = Vec::new();
        self.program.read_to_end(&mut program)?;
        // The size of a pointer follows. Without it, this function would find its own constant.
        let is_go =
            program.as_chunks::<ALIGNMENT>().0.iter().any(|bytes| bytes[GO.len()] == 8 && bytes.starts_with(GO));
        Ok(self.has_library && !is_go)
    }
}

/// If the library is on a file system with `noexec`, the loader gives up, but leaves a mapping that is only readable.
fn has_library(maps: &str) -> bool {
    maps.lines().any(|line| line.contains(LIBRARY_NAME) && line.split(' ').nth(1) == Some("r-xp"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_library_counts_only_if_its_code_is_mapped() {
        let maps = |mode| format!("1000-2000 r-xp 0 00:01 7 /bin/sh\n3000-4000 {mode} 0 00:02 8 /a/{LIBRARY_NAME}\n");
        assert_eq!(["r-xp", "r--p"].map(|mode| has_library(&maps(mode))), [true, false]);
    }
}
