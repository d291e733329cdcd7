//! Which strategies stand together in the charts.

use crate::comparison::data::{Measurement, StrategyGroup, StrategyInfo};
use crate::report::findings::Findings;

/// The strategies and peers with the same floor. They use the same store, so only their figures can be compared
/// directly.
pub(super) struct Group<'a> {
    pub(super) floor: Option<&'a str>,
    pub(super) subjects: Vec<Subject<'a>>,
}

#[derive(Clone, Copy)]
pub(super) struct Subject<'a> {
    pub(super) name: &'a str,
    /// Its class in the style sheet: `ours`, `peer` or `naive`.
    pub(super) kind: &'static str,
}

/// The strategies and peers that were measured, by floor. The peers follow the strategies to choose from.
pub(super) fn groups<'a>(findings: &Findings<'a>, measured: &[&'a Measurement]) -> Vec<Group<'a>> {
    let run = findings.run;
    let (ours, naive): (Vec<_>, Vec<_>) = run.strategies.iter().partition(|strategy| strategy.is_serious());
    let strategies = |all: Vec<&'a StrategyInfo>, kind| {
        all.into_iter().map(move |one| (&one.name, one.group, if one.driver { "peer" } else { kind }))
    };
    // With --peers, a library may also be among the strategies.
    let peers = run.peers.iter().filter(|peer| run.strategies.iter().all(|one| one.name != peer.name));
    let peers = peers.map(|peer| (&peer.name, peer.group, "peer"));
    let mut groups: Vec<Group<'a>> = Vec::new();
    for (name, group, kind) in strategies(ours, "ours").chain(peers).chain(strategies(naive, "naive")) {
        let Some(entry) = measured.iter().find(|entry| entry.subject == *name) else { continue };
        // A lock without a server has no floor, so the only ratio that it may have is to that of another store.
        let has_server = !matches!(group, StrategyGroup::Local | StrategyGroup::Memory);
        let floor = entry.ratios.first().filter(|_| has_server).map(|ratio| &*ratio.to);
        let subject = Subject { name, kind };
        match groups.iter_mut().find(|group| group.floor == floor) {
            Some(group) => group.subjects.push(subject),
            None => groups.push(Group { floor, subjects: vec![subject] }),
        }
    }
    groups
}
