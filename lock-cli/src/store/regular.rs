//! Which files can be read more than once.

use std::iter;
use std::path::{self, Path, PathBuf};

use crate::input;

/// Linux follows no more links than these.
const LINK_LIMIT: usize = 40;

/// Whether [`input::read_file`] finds a regular file, directly or through symbolic links.
///
/// `/dev/stdin` and `/dev/fd/N` never count, because a descriptor may later belong to something else.
pub(super) fn is_regular(path: impl AsRef<Path>) -> bool {
    let path = path.as_ref();
    let path = path.to_str().filter(|_| !path.exists()).map_or(path, |name| Path::new(input::clean(name)));
    let target = |link: &PathBuf| Some(link.parent()?.join(link.read_link().ok()?));
    let names = iter::successors(path::absolute(path).ok(), target).take(LINK_LIMIT);
    let mut folders = names.filter_map(|name| name.parent()?.canonicalize().ok());
    path.is_file() && !folders.any(|folder| folder.starts_with("/proc"))
}
