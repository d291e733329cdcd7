use std::num::NonZeroU16;

use lock_core::Mode::{self, Exclusive, Shared};

use self::Step::{
    Acquire, AcquireFixed, AtLeastOnce, AtMostOnce, Crowd, DropEach, Elect, Enter, Expire, Extend, Fail, Finish, Force,
    GiveUp, Notice, Occupy, Outlast, Release, ReleaseAfter, ReleaseAll, ReleaseEach, ReleaseNewest, ReleaseNewestAfter,
    Serve, ServeAll, Try, TryEach, Vacate, Visit, Wait, WaitForAll, WaitInEachMode, Write,
};

/// What a few clients do with one lock, one set of locks or one job.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Plot {
    pub(super) name: &'static str,
    /// The mode of all clients except the [`WRITER`].
    pub(super) mode: Mode,
    pub(super) steps: &'static [Step],
}

impl Plot {
    const fn new(name: &'static str, mode: Mode, steps: &'static [Step]) -> Self {
        Self { name, mode, steps }
    }

    pub(super) fn named(name: &str) -> Result<&'static Self, String> {
        PLOTS.iter().find(|plot| plot.name == name).ok_or_else(|| {
            let names: Vec<_> = PLOTS.iter().map(|plot| plot.name).collect();
            format!("there is no plot `{name}`; choose one of {}", names.join(", "))
        })
    }

    pub(super) fn mode_of(&self, client: &str) -> Mode {
        if client == WRITER { Exclusive } else { self.mode }
    }

    pub(super) const fn topic(&self) -> Topic {
        match self.steps[0] {
            WaitForAll(..) => Topic::Set,
            TryEach(_) => Topic::Batch,
            AtMostOnce(_) => Topic::AtMostOnce,
            AtLeastOnce(..) => Topic::AtLeastOnce,
            _ if self.mode.is_exclusive() => Topic::Lock,
            _ => Topic::Group,
        }
    }

    pub(super) const fn has_election(&self) -> bool {
        matches!(self.steps[0], Elect(_))
    }

    /// Whether the plot, or its confirmed record, must outlast the retry period of its clients.
    pub(super) fn outlasts_retry_period(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, WaitInEachMode(_) | AtMostOnce(_)))
    }

    /// Whether it leaves the record of a job in the store.
    pub(super) const fn has_record(&self) -> bool {
        matches!(self.topic(), Topic::AtMostOnce | Topic::AtLeastOnce)
    }
}

/// What the clients of a plot call. It decides what the rival does, and which keys are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topic {
    Lock,
    /// One lock, with readers or permits.
    Group,
    Set,
    /// Four independent locks.
    Batch,
    AtMostOnce,
    AtLeastOnce,
}

/// The client that is exclusive in every plot.
const WRITER: &str = "w";

const ONE_OF_TWO: Mode = Mode::Permit { of: NonZeroU16::new(2).expect("2 is not 0") };

pub(super) const PLOTS: &[Plot] = &[
    Plot::new("free", Exclusive, &[Acquire("a"), Release, Try("a"), Release]),
    Plot::new("queue", Exclusive, &[Acquire("a"), Wait("b"), Wait("c"), Release, Serve, Release, Serve, Release]),
    Plot::new("extend", Exclusive, &[Acquire("a"), Extend, Release]),
    Plot::new("cancel", Exclusive, &[Acquire("a"), Wait("b"), Wait("c"), GiveUp("b"), Release, Serve, Release]),
    Plot::new("release-after", Exclusive, &[Acquire("a"), ReleaseAfter, Expire]),
    Plot::new("expiry", Exclusive, &[AcquireFixed("a"), Wait("b"), Expire, Serve, Release, Expire, Release]),
    Plot::new("force", Exclusive, &[Acquire("a"), Force("a"), Try("b"), Release, Notice]),
    Plot::new(
        "re-entry",
        Exclusive,
        &[Enter("a"), Extend, Enter("a"), ReleaseNewest, Enter("a"), Release, Expire, Release],
    ),
    Plot::new("missing-vote", Exclusive, &[Occupy, Acquire("a"), Vacate, Expire, Release, Acquire("b"), Release]),
    Plot::new("fence", Exclusive, &[AcquireFixed("a"), Write, Release]),
    Plot::new("late-fence", Exclusive, &[AcquireFixed("a"), Expire, Acquire("b"), Write, Release, Release]),
    // Both start in the background, so that `b` can come between the two requests of `a`.
    Plot::new(
        "all",
        Exclusive,
        &[WaitForAll("a", [0, 1]), WaitForAll("b", [1, 0]), Serve, ReleaseAll, Serve, ReleaseAll],
    ),
    Plot::new("batch", Exclusive, &[TryEach("a"), Outlast, DropEach, Acquire("a"), TryEach("b"), Release, ReleaseEach]),
    Plot::new("at-most-once", Exclusive, &[AtMostOnce("a"), AtMostOnce("b"), Finish, Outlast, Outlast]),
    Plot::new(
        "at-least-once",
        Exclusive,
        &[AtLeastOnce("a", Err(())), AtLeastOnce("b", Ok(())), Fail, AtLeastOnce("a", Ok(())), Finish],
    ),
    Plot::new(
        "shared",
        Shared,
        &[Acquire("a"), Acquire("b"), Wait(WRITER), Wait("c"), ReleaseNewest, Release, Serve, Release, Serve, Release],
    ),
    Plot::new("shared-queue", Shared, &[Acquire(WRITER), Wait("a"), Wait("b"), Release, ServeAll, Release, Release]),
    Plot::new("shared-extend", Shared, &[Acquire("a"), Acquire("b"), Extend, ReleaseNewestAfter, Release, Expire]),
    // The reader that fences has not started its group.
    Plot::new("shared-fence", Shared, &[Acquire("a"), AcquireFixed("b"), Release, Write, Release]),
    Plot::new("shared-late-fence", Shared, &[AcquireFixed("a"), Expire, Acquire(WRITER), Write, Release, Release]),
    Plot::new(
        "permits",
        ONE_OF_TWO,
        &[Acquire("a"), Acquire("b"), Wait("c"), Wait("a"), GiveUp("c"), ReleaseNewest, ServeAll, Release, Release],
    ),
    Plot::new(
        "permit-expiry",
        ONE_OF_TWO,
        &[AcquireFixed("a"), Acquire("b"), Wait("c"), Expire, ServeAll, Release, Release, Release],
    ),
    Plot::new("permit-force", ONE_OF_TWO, &[Acquire("a"), Force("a"), Try("b"), Notice, Release]),
    Plot::new("elect", Exclusive, &[Elect("a"), Elect("b"), Expire, Finish]),
    // The first hold keeps the key in the client's memory, until a failure of `Visit` is older than the client's retry
    // period.
    Plot::new("tasks", ONE_OF_TWO, &[Acquire("a"), Visit("a"), Outlast, WaitInEachMode("a"), Release, ServeAll]),
    Plot::new("crowd", Shared, &[Acquire("b"), Crowd("a"), Release, Acquire(WRITER), Release]),
];

