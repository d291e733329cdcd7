//! `Memory` against a plain model, in which each claim is idle, waits or holds.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use lock_core::backend::{Backend, Claim, Grant, Predecessors, Renew, Stop};
use lock_core::{ErrorKind, FencingToken, Lease, LockKey, Mode, Moment, Owner, Release, Result};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use crate::Memory;

const KEYS: [&str; 2] = ["a", "ab"];

/// The key and the owner of each claim.
const CLAIMS: [(usize, u128); 8] = [(0, 0), (0, 0), (0, 1), (0, 1), (0, 2), (1, 0), (1, 1), (1, 1)];

/// The numbers are the index of a claim or key, and milliseconds.
#[derive(Clone, Copy, Debug)]
enum Step {
    TryAcquire(usize, u64),
    Wait(usize, u64),
    DropWait(usize),
    Renew(usize, u64),
    RenewLast(usize, u64),
    Release(usize),
    Abandon(usize),
    ForceRelease(usize),
    Pass(u64),
}

fn steps() -> impl Strategy<Value = Step> {
    let (claims, ttls) = (|| 0..CLAIMS.len(), || select(&[10, 20, 50][..]));
    prop_oneof![
        3 => (claims(), ttls()).prop_map(|(claim, ttl)| Step::TryAcquire(claim, ttl)),
        6 => (claims(), ttls()).prop_map(|(claim, ttl)| Step::Wait(claim, ttl)),
        1 => claims().prop_map(Step::DropWait),
        3 => (claims(), ttls()).prop_map(|(claim, ttl)| Step::Renew(claim, ttl)),
        2 => (claims(), ttls()).prop_map(|(claim, ttl)| Step::RenewLast(claim, ttl)),
        4 => claims().prop_map(Step::Release),
        2 => claims().prop_map(Step::Abandon),
        1 => (0..KEYS.len()).prop_map(Step::ForceRelease),
        3 => select(&[1, 9, 10, 20][..]).prop_map(Step::Pass),
    ]
}

#[derive(Default)]
struct Model {
    modes: [Mode; CLAIMS.len()],
    now: u64,
    /// Until when each claim holds its lock. It does not if that time has come.
    ends: [u64; CLAIMS.len()],
    /// The waiting claims of all keys and their ttls, in the order of their arrival.
    queue: Vec<(usize, u64)>,
    /// The last token of each key.
    tokens: [u64; KEYS.len()],
}

impl Model {
    fn holds(&self, claim: usize) -> bool {
        self.ends[claim] > self.now
    }

    fn holders(&self, key: usize) -> Vec<usize> {
        (0..CLAIMS.len()).filter(|claim| CLAIMS[*claim].0 == key && self.holds(*claim)).collect()
    }

    /// Returns the token if the lock is granted. All of `queue` has waited longer.
    fn try_acquire(&mut self, claim: usize, ttl: u64) -> Option<u64> {
        let (key, mode) = (CLAIMS[claim].0, self.modes[claim]);
        let holders = self.holders(key);
        let is_first = self.queue.iter().all(|(waiter, _)| CLAIMS[*waiter].0 != key);
        let is_admitted = holders.iter().map(|holder| self.modes[*holder]).collect::<Predecessors>().admit(mode);
        match holders.first() {
            None => self.tokens[key] = self.tokens.iter().max()? + 1,
            Some(_) if self.holds(claim) || (is_first && is_admitted) => {}
            Some(&holder) if CLAIMS[holder] == CLAIMS[claim] && [self.modes[holder], mode] == [Mode::Exclusive; 2] => {}
            Some(_) => return None,
        }
        self.ends[claim] = self.now + ttl;
        Some(self.tokens[key])
    }

    /// Lets each waiter of the key try, in the order of the queue.
    fn serve(&mut self, key: usize) {
        for (claim, ttl) in std::mem::take(&mut self.queue) {
            if CLAIMS[claim].0 != key || self.try_acquire(claim, ttl).is_none() {
                self.queue.push((claim, ttl));
            }
        }
    }

    fn waits(&self, claim: usize) -> bool {
        self.queue.iter().any(|(waiter, _)| *waiter == claim)
    }
}

type Wait = Pin<Box<dyn Future<Output = Result<Option<Grant>>> + Send>>;

fn poll(wait: &mut Wait) -> Poll<Result<Option<Grant>>> {
    wait.as_mut().poll(&mut Context::from_waker(Waker::noop()))
}

fn token(grant: Option<Grant>) -> Option<u64> {
    grant?.fencing_token.map(FencingToken::value)
}

