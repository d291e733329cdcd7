//! Which files can be read more than once.

use std::iter;
use std::path::{self, Path, PathBuf};

use crate::input;

/// The number of symbolic links that Linux follows in one path.
const LINK_LIMIT: usize = 40;

/// Whether [`input::read_file`] finds a regular file, directly or through symbolic links.
///
/// `/dev/stdin` and `/dev/fd/N` never count, because a descriptor may later belong to something else.
pub(super) fn is_regular(path: impl AsRef<Path>) -> bool {
    let path = path.as_ref();
    let path = path.to_str().filter(|_| !path.exists()).map_or(path, |name| Path::new(input::clean(name)));
    let target = |link: &PathBuf| Some(link.parent()?.join(link.read_link().ok()?));
    let names = iter::successors(path::absolute(path).ok(), target).take(LINK_LIMIT);
    let mut directories = names.filter_map(|name| name.parent()?.canonicalize().ok());
    path.is_file() && !directories.any(|directory| directory.starts_with("/proc"))
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::symlink;

    use lock_testkit::TempFolder;

    use super::*;

    #[test]
    fn a_link_to_a_file_counts_but_no_descriptor_or_pipe() {
        let directory = TempFolder::new("hasp-regular-").unwrap();
        let path = |name: &str| directory.path().join(name);
        let file = File::create(path("file")).unwrap();
        let descriptor = format!("/dev/fd/{}", file.as_raw_fd());
        for (link, target) in [("link", "file"), ("stdin", &descriptor), ("circle", "circle")] {
            symlink(target, path(link)).unwrap();
        }
        nix::unistd::mkfifo(&path("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        let names = ["file", "file\r", "link", "stdin", &descriptor, "circle", "pipe", "missing"];
        assert_eq!(Vec::from_iter(names.into_iter().filter(|name| is_regular(path(name)))), names[..3]);
    }
}
