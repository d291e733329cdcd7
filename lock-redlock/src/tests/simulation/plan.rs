//! The random choices of a run, which are made before it starts.

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use lock_testkit::simulation::{MILLI, Nanos, Network, nanos, rate};

use super::Flaw;
use crate::RedlockOptions;

/// Everything that a seed determines.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) ttl: Duration,
    pub(super) options: RedlockOptions,
    pub(super) is_fenced: bool,
    /// Whether an operator releases locks by force while their holders restore votes.
    pub(super) has_forced_releases: bool,
    /// How long a call to a node waits for a reply.
    pub(super) request_timeout: Duration,
    pub(super) network: Network,
    /// How much faster than simulated time each node's clock runs, in millionths.
    pub(super) nodes: Vec<i64>,
    pub(super) clients: Vec<ClientPlan>,
    /// The faults and their times, not sorted.
    pub(super) faults: Vec<(Nanos, Fault)>,
    /// From this time on there are no faults, and no client acquires the lock.
    pub(super) faults_end: Nanos,
    /// By this time every client must have finished.
    pub(super) end: Nanos,
}

#[derive(Debug)]
pub(super) struct ClientPlan {
    pub(super) ppm: i64,
    /// How long most of the client's messages take; a few take longer.
    pub(super) delay: Range<Nanos>,
    pub(super) blackouts: Vec<Blackout>,
}

/// A period in which no message, or no renewal, passes between a client and some of the nodes.
#[derive(Debug)]
pub(super) struct Blackout {
    pub(super) time: Range<Nanos>,
    /// A bit for each node that is affected.
    pub(super) nodes: u32,
    pub(super) only_renewals: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// The client's process is paused; its clock continues.
    Pause { client: usize, during: Nanos },
    /// The client's clock is set forward.
    ClientJump { client: usize, by: Nanos },
    /// The node is down and keeps its data. Messages that arrive are lost.
    Outage { node: usize, during: Nanos },
    /// The node loses its data, and stays down for a while.
    RestartEmpty { node: usize, during: Nanos },
    /// The node's clock is set forward or back.
    NodeJump { node: usize, by: Nanos },
}

impl Plan {
    /// Draws a plan. Half of the seeds have a ttl of 2 s or more, because the drift allowance exceeds the delay of the
    /// network only for such a ttl.
    pub(super) fn draw(rng: &mut Rng, flaw: Option<Flaw>) -> Self {
        let ttl = if rng.bool() { 2_000 } else { rng.u64(200..4_000) };
        let ttl = Duration::from_millis(ttl);
        let span = nanos(ttl);
        let faults_end = 6 * span;
        let apart = rng.bool();
        let count = [1, 2, 3, 3, 3, 4, 5, 5][rng.usize(..8)];
        let nodes: Vec<_> = (0..count).map(|_| rate(rng, apart, 1)).collect();
        let clients = (0..rng.usize(2..=3)).map(|_| ClientPlan::draw(rng, apart, count, span, faults_end));
        let clients: Vec<_> = clients.collect();
        // In half of the seeds, waiters try again after a short pause, so that they find every moment in which the lock
        // is free.
        let pauses = if rng.bool() { (ttl / 200, ttl / 100) } else { (ttl / 40, ttl / 13) };
        Self {
            ttl,
            options: RedlockOptions::new().with_retry_delay(pauses.0, pauses.1),
            is_fenced: rng.bool(),
            has_forced_releases: rng.u8(..4) == 0,
            request_timeout: ttl / rng.u32(2..=8),
            network: Network::draw(rng, span),
            faults: Fault::draw_all(rng, count, clients.len(), span, faults_end, flaw),
            nodes,
            clients,
            faults_end,
            end: faults_end + 6 * span,
        }
    }
}

impl ClientPlan {
    fn draw(rng: &mut Rng, apart: bool, nodes: usize, span: Nanos, faults_end: Nanos) -> Self {
        let blackouts = (0..rng.usize(..=3)).map(|_| {
            let start = rng.i64(0..faults_end);
            let time = start..start + rng.i64(span / 3..span * 2);
            let some = if rng.bool() { u32::MAX } else { rng.u32(1..1 << nodes) };
            Blackout { time, nodes: some, only_renewals: rng.bool() }
        });
        let blackouts = blackouts.collect();
        let delay = if rng.u8(..3) == 0 { span / 16 } else { 3 * MILLI };
        Self { ppm: rate(rng, apart, -1), delay: 50_000..delay, blackouts }
    }
}

impl Fault {
    fn draw_all(
        rng: &mut Rng,
        nodes: usize,
        clients: usize,
        span: Nanos,
        faults_end: Nanos,
        flaw: Option<Flaw>,
    ) -> Vec<(Nanos, Self)> {
        let mut faults = Vec::new();
        for client in 0..clients {
            for _ in 0..rng.usize(..=2) {
                let during = rng.i64(span / 50..span * 2);
                let pause = rng.u8(..3) > 0;
                faults.push(if pause {
                    Self::Pause { client, during }
                } else {
                    Self::ClientJump { client, by: during }
                });
            }
        }
        for node in 0..nodes {
            match rng.u8(..6) {
                0 => faults.push(Self::Outage { node, during: rng.i64(span / 50..span) }),
                // The node is back after all its entries have ended, for every clock rate and every ttl (S38).
                1 => faults.push(Self::RestartEmpty { node, during: span * 5 / 2 }),
                // With its clock set back, the node keeps its entry for longer.
                2 => faults.push(Self::NodeJump { node, by: -rng.i64(0..span) }),
                _ => {}
            }
            match flaw {
                Some(Flaw::NodesRestartEmpty) => faults.push(Self::RestartEmpty { node, during: 0 }),
                Some(Flaw::NodeClocksAhead) => faults.push(Self::NodeJump { node, by: rng.i64(0..span) }),
                _ => {}
            }
        }
        faults.into_iter().map(|fault| (rng.i64(0..faults_end), fault)).collect()
    }
}
