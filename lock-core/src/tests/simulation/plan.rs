//! Everything that a seed determines before the run starts.

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use lock_testkit::simulation::{MILLI, Nanos, Network, nanos, rate};

use super::Flaw;
use super::progress::{Disturbance, Hiccup, Plot};

/// The plan of one run.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) ttl: Duration,
    /// How long an actor waits for an answer.
    pub(super) request_timeout: Duration,
    /// How long a call retries.
    pub(super) unavailable_after: Duration,
    /// The only fault of a run that checks progress.
    pub(super) hiccup: Option<Hiccup>,
    pub(super) network: Network,
    pub(super) store_ppm: i64,
    pub(super) actors: Vec<ActorPlan>,
    /// Not sorted.
    pub(super) faults: Vec<(Nanos, PlannedFault)>,
    /// From this moment on there are no faults, and no user acquires the lock.
    pub(super) faults_end: Nanos,
    /// By this moment everything must be released.
    pub(super) end: Nanos,
}

#[derive(Debug)]
pub(super) struct ActorPlan {
    pub(super) ppm: i64,
    /// The delay of most messages. A few take longer.
    pub(super) delay: Range<Nanos>,
    /// The number of tasks that use the lock.
    pub(super) users: u64,
    pub(super) blackouts: Vec<Blackout>,
}

/// A time in which all messages of an actor are lost, or only its renewals.
#[derive(Debug)]
pub(super) struct Blackout {
    pub(super) time: Range<Nanos>,
    pub(super) of_renewals: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum PlannedFault {
    /// The process is stopped. Its clocks continue.
    Stop { actor: usize, during: Nanos },
    /// The machine is suspended: its timers stop, but the clock that counts suspend continues.
    Suspend { actor: usize, during: Nanos },
    /// The clock of an actor that counts suspend jumps forward.
    Jump { actor: usize, by: Nanos },
    /// The store is unavailable: it loses requests, but keeps its data.
    Away { during: Nanos },
    /// The store loses its data.
    Forget,
    /// The store's clock is changed.
    StoreJump { by: Nanos },
}

impl Plan {
    /// Half of the seeds have a ttl of 2 s, because the drift allowance exceeds a network delay only with a long ttl.
    pub(super) fn draw(rng: &mut Rng, flaw: Option<Flaw>) -> Self {
        let ttl = if rng.bool() { 2_000 } else { rng.u64(200..4_000) };
        let ttl = Duration::from_millis(ttl);
        let span = nanos(ttl);
        let faults_end = 5 * span;
        let apart = rng.bool();
        let actors = (0..rng.usize(2..=3)).map(|_| ActorPlan::draw(rng, apart, span, faults_end));
        let actors: Vec<_> = actors.collect();
        Self {
            ttl,
            request_timeout: ttl / rng.u32(2..=8),
            unavailable_after: ttl * 2,
            hiccup: None,
            network: Network::draw(rng, span),
            store_ppm: rate(rng, apart, 1),
            faults: PlannedFault::draw_all(rng, &actors, span, faults_end, flaw),
            actors,
            faults_end,
            end: faults_end + 10 * span,
        }
    }

    /// A run with the default options and one fault. The fault ends at least one request before a call gives up.
    pub(super) fn with_hiccup(rng: &mut Rng) -> Self {
        let plot = rng.choice(Plot::ALL).expect("there are plots");
        let disturbance = rng.choice(Disturbance::OUTAGES).expect("there are outages");
        let disturbance = if plot == Plot::Elect && rng.bool() { Disturbance::Full } else { disturbance };
        let start = rng.i64(0..3_000 * MILLI);
        let time = start..start + rng.i64(0..4_500 * MILLI);
        let actor = |_| ActorPlan { ppm: 0, delay: MILLI..30 * MILLI, users: 2, blackouts: Vec::new() };
        Self {
            ttl: Duration::from_secs(30),
            request_timeout: Duration::from_millis(200),
            unavailable_after: Duration::from_secs(5),
            faults_end: if plot == Plot::Modes { 15_000 * MILLI } else { time.end },
            hiccup: Some(Hiccup { plot, disturbance, time }),
            network: Network { long_delay: 0..1, delayed: 0.0, lost: 0.0, doubled: 0.0, refused: 0.0 },
            store_ppm: 0,
            actors: (0..2).map(actor).collect(),
            faults: Vec::new(),
            end: 120_000 * MILLI,
        }
    }
}

impl ActorPlan {
    fn draw(rng: &mut Rng, apart: bool, span: Nanos, faults_end: Nanos) -> Self {
        let blackouts = (0..rng.usize(..=2)).map(|_| {
            let start = rng.i64(0..faults_end);
            Blackout { time: start..start + rng.i64(span / 3..span * 2), of_renewals: rng.bool() }
        });
        let blackouts = blackouts.collect();
        let delay = if rng.u8(..3) == 0 { span / 10 } else { 3 * MILLI };
        Self { ppm: rate(rng, apart, -1), delay: 50_000..delay, users: rng.u64(1..=2), blackouts }
    }
}

impl PlannedFault {
    fn draw_all(
        rng: &mut Rng,
        actors: &[ActorPlan],
        span: Nanos,
        faults_end: Nanos,
        flaw: Option<Flaw>,
    ) -> Vec<(Nanos, Self)> {
        let mut faults = Vec::new();
        for actor in 0..actors.len() {
            for _ in 0..rng.usize(..=2) {
                let during = rng.i64(span / 50..span * 2);
                faults.push(match rng.u8(..4) {
                    0 | 1 => Self::Stop { actor, during },
                    2 => Self::Suspend { actor, during },
                    _ => Self::Jump { actor, by: during },
                });
            }
        }
        for _ in 0..rng.usize(..=2) {
            faults.push(if rng.bool() {
                Self::Away { during: rng.i64(span / 50..span) }
            } else {
                // If the clock is set back, the store keeps its entry for longer.
                Self::StoreJump { by: -rng.i64(0..span) }
            });
        }
        match flaw {
            Some(Flaw::ForgetfulStore) => faults.push(Self::Forget),
            Some(Flaw::StoreClockAhead) => faults.push(Self::StoreJump { by: rng.i64(0..span) }),
            _ => {}
        }
        faults.into_iter().map(|fault| (rng.i64(0..faults_end), fault)).collect()
    }
}
