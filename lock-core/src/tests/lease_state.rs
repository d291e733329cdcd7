//! The state machine of a lease against a plain model of the rules of a lease in `DESIGN.md`.

use proptest::prelude::*;
use proptest::sample::select;

use super::{ms, seeded};
use crate::backend::{Claim, Grant, Renewal};
use crate::driver::lease_state::{Cleanup, Early, Extended, LeaseState, RenewalId};
use crate::driver::phase::{Event, Phase};
use crate::{Effect, Error, ErrorKind, Lease, LockKey, LossReason, Moment, Owner};

/// All times are milliseconds since the acquiring request was sent.
type Millis = u64;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// This many hundredths of the rest of the lease pass.
    Pass(u64),
    Extend(Millis),
    /// The keeper sends a renewal if one is due.
    Renew,
    Reply(Reply),
    /// Another keeper takes over, and the renewal in flight counts as unanswered.
    ReplaceKeeper,
    /// A replaced keeper gets its reply.
    LateReply(Reply),
    /// A delayed release keeps the lease, for ever or for this time.
    Keep(Option<Millis>),
    End(LossReason),
}

#[derive(Clone, Copy, Debug)]
enum Reply {
    /// The store grants this many hundredths of the ttl that was asked for.
    Granted(u64),
    Failed(Effect),
    NotHeld,
}

fn ttls() -> impl Strategy<Value = Millis> {
    prop_oneof![select(&[300, 1_000, 3_000, 60_000][..]), 100..5_000_u64]
}

fn shares() -> impl Strategy<Value = u64> {
    select(&[100, 100, 100, 100, 40, 200][..])
}

fn steps() -> impl Strategy<Value = Step> {
    let replies = || {
        prop_oneof![
            20 => shares().prop_map(Reply::Granted),
            6 => select(&[Effect::None, Effect::Unknown][..]).prop_map(Reply::Failed),
            1 => Just(Reply::NotHeld),
        ]
    };
    prop_oneof![
        20 => (0..50_u64).prop_map(Step::Pass),
        1 => select(&[99, 100, 101][..]).prop_map(Step::Pass),
        14 => ttls().prop_map(Step::Extend),
        26 => Just(Step::Renew),
        18 => replies().prop_map(Step::Reply),
        6 => Just(Step::ReplaceKeeper),
        4 => replies().prop_map(Step::LateReply),
        1 => proptest::option::of(ttls()).prop_map(Step::Keep),
        1 => select(&[LossReason::NotHeld, LossReason::ShutDown, LossReason::Released][..]).prop_map(Step::End),
    ]
}

/// The ttl without the drift of 1 % and 2 ms.
fn usable(ttl: Millis) -> Millis {
    (ttl * 99 / 100).saturating_sub(2)
}

#[derive(Clone, Copy)]
struct Request {
    id: RenewalId,
    sent_at: Millis,
    ttl: Millis,
    /// How many of the waiting extensions it carries.
    extensions: usize,
}

#[derive(Default)]
struct Model {
    now: Millis,
    is_renewed: bool,
    wanted: Millis,
    deadline: Millis,
    /// The end by `max_hold` or by a delayed release.
    limit: Option<(Millis, LossReason)>,
    loss: Option<LossReason>,
    /// The `sent_at` of the request whose answer counts, and until when the store keeps the entry by that answer.
    confirmed: (Millis, Millis),
    /// The longest ttl that the store may have applied.
    longest: Millis,
    /// The latest time for the next renewal.
    renew_by: Millis,
    /// The ttl of each extension without an answer, and whether it still counts.
    extensions: Vec<(Millis, bool)>,
    in_flight: Option<Request>,
    forgotten: Vec<Request>,
}

impl Model {
    fn end(&self) -> Millis {
        self.limit.map_or(self.deadline, |(limit, _)| limit.min(self.deadline))
    }

    fn expire(&mut self) {
        let limit = self.limit.filter(|(limit, _)| *limit <= self.now).map(|(_, reason)| reason);
        self.loss = self.loss.or(limit).or_else(|| (self.deadline <= self.now).then_some(LossReason::Expired));
    }

    /// Returns whether the extension needs a request.
    fn extend(&mut self, ttl: Millis) -> bool {
        let needs_request = self.now + usable(ttl) >= self.deadline;
        if needs_request {
            self.extensions.push((ttl, true));
        } else {
            self.extensions.iter_mut().for_each(|(_, counts)| *counts = false);
            (self.wanted, self.deadline, self.renew_by) = (ttl, self.now + usable(ttl), self.now + ttl.div_ceil(3));
        }
        needs_request
    }

