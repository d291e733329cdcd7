//! Plays a schedule on real servers, and checks the history.

use std::sync::Arc;
use std::time::Duration;

use lock_core::Lease;
use lock_testkit::history::{Anomaly, Event, History, Op, Phase, Violation};
use tokio::task::JoinSet;

use super::expectation::JUDGED;
use super::injector::{EndFaultsOnDrop, FaultInjector, LogEntry, PausableContender};
use super::kind::Step;
use super::schedule::{KEYS, PercentOfTtl, PlannedFault, Schedule, StepOfTurn, Turn, name};
use super::servers::Servers;
use crate::contender::handles::RemoteHold;
use crate::contender::resource::Resource;
use crate::contender::setup::Setup;
use crate::failure::Failure;
use crate::lab::Lab;
use crate::scenario::case::Case;
use crate::strategy::Strategy;
use crate::strategy::kind::Kind;

/// The timeout for a schedule, which normally takes far less.
const LIMIT: Duration = Duration::from_secs(90);

/// Plays schedules with one strategy, one after another, on the same servers.
pub(super) struct Runner {
    lab: Arc<Lab>,
    servers: Arc<Servers>,
    strategy: Strategy,
}

/// What happened when a schedule was played.
pub(super) struct RoundResult {
    /// The violations that count for the verdict.
    pub(super) found: Vec<Violation>,
    /// The number of each other anomaly. Even a sound lock may show them.
    pub(super) not_judged: Vec<(Anomaly, usize)>,
    /// The steps and faults, in order.
    pub(super) log: Vec<LogEntry>,
    pub(super) events: Vec<Event>,
}

impl RoundResult {
    /// Checks the history of a round. If the round ended early, its error is returned unless the history shows damage.
    fn judge(events: Vec<Event>, played: Result<Vec<LogEntry>, Failure>) -> Result<Self, Failure> {
        let (mut found, mut not_judged) = (Vec::new(), Vec::new());
        for anomaly in Anomaly::ALL {
            // With every lock, a late write to the resource that checks no tokens is possible.
            let (judged, others): (Vec<_>, Vec<_>) = anomaly.find(&events).into_iter().partition(|violation| {
                JUDGED.contains(&anomaly)
                    && (played.is_ok() || anomaly.is_unsafe())
                    && (anomaly != Anomaly::StaleWriteAccepted || violation.events[0].key.ends_with("+f"))
            });
            found.extend(judged);
            if !others.is_empty() {
                not_judged.push((anomaly, others.len()));
            }
        }
        let log = match played {
            Ok(log) => log,
            Err(error) if found.is_empty() => return Err(error),
            Err(error) => {
                vec![LogEntry { t_ns: events[0].t_ns, text: format!("this round ends early: {error}"), fault: None }]
            }
        };
        Ok(Self { found, not_judged, log, events })
    }

    /// The anomalies that count for the verdict, each once.
    pub(super) fn anomalies(&self) -> Vec<Anomaly> {
        JUDGED.into_iter().filter(|judged| self.found.iter().any(|found| found.anomaly == *judged)).collect()
    }

    /// The time of the last event of the first violation with one of these anomalies, on the lab clock. `u64::MAX` if
    /// there is none.
    pub(super) fn complete_ns(&self, wanted: &[Anomaly]) -> u64 {
        let found = self.found.iter().filter(|found| wanted.contains(&found.anomaly));
        found.filter_map(|found| found.events.last()).map(|event| event.t_ns).min().unwrap_or(u64::MAX)
    }

    /// The faults that may have caused that violation, because they started before its last event.
    pub(super) fn causes(&self, wanted: &[Anomaly]) -> Vec<PlannedFault> {
        let complete_ns = self.complete_ns(wanted);
        let before = self.log.iter().filter(|entry| entry.t_ns <= complete_ns);
        before.filter_map(|entry| entry.fault.clone()).collect()
    }

    pub(super) fn grants(&self) -> usize {
        self.events.iter().filter(|event| (event.op, event.phase) == (Op::Acquire, Phase::Ok)).count()
    }
}

/// The resources that the lock of one key guards.
#[derive(Clone)]
struct Resources {
    plain: Resource,
    /// A resource that checks fencing tokens, if the strategy has them.
    fenced: Option<Resource>,
}

impl Runner {
    pub(super) fn start(lab: &Arc<Lab>, strategy: Strategy) -> Result<Self, Failure> {
        let servers = Arc::new(Servers::start(lab, strategy.kind().store())?);
        Ok(Self { lab: Arc::clone(lab), servers, strategy })
    }

    /// Plays a schedule with new keys and contenders, and checks the history.
    ///
    /// # Errors
    ///
    /// If the schedule could not be played to its end, and showed no damage until then.
    pub(super) async fn play(&self, schedule: &Schedule) -> Result<RoundResult, Failure> {
        let key = format!("soak-{:x}", fastrand::u64(..));
        let case = Case::new(&self.lab, self.strategy, key, History::with_clock(self.lab.now()), None);
        let played = tokio::time::timeout(LIMIT, self.play_case(&case, schedule)).await;
        let played = played.unwrap_or_else(|_elapsed| Err(format!("a schedule was not over within {LIMIT:?}").into()));
        RoundResult::judge(case.history.events(), played)
    }

