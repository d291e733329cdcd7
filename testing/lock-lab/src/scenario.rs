//! Scenarios. Each injects one fault into real servers, processes or clocks, and defines the expected effect on each
//! strategy. There is a file for each family of scenarios, and a constant for each scenario. [`catalogue`] lists them.
//!
//! A scenario does not apply to a strategy that lacks one of its needs. For the others, the expected effects are a
//! table that is written by hand, with a row for each group. The first group that contains a strategy counts. A run
//! compares the table with the observed effects. A test compares it with the strategies'
//! [`Guarantees`](lock_core::backend::Guarantees). It is also an error if a strategy survives a fault that must break
//! it.

mod acquire;
pub(crate) mod case;
pub mod catalogue;
mod clocks;
mod controls;
mod need;
mod network;
mod pause;
mod reentry;
mod release;
mod renew;
mod requests;
mod session;
mod state;
mod steps;
mod turn;
mod waiting;
mod with_driver;

use std::fmt;
use std::time::Duration;

use futures_util::future::BoxFuture;
use lock_testkit::history::{Anomaly, History, Violation};
use lock_testkit::repetition;

use self::case::Case;
use self::need::Need;
use self::with_driver::Variant;
use crate::driver::BadDriver;
use crate::driver::sent::Sent;
use crate::failure::{Failure, NotPlayable, is_missing_program};
use crate::figure::Figure;
use crate::lab::Lab;
use crate::recorder::Play;
use crate::recording::Recording;
use crate::strategy::Strategy;
use crate::strategy::kind::{Group, Kind};
use crate::transcript::Transcript;

/// A fault, and its expected effect on each strategy.
pub struct Scenario {
    /// The number in the catalogue of `benches/faults.md`. `+f` means that the resource checks fencing tokens.
    pub id: &'static str,
    /// The fault in two to five words. It completes the sentence "what breaks it: ...".
    pub name: &'static str,
    /// The fault, in half a line.
    pub title: &'static str,
    /// What happens, step by step.
    pub steps: &'static [&'static str],
    /// The anomalies that show that the lock broke. One of them is enough.
    pub(crate) breaks_by: &'static [Anomaly],
    /// The anomalies that the scenario can cause with every strategy. They do not count.
    tolerated: &'static [Anomaly],
    /// What a strategy must have for the scenario to apply. The first need that it lacks gives the reason.
    needs: &'static [Need],
    /// The expected effect on each group of the others. The first group that contains the strategy counts.
    expected: &'static [(Group, Expected)],
    play: PlayFn,
}

type PlayFn = for<'a> fn(&'a Case<'a>) -> BoxFuture<'a, Result<(), Failure>>;

impl fmt::Debug for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scenario").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The expected effect of a scenario on a strategy, and the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "these are all possible expectations")]
pub enum Expected {
    /// The lock breaks: the run shows one of the scenario's anomalies, and data can be damaged.
    Breaks(&'static str),
    /// Only time is lost: the run shows a stuck lock, a late waiter, or a figure above its limit.
    Stuck(&'static str),
    /// The lock holds: the run shows no anomaly that counts, and no figure above its limit. Two holders within their
    /// leases always count.
    Holds(&'static str),
    /// Two clients may hold the lock within their leases, but the run shows no damage to the data.
    Overlaps(&'static str),
    /// The scenario does not apply to the strategy.
    CannotApply(&'static str),
    /// Nothing is expected of a driver.
    Nothing,
}

impl Expected {
    /// The effect in a word.
    #[must_use]
    pub const fn in_words(self) -> &'static str {
        match self {
            Self::Breaks(_) => "breaks",
            Self::Stuck(_) => "stuck",
            Self::Holds(_) => "holds",
            Self::Overlaps(_) => "overlaps",
            Self::CannotApply(_) | Self::Nothing => "-",
        }
    }

    /// The reason.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Breaks(because)
            | Self::Stuck(because)
            | Self::Holds(because)
            | Self::Overlaps(because)
            | Self::CannotApply(because) => because,
            Self::Nothing => "nothing is expected of a driver, so this is only what was observed",
        }
    }
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.in_words())
    }
}

