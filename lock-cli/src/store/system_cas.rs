//! Checks the size of the files with the system's CA certificates, because the client libraries read them whole.

use std::env;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use crate::failure::Failure;

const FILE: &str = "SSL_CERT_FILE";
const DIRECTORIES: &str = "SSL_CERT_DIR";

/// Far more than any bundle has, because the directories may contain other files, too.
const LIMIT: u64 = 64 << 20;

/// Refuses a file that could exhaust the memory. The clients report those that cannot be read.
pub(super) fn check() -> Result<(), Failure> {
    let directories = env::var_os(DIRECTORIES).unwrap_or_default();
    let entries = env::split_paths(&directories).flat_map(fs::read_dir).flatten().flatten();
    let in_directories = entries.map(|entry| (DIRECTORIES, entry.path())).filter(|(_, path)| path.is_file());
    let mut files = in_directories.chain(env::var_os(FILE).map(|file| (FILE, PathBuf::from(file))));
    let Some((variable, path)) = files.find(|(_, path)| size(path).is_ok_and(|size| size > LIMIT)) else {
        return Ok(());
    };
    let path = path.display();
    let limit = LIMIT >> 20;
    Err(Failure::usage(format!(
        "cannot read CA certificates from {path}: it is larger than {limit} MiB; correct {variable}"
    )))
}

/// A device such as `/dev/zero` reports no size. A pipe is not measured, because that would empty it.
fn size(path: &Path) -> io::Result<u64> {
    let found = path.metadata()?;
    if found.file_type().is_char_device() || found.file_type().is_block_device() {
        return io::copy(&mut File::open(path)?.take(LIMIT + 1), &mut io::sink());
    }
    Ok(found.len())
}
