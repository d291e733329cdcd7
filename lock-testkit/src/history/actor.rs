use std::sync::Arc;
use std::time::Duration;

use lock_core::{Effect, FencingToken, Mode, Moment, Release};

use super::event::{Event, Op, Phase, nanos};
use super::log::Log;

/// A client or process that records its events in a [`History`](super::History).
#[derive(Clone, Debug)]
pub struct Actor {
    pub(super) log: Log,
    pub(super) name: Arc<str>,
}

impl Actor {
    /// The actor starts to acquire `key`. Call this before the request is sent.
    pub fn acquiring(&self, key: impl Into<Arc<str>>) -> Attempt {
        self.acquiring_in(key, Mode::Exclusive)
    }

    /// The actor starts to acquire `key` in this mode, such as for a reader.
    pub fn acquiring_in(&self, key: impl Into<Arc<str>>, mode: Mode) -> Attempt {
        self.attempt(key.into(), None, mode)
    }

    /// The actor starts to acquire `key` for an owner that may hold it more than once.
    pub fn acquiring_for(&self, key: impl Into<Arc<str>>, owner: impl Into<Arc<str>>) -> Attempt {
        self.attempt(key.into(), Some(owner.into()), Mode::Exclusive)
    }

    /// A new client starts to acquire `key`, and must succeed within `bound`.
    pub fn probing(&self, key: impl Into<Arc<str>>, bound: Duration) -> Probe {
        let probe = Probe { actor: self.clone(), key: key.into() };
        self.record(&probe.key, Op::Probe, Phase::Invoke, |event| event.must_be_by(bound));
        probe
    }

    /// The actor has read `value` from the protected resource.
    pub fn read(&self, resource: impl Into<Arc<str>>, value: u64) {
        self.record(&resource.into(), Op::Read, Phase::Ok, |event| event.value = Some(value));
    }

    /// The actor has written `value` to the protected resource.
    pub fn wrote(&self, resource: impl Into<Arc<str>>, value: u64) {
        self.record(&resource.into(), Op::Write, Phase::Ok, |event| event.value = Some(value));
    }

    /// The actor has written to a resource that checks fencing tokens, and that accepted or refused the write.
    pub fn wrote_fenced(&self, resource: impl Into<Arc<str>>, token: FencingToken, accepted: bool) {
        self.record(&resource.into(), Op::Write, verdict(accepted), |event| event.token = Some(token.value()));
    }

    fn attempt(&self, key: Arc<str>, owner: Option<Arc<str>>, mode: Mode) -> Attempt {
        let number = self.log.next_hold();
        let hold = Hold { actor: self.clone(), key, owner, mode, number, token: None };
        hold.record(Op::Acquire, Phase::Invoke, |_| {});
        Attempt(hold)
    }

    fn record(&self, key: &Arc<str>, op: Op, phase: Phase, fill: impl FnOnce(&mut Event)) {
        self.log.record(&self.name, key, op, phase, fill);
    }
}

/// An acquisition that has started. If it gets no answer because its actor was killed, drop it. If its actor stops
/// waiting for the answer, record that it [failed](Self::failed) with an unknown effect.
#[derive(Debug)]
#[must_use = "record the outcome of the acquisition"]
pub struct Attempt(Hold);

impl Attempt {
    /// The lock was granted, and the holder may act until `deadline`. Call this as soon as the answer arrives.
    ///
    /// The history's clock may differ from the clock of a [`Moment`]. So every recorded deadline is converted: the time
    /// that remains until it is added to the current time of the history's clock.
    pub fn granted(mut self, token: Option<FencingToken>, deadline: Moment) -> Hold {
        self.0.token = token.map(FencingToken::value);
        let token = self.0.token;
        self.0.record(Op::Acquire, Phase::Ok, |event| {
            event.token = token;
            event.lasts_until(deadline);
        });
        self.0
    }

    /// Another client holds the lock.
    pub fn busy(self) {
        self.0.record(Op::Acquire, Phase::Busy, |_| {});
    }

    /// The acquisition failed, with this effect.
    pub fn failed(self, effect: Effect) {
        self.0.record(Op::Acquire, failure(effect), |_| {});
    }
}

/// A lock that an actor holds, until it releases the lock or stops acting.
#[derive(Debug)]
pub struct Hold {
    actor: Actor,
    key: Arc<str>,
    owner: Option<Arc<str>>,
    mode: Mode,
    number: u64,
    token: Option<u64>,
}