/// A step that names no client uses the oldest guard. It does nothing if a disturbance has left no guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Acquires a renewed lease.
    Acquire(&'static str),
    AcquireFixed(&'static str),
    /// As `Acquire`, always with the same owner.
    Enter(&'static str),
    /// Releases the lock by force, which the rival repeats after a failure. Only `Notice` uses the former guards.
    Force(&'static str),
    /// Lasts until the guards that `Force` has ended are lost, and releases them.
    Notice,
    /// Tries once.
    Try(&'static str),
    /// Starts to acquire, and goes on in the background.
    Wait(&'static str),
    GiveUp(&'static str),
    /// Lasts until a waiter holds the lock, or the set.
    Serve,
    /// Lasts until no client waits.
    ServeAll,
    Extend,
    /// Lasts until the present deadline has passed. A renewed lease is renewed meanwhile.
    Expire,
    /// A fenced transaction that commits after the deadline.
    Write,
    Release,
    ReleaseAfter,
    ReleaseNewest,
    ReleaseNewestAfter,
    /// Makes a minority of the servers refuse every client.
    Occupy,
    /// Ends `Occupy`.
    Vacate,
    /// As `Wait`, for a set that names the two keys in this order.
    WaitForAll(&'static str, [usize; 2]),
    /// Releases the oldest set.
    ReleaseAll,
    /// Tries all keys at the same moment.
    TryEach(&'static str),
    /// Releases the locks of `TryEach` at the same moment.
    ReleaseEach,
    /// Drops their guards, so that the keeper releases them.
    DropEach,
    /// Starts the call, and goes on in the background. The job ends at once.
    AtMostOnce(&'static str),
    /// Starts the call, and goes on in the background. The job lasts until `Fail` or `Finish`, and has this result.
    AtLeastOnce(&'static str, Result<(), ()>),
    /// Starts to stand for election, and goes on in the background. The leader's job lasts until `Finish`.
    Elect(&'static str),
    /// Acquires within a short timeout, and releases.
    Visit(&'static str),
    /// Starts two readers, a permit and a writer, as far as the backend has these modes. Each releases by itself.
    WaitInEachMode(&'static str),
    /// Many readers acquire at the same moment, and each releases by itself.
    Crowd(&'static str),
    /// Lets the failing jobs end.
    Fail,
    /// Lets all jobs end, and lasts until their calls have returned.
    Finish,
    /// Lasts as long as a lease.
    Outlast,
}

impl Step {
    /// The client that starts to acquire or to force in this step.
    pub(super) const fn client(self) -> Option<&'static str> {
        match self {
            Acquire(client) | AcquireFixed(client) | Try(client) | TryEach(client) | Wait(client) => Some(client),
            WaitForAll(client, _) | AtMostOnce(client) | AtLeastOnce(client, _) | Crowd(client) => Some(client),
            Enter(client) | Force(client) | Elect(client) | Visit(client) | WaitInEachMode(client) => Some(client),
            _ => None,
        }
    }

    /// Whether the requests that it causes are still to come when it returns.
    pub(super) const fn is_in_background(self) -> bool {
        matches!(self, Wait(_) | WaitForAll(..) | AtMostOnce(_) | AtLeastOnce(..) | Fail | DropEach)
            || matches!(self, Elect(_) | WaitInEachMode(_))
    }
}