    fn grant(&mut self, request: Request, ttl: Millis, extended: Option<Millis>) {
        let kept_until = request.sent_at + usable(ttl);
        if request.sent_at < self.confirmed.0 {
            // The store may have applied this older request last.
            match self.is_renewed {
                true => self.renew_by = self.now,
                false => self.deadline = self.deadline.min(self.confirmed.0 + usable(ttl)),
            }
            return;
        }
        if let Some(extended) = extended {
            (self.wanted, self.deadline) = (extended, request.sent_at + usable(extended));
        } else if self.is_renewed {
            self.deadline = self.deadline.max(request.sent_at + usable(self.wanted));
        }
        self.deadline = self.deadline.min(kept_until);
        self.confirmed = (request.sent_at, kept_until);
        self.renew_by = (request.sent_at + self.wanted.min(ttl).div_ceil(3)).max(self.now + 50);
    }
}

/// A lease and its model, which take the same steps.
struct Pair {
    start: Moment,
    state: LeaseState,
    model: Model,
    /// An extension is forgotten if nothing waits for its answer.
    callers: Vec<Extended>,
    releases: usize,
}

impl Pair {
    fn new(ttl: Millis, granted: Millis, is_renewed: bool, max_hold: Option<Millis>) -> Self {
        let (start, given) = (Moment::now(), ttl.min(granted));
        let lease = if is_renewed { Lease::renewed(ms(ttl)) } else { Lease::fixed(ms(ttl)) };
        let grant = Grant::new(Claim::new(LockKey::new("k").unwrap(), Owner::random(), lease), start, ms(granted));
        let model = Model {
            is_renewed,
            wanted: ttl,
            deadline: usable(given),
            limit: max_hold.map(|limit| (limit, LossReason::MaxHold)),
            confirmed: (0, usable(granted)),
            longest: ttl,
            renew_by: given.div_ceil(3),
            ..Model::default()
        };
        let state = LeaseState::new(&grant, max_hold.map(ms), start);
        Self { start, state, model, callers: Vec::new(), releases: 0 }
    }

    fn at(&self, time: Millis) -> Moment {
        self.start.saturating_add(ms(time))
    }

    fn take(&mut self, step: Step) {
        let (now, model) = (self.at(self.model.now), &mut self.model);
        match step {
            Step::Pass(share) => {
                model.now += model.end().saturating_sub(model.now) * share / 100;
                self.state.expire(self.start.saturating_add(ms(model.now)));
            }
            // `HeldLease` does not extend a lease that has ended, and to keep it has no effect.
            Step::Extend(_) | Step::Keep(_) if model.loss.is_some() => {}
            Step::Extend(ttl) => {
                let extended = self.state.extend(ms(ttl), now);
                assert_eq!(matches!(extended, Extended::Requested(_)), model.extend(ttl));
                self.callers.push(extended);
            }
            Step::Renew => self.renew(),
            Step::Reply(reply) => {
                let Some(request) = model.in_flight.take() else { return };
                if !matches!(reply, Reply::Failed(Effect::None)) {
                    model.longest = request.ttl;
                }
                self.reply(request, reply);
            }
            Step::ReplaceKeeper => {
                self.state.forget_renewal(now);
                let Some(request) = model.in_flight.take() else { return };
                model.longest = request.ttl;
                model.forgotten.push(Request { extensions: 0, ..request });
            }
            Step::LateReply(reply) => {
                let Some(request) = model.forgotten.pop() else { return };
                self.reply(request, reply);
            }
            Step::Keep(time) => {
                self.state.keep(time.map(|time| now.saturating_add(ms(time))));
                (model.is_renewed, model.limit) = (true, time.map(|time| (model.now + time, LossReason::Released)));
            }
            Step::End(reason) => {
                match reason {
                    LossReason::Released => _ = self.state.release(None),
                    LossReason::NotHeld => _ = self.state.apply(Event::Lose(LossReason::NotHeld)),
                    _ => _ = self.state.apply(Event::Lose(reason)),
                }
                model.loss.get_or_insert(reason);
            }
        }
    }

