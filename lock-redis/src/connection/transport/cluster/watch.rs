//! Detects a failover that requests do not reveal: the old master may be cut off from its peers and still answer, or
//! this client may send it no requests.
//!
//! The masters are [probed](super::probes) in turn, and asked for the slots if they name another master.
//! `CLUSTER SLOTS` does not show which of two answers is newer. So a new set of masters needs a majority of the votes
//! of all old and new masters.
//!
//! A client without leases, waiters or requests probes seldom, and its next request [catches up](super::catch_up).

use std::collections::HashSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use lock_core::Moment;
use lock_core::backend::timeout;
use tokio::time::{Instant, sleep_until};

use super::Cluster;
use super::probes::Probes;
use super::slots::{Slots, masters_in};
use super::topology::Topology;
use crate::wire::address::Address;

/// Two masters are asked within a second, because one of them may be the old one.
const INTERVAL: Duration = Duration::from_millis(400);

/// The interval of an idle client. Its checks find dropped connections, slow nodes and new masters early.
const IDLE_INTERVAL: Duration = Duration::from_secs(3);

/// How long the checks stay frequent after a request. If they pause for this long, the next request must catch up.
pub(super) const PAUSE: Duration = Duration::from_secs(1);

/// How often a busy client reads all slots. A probe does not show a master that was added to the cluster.
const ALL_SLOTS_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Watch {
    times: Mutex<Times>,
    pub(super) probes: Probes,
}

struct Times {
    /// Until when a failover matters to this client, even without waiters.
    needed_until: Moment,
    /// Until when requests may rely on the known masters.
    current_until: Moment,
    /// An unknown node that a redirect has named, and until when the checks look for its slots.
    new_master: Option<(Address, Moment)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Question {
    Probe,
    AllSlots,
}

impl Watch {
    pub(super) fn new() -> Self {
        let times = Mutex::new(Times { needed_until: Moment::now(), current_until: Moment::now(), new_master: None });
        Self { times, probes: Probes::default() }
    }

    pub(super) fn note_current(&self) {
        self.times().current_until = Moment::now().saturating_add(PAUSE);
    }

    pub(super) fn is_current(&self) -> bool {
        Moment::now() < self.times().current_until
    }

    fn times(&self) -> MutexGuard<'_, Times> {
        self.times.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes `cluster` follow its failovers. It never returns.
pub(crate) async fn run(cluster: &Cluster) {
    let mut round = Vec::new();
    let mut due = Instant::now() + INTERVAL;
    let mut all_slots_due = Instant::now() + ALL_SLOTS_INTERVAL;
    let mut idle_check_due = Instant::now() + IDLE_INTERVAL;
    // The checks run concurrently, so a silent master delays no other. Each master has at most one check.
    let mut checks = FuturesUnordered::new();
    let mut asked = HashSet::new();
    let start = fastrand::usize(..);
    loop {
        tokio::select! {
            Some(master) = checks.next() => {
                asked.remove(&master);
            }
            () = sleep_until(due) => {
                due = Instant::now() + INTERVAL;
                let is_idle = !cluster.needs_watch();
                if is_idle && Instant::now() < idle_check_due {
                    continue;
                }
                idle_check_due = Instant::now() + IDLE_INTERVAL;
                // One check does not make up for a pause.
                if !is_idle && cluster.watch.is_current() {
                    cluster.watch.note_current();
                }
                if round.is_empty() {
                    round.extend(cluster.known_masters().difference(&asked).cloned());
                    round.sort_by_cached_key(Address::to_string);
                    let first = start % round.len().max(1);
                    round.rotate_left(first);
                }
                let Some(master) = round.pop() else { continue };
                let wants_all_slots = all_slots_due <= Instant::now() || cluster.expects_new_master();
                let question = if is_idle || !wants_all_slots {
                    Question::Probe
                } else {
                    all_slots_due = Instant::now() + ALL_SLOTS_INTERVAL;
                    Question::AllSlots
                };
                asked.insert(master.clone());
                checks.push(async move {
                    cluster.check(&master, question).await;
                    master
                });
            }
        }
    }
}

impl Cluster {
    /// Lets probes use the keys that begin with `prefix`.
    pub(crate) fn watch_keys(&self, prefix: &str) {
        self.watch.probes.add(prefix, &self.topology().masters);
    }

