//! The protocol between the lab and a contender: one JSON object per line.

use std::time::Duration;

use lock_core::{Effect, ErrorKind, Lease, Owner, Release};
use lock_testkit::history::Event;
use serde::{Deserialize, Serialize};

use super::resource::Resource;
use crate::failure::Failure;

/// A line that the lab sends.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) id: u64,
    pub(crate) command: Command,
}

/// A line that a contender sends.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Output {
    /// An event of the history. It is sent when it happens, so that it survives the contender's death.
    Event(Event),
    /// The answer to the command with this number.
    Answer { id: u64, answer: Answer },
}

/// A command to a contender. `client`, `hold` and `claim` are names that the lab has chosen.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Command {
    /// Connects a new client.
    Connect {
        client: String,
        strategy: String,
        urls: Vec<String>,
        limits: Limits,
    },
    /// Waits for the lock, at most for `within`.
    Acquire {
        client: String,
        spec: LockSpec,
        within: Duration,
        hold: String,
    },
    /// Tries once.
    TryAcquire {
        client: String,
        spec: LockSpec,
        hold: String,
    },
    /// Checks that the lock can be acquired within `bound`: acquires and releases it.
    Probe {
        client: String,
        spec: LockSpec,
        bound: Duration,
    },
    /// Drops the future of an earlier command.
    Cancel {
        id: u64,
    },
    Release {
        hold: String,
    },
    /// Drops the guard.
    Drop {
        hold: String,
    },
    Extend {
        hold: String,
        ttl: Duration,
    },
    /// Asks the guard whether the lock is held. The history records that the holder relies on the answer.
    Look {
        hold: String,
    },
    /// Waits until the guard reports the loss of the lock.
    Lost {
        hold: String,
    },
    /// Reads a guarded resource.
    Read {
        client: String,
        resource: Resource,
    },
    /// Writes to a guarded resource, with the fencing token of the hold if there is one.
    Write {
        client: String,
        resource: Resource,
        value: u64,
        hold: Option<String>,
        /// Delays the write until a file of this name exists.
        gate: Option<String>,
    },
    /// Reads the resource, adds one and writes it: the body of a critical section.
    Increment {
        client: String,
        resource: Resource,
        hold: Option<String>,
    },
    /// Writes to a guarded resource if the guard reports the lock as held. The resource numbers the writes that it
    /// accepts, so their order is known even if several clients write at once.
    WriteHeld {
        resource: Resource,
        hold: String,
    },
    /// Passes a claim to the backend without `Locks`, and keeps the claim.
    RawAcquire {
        client: String,
        spec: LockSpec,
        claim: String,
    },
    RawRenew {
        claim: String,
        ttl: Duration,
    },
    RawRelease {
        claim: String,
    },
    RawAbandon {
        claim: String,
    },
    /// Asks the store whether the lock is held.
    Inspect {
        client: String,
        key: String,
    },
    /// Removes the lock, whichever client holds it.
    ForceRelease {
        client: String,
        key: String,
    },
    /// Blocks the thread that runs the command.
    Block {
        time: Duration,
    },
    /// Reads the clocks of the process.
    Clocks,
}

/// The lock to acquire.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LockSpec {
    pub(crate) key: String,
    pub(crate) ttl: Duration,
    pub(crate) renewed: bool,
    /// The owner's number; a random one if none.
    pub(crate) owner: Option<String>,
}

impl LockSpec {
    pub(crate) fn lease(&self) -> Lease {
        if self.renewed { Lease::renewed(self.ttl) } else { Lease::fixed(self.ttl) }
    }

    pub(super) fn owner(&self) -> Result<Option<Owner>, Failure> {
        let owner = self.owner.as_ref().map(|owner| owner.parse::<u128>()).transpose()?;
        Ok(owner.map(Owner::from_bits))
    }
}

/// The timeouts of a client.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Limits {
    /// The longest time for one request.
    pub(crate) request: Duration,
    /// Whether the strategy keeps its own request timeout and session timeout instead.
    pub(crate) are_default: bool,
    /// The session timeout of ZooKeeper.
    pub(crate) session: Duration,
    /// How long an acquire retries while the store cannot be reached; lock-core's default if none.
    pub(crate) unavailable_after: Option<Duration>,
    /// How many replicas must have confirmed a lock; no confirmation if none.
    pub(crate) replicas: Option<u32>,
    /// Whether it connects to a pooler.
    pub(crate) pooler: bool,
    /// The port of a private sentinel, which it asks for its Redis.
    pub(crate) sentinel: Option<u16>,
    /// Whether it waits after a Redis has started or lost its data.
    pub(crate) has_lock_delay: bool,
}

/// The answer to a command.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Answer {
    Done,
    Granted {
        token: Option<u64>,
        remaining: Duration,
    },
    Busy,
    Released,
    NotHeld,
    /// The guard reports the lock as held.
    Held {
        remaining: Duration,
    },
    /// The guard reports the lock as lost.
    Lost {
        reason: String,
    },
    Renewed {
        remaining: Duration,
    },
    /// The claim was abandoned. `settled` is false if one of its requests may still be applied.
    Undone {
        settled: bool,
    },
    /// Whether the store reports the lock as held.
    Holder {
        held: bool,
    },
    Value {
        value: u64,
    },
    /// The resource refused the write.
    Refused,
    /// Nanoseconds of each clock.
    Clocks {
        realtime: u64,
        monotonic: u64,
        boottime: u64,
        lab: u64,
    },
    Cancelled,
    Error {
        kind: String,
        /// Whether the failed request certainly had no effect.
        without_effect: bool,
        text: String,
    },
}

impl Answer {
    pub(crate) fn error(error: &lock_core::Error) -> Self {
        Self::Error {
            kind: format!("{:?}", error.kind()),
            without_effect: error.effect() == Effect::None,
            text: error.to_string(),
        }
    }

    /// Whether it is an error of this kind.
    pub(crate) fn is_error(&self, expected: ErrorKind) -> bool {
        matches!(self, Self::Error { kind, .. } if *kind == format!("{expected:?}"))
    }

    /// Fails unless the answer is [`Done`](Self::Done).
    pub(super) fn done(self, what: &str) -> Result<(), Failure> {
        match self {
            Self::Done => Ok(()),
            other => Err(format!("a client {what}: unexpected answer {other:?}").into()),
        }
    }
}

impl From<Release> for Answer {
    fn from(release: Release) -> Self {
        match release {
            Release::Released => Self::Released,
            Release::NotHeld => Self::NotHeld,
        }
    }
}