    fn renew(&mut self) {
        let begun = self.state.begin_renewal(self.at(self.model.now), Early::Usual);
        let model = &mut self.model;
        let (is_free, is_extended) = (model.loss.is_none() && model.in_flight.is_none(), !model.extensions.is_empty());
        let Some((id, asked)) = begun else {
            let is_due = is_extended || model.is_renewed && model.renew_by <= model.now;
            return assert!(!(is_free && is_due), "a renewal is due");
        };
        assert!(is_free && (is_extended || model.is_renewed), "no renewal may be sent");
        let ttl = model.extensions.iter().map(|(ttl, _)| *ttl).fold(model.longest, Millis::max);
        assert_eq!(asked, ms(ttl), "a renewal is never shorter than one that may have been applied");
        model.in_flight = Some(Request { id, sent_at: model.now, ttl, extensions: model.extensions.len() });
    }

    fn reply(&mut self, request: Request, reply: Reply) {
        let error = |kind, effect| Err(Error::new(kind, effect, "test", "renew", "no"));
        let answer = match reply {
            Reply::Granted(share) => Ok(Renewal::new(self.at(request.sent_at), ms(request.ttl * share / 100))),
            Reply::Failed(effect) => error(ErrorKind::Unavailable, effect),
            Reply::NotHeld => error(ErrorKind::Lost, Effect::None),
        };
        let is_granted = answer.is_ok();
        let ended = self.state.end_renewal(request.id, &answer, self.at(self.model.now));
        self.releases += usize::from(ended.cleanup == Cleanup::Release);
        let model = &mut self.model;
        if let Some(loss) = model.loss {
            assert!(ended.callers.is_empty(), "a lost lease is not extended");
            assert!(!is_granted || loss == LossReason::Released || self.releases == 1, "the entry outlives the lease");
            return;
        }
        assert_eq!(ended.callers.len(), request.extensions);
        let extended = model.extensions.drain(..request.extensions).rfind(|(_, counts)| *counts).map(|(ttl, _)| ttl);
        match reply {
            Reply::Granted(share) => model.grant(request, request.ttl * share / 100, extended),
            // The longest pause, with its jitter.
            Reply::Failed(_) => model.renew_by = model.renew_by.max(model.now + 1_250),
            Reply::NotHeld => model.loss = Some(LossReason::NotHeld),
        }
    }

    fn compare(&mut self) {
        self.model.expire();
        let (model, now) = (&self.model, self.at(self.model.now));
        assert_eq!(self.state.phase().loss(), model.loss);
        assert_eq!(self.state.deadline().saturating_duration_since(self.start), ms(model.end()));
        assert_eq!(self.state.is_renewing(), model.in_flight.is_some());
        assert_eq!(self.state.hold_end().is_some(), model.loss.is_some());

        self.releases += usize::from(self.state.take_loss(false, ms(0), now) == Some(Cleanup::Release));
        let outlives = match model.loss {
            Some(LossReason::Expired) => model.deadline < model.confirmed.1,
            loss => matches!(loss, Some(LossReason::MaxHold | LossReason::ShutDown)),
        };
        assert!((usize::from(outlives)..=usize::from(model.loss.is_some())).contains(&self.releases));

        let due = self.state.next_due(now);
        assert_eq!(due.is_some(), model.loss.is_none() || model.in_flight.is_some());
        if model.loss.is_none() {
            let renewal = match model.in_flight {
                None if !model.extensions.is_empty() => model.now,
                None if model.is_renewed => model.renew_by,
                _ => Millis::MAX,
            };
            assert!(due <= Some(self.at(model.end().min(renewal))), "the keeper would be late");
        }
    }
}

#[test]
fn a_lease_follows_its_model() {
    let max_holds = proptest::option::weighted(0.2, ttls());
    let grants = (ttls(), shares(), any::<bool>(), max_holds);
    let lives = prop::collection::vec(steps(), 0..40);
    proptest!(seeded(), |((ttl, share, is_renewed, max_hold) in grants, steps in lives)| {
        let mut pair = Pair::new(ttl, ttl * share / 100, is_renewed, max_hold);
        pair.compare();
        for step in steps {
            pair.take(step);
            pair.compare();
        }
    });
}

