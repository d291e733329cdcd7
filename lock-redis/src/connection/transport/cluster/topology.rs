//! What a client knows about the nodes of a cluster, and how it reads the slots again.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use lock_core::Moment;
use lock_core::backend::timeout;
use redis::Value;

use super::slots::{Slots, master_in, masters_in, replicas_in, slots};
use super::{Cluster, Node};
use crate::error::{Cause, Failure};
use crate::wire::address::Address;
use crate::wire::request::{Request, typed};
use crate::wire::slot::slot;

/// The shortest interval at which requests read the slots again.
const SLOTS_LIFETIME: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Topology {
    pub(super) masters: Vec<Slots>,
    /// The replicas in the latest answer, with the addresses that the cluster announces.
    pub(super) replicas: HashSet<Address>,
    pub(super) nodes: HashMap<Address, Arc<Node>>,
    /// Nodes that may no longer be masters. A request for one of them reads the slots again first.
    pub(super) suspected: HashSet<Address>,
    /// Masters that have been replaced. Such a node still acts as a master if it is cut off from its peers.
    pub(super) former: HashSet<Address>,
    /// The master that has last answered a question about the slots. It gets the requests that any master can answer.
    pub(super) answering: Option<Address>,
    read_at: Option<Moment>,
}

impl Topology {
    /// Whether the request timeout of `node` has grown.
    pub(super) fn is_slow(&self, node: &Address) -> bool {
        self.nodes.get(node).is_some_and(|node| node.requests.limit().grown().is_some())
    }

    pub(super) fn has_master(&self, node: &Address) -> bool {
        self.masters.iter().any(|slots| slots.master == *node)
    }
}

impl Cluster {
    /// The master of a slot, or any master if no slot is given. Reads the slots first if the master is unknown or
    /// suspected.
    pub(super) async fn master_of(&self, slot: Option<u16>) -> Result<Address, Failure> {
        if let Some(master) = self.known_master(slot) {
            return Ok(master);
        }
        // Half of the request timeout, so that time is left for the request itself.
        let limit = self.options.request_limit / 2;
        let late_at = Moment::now().saturating_add(limit / 4);
        let Ok(_turn) = timeout(limit, self.reading_slots.take(limit / 2)).await else {
            return Err(self.no_slots_within(limit));
        };
        // Another request may have read the slots meanwhile.
        if self.known_master(slot).is_none() && !self.has_fresh_slots() {
            tokio::select! {
                read = self.read_slots(if Moment::now() < late_at { limit } else { limit / 2 }) => read?,
                () = self.confirmed.notified() => {}
            }
        }
        self.known_master(slot)
            .ok_or_else(|| Cause::Master(format!("according to {}, no node has this slot", self.names())).into())
    }

    /// Whether the slots have just been read. If so, this clears the suspected masters, so that they are tried again.
    /// Otherwise each of many requests for a master that is down would ask all nodes for the slots.
    fn has_fresh_slots(&self) -> bool {
        let mut topology = self.topology();
        let is_new = topology.read_at.is_some_and(|at| Moment::now() < at.saturating_add(SLOTS_LIFETIME));
        if is_new {
            topology.suspected.clear();
        }
        is_new
    }

    pub(super) fn known_masters(&self) -> HashSet<Address> {
        masters_in(&self.topology().masters)
    }

    pub(super) fn known_master(&self, slot: Option<u16>) -> Option<Address> {
        let topology = self.topology();
        let master = match slot {
            Some(slot) => master_in(&topology.masters, slot),
            None => {
                let mut masters = topology.answering.iter().chain(topology.masters.iter().map(|slots| &slots.master));
                masters.find(|master| !topology.suspected.contains(*master))
            }
        };
        master.filter(|master| !topology.suspected.contains(*master)).cloned()
    }

