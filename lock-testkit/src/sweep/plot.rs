use self::Step::{
    Acquire, AcquireFixed, AtLeastOnce, AtMostOnce, Expire, Extend, Fail, Finish, GiveUp, Occupy, Outlast, Release,
    ReleaseAfter, ReleaseAll, Serve, Try, Vacate, Wait, WaitForAll, Write,
};

/// What a few clients do with one lock, one set of locks or one job.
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

    pub(super) const fn topic(&self) -> Topic {
        match self.steps[0] {
            WaitForAll(..) => Topic::Set,
            AtMostOnce(_) => Topic::AtMostOnce,
            AtLeastOnce(..) => Topic::AtLeastOnce,
            _ => Topic::Lock,
        }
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
    Set,
    AtMostOnce,
    AtLeastOnce,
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
    // Both start in the background, so that `b` can come between the two requests of `a`.
    Plot {
        name: "all",
        steps: &[WaitForAll("a", [0, 1]), WaitForAll("b", [1, 0]), Serve, ReleaseAll, Serve, ReleaseAll],
    },
    Plot { name: "at-most-once", steps: &[AtMostOnce("a"), AtMostOnce("b"), Finish, Outlast, Outlast] },
    Plot {
        name: "at-least-once",
        steps: &[AtLeastOnce("a", Err(())), AtLeastOnce("b", Ok(())), Fail, AtLeastOnce("a", Ok(())), Finish],
    },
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
    /// Lasts until a waiter holds the lock, or the set.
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
    /// As `Wait`, for a set that names the two keys in this order.
    WaitForAll(&'static str, [usize; 2]),
    /// Releases the oldest set.
    ReleaseAll,
    /// Starts the call, and goes on in the background. The job ends at once.
    AtMostOnce(&'static str),
    /// Starts the call, and goes on in the background. The job lasts until `Fail` or `Finish`, and has this result.
    AtLeastOnce(&'static str, Result<(), ()>),
    /// Lets the jobs end that fail.
    Fail,
    /// Lets all jobs end, and lasts until their calls have returned.
    Finish,
    /// Lasts as long as a lease.
    Outlast,
}

impl Step {
    /// The client that starts to acquire in this step.
    pub(super) const fn client(self) -> Option<&'static str> {
        match self {
            Acquire(client) | AcquireFixed(client) | Try(client) | Wait(client) => Some(client),
            WaitForAll(client, _) | AtMostOnce(client) | AtLeastOnce(client, _) => Some(client),
            _ => None,
        }
    }

    /// Whether the requests that it causes are still to come when it returns.
    pub(super) const fn is_in_background(self) -> bool {
        matches!(self, Wait(_) | WaitForAll(..) | AtMostOnce(_) | AtLeastOnce(..) | Fail)
    }
}
