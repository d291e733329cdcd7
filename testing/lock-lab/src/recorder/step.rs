//! An event before the lanes have their numbers.

use crate::recording::EventKind;

pub(super) struct Step {
    pub(super) t_ns: u64,
    pub(super) who: Who,
    pub(super) kind: EventKind,
    pub(super) text: String,
    /// The port of the server that it concerns.
    pub(super) port: Option<u16>,
    /// Whether it reads or writes the resource.
    pub(super) is_access: bool,
    pub(super) times: usize,
}

/// The participant whose lane it is.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Who {
    All,
    /// By its name in the steps of the scenario.
    Client(String),
    Store,
    Resource,
}

/// How messages write the name of a lock; empty for the main lock of the play, whose name is `main`.
pub(super) fn lock_name(key: &str, main: &str) -> String {
    if key == main { String::new() } else { key.replace(main, "LOCK") }
}

impl Step {
    pub(super) const fn new(t_ns: u64, who: Who, kind: EventKind, text: String) -> Self {
        Self { t_ns, who, kind, text, port: None, is_access: false, times: 1 }
    }

    pub(super) const fn is_message(&self) -> bool {
        matches!(self.kind, EventKind::Request | EventKind::Reply)
    }
}

impl Who {
    /// The client that checks whether the lock is free.
    pub(super) fn new_client() -> Self {
        Self::client("prober")
    }

    /// The client with this name in the history. Numbered clients of one process, such as "waiter 7", share a lane.
    pub(super) fn client(name: &str) -> Self {
        Self::Client(match name.split_once(' ') {
            Some((of_many, _)) => format!("{of_many}s"),
            None if name == "prober" => "new client".into(),
            None if name.len() <= 2 => name.to_uppercase(),
            None => name.to_owned(),
        })
    }
}
