//! What happened while a scenario was played, as data. The time lines in the terminal and in the report are drawn from
//! it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What happened in one play of a scenario with one strategy. All times are in milliseconds since its first event.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Recording {
    /// The participants, from top to bottom: the clients by name, the store, and the resource that the lock protects.
    pub lanes: Vec<Lane>,
    /// What lasted for a while: leases, pauses, what the store believed.
    pub spans: Vec<Span>,
    /// Every event, in the order in which they happened.
    pub events: Vec<Event>,
}

/// A participant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Lane {
    /// Its name, such as `A`, `store` or `resource`.
    pub name: String,
    /// What it is.
    pub kind: LaneKind,
}

/// What a lane stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LaneKind {
    /// A client of the lock.
    Client,
    /// The store that keeps the lock.
    Store,
    /// What the lock protects.
    Resource,
}

/// Something that lasted for a while.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Span {
    /// The index of its lane.
    pub lane: usize,
    /// When it began.
    pub from_ms: f64,
    /// When it ended, or when the recording ended.
    pub to_ms: f64,
    /// What it was.
    pub kind: SpanKind,
    /// A short text for it, such as "A's entry" in the store's lane. May be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub text: String,
    /// The number of the server that it concerns, if the store has several. The first one has the number 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<usize>,
}

/// What lasted for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SpanKind {
    /// The client held the lock, and its lease was running.
    Lease,
    /// The client acted as the holder although its lease had ended, or had been lost.
    Overdue,
    /// The client waited for the lock.
    Wait,
    /// The process was stopped, or a server did not run.
    Stopped,
    /// The network held back messages.
    Delayed,
    /// What the store believed: who held the lock.
    Belief,
    /// Two clients held the lock at the same time.
    Overlap,
}

/// An event.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Event {
    /// When it happened.
    pub at_ms: f64,
    /// The index of its lane. None if it concerns all of them, such as a step of all clocks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lane: Option<usize>,
    /// The index of another lane that it affects: a client reads or writes the resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affects: Option<usize>,
    /// What kind of event it is.
    pub kind: EventKind,
    /// What happened, in a few words, or the command as it was sent.
    pub text: String,
    /// The number of the server that it concerns, if the store has several. The first one has the number 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<usize>,
    /// How often it happened, if the same event was repeated. Only the first one is listed. (The last one of repeated
    /// messages follows as an event of its own, because it may decide what happens next.)
    #[serde(default = "once", skip_serializing_if = "is_once")]
    pub times: usize,
}

/// What kind of event it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum EventKind {
    /// A client did something, such as begin to acquire.
    Act,
    /// A client sent a request to the store.
    Request,
    /// The store's reply reached the client.
    Reply,
    /// The store sent a notification.
    Push,
    /// A client was granted the lock, or its lease was extended.
    LeaseBegins,
    /// A lease ended: it ran out, was released, or was lost.
    LeaseEnds,
    /// What the lab did to a process, a server, a clock or the network.
    Fault,
    /// The damage: an overwritten update, two holders at once, a lock that nobody can acquire.
    Harm,
    /// The store began to believe something else about the lock.
    Belief,
}

/// The text for the store's entry of a client.
pub(crate) fn entry_of(client: &str) -> String {
    format!("{client}'{} entry", if client.ends_with('s') { "" } else { "s" })
}

const fn once() -> usize {
    1
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with a reference")]
const fn is_once(times: &usize) -> bool {
    *times == 1
}
