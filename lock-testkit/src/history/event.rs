use std::io::{self, BufRead, Write};
use std::sync::Arc;
use std::time::Duration;

use lock_core::{Mode, Moment};
use serde::{Deserialize, Serialize};

/// An event. As a line of JSON: `{"t_ns":1200,"actor":"a","key":"k","op":"acquire","phase":"ok","hold":7}`.
///
/// Optional fields without a value are left out. [`Actor`](super::Actor) and [`History`](super::History) record
/// consistent events. A program in another language may write the lines itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Event {
    /// The time of the event, in nanoseconds by the history's clock. By default that is the time since the machine was
    /// started, including suspend (`CLOCK_BOOTTIME`).
    pub t_ns: u64,
    /// The name of the actor.
    pub actor: Arc<str>,
    /// The lock, or the resource that is read or written. Empty if the event is about all of them.
    pub key: Arc<str>,
    /// The operation.
    pub op: Op,
    /// The progress of the operation.
    pub phase: Phase,
    /// The number of the acquisition. All events of an acquisition have the same number, and no other acquisition has
    /// it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<u64>,
    /// The owner, if an owner may hold the lock more than once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Arc<str>>,
    /// The mode of an acquisition. In JSON it is `size`: left out for a writer, 0 for a reader, or the size of the
    /// semaphore.
    #[serde(default, rename = "size", with = "size", skip_serializing_if = "size::is_none")]
    pub mode: Mode,
    /// The fencing token of a grant or of a write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<u64>,
    /// Until when the holder may act, or believes that it may. For a probe or a waiter: until when it must have
    /// succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_ns: Option<u64>,
    /// The value that was read, written or counted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<u64>,
    /// The number of an accepted write, by the resource's own count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<u64>,
}

impl Event {
    /// An event without the optional fields.
    #[must_use]
    pub fn new(t_ns: u64, actor: impl Into<Arc<str>>, key: impl Into<Arc<str>>, op: Op, phase: Phase) -> Self {
        Self {
            t_ns,
            actor: actor.into(),
            key: key.into(),
            op,
            phase,
            hold: None,
            owner: None,
            mode: Mode::Exclusive,
            token: None,
            deadline_ns: None,
            value: None,
            position: None,
        }
    }

    /// Sets the deadline of the event. The process's clock may differ from the history's, so the remaining time is
    /// added to the event's time.
    ///
    /// The event's time was read earlier. If the process was stopped in between, the recorded deadline is too early.
    /// This can hide a violation, but never causes a false one.
    pub(super) fn lasts_until(&mut self, deadline: Moment) {
        self.must_be_by(deadline.remaining());
    }

    pub(super) fn must_be_by(&mut self, bound: Duration) {
        self.deadline_ns = Some(self.t_ns.saturating_add(nanos(bound)));
    }
}

/// The events that prove one violation, in order.
pub(super) type Evidence<'a> = Vec<&'a Event>;

/// An operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Op {
    /// Acquires the lock.
    Acquire,
    /// Renews or extends the lease.
    Renew,
    /// The holder checks whether it still believes that it holds the lock, and it does.
    Affirm,
    /// Releases the lock.
    Release,
    /// Stops acting without a release: the holder has noticed a loss, or the actor has ended.
    Stop,
    /// Checks whether a new client can get the lock in time.
    Probe,
    /// Reads the store, which names the actor as the holder.
    Inspect,
    /// Reads the store, which counts the holds of the owner.
    Count,
    /// Reads the store, which has no holder for the lock. With a deadline, the actor is the only waiter, and must have
    /// the lock by then.
    Free,
    /// Reads the protected resource.
    Read,
    /// Writes to the protected resource.
    Write,
}

/// The progress of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Phase {
    /// It starts. Its request has not been sent yet.
    Invoke,
    /// It succeeded.
    Ok,
    /// Acquire: another client has the lock.
    Busy,
    /// Renew and release: the client did not hold the lock.
    NotHeld,
    /// It failed without effect. A write: the resource refused it.
    Fail,
    /// It failed, and may have had an effect.
    Unknown,
}

/// Writes events as lines of JSON.
///
/// # Errors
///
/// The error of `to`.
pub fn write_jsonl<'a>(events: impl IntoIterator<Item = &'a Event>, mut to: impl Write) -> io::Result<()> {
    for event in events {
        serde_json::to_writer(&mut to, event)?;
        to.write_all(b"\n")?;
    }
    to.flush()
}

/// Reads events from lines of JSON. To read several files, read them one after the other; the checks sort the events.
///
/// # Errors
///
/// The error of `from`; `InvalidData` if a line is not an event, with the number of the line.
pub fn read_jsonl(from: impl BufRead) -> io::Result<Vec<Event>> {
    let mut events = Vec::new();
    for (number, line) in from.lines().enumerate() {
        let event = serde_json::from_str(&line?).map_err(|error| {
            io::Error::new(io::ErrorKind::InvalidData, format!("line {} is not an event: {error}", number + 1))
        })?;
        events.push(event);
    }
    Ok(events)
}

pub(super) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// A mode in JSON.
#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
mod size {
    use lock_core::Mode;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn is_none(mode: &Mode) -> bool {
        mode.is_exclusive()
    }

    pub(super) fn serialize<S: Serializer>(mode: &Mode, to: S) -> Result<S::Ok, S::Error> {
        mode.stored_size().serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Mode, D::Error> {
        Option::deserialize(from).map(Mode::from_stored_size)
    }
}
