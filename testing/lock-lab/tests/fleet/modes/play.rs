//! The holders of one key, each in its own process, and the steps that a test takes with them.

use std::collections::HashMap;
use std::io::Write;
use std::process::ChildStdin;
use std::time::Duration;

use lock_clock::{Clock, Slot};
use lock_core::backend::Inspection;
use lock_core::blocking::Locks;
use lock_core::{FencingToken, Mode};
use lock_stores::Failure;
use lock_testkit::Process;
use lock_testkit::history::{Event, Op, Phase};

use super::holder::{Order, Setup};
use super::{ROLE, Stage, assert_safe};
use crate::neighbour;
use crate::store::{Client, LONG_LEASE, fresh_key, patient};
use crate::worker::Fleet;

/// For a holder that must not lose its lease, however busy the machine is.
pub(super) const LONG: Duration = LONG_LEASE.ttl();

pub(super) struct Play {
    pub(super) stage: Stage,
    pub(super) key: String,
    client: Client,
    observer: Locks,
    fleet: Fleet<Event>,
    holders: HashMap<&'static str, (Process, ChildStdin)>,
}

impl Play {
    /// Plays the steps, and panics if their history is not safe, even if a step has failed.
    pub(super) fn safely<T>(
        stage: Stage,
        client: Client,
        steps: impl FnOnce(&mut Self) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut play = Self::new(stage, client)?;
        let _neighbour = neighbour::compete_for(&play.client, &[&play.key])?;
        let result = steps(&mut play);
        assert_safe(&play.end());
        result
    }

    pub(super) fn new(stage: Stage, client: Client) -> Result<Self, Failure> {
        let observer = Locks::connect_with(client.backend(), patient())?;
        Ok(Self { stage, key: fresh_key(), client, observer, fleet: Fleet::new(ROLE)?, holders: HashMap::new() })
    }

    /// Kills the holders, and returns the history. It does not record a kill, so a killed holder counts until its last
    /// deadline.
    pub(super) fn end(self) -> Vec<Event> {
        // A holder whose orders end would release its lock.
        let (processes, _orders): (_, Vec<_>) = self.holders.into_values().unzip();
        self.fleet.end(processes)
    }

    /// Starts a holder that must get the lock at once, and returns its token.
    pub(super) fn hold(&mut self, name: &'static str, mode: Mode, ttl: Duration) -> Result<FencingToken, Failure> {
        self.start(name, mode, ttl, None)?;
        self.answer(name, Op::Acquire, Phase::Ok)?;
        self.token_of(name)
    }

    /// Starts a holder that must be refused, and returns when it waits as number `place`.
    pub(super) fn queue(&mut self, name: &'static str, mode: Mode, ttl: Duration, place: u64) -> Result<(), Failure> {
        self.start(name, mode, ttl, None)?;
        self.waits(name, place)
    }

    /// The histories of all holders have the same clock only if all of them have a slot, or none.
    pub(super) fn start(
        &mut self,
        name: &'static str,
        mode: Mode,
        ttl: Duration,
        slot: Option<&Slot>,
    ) -> Result<(), Failure> {
        let client = Client { session: 2 * ttl, ..self.client.clone() };
        let setup = Setup { client, name: name.to_owned(), key: self.key.clone(), size: mode.stored_size(), ttl };
        let before = slot.map(|slot| slot.now(Clock::Boottime)).transpose()?;
        let process = self.fleet.start(&setup, slot)?;
        let orders = process.take_stdin().expect("each worker has a pipe");
        self.holders.insert(name, (process, orders));
        if let Some(before) = before {
            // The clocks of a slot are an hour ahead of the machine's.
            let first = self.event(name, "starts", |_| true)?;
            assert!(Duration::from_nanos(first.t_ns) >= before, "{name} does not read the clocks of its slot");
        }
        Ok(())
    }

    pub(super) fn waits(&mut self, name: &str, place: u64) -> Result<(), Failure> {
        self.answer(name, Op::Acquire, Phase::Busy)?;
        let has_queue = self.stage.has_queue();
        self.until(&format!("{name} waits as number {place}"), |lock| !has_queue || lock.waiters == Some(place))
    }

    pub(super) fn process(&self, name: &str) -> &Process {
        &self.holders[name].0
    }

    pub(super) fn order(&mut self, name: &str, order: Order) -> Result<(), Failure> {
        Ok(writeln!(&self.holders[name].1, "{}", serde_json::to_string(&order)?)?)
    }

    /// Gives an order, and fails unless the store's answer is `expected`. Each holder gets each order at most once.
    pub(super) fn expect(&mut self, name: &str, order: Order, expected: Phase) -> Result<(), Failure> {
        self.order(name, order)?;
        let op = match order {
            Order::Renew => Op::Renew,
            Order::Release => Op::Release,
        };
        self.answer(name, op, expected)
    }

    /// Waits for the first answer to this operation of the holder, and fails unless it is `expected`.
    pub(super) fn answer(&mut self, name: &str, op: Op, expected: Phase) -> Result<(), Failure> {
        let is_answer = |event: &Event| event.op == op && event.phase != Phase::Invoke;
        let found = self.event(name, &format!("gets an answer to {op:?}"), is_answer)?.phase;
        if found != expected {
            return Err(format!("the answer to {op:?} of {name} is {found:?}, and not {expected:?}").into());
        }
        Ok(())
    }

    pub(super) fn grant_of(&mut self, name: &str) -> Result<Event, Failure> {
        self.event(name, "gets the lock", |event| (event.op, event.phase) == (Op::Acquire, Phase::Ok))
    }

    pub(super) fn token_of(&mut self, name: &str) -> Result<FencingToken, Failure> {
        Ok(FencingToken::new(self.grant_of(name)?.token.ok_or("the grant has no token")?))
    }

    /// Waits until the holder has renewed its lease once more, and returns that event. Fails if it has lost the lease.
    pub(super) fn next_renewal(&mut self, name: &str) -> Result<Event, Failure> {
        let seen = self.fleet.reports().iter().rfind(|event| &*event.actor == name).map(|event| event.t_ns);
        let is_next = |event: &Event| event.op == Op::Stop || (event.op == Op::Affirm && Some(event.t_ns) > seen);
        let event = self.event(name, "renews its lease", is_next)?;
        if event.op == Op::Stop { Err(format!("{name} has lost its lease").into()) } else { Ok(event) }
    }

    /// Waits for the first event of the holder that `matches`.
    pub(super) fn event(&mut self, name: &str, what: &str, matches: impl Fn(&Event) -> bool) -> Result<Event, Failure> {
        let find = |events: &[Event]| events.iter().find(|event| &*event.actor == name && matches(event)).cloned();
        self.fleet.wait_for(&format!("{name} {what}"), find)
    }

    pub(super) fn until_holders(&mut self, count: u64) -> Result<(), Failure> {
        self.until(&format!("the store counts {count} holders"), |lock| lock.holders == Some(count))
    }

    /// Waits until the store answers, and the state of the lock meets the condition.
    pub(super) fn until(&mut self, what: &str, condition: impl Fn(&Inspection) -> bool) -> Result<(), Failure> {
        let mut last = None;
        let met = self.fleet.wait_for(what, |_| {
            last.insert(self.observer.inspect(&self.key)).as_ref().is_ok_and(&condition).then_some(())
        });
        met.map_err(|error| format!("{error}; the last answer is {last:?}").into())
    }
}
