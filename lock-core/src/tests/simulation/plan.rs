//! Everything that a seed determines before the run starts.

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use lock_testkit::simulation::{MILLI, Nanos, Network, nanos, rate};

use super::Flaw;
use super::progress::{Disturbance, Hiccup, Plot};
use crate::backend::WakeUp;

/// The plan of one run.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) ttl: Duration,
    /// How long an actor waits for an answer.
    pub(super) request_timeout: Duration,
    pub(super) design: Design,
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

/// The ways in which real backends differ.
#[derive(Clone, Copy, Debug)]
pub(super) struct Design {
    pub(super) timeout_grows: bool,
    /// Whether a renewal reads before it writes, so that its runtime can stall between the two.
    pub(super) reads_first: bool,
    pub(super) outlives_client: bool,
    /// Decides how a client steps back.
    pub(super) wake_up: WakeUp,
    /// Clients that each release counts as waiters, and that never want the lock.
    pub(super) listeners: u64,
}

#[derive(Debug, Default)]
pub(super) struct ActorPlan {
    pub(super) ppm: i64,
    /// The delay of most messages. A few take longer.
    pub(super) delay: Range<Nanos>,
    /// The number of tasks that use the lock.
    pub(super) users: usize,
    pub(super) has_two_runtimes: bool,
    pub(super) has_keeper_on: bool,
    /// The probability that one of two runtimes stalls just after it has sent a request.
    pub(super) stalls: f64,
    pub(super) max_hold: Option<Duration>,
    pub(super) shuts_down_after: Option<Duration>,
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
    /// One of two runtimes is not driven.
    Stall { actor: usize, during: Nanos },
    /// One of two runtimes ends.
    EndRuntime { actor: usize },
    /// Each reply takes longer than the usual request timeout.
    Slow { during: Nanos },
    /// The store is unavailable: it loses requests, but keeps its data.
    Away { during: Nanos },
    /// The store loses its data.
    Forget,
    /// The store's clock is changed.
    StoreJump { by: Nanos },
}

impl Plan {
    /// Many seeds have a ttl of 2 s, because the drift allowance exceeds a network delay only with a long ttl. With two
    /// runtimes it is longer still, because it takes up to 2 s to replace a keeper.
    pub(super) fn draw(rng: &mut Rng, flaw: Option<Flaw>) -> Self {
        if rng.u8(..4) == 0 {
            return Self::with_stalling_keepers(rng);
        }
        let has_two_runtimes = rng.u8(..3) == 0;
        let ttl = if has_two_runtimes {
            rng.u64(2_000..12_000)
        } else if rng.bool() {
            2_000
        } else {
            rng.u64(200..4_000)
        };
        let ttl = Duration::from_millis(ttl);
        let span = nanos(ttl);
        let faults_end = 10 * span;
        let apart = rng.bool();
        let actors = (0..rng.usize(2..=3)).map(|_| ActorPlan::draw(rng, apart, has_two_runtimes, ttl, faults_end));
        let actors: Vec<_> = actors.collect();
        Self {
            ttl,
            request_timeout: ttl / rng.u32(2..=8),
            design: Design::draw(rng),
            unavailable_after: ttl * 2,
            hiccup: None,
            network: Network::draw(rng, span),
            store_ppm: rate(rng, apart, 1),
            faults: PlannedFault::draw_all(rng, &actors, span, faults_end, flaw),
            actors,
            faults_end,
            end: faults_end + 25 * span + 30_000 * MILLI,
        }
    }

    /// A run in which keepers often stall during a renewal, while the holders go on and extend their leases. Few other
    /// faults end those leases early.
    fn with_stalling_keepers(rng: &mut Rng) -> Self {
        let ttl = Duration::from_millis(rng.u64(7_000..10_000));
        let span = nanos(ttl);
        let actor = |_| ActorPlan {
            delay: MILLI..30 * MILLI,
            users: 2,
            has_two_runtimes: true,
            has_keeper_on: true,
            stalls: 0.8,
            ..ActorPlan::default()
        };
        Self {
            ttl,
            request_timeout: ttl / 5,
            design: Design { reads_first: true, ..Design::draw(rng) },
            unavailable_after: ttl * 2,
            hiccup: None,
            network: Network { long_delay: 0..1, delayed: 0.0, lost: 0.1, doubled: 0.0, refused: 0.0 },
            store_ppm: 0,
            actors: (0..2).map(actor).collect(),
            faults: Vec::new(),
            faults_end: 30 * span,
            end: 55 * span,
        }
    }