/// The observed effect of a scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Observed {
    /// The run showed one of the scenario's anomalies, or a figure above its limit.
    Breaks,
    /// The run showed no anomaly that counts, no figure above its limit, and no two holders within their leases.
    Holds,
    /// The same, but two clients held the lock within their leases, or the scenario allows this strategy that.
    Overlaps,
    /// The run showed another anomaly, which must not occur in this scenario.
    BreaksOtherwise,
    /// The scenario could not be finished, for this reason, and showed no damage until then.
    Inconclusive(String),
    /// The scenario does not apply to the strategy.
    NotPlayed,
    /// The scenario does not apply to the user's own servers, or did not take effect on a driver, for this reason.
    LeftOut(NotPlayable),
}

impl fmt::Display for Observed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Breaks => "breaks",
            Self::Holds => "holds",
            Self::Overlaps => "overlaps",
            Self::BreaksOtherwise => "breaks in another way",
            Self::Inconclusive(_) => "inconclusive",
            Self::NotPlayed => "-",
            Self::LeftOut(_) => "left out",
        })
    }
}

/// A scenario's outcome for one strategy.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Outcome {
    /// The documented effect.
    pub expected: Expected,
    /// The observed effect.
    pub observed: Observed,
    /// All anomalies, with the events that show them.
    pub seen: Vec<Violation>,
    /// The anomalies that the scenario can cause with every strategy. They do not count.
    tolerated: &'static [Anomaly],
    /// The measured figures. One above its limit means that the lock broke.
    pub figures: Vec<Figure>,
    /// What happened. None if the scenario was not played.
    pub recording: Option<Recording>,
    /// How many inconclusive attempts came before this one.
    pub repeated: usize,
    /// The number of the request that this play disturbed, if those of a driver's call were disturbed in turn.
    pub request: Option<usize>,
    /// The commands of a driver.
    pub(crate) sent: Sent,
    /// Whether a driver broke the protocol. Another attempt would not help.
    pub(crate) has_bad_driver: bool,
}

/// What a broken lock can cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a broken lock either endangers data or does not")]
pub enum Damage {
    /// Data can be damaged: two clients can act as holders, or a late write was accepted.
    Unsafe,
    /// Only time is lost: the lock was stuck, or a figure was above its limit.
    Stuck,
}

impl Outcome {
    /// The damage, if the lock broke.
    #[must_use]
    pub fn damage(&self) -> Option<Damage> {
        matches!(self.observed, Observed::Breaks | Observed::BreaksOtherwise).then(|| {
            let is_unsafe = self.harm().iter().any(|seen| seen.anomaly.is_unsafe());
            if is_unsafe { Damage::Unsafe } else { Damage::Stuck }
        })
    }

    /// The anomalies that count.
    fn harm(&self) -> Vec<&Violation> {
        self.seen.iter().filter(|seen| !self.tolerated.contains(&seen.anomaly)).collect()
    }

    /// The kinds of anomalies that were seen, each once.
    #[must_use]
    pub fn anomalies(&self) -> Vec<Anomaly> {
        let mut anomalies: Vec<_> = self.seen.iter().map(|seen| seen.anomaly).collect();
        anomalies.dedup();
        anomalies
    }

    pub(crate) fn not_played(expected: Expected) -> Self {
        let (seen, figures) = Default::default();
        Self {
            expected,
            observed: Observed::NotPlayed,
            seen,
            tolerated: &[],
            figures,
            recording: None,
            repeated: 0,
            request: None,
            sent: Sent::default(),
            has_bad_driver: false,
        }
    }

    /// Whether the observed effect is the documented one. A scenario that was left out contradicts nothing.
    #[must_use]
    pub fn is_as_documented(&self) -> bool {
        if self.expected == Expected::Nothing {
            return !matches!(self.observed, Observed::Inconclusive(_));
        }
        if let (Expected::Stuck(_), Observed::Breaks) = (self.expected, &self.observed) {
            return self.damage() == Some(Damage::Stuck);
        }
        matches!(
            (self.expected, &self.observed),
            (_, Observed::LeftOut(_))
                | (Expected::Breaks(_), Observed::Breaks)
                | (Expected::Holds(_), Observed::Holds)
                | (Expected::Overlaps(_), Observed::Overlaps)
                | (Expected::CannotApply(_), Observed::NotPlayed)
        )
    }
}