    async fn play_case(&self, case: &Case<'_>, schedule: &Schedule) -> Result<Vec<LogEntry>, Failure> {
        let ttl = case.short_ttl();
        let deployment = self.servers.deployment()?;
        // Long enough that a request or its reply can arrive after the end of the lease.
        let setup = Setup::short_session().with_request_limit(ttl * 2).with_unavailable_after(ttl * 2);
        let mut contenders = Vec::with_capacity(schedule.turns.len());
        for contender in 0..schedule.turns.len() {
            contenders.push(PausableContender::new(case.contender_at(&name(contender), &deployment, setup).await?));
        }
        let keys: Vec<_> = (0..KEYS).map(|key| format!("{}-{key}", case.key)).collect();
        let url = self.lab.redis()?.url();
        let resources: Vec<_> = keys.iter().map(|key| self.resources(&url, key)).collect();

        let injector = Arc::new(FaultInjector::new(&self.lab, &self.servers, contenders, ttl, schedule.faults.clone()));
        injector.log("all contenders are connected".into());
        let _end_faults = EndFaultsOnDrop(Arc::clone(&injector));
        let mut playing = JoinSet::new();
        for (contender, turns) in schedule.turns.iter().enumerate() {
            let (injector, keys, resources) = (Arc::clone(&injector), keys.clone(), resources.clone());
            let turns = turns.clone();
            playing.spawn(async move {
                for (number, turn) in turns.iter().enumerate() {
                    let (key, resources) = (&keys[turn.key], &resources[turn.key]);
                    let taken = take_turn(&injector, contender, number, turn, key, resources).await;
                    // A killed contender cannot answer, so ignore its error.
                    if injector.contenders[contender].is_dead().await {
                        return Ok(());
                    }
                    taken.map_err(|error| format!("{}, turn {}: {error}", name(contender), number + 1))?;
                }
                Ok::<_, Failure>(())
            });
        }
        let mut done = Vec::new();
        while let Some(ended) = playing.join_next().await {
            done.push(ended?);
        }
        injector.finish().await?;
        done.into_iter().collect::<Result<(), _>>()?;

        // The contenders still run. So this also finds a lock that one of them keeps without knowing it.
        injector.log("all faults are over, and a new client acquires each lock".into());
        let prober = case.contender_at("prober", &deployment, Setup::lenient()).await?;
        for key in &keys {
            prober.on(key).probe(case.short(), case.bound()).await?;
        }
        Ok(injector.entries())
    }

    fn resources(&self, url: &str, key: &str) -> Resources {
        let hash = |fenced, suffix| {
            let (url, key) = (url.to_owned(), format!("guarded:{key}{suffix}"));
            Resource::Redis { url, key, fenced }
        };
        let has_tokens = !Kind::UNFENCED(self.strategy.kind());
        Resources { plain: hash(false, ""), fenced: has_tokens.then(|| hash(true, "+f")) }
    }
}

/// A contender acquires the lock, writes twice, and releases it. Refusals and errors of the lock are not errors here,
/// because the history contains them.
async fn take_turn(
    injector: &Arc<FaultInjector>,
    contender: usize,
    number: usize,
    turn: &Turn,
    key: &str,
    resources: &Resources,
) -> Result<(), Failure> {
    let at = |step| StepOfTurn { contender, turn: number, step };
    let sleep = |share: PercentOfTtl| tokio::time::sleep(share.of(injector.ttl));

    sleep(turn.idle).await;
    injector.reach(at(Step::Acquires)).await;
    let lease = if turn.renewed { Lease::renewed(injector.ttl) } else { Lease::fixed(injector.ttl) };
    let acquiring = injector.contenders[contender].contender.on(key).acquiring(lease, injector.ttl * 2)?;
    if let Some(after) = turn.cancelled {
        sleep(after).await;
        return acquiring.give_up().await;
    }
    let Ok(hold) = acquiring.outcome().await? else { return Ok(()) };

    injector.reach(at(Step::Holds)).await;
    write(&hold, resources).await?;
    tokio::time::sleep(turn.holding.of(injector.ttl) / 2).await;
    if turn.extended {
        hold.extend(injector.ttl).await?;
    }
    tokio::time::sleep(turn.holding.of(injector.ttl) / 2).await;
    write(&hold, resources).await?;

    injector.reach(at(Step::Releases)).await;
    if turn.dropped { hold.drop_guard().await } else { hold.release().await.map(drop) }
}

/// Writes to the guarded resources. The contender checks its guard before each write.
async fn write(hold: &RemoteHold, resources: &Resources) -> Result<(), Failure> {
    hold.write(&resources.plain).await?;
    if let Some(fenced) = &resources.fenced {
        hold.write(fenced).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_counts_in_a_round_that_ends_early() {
        let (history, deadline) = (History::new(), lock_core::Moment::now().saturating_add(LIMIT * 100));
        let judge = || RoundResult::judge(history.events(), Err("too slow".into()));
        let _first = history.actor("a").acquiring("k").granted(None, deadline);
        assert!(judge().is_err());
        let _second = history.actor("b").acquiring("k").granted(None, deadline);
        assert_eq!(judge().unwrap().anomalies(), [Anomaly::InLeaseOverlap]);
    }
}