    /// Asks all nodes for the slots at once, so that a silent node delays nothing. Uses the first answer from a node
    /// that is neither suspected nor outdated.
    pub(super) fn read_slots(&self, limit: Duration) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(self.ask_all(limit))
    }

    async fn ask_all(&self, limit: Duration) -> Result<(), Failure> {
        let (mut known, suspected) = {
            let topology = self.topology();
            let masters = topology.masters.iter().map(|slots| &slots.master);
            (topology.nodes.keys().chain(masters).cloned().collect::<HashSet<_>>(), topology.suspected.clone())
        };
        known.extend(self.seeds.iter().cloned());
        let mut asked: FuturesUnordered<_> =
            known.iter().map(|address| async move { (address, self.ask_for_slots(address, limit).await) }).collect();
        let mut from_suspect = None;
        let mut failed = Vec::new();
        while let Some((address, answer)) = asked.next().await {
            match answer {
                // A node that has just been started or reset.
                Ok(masters) if masters.is_empty() => {}
                Ok(masters) if suspected.contains(address) => from_suspect = Some(masters),
                Ok(masters) if self.may_be_outdated(address, &masters) => from_suspect = from_suspect.or(Some(masters)),
                Ok(masters) => {
                    self.set_slots(&masters);
                    return Ok(());
                }
                Err(failure) => failed.push(failure.before_sending().at(&address.to_string().into())),
            }
        }
        self.set_slots(&from_suspect.ok_or_else(|| self.no_slots(failed))?);
        Ok(())
    }

    /// The failure if no node has reported slots, where `failed` are the failures of those that did not answer.
    pub(super) fn no_slots(&self, failed: Vec<Failure>) -> Failure {
        Failure::combined(failed).unwrap_or_else(|| Cause::Master(format!("{} report no slots", self.names())).into())
    }

    pub(super) fn no_slots_within(&self, limit: Duration) -> Failure {
        Cause::Master(format!("none of {} reported the slots within {limit:?}", self.names())).into()
    }

    /// Whether `node` may have missed a failover: it is not a known master, and its answer names a former master.
    pub(super) fn may_be_outdated(&self, node: &Address, answer: &[Slots]) -> bool {
        let topology = self.topology();
        answer.iter().any(|slots| topology.former.contains(&slots.master)) && !topology.has_master(node)
    }

    /// Asks a node about the cluster. It uses the connection for requests, because the node may accept no new one.
    pub(super) async fn ask_node(
        &self,
        address: &Address,
        question: Request<'_>,
        limit: Duration,
    ) -> Result<Value, Failure> {
        let node = self.node(address)?;
        let asked_at = Moment::now();
        let answer = node.requests.send(question, limit).await?;
        node.requests.limit().note_delay(Moment::now().saturating_duration_since(asked_at));
        Ok(answer)
    }

    pub(super) async fn ask_for_slots(&self, address: &Address, limit: Duration) -> Result<Vec<Slots>, Failure> {
        let answer: Vec<Value> =
            typed(self.ask_node(address, Request::One(redis::cmd("CLUSTER").arg("SLOTS")), limit).await)?;
        if !answer.is_empty() {
            self.topology().replicas = replicas_in(&answer, address);
        }
        let slots = answer.iter().filter_map(|range| slots(range, address));
        let slots = Vec::from_iter(slots.map(|slots| Slots { master: self.options.reachable(slots.master), ..slots }));
        if slots.iter().any(|slots| slots.master == *address) {
            self.note_answering(address);
        }
        Ok(slots)
    }

    pub(super) fn note_answering(&self, master: &Address) {
        let mut topology = self.topology();
        if !topology.former.contains(master) {
            topology.answering = Some(master.clone());
        }
    }

    /// The nodes that are asked for the slots, as errors name them.
    pub(crate) fn names(&self) -> String {
        let mut names: Vec<_> = self.seeds.iter().chain(self.topology().nodes.keys()).map(Address::to_string).collect();
        names.sort();
        names.dedup();
        names.join(", ")
    }

    pub(super) fn set_slots(&self, masters: &[Slots]) {
        tracing::debug!(?masters, "the slots of the Redis Cluster");
        let (before, gone): (_, Vec<_>) = {
            let topology = &mut *self.topology();
            topology.suspected.clear();
            topology.read_at = Some(Moment::now());
            let before = std::mem::replace(&mut topology.masters, masters.to_vec());
            // A former master would keep our subscriptions for as long as its connections are open.
            let kept: HashSet<_> = masters.iter().map(|slots| &slots.master).collect();
            topology.answering.take_if(|master| !kept.contains(&*master));
            topology.former.retain(|master| !kept.contains(master));
            // A slot that moves between masters which both stay has migrated, so no write is lost.
            for slots in before.iter().filter(|slots| !kept.contains(&slots.master)) {
                self.failovers.note(slots.first..=slots.last);
                if topology.former.insert(slots.master.clone()) {
                    tracing::info!(old = %slots.master, "a master of the Redis Cluster has been replaced");
                }
            }
            // Slots may have migrated to a master unnoticed, and a new master may be the successor of that one.
            let earlier = masters_in(&before);
            for slots in masters.iter().filter(|slots| !earlier.is_empty() && !earlier.contains(&slots.master)) {
                self.failovers.note(slots.first..=slots.last);
            }
            if before != masters {
                topology.nodes.iter().for_each(|(address, node)| node.choose_marker(address, masters));
            }
            (before, topology.nodes.extract_if(|address, _| !kept.contains(address)).collect())
        };
        // Dropped outside the lock, because closing these connections wakes their waiters.
        drop(gone);
        if before != masters {
            self.watch.probes.choose(masters);
            // A channel whose slot has moved must be subscribed at its new master, even if the old one still answers.
            self.subscriptions.ended(|channel| {
                let slot = slot(channel);
                master_in(&before, slot) != master_in(masters, slot)
            });
        }
    }

    pub(super) fn suspect(&self, address: &Address) {
        self.topology().suspected.insert(address.clone());
    }
}