async fn run(modes: [Mode; CLAIMS.len()], steps: Vec<Step>) {
    let ms = Duration::from_millis;
    let keys = KEYS.map(|key| LockKey::new(key).unwrap());
    let claims = CLAIMS.map(|(key, owner)| Claim::new(keys[key].clone(), Owner::from_bits(owner), Lease::default()));
    let claim_of = |claim: usize, ttl| {
        let mut claim = claims[claim].clone().with_mode(modes[claim]);
        claim.lease = Lease::fixed(ms(ttl));
        claim
    };
    let grants = claims.clone().map(|claim| Grant::new(claim, Moment::now(), Duration::ZERO));
    let (memory, mut model) = (Memory::new(), Model { modes, ..Model::default() });
    let mut waits: [Option<Wait>; CLAIMS.len()] = Default::default();
    for step in steps {
        match step {
            Step::TryAcquire(claim, ttl) => {
                let grant = memory.try_acquire(&claim_of(claim, ttl)).await.unwrap();
                assert_eq!(token(grant), model.try_acquire(claim, ttl));
            }
            Step::Wait(claim, _) if model.waits(claim) => {}
            Step::Wait(claim, ttl) => {
                let (memory, waiting) = (memory.clone(), claim_of(claim, ttl));
                let mut wait: Wait = Box::pin(async move { memory.acquire(&waiting, &Stop::new()).await });
                let granted = poll(&mut wait).map(|grant| token(grant.unwrap()));
                assert_eq!(granted, model.try_acquire(claim, ttl).map(Some).map_or(Poll::Pending, Poll::Ready));
                if granted.is_pending() {
                    waits[claim] = Some(wait);
                    model.queue.push((claim, ttl));
                }
            }
            Step::DropWait(claim) => {
                waits[claim] = None;
                model.queue.retain(|(waiter, _)| *waiter != claim);
            }
            Step::Renew(claim, ttl) | Step::RenewLast(claim, ttl) => {
                let mut renew = Renew::new(&grants[claim], ms(ttl));
                renew.last = matches!(step, Step::RenewLast(..));
                let answer = memory.renew(&[renew]).await.remove(0);
                let answer = answer.map(|renewal| (renewal.sent_at, renewal.ttl)).map_err(|error| error.kind());
                assert_eq!(answer, model.holds(claim).then(|| (Moment::now(), ms(ttl))).ok_or(ErrorKind::Lost));
                if model.holds(claim) {
                    let ends = model.now + ttl;
                    model.ends[claim] = if renew.last { ends } else { ends.max(model.ends[claim]) };
                }
            }
            Step::Release(claim) => {
                assert_eq!(memory.release(&grants[claim]).await.unwrap() == Release::Released, model.holds(claim));
                model.ends[claim] = 0;
            }
            Step::Abandon(claim) => {
                memory.abandon(&claims[claim]).await.unwrap();
                model.ends[claim] = 0;
                model.queue.retain(|(waiter, _)| *waiter != claim);
                if let Some(mut wait) = waits[claim].take() {
                    assert!(matches!(poll(&mut wait), Poll::Ready(Err(error)) if error.kind() == ErrorKind::Rejected));
                }
            }
            Step::ForceRelease(key) => {
                let holders = model.holders(key);
                assert_eq!(memory.force_release(&keys[key]).await.unwrap() == Release::NotHeld, holders.is_empty());
                holders.into_iter().for_each(|claim| model.ends[claim] = 0);
            }
            Step::Pass(time) => {
                tokio::time::advance(ms(time)).await;
                model.now += time;
                // No call has removed the expired claims yet.
                assert_eq!(memory.list("ab").await.unwrap().is_empty(), model.holders(1).is_empty());
            }
        }
        for (key, name) in keys.iter().enumerate() {
            model.serve(key);
            let (seen, holders) = (memory.inspect(name).await.unwrap(), model.holders(key));
            let waiters = model.queue.iter().filter(|(claim, _)| CLAIMS[*claim].0 == key).count();
            assert_eq!((seen.held, seen.waiters), (!holders.is_empty(), Some(waiters as u64)));
            let writer = holders.first().filter(|claim| modes[**claim].is_exclusive());
            assert_eq!(seen.holder, writer.map(|claim| format!("{:032x}", CLAIMS[*claim].1)));
            assert_eq!(seen.holders, (writer.is_none() && seen.held).then_some(holders.len() as u64));
            assert_eq!(seen.fencing_token, holders.first().map(|_| FencingToken::new(model.tokens[key])));
            assert_eq!(seen.remaining, holders.iter().map(|claim| ms(model.ends[*claim] - model.now)).max());
        }
        for (claim, wait) in waits.iter_mut().enumerate() {
            let Some(answer) = wait.as_mut().map(poll) else { continue };
            let expected = if model.waits(claim) { Poll::Pending } else { Poll::Ready(model.tokens[CLAIMS[claim].0]) };
            assert_eq!(answer.map(|grant| token(grant.unwrap())), expected.map(Some));
            wait.take_if(|_| expected.is_ready());
        }
        let held = (0..KEYS.len()).filter(|key| !model.holders(*key).is_empty());
        assert_eq!(memory.table().len(), held.count(), "a free lock has no entry");
    }
}

fn seeded() -> ProptestConfig {
    ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() }
}

#[test]
fn memory_follows_its_model() {
    follows_its_model(Just(Mode::Exclusive));
}

#[test]
fn memory_follows_its_model_with_readers_and_permits() {
    follows_its_model(
        select(&[None, Some(0), Some(0), Some(1), Some(2), Some(2), Some(3)][..]).prop_map(Mode::from_stored_size),
    );
}

fn follows_its_model(modes: impl Strategy<Value = Mode>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    // Without a budget, so that a wait is pending only if it has no grant.
    proptest!(seeded(), |(modes in prop::array::uniform(modes), steps in prop::collection::vec(steps(), 0..60))| {
        runtime.block_on(tokio::task::unconstrained(run(modes, steps)));
    });
}
