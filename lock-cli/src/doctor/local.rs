//! The checks of the local store. Opening it has checked the file system.

use std::path::Path;

use super::finding::Finding;

/// The strategies that can use a folder, and what is special about each.
pub(super) const STRATEGIES: &[(&str, &str)] =
    &[("local", "fencing tokens grow, unless the folder loses its data and the clock goes back")];

/// Folders that the system empties by itself.
const TEMPORARY: [&str; 4] = ["/tmp", "/var/tmp", "/run/user", "/dev/shm"];

pub(super) fn check(folder: Option<&Path>) -> Vec<Finding> {
    let meaning = "only processes on this machine that use this folder exclude each other";
    let topology = Finding::note("topology", "one machine", meaning).fix("for several machines, use a server");
    let found =
        folder.map_or_else(|| "the default folder of this user".to_owned(), |folder| folder.display().to_string());
    let persistence = if folder.is_some_and(|folder| TEMPORARY.iter().any(|temporary| folder.starts_with(temporary))) {
        Finding::note("persistence", found, "the system may empty this folder, and a service may see another one there")
            .fix("use a folder below /var/lib, or the default one")
    } else {
        Finding::ok("persistence", found, "the system does not empty this folder")
    };
    vec![topology, persistence.unless("the folder is deleted")]
}