    /// Follows the failovers at least until `end`.
    pub(crate) fn watch_until(&self, end: Moment) {
        let mut times = self.watch.times();
        times.needed_until = times.needed_until.max(end);
    }

    fn needs_watch(&self) -> bool {
        let needed_until = self.watch.times().needed_until;
        Moment::now() < needed_until || self.subscriptions.has_waiters()
    }

    /// Notes that a request was redirected to `node`. If that is a new master, the next checks look for its slots.
    pub(super) fn note_redirect(&self, node: &Address) {
        if !self.topology().has_master(node) {
            self.watch.times().new_master = Some((node.clone(), Moment::now().saturating_add(ALL_SLOTS_INTERVAL)));
        }
    }

    fn expects_new_master(&self) -> bool {
        let expected = self.watch.times().new_master.clone();
        expected.is_some_and(|(node, until)| Moment::now() < until && !self.topology().has_master(&node))
    }

    /// Asks one master. If it names another set of masters, they all vote.
    async fn check(&self, master: &Address, question: Question) {
        let ours = self.known_masters();
        let limit = self.options.login_timeout();
        if !ours.contains(master) {
            return;
        }
        if question == Question::Probe && !self.may_confirm(master) {
            let Ok(is_confirmed) = self.watch.probes.are_confirmed_by(self, master, limit).await else { return };
            if is_confirmed {
                self.note_answering(master);
                return self.close_former();
            }
        }
        let Ok(slots) = self.ask_for_slots(master, limit).await else { return };
        let theirs = masters_in(&slots);
        if theirs == ours {
            // The slot of a probe's key may have migrated.
            self.watch.probes.choose(&slots);
            self.close_former();
            self.confirm(master, &slots);
        } else if !theirs.is_empty() {
            self.vote(&ours, &theirs, limit).await;
        }
    }

    /// Switches to the masters `theirs` if a majority names them. A node that fails has no vote.
    async fn vote(&self, ours: &HashSet<Address>, theirs: &HashSet<Address>, limit: Duration) {
        let mut answers: FuturesUnordered<_> = ours.union(theirs).map(|node| self.ask_for_slots(node, limit)).collect();
        let mut missing = answers.len() / 2 + 1;
        // Votes arrive at about the same time, so the wait is shorter after the first agreeing one. Without a majority,
        // the next check asks again.
        let mut vote_timeout = limit;
        while let Ok(Some(answer)) = timeout(vote_timeout, answers.next()).await {
            let Some(slots) = answer.ok().filter(|slots| masters_in(slots) == *theirs) else { continue };
            (missing, vote_timeout) = (missing - 1, self.options.request_limit);
            if missing == 0 {
                // A request may have read newer slots meanwhile.
                if self.known_masters() == *ours {
                    self.set_slots(&slots);
                }
                return;
            }
        }
    }

    /// Whether `master` is slow and not suspected, while other masters are.
    fn may_confirm(&self, master: &Address) -> bool {
        let topology = self.topology();
        topology.is_slow(master) && !topology.suspected.is_empty() && !topology.suspected.contains(master)
    }

    /// Clears the suspected masters if a slow master reports the known slots. Requests then need not wait for another
    /// slow reply to `CLUSTER SLOTS`.
    fn confirm(&self, by: &Address, slots: &[Slots]) {
        if self.may_confirm(by) && self.topology().masters == slots {
            self.topology().suspected.clear();
            self.confirmed.notify_waiters();
        }
    }

    /// An outdated node may have made this client connect to a former master again.
    fn close_former(&self) {
        let _dropped_outside_the_lock: Vec<_> = {
            let Topology { nodes, former, .. } = &mut *self.topology();
            nodes.extract_if(|address, _| former.contains(address)).collect()
        };
    }
}