    /// A run with the default options and one fault. The fault ends at least one request before a call gives up.
    pub(super) fn with_hiccup(rng: &mut Rng) -> Self {
        let plot = rng.choice(Plot::WITH_FAULTS).expect("there are plots");
        let disturbance = rng.choice(Disturbance::OUTAGES).expect("there are outages");
        let disturbance = if plot == Plot::Elect && rng.bool() { Disturbance::Full } else { disturbance };
        let start = rng.i64(0..3_000 * MILLI);
        let time = start..start + rng.i64(0..4_500 * MILLI);
        let actor = |_| ActorPlan { delay: MILLI..30 * MILLI, users: 2, ..ActorPlan::default() };
        Self {
            ttl: Duration::from_secs(30),
            request_timeout: Duration::from_millis(200),
            design: Design { outlives_client: true, reads_first: false, ..Design::draw(rng) },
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

    /// A run with one fault, in which locks end in every way, and about half of the actors shut down.
    pub(super) fn with_ends(rng: &mut Rng) -> Self {
        let mut plan = Self::with_hiccup(rng);
        let disturbance = rng.choice(Disturbance::OUTAGES).expect("there are outages");
        let start = rng.i64(0..15_000 * MILLI);
        plan.hiccup = Some(Hiccup { plot: Plot::Ends, disturbance, time: start..start + rng.i64(0..4_500 * MILLI) });
        plan.design.outlives_client = rng.bool();
        for actor in &mut plan.actors {
            actor.shuts_down_after = rng.bool().then(|| Duration::from_millis(rng.u64(..20_000)));
        }
        Self { faults_end: 20_000 * MILLI, end: 300_000 * MILLI, ..plan }
    }

    /// A run without a fault, in which one busy client steps back for mere listeners.
    pub(super) fn with_one_client(rng: &mut Rng) -> Self {
        let plan = Self::with_hiccup(rng);
        Self {
            design: Design { listeners: rng.u64(1..20), ..plan.design },
            hiccup: Some(Hiccup { plot: Plot::Hurry, disturbance: Disturbance::Silence, time: 0..0 }),
            actors: vec![ActorPlan { delay: MILLI / 2..MILLI, users: 1, ..ActorPlan::default() }],
            faults_end: 6_000 * MILLI,
            ..plan
        }
    }
}

impl Design {
    fn draw(rng: &mut Rng) -> Self {
        let wake_up = if rng.bool() { WakeUp::Push } else { WakeUp::Poll };
        Self {
            timeout_grows: rng.bool(),
            reads_first: rng.bool(),
            outlives_client: rng.u8(..5) > 0,
            wake_up,
            listeners: 0,
        }
    }
}

impl ActorPlan {
    fn draw(rng: &mut Rng, apart: bool, has_two_runtimes: bool, ttl: Duration, faults_end: Nanos) -> Self {
        let span = nanos(ttl);
        let blackouts = (0..rng.usize(..=2)).map(|_| {
            let start = rng.i64(0..faults_end);
            Blackout { time: start..start + rng.i64(span / 3..span * 2), of_renewals: rng.bool() }
        });
        let blackouts = blackouts.collect();
        let delay = if rng.u8(..3) == 0 { span / 10 } else { 3 * MILLI };
        Self {
            ppm: rate(rng, apart, -1),
            delay: 50_000..delay,
            users: rng.usize(1..=2),
            blackouts,
            has_two_runtimes,
            has_keeper_on: rng.bool(),
            stalls: if has_two_runtimes { rng.f64() } else { 0.0 },
            max_hold: (rng.u8(..5) == 0).then(|| ttl.mul_f64(0.2 + rng.f64() * 2.0)),
            shuts_down_after: (rng.u8(..5) == 0).then(|| ttl.mul_f64(3.0 + rng.f64() * 7.0)),
        }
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
        for (actor, plan) in actors.iter().enumerate() {
            if plan.has_two_runtimes {
                faults.push(Self::Stall { actor, during: rng.i64(0..span * 2) });
                faults.extend((rng.u8(..4) == 0).then_some(Self::EndRuntime { actor }));
            }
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
        faults.extend(rng.bool().then(|| Self::Slow { during: rng.i64(0..span * 3) }));
        match flaw {
            Some(Flaw::ForgetfulStore) => faults.push(Self::Forget),
            Some(Flaw::StoreClockAhead) => faults.push(Self::StoreJump { by: rng.i64(0..span) }),
            _ => {}
        }
        faults.into_iter().map(|fault| (rng.i64(0..faults_end), fault)).collect()
    }
}
