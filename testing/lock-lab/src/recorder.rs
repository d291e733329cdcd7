//! Builds the [`Recording`] of a play from its history, its messages, the lab's actions and the store's answers.

mod belief;
mod harm;
mod hold;
mod message;
mod repeated;
mod reply;
mod span;
mod step;
mod words;

use lock_testkit::history::{Event as HistoryEvent, Op, Violation};

use self::hold::Hold;
use self::span::Period;
use self::step::{Step, Who};
use crate::driver::Driver;
use crate::figure::Figure;
use crate::recording::{Event, EventKind, Lane, LaneKind, Recording, Span};
use crate::strategy::kind::Store;
use crate::transcript::{Affected, Log};

/// A play that is over.
pub(crate) struct Play<'a> {
    pub(crate) store: Store,
    pub(crate) driver: Option<&'a Driver>,
    /// The name of its lock. The names of its other locks and of its resources contain it.
    pub(crate) key: &'a str,
    pub(crate) events: &'a [HistoryEvent],
    /// The anomalies that show that the lock broke.
    pub(crate) harm: Vec<&'a Violation>,
    pub(crate) figures: &'a [Figure],
    pub(crate) log: &'a Log,
}

impl Play<'_> {
    pub(crate) fn recording(&self) -> Recording {
        let holds = hold::all(self.events, self.key);
        let mut steps = self.steps(&holds);
        steps.retain(|step| step.t_ns >= self.log.begun_ns);
        let Some(start) = steps.iter().map(|step| step.t_ns).min() else { return Recording::default() };
        let end = steps.iter().map(|step| step.t_ns).max().unwrap_or(start);
        let mut beliefs = belief::all(self.store, self.log);
        beliefs.retain(|belief| belief.t_ns >= start);
        steps.extend(hold::expiries(&holds));
        steps.extend(belief::steps(&beliefs));
        steps.retain(|step| (start..=end).contains(&step.t_ns));
        steps.extend(self.figures.iter().filter(|figure| figure.is_too_much()).map(|figure| {
            let Figure { of, value, at_most } = figure;
            let text = format!("{of}: {value}, but at most {} are allowed", at_most.unwrap_or_default());
            Step::new(end, Who::All, EventKind::Harm, text)
        }));
        steps.sort_by_key(|step| step.t_ns);

        let mut periods = span::states(&steps);
        periods.extend(span::leases(&holds, self.key, &periods));
        periods.extend(span::overlaps(&holds, &self.harm));
        periods.extend(span::waits(self.events, self.key));
        periods.extend(belief::periods(&beliefs));
        periods.retain(|period| period.from_ns <= end && period.to_ns >= start);

        let lanes = lanes(&steps);
        let ms = |t_ns: u64| ((t_ns.clamp(start, end) - start) as f64 / 1e5).round() / 10.0;
        let spans = periods.into_iter().filter_map(|Period { who, port, from_ns, to_ns, kind, text }| {
            let lane = lane(&lanes, &who)?;
            Some(Span { lane, from_ms: ms(from_ns), to_ms: ms(to_ns), kind, text, server: self.server(port) })
        });
        let mut spans: Vec<Span> = spans.collect();
        spans.sort_by(|one, other| one.from_ms.total_cmp(&other.from_ms).then(one.lane.cmp(&other.lane)));
        let events = repeated::merge(steps).into_iter().map(|step| Event {
            at_ms: ms(step.t_ns),
            lane: lane(&lanes, &step.who),
            affects: if step.is_access { lane(&lanes, &Who::Resource) } else { None },
            kind: step.kind,
            text: step.text,
            server: self.server(step.port),
            times: step.times,
        });
        let events = events.collect();
        Recording { lanes, spans, events }
    }

    /// What the clients did, their messages, and what the lab did.
    fn steps(&self, holds: &[Hold]) -> Vec<Step> {
        let is_about_play =
            |event: &&HistoryEvent| matches!(event.op, Op::Read | Op::Write) || event.key.contains(self.key);
        let history = self.events.iter().filter(is_about_play);
        let mut steps: Vec<_> = history.filter_map(|event| words::step(self, event, holds)).collect();
        for (event, explanation) in self.harm.iter().filter_map(|violation| harm::explain(violation)) {
            let is_same = |step: &&mut Step| step.t_ns == event.t_ns && step.who == words::who(event);
            if let Some(step) = steps.iter_mut().find(is_same).filter(|step| step.kind != EventKind::Harm) {
                step.kind = EventKind::Harm;
                step.text.push_str(&explanation);
            }
        }
        // Before that, clients only test their connections, and a new client waits until the store reports the lock as
        // free.
        let first = |who: Option<Who>| {
            let steps = steps.iter().filter(|step| who.as_ref().is_none_or(|who| step.who == *who));
            steps.map(|step| step.t_ns).min()
        };
        let (first, first_of_new_client) = (first(None), first(Some(Who::new_client())));
        let messages = self.log.messages.iter().filter_map(|message| message::step(self, message));
        steps.extend(messages.filter(|step| {
            let first = if step.who == Who::new_client() { first_of_new_client } else { first };
            !step.is_message() || Some(step.t_ns) >= first
        }));
        steps.extend(self.log.actions.iter().map(|action| {
            let (who, port) = match &action.affects {
                Affected::Everything => (Who::All, None),
                Affected::Client(client) => (Who::client(client), None),
                Affected::Store => (Who::Store, None),
                Affected::Server(port) => (Who::Store, Some(*port)),
            };
            Step { port, ..Step::new(action.t_ns, who, EventKind::Fault, action.what.clone()) }
        }));
        steps
    }

    /// The number of the server at this port, if the store has several.
    fn server(&self, port: Option<u16>) -> Option<usize> {
        let servers = &self.log.servers;
        let at = servers.iter().position(|server| Some(*server) == port)?;
        (servers.len() > 1).then_some(at + 1)
    }
}

/// The clients by name, the store, and the resource.
fn lanes(steps: &[Step]) -> Vec<Lane> {
    let mut lanes: Vec<Lane> = Vec::new();
    for step in steps {
        if let Who::Client(name) = &step.who
            && lane(&lanes, &step.who).is_none()
        {
            lanes.push(Lane { name: name.clone(), kind: LaneKind::Client });
        }
    }
    // Capitals come first, so "new client" is the last one.
    lanes.sort_by(|one, other| one.name.cmp(&other.name));
    if steps.iter().any(|step| step.who == Who::Store) {
        lanes.push(Lane { name: "store".into(), kind: LaneKind::Store });
    }
    if steps.iter().any(|step| step.is_access) {
        lanes.push(Lane { name: "resource".into(), kind: LaneKind::Resource });
    }
    lanes
}

fn lane(lanes: &[Lane], who: &Who) -> Option<usize> {
    lanes.iter().position(|lane| match who {
        Who::All => false,
        Who::Client(name) => lane.kind == LaneKind::Client && lane.name == *name,
        Who::Store => lane.kind == LaneKind::Store,
        Who::Resource => lane.kind == LaneKind::Resource,
    })
}
