//! The name of a lock's holder, as people read it.

use lock_any::input;
use lock_core::Options;
use lock_core::backend::Inspection;

/// Describes a holder to the people who inspect its lock: `backup.sh (pid 4711 on web-1, user alice)`.
pub(crate) fn label(command: &str, pid: u32) -> String {
    // `getpwuid` is avoided, because it may wait for a server such as LDAP.
    let user = ["LOGNAME", "USER"].iter().find_map(|name| std::env::var(name).ok().filter(|user| !user.is_empty()));
    let user = user.map_or_default(|user| format!(", user {user}"));
    let host = nix::unistd::gethostname().map_or_default(|host| format!(" on {}", host.to_string_lossy()));
    let mut label = printable(&format!("{command} (pid {pid}{host}{user})"));
    while label.len() > Options::MAX_LABEL_LEN {
        label.pop();
    }
    label
}

/// Reads the value of `--label`. The other half of a label is left for the process, the host and the user.
pub(crate) fn parse_label(text: &str) -> Result<String, String> {
    const LIMIT: usize = Options::MAX_LABEL_LEN / 2;

    match input::clean(text) {
        text if (1..=LIMIT).contains(&text.len()) => Ok(text.to_owned()),
        _ => Err(format!("write a name of 1 to {LIMIT} bytes")),
    }
}

/// Returns the label of the holder, or its id if it has no label, and what keeps the lock beyond its lease.
pub(crate) fn name(found: &Inspection) -> String {
    let name = match (label_of(found), &found.holder) {
        (Some(label), _) => label,
        (None, Some(id)) => format!("client {}", printable(id)),
        (None, None) => "another client".to_owned(),
    };
    match &found.blocked_by {
        Some(blocker) => format!("{name}, beyond its lease, through {}", printable(blocker)),
        None => name,
    }
}

/// Whether readers or permits hold the lock. Only for such a group does a store count the holders.
pub(crate) const fn is_group(found: &Inspection) -> bool {
    found.holders.is_some()
}

/// Returns the label of the holder, or the size of a group.
pub(crate) fn label_of(found: &Inspection) -> Option<String> {
    found.holders.map(|holders| format!("a group of {holders}")).or_else(|| found.label.as_deref().map(printable))
}

/// Replaces control characters. Any client can write them into the store, and a terminal would interpret them.
pub(crate) fn printable(text: &str) -> String {
    text.chars().map(|char| if char.is_control() { '\u{fffd}' } else { char }).collect()
}