/// A keeper is replaced during a renewal. The next keeper extends the lease by a minute, and then the store applies the
/// first renewal. Random steps rarely get this far.
#[test]
fn an_overtaken_renewal_may_have_shortened_the_lease() {
    let start = Moment::now();
    let at = |millis| start.saturating_add(ms(millis));
    let overtaken = |lease: Lease| {
        let claim = Claim::new(LockKey::new("k").unwrap(), Owner::random(), lease);
        let mut state = LeaseState::new(&Grant::new(claim, start, lease.ttl()), None, start);
        let _first = state.extend(ms(9_000), at(3_000));
        let (old, ttl) = state.begin_renewal(at(3_000), Early::Usual).unwrap();
        assert_eq!(ttl, ms(9_000));
        state.forget_renewal(at(5_000));
        let _second = state.extend(ms(60_000), at(5_000));
        let (new, ttl) = state.begin_renewal(at(5_000), Early::Usual).unwrap();
        state.end_renewal(new, &Ok(Renewal::new(at(5_000), ttl)), at(5_000));
        assert!(state.deadline() > at(60_000));
        state.end_renewal(old, &Ok(Renewal::new(at(3_000), ms(9_000))), at(6_000));
        state
    };
    assert_eq!(overtaken(Lease::renewed(ms(8_000))).next_due(start), Some(at(6_000)), "it is renewed at once");
    assert_eq!(overtaken(Lease::fixed(ms(8_000))).deadline(), at(5_000 + usable(9_000)), "it uses the shorter ttl");
}

#[test]
fn an_extension_is_sent_again_after_the_late_reply_to_an_earlier_renewal() {
    let start = Moment::now();
    let at = |millis| start.saturating_add(ms(millis));
    let claim = Claim::new(LockKey::new("k").unwrap(), Owner::random(), Lease::renewed(ms(10_000)));
    for (second_sent_at, deadline) in [(6_000, 10_948), (3_000, 7_948)] {
        let mut state = LeaseState::new(&Grant::new(claim.clone(), start, ms(10_000)), None, start);
        let _extension = state.extend(ms(5_000), at(5_000));
        let answered = [3_000, second_sent_at].map(|sent_at| {
            let (id, ttl) = state.begin_renewal(at(6_000), Early::Usual).unwrap();
            state.end_renewal(id, &Ok(Renewal::new(at(sent_at), ttl)), at(6_000)).callers.len()
        });
        assert_eq!((answered, state.deadline()), ([0, 1], at(deadline)));
    }
}

#[test]
fn an_expired_lease_is_released_only_if_its_unanswered_renewal_asked_for_a_longer_ttl() {
    for (ttl, cleanup) in [(9_000, Cleanup::NotNeeded), (9_001, Cleanup::Release)] {
        let start = Moment::now();
        let at = |millis| start.saturating_add(ms(millis));
        let claim = Claim::new(LockKey::new("k").unwrap(), Owner::random(), Lease::renewed(ms(9_000)));
        let mut state = LeaseState::new(&Grant::new(claim, start, ms(9_000)), None, start);
        let _extension = state.extend(ms(ttl), at(3_000));
        state.begin_renewal(at(3_000), Early::Usual).unwrap();
        state.forget_renewal(at(5_000));
        state.apply(Event::Lose(LossReason::Expired));
        assert_eq!(state.take_loss(false, ms(0), at(9_000)), Some(cleanup), "{ttl}");
    }
}

#[test]
fn the_reply_to_an_overtaken_renewal_does_not_end_the_grace() {
    let start = Moment::now();
    let at = |millis| start.saturating_add(ms(millis));
    let claim = Claim::new(LockKey::new("k").unwrap(), Owner::random(), Lease::renewed(ms(9_000)));
    let mut state = LeaseState::new(&Grant::new(claim, start, ms(9_000)), None, start);
    state.work.add_job(1);
    let (old, ttl) = state.begin_renewal(at(3_000), Early::Usual).unwrap();
    state.forget_renewal(at(5_000));
    let (new, _) = state.begin_renewal(at(5_000), Early::Usual).unwrap();
    state.end_renewal(new, &Ok(Renewal::new(at(5_000), ttl)), at(5_000));
    state.apply(Event::Lose(LossReason::ShutDown));
    state.end_renewal(old, &Ok(Renewal::new(at(3_000), ttl)), at(12_000));
    assert_eq!(state.take_loss(true, ms(10_000), at(12_000)), None);
    assert_eq!(state.phase(), Phase::InGrace(LossReason::ShutDown, at(22_000)));
}
