//! The random choices of a run, which are made before it starts.

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use lock_testkit::simulation::{MILLI, Nanos, Network, nanos, rate};

use crate::strategy::queue::options::FairOptions;

/// Everything that a seed determines.
#[derive(Debug)]
pub(super) struct Plan {
    /// Whether there are no faults.
    is_calm: bool,
    pub(super) ttl: Duration,
    pub(super) options: FairOptions,
    /// How long a request waits for its reply.
    pub(super) request_limit: Duration,
    pub(super) poll_interval: Duration,
    /// How many waiters one script looks at.
    pub(super) waiters_per_script: usize,
    pub(super) network: Network,
    /// How much faster than simulated time the server's clock runs, in millionths.
    pub(super) server_ppm: i64,
    pub(super) clients: Vec<ClientPlan>,
    /// The faults and their times, not sorted.
    pub(super) faults: Vec<(Nanos, Fault)>,
    /// From this time on there are no faults, and no client joins the queue.
    pub(super) faults_end: Nanos,
    /// By this time every client must have been served.
    pub(super) end: Nanos,
}

/// Which waiters a grant must not overtake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// All who have joined the queue, because there are no faults.
    OfAll,
    /// Those whom the server has in the queue and can reach.
    OfReachable,
    /// None. After the server's clock was set back, a new ticket may be lower than one that the server has lost.
    Unknown,
}

#[derive(Debug)]
pub(super) struct ClientPlan {
    pub(super) ppm: i64,
    /// Whether messages reach the client. Otherwise it polls.
    pub(super) listens: bool,
    /// Whether messages reach the client on a connection of its own, as in a cluster. Then a hand-over of a server that
    /// has ended may arrive after an answer of the next one.
    pub(super) has_two_connections: bool,
    /// The longest time for which the client holds the lock.
    pub(super) longest_hold: Duration,
    /// How long most messages from and to the client take; a few take longer.
    pub(super) delay: Range<Nanos>,
    pub(super) blackouts: Vec<Blackout>,
}

/// A period in which nothing, or no hand-over, passes between a client and the server.
#[derive(Debug)]
pub(super) struct Blackout {
    pub(super) time: Range<Nanos>,
    pub(super) only_hand_overs: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// The client's process is stopped; its clock continues.
    Stop { client: usize, during: Nanos },
    /// The client's clock is set forward.
    ClientJump { client: usize, by: Nanos },
    /// The client's process ends without a release, and starts again.
    Crash { client: usize },
    /// The client's connection ends. The server notices it later than the client.
    Disconnect { client: usize, noticed_after: Nanos },
    /// The server does not answer, and keeps its data and connections.
    Outage { during: Nanos },
    /// The server loses its data and its connections.
    RestartEmpty { during: Nanos },
    /// The server's clock is set back, so that it keeps everything for longer.
    ServerJump { by: Nanos },
}

impl Plan {
    /// Draws a plan. A quarter of the seeds have no faults. Half of the seeds have a ttl of 2 s, because the drift
    /// allowance exceeds the delay of the network only for such a ttl.
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let ttl = Duration::from_millis(if rng.bool() { 2_000 } else { rng.u64(200..4_000) });
        let heartbeat = ttl.mul_f64(if rng.bool() { 2.0 } else { 0.1 + 2.9 * rng.f64() });
        let options = FairOptions::new().with_heartbeat(heartbeat.max(Duration::from_millis(200)));
        let span = nanos(ttl.max(options.heartbeat));
        let faults_end = 4 * span;
        let (apart, is_calm) = (rng.bool(), rng.u8(..4) == 0);
        let clients: Vec<_> = (0..rng.usize(2..=5)).map(|_| ClientPlan::draw(rng, apart, ttl, faults_end)).collect();
        let mut plan = Self {
            is_calm,
            ttl,
            request_limit: ttl / rng.u32(2..=8),
            poll_interval: options.pickup_ttl() / rng.u32(3..=5),
            waiters_per_script: if rng.bool() { 32 } else { rng.usize(1..=3) },
            network: Network::draw(rng, span),
            server_ppm: rate(rng, apart, 1),
            faults: Fault::draw_all(rng, clients.len(), span, faults_end),
            options,
            clients,
            faults_end,
            end: faults_end + 12 * span,
        };
        if is_calm {
            plan.faults.clear();
            plan.clients.iter_mut().for_each(|client| client.blackouts.clear());
            plan.network = Network { delayed: 0.0, lost: 0.0, doubled: 0.0, refused: 0.0, ..plan.network };
        }
        plan
    }

    /// The order in which the server must serve the waiters.
    pub(super) fn order(&self) -> Order {
        if self.is_calm {
            Order::OfAll
        } else if self.faults.iter().any(|(_, fault)| matches!(fault, Fault::ServerJump { .. })) {
            Order::Unknown
        } else {
            Order::OfReachable
        }
    }
}

impl ClientPlan {
    fn draw(rng: &mut Rng, apart: bool, ttl: Duration, faults_end: Nanos) -> Self {
        let span = nanos(ttl);
        let blackouts = (0..rng.usize(..=2)).map(|_| {
            let start = rng.i64(0..faults_end);
            Blackout { time: start..start + rng.i64(span / 10..span), only_hand_overs: rng.bool() }
        });
        let blackouts = blackouts.collect();
        let delay = if rng.u8(..3) == 0 { span / 16 } else { 3 * MILLI };
        let longest_hold = if rng.bool() { ttl / 10 } else { ttl * 2 };
        Self {
            ppm: rate(rng, apart, -1),
            listens: rng.u8(..5) > 0,
            has_two_connections: rng.bool(),
            longest_hold,
            delay: 50_000..delay,
            blackouts,
        }
    }
}

impl Fault {
    fn draw_all(rng: &mut Rng, clients: usize, span: Nanos, faults_end: Nanos) -> Vec<(Nanos, Self)> {
        let mut faults = Vec::new();
        for client in 0..clients {
            for _ in 0..rng.usize(..=2) {
                let during = rng.i64(span / 50..span * 2);
                faults.push(match rng.u8(..5) {
                    0 | 1 => Self::Stop { client, during },
                    2 => Self::ClientJump { client, by: during },
                    3 => Self::Crash { client },
                    _ => Self::Disconnect { client, noticed_after: if rng.bool() { 0 } else { during } },
                });
            }
        }
        match rng.u8(..8) {
            0 => faults.push(Self::Outage { during: rng.i64(span / 50..span) }),
            1 | 2 => faults.push(Self::RestartEmpty { during: rng.i64(span / 50..span) }),
            3 => faults.push(Self::ServerJump { by: -rng.i64(0..span) }),
            _ => {}
        }
        faults.into_iter().map(|fault| (rng.i64(0..faults_end), fault)).collect()
    }
}