impl Hold {
    /// The lease was renewed or extended: the holder may act until `deadline`.
    pub fn renewed(&self, deadline: Moment) {
        self.record(Op::Renew, Phase::Ok, |event| event.lasts_until(deadline));
    }

    /// The store answered a renewal with "not held".
    pub fn renewal_lost(&self) {
        self.record(Op::Renew, Phase::NotHeld, |_| {});
    }

    /// The renewal failed, with this effect.
    pub fn renewal_failed(&self, effect: Effect) {
        self.record(Op::Renew, failure(effect), |_| {});
    }

    /// The holder still believes that it holds the lock, until `deadline`. Record this, for example, when a guard
    /// reports "held" after a pause.
    ///
    /// The holder then counts as holding the lock, even if it is wrong because its clock was stopped. If `deadline` has
    /// already passed, the event has no effect.
    pub fn affirmed(&self, deadline: Moment) {
        self.record(Op::Affirm, Phase::Ok, |event| event.lasts_until(deadline));
    }

    /// The holder has written to a resource, which accepted or refused the write. The resource may or may not check
    /// tokens. The event contains the token of the grant, if there is one.
    ///
    /// If several processes write at the same time, only the resource knows the order. Use [`wrote_as`](Self::wrote_as)
    /// then.
    pub fn wrote(&self, resource: impl Into<Arc<str>>, accepted: bool) {
        self.write(&resource.into(), verdict(accepted), None);
    }

    /// The holder has written to a resource. The resource accepted the write, and counts it as number `position`.
    pub fn wrote_as(&self, resource: impl Into<Arc<str>>, position: u64) {
        self.write(&resource.into(), Phase::Ok, Some(position));
    }

    /// The holder has stopped acting without a release, because it noticed the loss of the lock.
    pub fn stopped(&self) {
        self.record(Op::Stop, Phase::Ok, |_| {});
    }

    /// Like [`stopped`](Self::stopped). Also records the last deadline, which may have passed.
    pub fn stopped_after(&self, deadline: Moment) {
        let late = Moment::now().saturating_duration_since(deadline);
        self.record(Op::Stop, Phase::Ok, |event| {
            event.lasts_until(deadline);
            event.deadline_ns = event.deadline_ns.map(|deadline| deadline.saturating_sub(nanos(late)));
        });
    }

    /// The holder stops acting, and starts to release the lock. Call this before the request is sent.
    pub fn releasing(&self) {
        self.record(Op::Release, Phase::Invoke, |_| {});
    }

    /// The answer to the release.
    pub fn released(&self, answer: Release) {
        let phase = match answer {
            Release::Released => Phase::Ok,
            Release::NotHeld => Phase::NotHeld,
        };
        self.record(Op::Release, phase, |_| {});
    }

    /// The release failed, with this effect.
    pub fn release_failed(&self, effect: Effect) {
        self.record(Op::Release, failure(effect), |_| {});
    }

    fn write(&self, resource: &Arc<str>, phase: Phase, position: Option<u64>) {
        self.actor.record(resource, Op::Write, phase, |event| {
            event.hold = Some(self.number);
            event.token = self.token;
            event.position = position;
        });
    }

    fn record(&self, op: Op, phase: Phase, fill: impl FnOnce(&mut Event)) {
        self.actor.record(&self.key, op, phase, |event| {
            event.hold = Some(self.number);
            event.owner.clone_from(&self.owner);
            event.mode = self.mode;
            fill(event);
        });
    }
}

/// A new client that tries to acquire a lock that must be free.
#[derive(Debug)]
#[must_use = "record the outcome of the probe"]
pub struct Probe {
    actor: Actor,
    key: Arc<str>,
}

impl Probe {
    /// The client got the lock.
    pub fn succeeded(self) {
        self.actor.record(&self.key, Op::Probe, Phase::Ok, |_| {});
    }

    /// The client did not get the lock.
    pub fn gave_up(self) {
        self.actor.record(&self.key, Op::Probe, Phase::Busy, |_| {});
    }
}

const fn failure(effect: Effect) -> Phase {
    match effect {
        Effect::None => Phase::Fail,
        Effect::Unknown => Phase::Unknown,
    }
}

const fn verdict(accepted: bool) -> Phase {
    if accepted { Phase::Ok } else { Phase::Fail }
}