impl Scenario {
    /// The expected effect on a strategy of this kind.
    ///
    /// # Panics
    ///
    /// If the scenario applies, and no row contains the strategy. A test checks that every strategy has a row.
    #[must_use]
    pub fn expect(&self, kind: Kind) -> Expected {
        if Kind::DRIVER(kind) {
            return Expected::Nothing;
        }
        if let Some(lacking) = self.needs.iter().find(|need| !(need.is_met_by)(kind)) {
            return Expected::CannotApply(lacking.reason);
        }
        let row = self.expected.iter().find(|(group, _)| group(kind));
        row.unwrap_or_else(|| panic!("{} has no row for {kind:?}", self.id)).1
    }

    /// What happens with a driver, if that differs from [`steps`](Self::steps).
    #[must_use]
    pub fn driver_steps(&self) -> &'static [&'static str] {
        with_driver::steps(self)
    }

    /// Plays the scenario with a strategy to which it applies.
    pub(crate) async fn run(&self, lab: &Lab, strategy: &Strategy) -> Outcome {
        match strategy.driver() {
            Some(driver) => with_driver::run(self, lab, strategy, driver).await,
            None => self.conclude(lab, strategy, 1).await,
        }
    }

    /// Plays the scenario, and repeats it up to twice if it is inconclusive: a busy machine may be too slow for short
    /// leases. An attempt whose history shows damage is never inconclusive. `turn` is as in [`Case`].
    async fn conclude(&self, lab: &Lab, strategy: &Strategy, turn: usize) -> Outcome {
        const REPETITIONS: usize = 2;

        let mut outcome = self.play_once(lab, strategy, turn).await;
        for repeated in 1..=REPETITIONS {
            let Outcome { observed: Observed::Inconclusive(why), has_bad_driver: false, .. } = &outcome else { break };
            repetition::report(format_args!("{} with {}", self.id, strategy.name()), why);
            outcome = Outcome { repeated, ..self.play_once(lab, strategy, turn).await };
        }
        outcome
    }

    /// Plays the scenario once, and records it.
    async fn play_once(&self, lab: &Lab, strategy: &Strategy, turn: usize) -> Outcome {
        /// Far more than a scenario takes.
        const LIMIT: Duration = Duration::from_secs(60);

        // All stores write letters, digits and dashes unchanged, so this key also finds the messages about the lock.
        let id: String = self.id.chars().filter(char::is_ascii_alphanumeric).collect();
        // Kubernetes would hash a name with capitals.
        let id = if Kind::KUBERNETES(strategy.kind()) { id.to_ascii_lowercase() } else { id };
        // The name of a driver may contain anything.
        let name = if strategy.driver().is_some() { "driver" } else { strategy.name() };
        let key = lab.existing().key(&format!("{id}-{name}-{:x}", fastrand::u64(..)));
        let transcript = Transcript::start(lab.now(), strategy.kind(), &key);
        let case =
            Case::new(lab, *strategy, key, History::with_clock(lab.now()), Some(transcript.clone())).in_turn(turn);
        let play = Variant::of(self).filter(|_| case.is_driver()).map_or(self.play, |variant| variant.play);
        let playing = transcript.with_actions(play(&case));
        let expected = self.expect(strategy.kind());
        let unfinished = |why| self.judge_unfinished(expected, &case.history, &case.figures(), why);
        let played = tokio::time::timeout(LIMIT, playing).await;
        let has_bad_driver = matches!(&played, Ok(Err(error)) if error.is::<BadDriver>());
        let (observed, seen) = match played {
            Ok(Ok(())) if case.is_driver() && with_driver::was_too_slow(&case) => {
                unfinished("a long lease ended, because the machine or the driver is too slow".to_owned())
            }
            Ok(Ok(())) => self.judge(self.violations(expected, &case.history), &case.figures()),
            Ok(Err(error)) => match error.downcast_ref() {
                Some(reason) => (Observed::LeftOut(*reason), Vec::new()),
                // Whoever has own servers need not have their program, with which the scenario would start others.
                None if lab.existing().contains(case.store()) && is_missing_program(&error) => {
                    (Observed::LeftOut(NotPlayable::NO_CONTROL), Vec::new())
                }
                None => unfinished(error.to_string()),
            },
            Err(_) => unfinished(format!("not finished within {LIMIT:?}")),
        };
        let figures = case.figures();
        // A short overlap need not show in every run, so a run without one does not prove that the lock holds.
        let may_overlap = matches!(expected, Expected::Overlaps(_)) && observed == Observed::Holds;
        let observed = if may_overlap { Observed::Overlaps } else { observed };
        let outcome = Outcome {
            observed,
            seen,
            tolerated: self.tolerated,
            figures,
            request: case.disturbed_request(),
            has_bad_driver,
            ..Outcome::not_played(expected)
        };
        let (events, log) = (case.history.events(), transcript.finish().await);
        let (store, harm, figures) = (case.store(), outcome.harm(), &outcome.figures[..]);
        let play = Play { store, driver: strategy.driver(), key: &case.key, events: &events, harm, figures, log: &log };
        let is_left_out = matches!(outcome.observed, Observed::LeftOut(_));
        // The time line of a driver shows why the fault did not take effect.
        let recording = (!is_left_out || (case.is_driver() && !events.is_empty())).then(|| play.recording());
        let sent = strategy.driver().map_or_default(|driver| Sent::new(driver, &events, &log));
        Outcome { recording, sent, ..outcome }
    }

    /// Judges an attempt that ended early. Two things do not count there: a wait, which may only have been cut short, and
    /// what a slow holder causes with every lock, unless the scenario is about just that.
    fn judge_unfinished(
        &self,
        expected: Expected,
        history: &History,
        figures: &[Figure],
        why: String,
    ) -> (Observed, Vec<Violation>) {
        use Anomaly::{LostUpdate, LostWakeup, RawOverlap, StaleWriteAccepted, Stuck};

        let mut seen = self.violations(expected, history);
        seen.retain(|seen| match seen.anomaly {
            Stuck | LostWakeup => false,
            RawOverlap | LostUpdate | StaleWriteAccepted => self.breaks_by.contains(&seen.anomaly),
            _ => true,
        });
        match self.judge(seen, figures) {
            (Observed::Holds, seen) => (Observed::Inconclusive(why), seen),
            // The scenario has produced its two holders, but has not shown what they do to the data.
            (Observed::Overlaps, seen) if !matches!(expected, Expected::Holds(_)) => {
                (Observed::Inconclusive(why), seen)
            }
            damage => damage,
        }
    }

    fn violations(&self, expected: Expected, history: &History) -> Vec<Violation> {
        let events = history.events();
        let all = Anomaly::ALL.into_iter().flat_map(|anomaly| anomaly.find(&events));
        all.filter(|seen| expected != Expected::Nothing || with_driver::counts(self, seen)).collect()
    }

    fn judge(&self, seen: Vec<Violation>, figures: &[Figure]) -> (Observed, Vec<Violation>) {
        let is_seen = |anomalies: &[Anomaly]| seen.iter().any(|seen| anomalies.contains(&seen.anomaly));
        let others: Vec<_> = Anomaly::ALL
            .into_iter()
            .filter(|anomaly| !self.breaks_by.contains(anomaly) && !self.tolerated.contains(anomaly))
            .collect();
        let observed = if is_seen(&others) {
            Observed::BreaksOtherwise
        } else if is_seen(self.breaks_by) || figures.iter().any(Figure::is_too_much) {
            Observed::Breaks
        } else if is_seen(&[Anomaly::InLeaseOverlap]) {
            Observed::Overlaps
        } else {
            Observed::Holds
        };
        (observed, seen)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outcome_is_as_documented_only_if_it_is_the_expected_one() {
        let outcome = |expected, observed| Outcome { observed, ..Outcome::not_played(expected) };
        for (expected, observed, documented) in [
            (Expected::Breaks(""), Observed::Breaks, true),
            (Expected::Breaks(""), Observed::Holds, false),
            (Expected::Stuck(""), Observed::Breaks, true),
            (Expected::Stuck(""), Observed::Holds, false),
            (Expected::Holds(""), Observed::Holds, true),
            (Expected::Holds(""), Observed::Breaks, false),
            (Expected::Holds(""), Observed::BreaksOtherwise, false),
            (Expected::Breaks(""), Observed::BreaksOtherwise, false),
            (Expected::Holds(""), Observed::Overlaps, false),
            (Expected::Overlaps(""), Observed::Overlaps, true),
            (Expected::Overlaps(""), Observed::Breaks, false),
            (Expected::CannotApply(""), Observed::NotPlayed, true),
            (Expected::Holds(""), Observed::Inconclusive(String::new()), false),
            (Expected::Holds(""), Observed::LeftOut(NotPlayable::NO_CONTROL), true),
        ] {
            assert_eq!(outcome(expected, observed.clone()).is_as_documented(), documented, "{expected:?} {observed:?}");
        }
    }

    #[test]
    fn only_anomalies_that_count_make_a_broken_lock_unsafe() {
        use lock_testkit::history::{Event, Op, Phase};

        let seen = |anomaly: Anomaly| {
            let history = History::new();
            // Each event proves a different anomaly: a probe without an answer, and a late write.
            history.add(Event::new(1, "a", "k", Op::Probe, Phase::Invoke));
            for (t_ns, actor, op) in [(2, "a", Op::Read), (3, "b", Op::Write), (4, "a", Op::Write)] {
                history.add(Event::new(t_ns, actor, "r", op, Phase::Ok));
            }
            anomaly.find(&history.events())
        };
        let seen = [seen(Anomaly::Stuck), seen(Anomaly::LostUpdate)].concat();
        assert_eq!(seen.len(), 2);
        let outcome = |observed, tolerated| {
            let seen = seen.clone();
            Outcome { observed, seen, tolerated, ..Outcome::not_played(Expected::Breaks("")) }
        };
        assert_eq!(outcome(Observed::Breaks, &[]).damage(), Some(Damage::Unsafe));
        assert!(!Outcome { expected: Expected::Stuck(""), ..outcome(Observed::Breaks, &[]) }.is_as_documented());
        assert_eq!(outcome(Observed::Breaks, &[Anomaly::LostUpdate]).damage(), Some(Damage::Stuck));
        assert_eq!(outcome(Observed::Holds, &[]).damage(), None);
    }

    #[test]
    fn an_unfinished_attempt_is_inconclusive_only_without_damage() {
        let (scenario, history) = (catalogue::find("S53").unwrap(), History::new());
        let judge = || scenario.judge_unfinished(Expected::Holds(""), &history, &[], "too slow".to_owned()).0;
        let now = lock_core::Moment::now();
        let hold = |actor: &str, ttl| history.actor(actor).acquiring("k").granted(None, now.saturating_add(ttl));
        let _expired = hold("slow", Duration::ZERO);
        let _first = hold("a", Duration::from_secs(3_600));
        assert_eq!(judge(), Observed::Inconclusive("too slow".to_owned()));
        let _second = hold("b", Duration::from_secs(3_600));
        assert_eq!(judge(), Observed::BreaksOtherwise);
    }

    #[test]
    fn no_scenario_says_that_a_lock_with_two_holders_holds() {
        let history = History::new();
        let deadline = lock_core::Moment::now().saturating_add(Duration::from_secs(3_600));
        let _holders = ["a", "b"].map(|actor| history.actor(actor).acquiring("k").granted(None, deadline));
        let two_holders = Anomaly::InLeaseOverlap.find(&history.events());
        assert!(!two_holders.is_empty());
        for scenario in catalogue::all() {
            assert_ne!(scenario.judge(two_holders.clone(), &[]).0, Observed::Holds, "{}", scenario.id);
        }
        let unfinished =
            |expected| catalogue::find("S35+f").unwrap().judge_unfinished(expected, &history, &[], String::new()).0;
        assert_eq!(unfinished(Expected::Holds("")), Observed::Overlaps);
        assert_eq!(unfinished(Expected::Overlaps("")), Observed::Inconclusive(String::new()));
    }

    #[test]
    fn a_holder_that_the_lab_kills_too_late_does_not_break_the_lock() {
        let (history, now) = (History::new(), lock_core::Moment::now());
        let hold = |actor: &str, ttl| history.actor(actor).acquiring("k").granted(None, now.saturating_add(ttl));
        let _holders = [hold("a", Duration::ZERO), hold("b", Duration::from_secs(3_600))];
        let seen = catalogue::find("S52").unwrap().violations(Expected::Holds(""), &history);
        assert_eq!(catalogue::find("S52").unwrap().judge(seen, &[]).0, Observed::Holds);
    }

    #[test]
    fn a_figure_above_its_limit_means_that_the_lock_broke() {
        let judge =
            |value, at_most| catalogue::find("S53").unwrap().judge(Vec::new(), &[Figure { of: "", value, at_most }]).0;
        assert_eq!(judge(10.0, Some(10.0)), Observed::Holds);
        assert_eq!(judge(11.0, Some(10.0)), Observed::Breaks);
        assert_eq!(judge(11.0, None), Observed::Holds);
    }
}
