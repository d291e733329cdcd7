use self::Step::{
    Acquire, AcquireFixed, Expire, Extend, GiveUp, Occupy, Release, ReleaseAfter, Serve, Try, Vacate, Wait, Write,
};

/// What a few clients do with one lock.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Plot {
    pub(super) name: &'static str,
    pub(super) steps: &'static [Step],
}

impl Plot {
    pub(super) fn named(name: &str) -> Result<&'static Self, String> {
        PLOTS.iter().find(|plot| plot.name == name).ok_or_else(|| {
            let names: Vec<_> = PLOTS.iter().map(|plot| plot.name).collect();
            format!("there is no plot `{name}`; choose one of {}", names.join(", "))
        })
    }
}

pub(super) const PLOTS: &[Plot] = &[
    Plot { name: "free", steps: &[Acquire("a"), Release, Try("a"), Release] },
    Plot { name: "queue", steps: &[Acquire("a"), Wait("b"), Wait("c"), Release, Serve, Release, Serve, Release] },
    Plot { name: "extend", steps: &[Acquire("a"), Extend, Release] },
    Plot { name: "cancel", steps: &[Acquire("a"), Wait("b"), Wait("c"), GiveUp("b"), Release, Serve, Release] },
    Plot { name: "release-after", steps: &[Acquire("a"), ReleaseAfter, Expire] },
    Plot { name: "expiry", steps: &[AcquireFixed("a"), Wait("b"), Expire, Serve, Release, Expire, Release] },
    Plot { name: "missing-vote", steps: &[Occupy, Acquire("a"), Vacate, Expire, Release, Acquire("b"), Release] },
    Plot { name: "fence", steps: &[AcquireFixed("a"), Write, Release] },
    Plot { name: "late-fence", steps: &[AcquireFixed("a"), Expire, Acquire("b"), Write, Release, Release] },
];

/// A step that names no client uses the oldest guard. It does nothing if a disturbance has left no guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Acquires a renewed lease.
    Acquire(&'static str),
    AcquireFixed(&'static str),
    /// Tries once.
    Try(&'static str),
    /// Starts to acquire, and goes on in the background.
    Wait(&'static str),
    GiveUp(&'static str),
    /// Lasts until a waiter holds the lock.
    Serve,
    Extend,
    /// Lasts until the present deadline has passed. A renewed lease is renewed meanwhile.
    Expire,
    /// A fenced transaction that commits after the deadline.
    Write,
    Release,
    ReleaseAfter,
    /// Makes a minority of the servers refuse every client.
    Occupy,
    /// Ends `Occupy`.
    Vacate,
}

impl Step {
    /// The client that starts to acquire in this step.
    pub(super) const fn client(self) -> Option<&'static str> {
        match self {
            Acquire(client) | AcquireFixed(client) | Try(client) | Wait(client) => Some(client),
            _ => None,
        }
    }
}
