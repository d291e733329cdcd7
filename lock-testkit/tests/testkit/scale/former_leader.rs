//! A minimal model of etcd's leases. It shows why a renewal counts only if both of its answers are from the same term.
//!
//! A lease has no clock of its own. The current leader decides from its memory when the lease ends, and a new leader
//! restarts the ttl. A keep-alive is answered from that memory without asking a majority. So if a leader was paused
//! while another one was elected, it renews a lease that ends by the other leader's memory.
//!
//! A transaction does need a majority. A client ends its renewal with such a transaction, which reads the key. This
//! proves that the key exists. It proves nothing about the keep-alive before it, unless no other member can have been
//! the leader in between.
//!
//! `HASP_SEED=7 cargo test -p lock-testkit --test testkit former_leader -- --nocapture` prints the trace of one seed.

use fastrand::Rng;
use lock_testkit::simulation::{Hold, MILLI, Nanos, Report, Simulation, show};

const TTL: Nanos = 3_000 * MILLI;
/// All events of one step happen at the same time.
const STEP: Nanos = 50 * MILLI;
const STEPS: usize = 600;

#[derive(Clone, Copy, Debug)]
enum Flaw {
    /// A keep-alive counts as soon as a later read has found the key, in any term.
    AnyTerm,
}

const SIMULATION: Simulation<Flaw> = Simulation::new(world);

#[test]
fn a_renewal_within_one_term_never_makes_two_holders() {
    SIMULATION.assert_sound();
}

#[test]
fn a_renewal_that_spans_two_terms_makes_two_holders() {
    SIMULATION.assert_finds([Flaw::AnyTerm], 100);
}

#[test]
fn a_seed_gives_the_same_run_again() {
    SIMULATION.assert_replays(10);
}

/// One of the three members.
#[derive(Clone, Copy, Default)]
struct Member {
    /// The latest term that the member knows.
    term: u64,
    /// Whether the member considers itself the leader of that term.
    leads: bool,
    /// When the lease ends, by the member's memory. Only the leader's value matters.
    lease_ends: Nanos,
    paused_until: Nanos,
}

struct Cluster {
    members: [Member; 3],
    now: Nanos,
}

impl Cluster {
    fn new() -> Self {
        let mut members = [Member::default(); 3];
        members[0].leads = true;
        Self { members, now: 0 }
    }

    fn runs(&self, member: usize) -> bool {
        self.members[member].paused_until <= self.now
    }

    /// The member that a majority follows. Other members may still consider themselves the leader of an earlier term.
    fn leader(&self) -> usize {
        let leaders = (0..3).filter(|member| self.members[*member].leads);
        leaders
            .max_by_key(|leader| self.members[*leader].term)
            .expect("the old leader leads until the next one is elected")
    }

    /// Simulates the network and the machines for one step.
    fn step(&mut self, rng: &mut Rng, log: &mut impl FnMut(String)) {
        self.now += STEP;
        // Only one member is paused at a time, so the other two are a majority.
        if (0..3).all(|member| self.runs(member)) && rng.u8(..20) == 0 {
            let member = rng.usize(..3);
            self.members[member].paused_until = self.now + rng.i64(0..TTL);
            log(format!("member {member} is paused until {}", show(self.members[member].paused_until)));
        }
        let old = self.leader();
        if !self.runs(old) && rng.u8(..8) == 0 {
            let (new, voter) = ((old + 1) % 3, (old + 2) % 3);
            let term = self.members[old].term + 1;
            self.members[new] = Member { term, leads: true, lease_ends: self.now + TTL, ..self.members[new] };
            self.members[voter] = Member { term, leads: false, ..self.members[voter] };
            log(format!("member {new} leads in term {term}, and restarts the lease"));
        }
        let term = self.members[self.leader()].term;
        for member in 0..3 {
            if self.members[member].term < term && self.runs(member) && rng.u8(..3) == 0 {
                self.members[member] = Member { term, leads: false, ..self.members[member] };
                log(format!("member {member} learns of term {term}"));
            }
        }
    }

    /// The leader that the asked member follows restarts the ttl in its memory. The answer contains the term that the
    /// member knew before; `None` if there is no answer yet.
    fn keep_alive(&mut self, asked: usize) -> Option<u64> {
        let term = self.members[asked].term;
        let leader = (0..3).find(|member| self.members[*member].leads && self.members[*member].term == term)?;
        if !self.runs(asked) || !self.runs(leader) {
            return None;
        }
        self.members[leader].lease_ends = self.now + TTL;
        Some(term)
    }

    /// A transaction needs a majority. So only the real leader can answer it, and only through a member that follows
    /// it.
    fn transaction(&self, asked: usize) -> Option<u64> {
        let leader = self.leader();
        let term = self.members[leader].term;
        (self.runs(asked) && self.runs(leader) && self.members[asked].term == term).then_some(term)
    }

    /// Whether the leader revokes the lease now, which is a transaction.
    fn ends_lease(&self) -> bool {
        self.runs(self.leader()) && self.members[self.leader()].lease_ends <= self.now
    }
}

/// The progress of a renewal. Each request waits for its answer.
#[derive(Clone, Copy)]
enum Renewal {
    None,
    KeepAlive { sent_at: Nanos },
    Read { sent_at: Nanos, term: u64 },
}

/// Clients hold the lock one after the other. Each client renews it through one member until the client is
/// disconnected. The next client waits until the cluster has ended the lease.
fn world(seed: u64, flaw: Option<Flaw>, traced: bool) -> Report {
    let mut rng = Rng::with_seed(seed);
    let (mut cluster, mut report, mut holds) = (Cluster::new(), Report::default(), Vec::new());
    let (mut asked, mut cut_at, mut renewal) = (0, TTL, Renewal::None);
    let mut hold = Hold { from: 0, until: TTL, holder: 0 };
    cluster.members[0].lease_ends = TTL;
    for _ in 0..STEPS {
        let now = cluster.now + STEP;
        let mut log = |what: String| {
            if traced {
                report.trace.push(format!("{} {what}", show(now)));
            }
        };
        cluster.step(&mut rng, &mut log);
        if cluster.ends_lease() {
            holds.push(hold);
            hold = Hold { from: now, until: now + TTL, holder: hold.holder + 1 };
            let leader = cluster.leader();
            cluster.members[leader].lease_ends = hold.until;
            (asked, cut_at, renewal) = (rng.usize(..3), now + rng.i64(0..3 * TTL), Renewal::None);
            log(format!("client {} holds the lock, and uses member {asked}", hold.holder));
        }
        if now >= cut_at || now >= hold.until {
            continue;
        }
        renewal = match renewal {
            Renewal::None if now >= hold.until - TTL * 2 / 3 => Renewal::KeepAlive { sent_at: now },
            Renewal::KeepAlive { sent_at } => match cluster.keep_alive(asked) {
                Some(term) => Renewal::Read { sent_at, term },
                None => renewal,
            },
            Renewal::Read { sent_at, term } => match cluster.transaction(asked) {
                Some(same) if same == term || matches!(flaw, Some(Flaw::AnyTerm)) => {
                    hold.until = sent_at + TTL;
                    log(format!("client {} may act until {}", hold.holder, show(hold.until)));
                    Renewal::None
                }
                Some(_another) => Renewal::None,
                None => renewal,
            },
            Renewal::None => renewal,
        };
    }
    report.judge("client", holds);
    report
}
