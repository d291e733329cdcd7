//! Stops or kills each request before each of its steps, and lets other requests run meanwhile. A stopped request is
//! also one that arrives late, and one that runs again meanwhile arrives twice.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;

use lock_testkit::tier;

use self::Act::*;
use super::*;

const KEY: &str = "key";

/// What a client does. A is one claim, and each `Other` is a new one.
#[derive(Clone, Copy, Debug)]
enum Act {
    Acquire,
    Renew,
    Extend,
    ReleaseLater,
    Free,
    Abandon,
    Other,
    OtherAndFree,
    Force,
    LeaseEnds,
    /// Two days pass, and a new key cleans the shard.
    CleanUp,
}

const BEFORE: [&[Act]; 4] = [&[], &[OtherAndFree], &[Acquire], &[Acquire, LeaseEnds]];
const STOPPED: [Act; 6] = [Acquire, Renew, ReleaseLater, Free, Abandon, CleanUp];
const MEANWHILE: [Act; 8] = [Acquire, Extend, Free, Other, OtherAndFree, Force, LeaseEnds, CleanUp];

/// The store, and what its clients rely on.
struct World {
    store: Store,
    neighbours: RefCell<Vec<String>>,
    a: Claim,
    token_of_a: Cell<u64>,
    /// Whether A has begun to give up its lock. It relies on no answer after that.
    a_is_done: Cell<bool>,
    /// Each grant, and the uptime until which its holder relies on it.
    leases: RefCell<Vec<(Held, u64)>>,
    /// Grants up to this token were released by force.
    forced: Cell<u64>,
    /// The token and the claim of the last grant that the store had.
    last: Cell<(u64, u128)>,
}

impl World {
    fn new(neighbours: &[String]) -> Self {
        let (token_of_a, a_is_done, leases, forced, last) = Default::default();
        let (store, neighbours, a) = (Store::new(), RefCell::new(neighbours.to_vec()), fixed_claim(KEY, TTL));
        Self { store, neighbours, a, token_of_a, a_is_done, leases, forced, last }
    }

    fn act(&self, act: Act) {
        let (directory, key, sent_at) = (&self.store.directory, &self.a.key, now());
        let a = Held { claim: self.a.clone(), token: self.token_of_a.get() };
        let rely = |held, ttl| self.leases.borrow_mut().push((held, sent_at.plus(ttl).uptime));
        self.a_is_done.set(self.a_is_done.get() || matches!(act, ReleaseLater | Free | Abandon));
        match act {
            Acquire => {
                if let Some(token) = protocol::acquire(directory, &self.a, TTL).unwrap().token() {
                    self.token_of_a.set(token);
                    rely(Held { token, ..a }, TTL);
                }
            }
            Renew | Extend => {
                let ttl = if matches!(act, Extend) { TTL * 3 } else { TTL };
                if self.store.renew(&a, ttl) {
                    rely(a, ttl);
                }
            }
            ReleaseLater => drop(protocol::renew(directory, key, a.holder(), TTL / 2, true).unwrap()),
            Free => drop(self.store.release(&a)),
            Abandon => drop(protocol::release(directory, key, Holder::Claim(self.a.id.bits())).unwrap()),
            Other => self.store.acquire(KEY).unwrap().into_iter().for_each(|held| rely(held, TTL)),
            OtherAndFree => {
                if let Some(held) = self.store.acquire(KEY).unwrap() {
                    self.check();
                    assert_eq!(self.store.release(&held), Release::Released);
                }
            }
            Force => {
                self.forced.set(self.last.get().0);
                if let Some(grant) = protocol::last_grant(directory, key).unwrap() {
                    protocol::release(directory, key, grant).unwrap();
                }
            }
            LeaseEnds => pass(TTL),
            CleanUp => {
                pass(DAY * 2);
                let neighbour = self.neighbours.borrow_mut().pop().unwrap();
                self.store.hold(&neighbour);
            }
        }
    }

    /// The store has each lease on which a client relies, so there is at most one. Each new grant has a greater token.
    fn check(&self) {
        let files = fs::read_dir(self.store.entry(KEY).path).into_iter().flatten();
        let parse = |file: io::Result<fs::DirEntry>| {
            State::parse(Path::new(""), file.unwrap().file_name().to_str().unwrap()).unwrap()
        };
        let states: Vec<_> = files.map(parse).collect();
        assert!(states.len() <= 1, "{states:?}");
        let stored = states.first().and_then(|state| Some((state.token, state.hold?)));
        if let Some((token, hold)) = stored {
            let last = self.last.replace((token, hold.claim));
            assert!(last == (token, hold.claim) || token > last.0, "token {token} follows {}", last.0);
        }
        for (held, until) in &*self.leases.borrow() {
            let is_given_up = held.claim.id == self.a.id && self.a_is_done.get();
            if *until > now().uptime && held.token > self.forced.get() && !is_given_up {
                let is_kept = stored.is_some_and(|(token, hold)| {
                    (token, hold.claim) == (held.token, held.claim.id.bits()) && hold.end.uptime >= *until
                });
                assert!(is_kept, "a client relies on {held:?} until {until}, but the store has {stored:?}");
            }
        }
    }

    fn play(&self, acts: &[Act]) {
        for act in acts {
            self.act(*act);
            self.check();
        }
    }
}

struct Killed;

/// Returns `false` if the request has no such step.
fn play(neighbours: &[String], before: &[Act], stopped: Act, step: usize, meanwhile: Option<[Act; 2]>) -> bool {
    let (world, steps) = (Rc::new(World::new(neighbours)), Rc::new(Cell::new(0)));
    world.play(before);
    let (others, counted) = (Rc::clone(&world), Rc::clone(&steps));
    let hook = move |_: &str| {
        if counted.replace(counted.get() + 1) == step {
            others.check();
            others.play(&meanwhile.unwrap_or_else(|| resume_unwind(Box::new(Killed))));
        }
        Ok(())
    };
    let played = catch_unwind(AssertUnwindSafe(|| {
        match catch_unwind(AssertUnwindSafe(|| with_hook(hook, || world.act(stopped)))) {
            Err(panic) if !panic.is::<Killed>() => resume_unwind(panic),
            _ => world.check(),
        }
        pass(TTL * 3);
        world.store.hold(KEY);
        world.check();
    }));
    assert!(played.is_ok(), "after {before:?}, {stopped:?} is stopped before step {step}, during {meanwhile:?}");
    steps.get() > step
}

/// Returns the number of plays.
fn play_all(meanwhile: &[Option<[Act; 2]>]) -> usize {
    let neighbours: Vec<_> = Store::new().neighbours(KEY).take(3).collect();
    let mut plays = 0;
    for (before, stopped) in BEFORE.into_iter().flat_map(|before| STOPPED.map(|stopped| (before, stopped))) {
        for meanwhile in meanwhile {
            plays += (0..).take_while(|step| play(&neighbours, before, stopped, *step, *meanwhile)).count();
        }
    }
    plays
}

#[test]
fn a_request_that_is_stopped_before_any_step_harms_no_lease_and_no_token() {
    let pairs = MEANWHILE.into_iter().flat_map(|first| MEANWHILE.map(|second| [first, second]));
    // The quick tier has each act after the end of the lease and before a rival, and the ways for A to stay or return.
    let is_quick = |pair: &[Act; 2]| {
        matches!(pair, [LeaseEnds, _] | [_, Other] | [Extend, LeaseEnds] | [Free | Force | CleanUp, Acquire])
    };
    let pairs: Vec<_> = pairs.filter(|pair| tier::is_full() || is_quick(pair)).map(Some).collect();
    assert!(play_all(&pairs) > 150 * pairs.len());
}

#[test]
fn a_client_that_is_killed_before_any_step_blocks_its_key_only_for_the_ttl() {
    assert!(play_all(&[None]) > 150);
}

#[test]
fn a_lock_that_is_renewed_during_an_inspection_is_never_seen_as_free() {
    let store = Rc::new(Store::new());
    let (held, holder) = (store.hold(KEY), Rc::clone(&store));
    let renew = move || {
        assert!(holder.renew(&held, TTL * 3));
        pass(TTL * 2);
    };
    assert_eq!(stopped_before("read the clock", renew, || store.remaining(KEY)), Some(TTL));
}

#[test]
fn a_stopped_renewal_does_not_revive_a_lock_after_a_forced_release() {
    let store = Rc::new(Store::new());
    let (held, administrator) = (store.hold(KEY), Rc::clone(&store));
    let key = held.claim.key.clone();
    let force = move || {
        pass(TTL);
        let grant = protocol::last_grant(&administrator.directory, &key).unwrap().unwrap();
        assert_eq!(protocol::release(&administrator.directory, &key, grant).unwrap(), Release::NotHeld);
    };
    assert!(!stopped_before("rename", force, || store.renew(&held, TTL * 3)));
    assert_eq!(store.remaining(KEY), None);
}

#[test]
fn a_late_release_leaves_the_next_grant_of_its_claim_alone() {
    let store = Store::new();
    let first = store.hold(KEY);
    pass(TTL);
    assert!(protocol::acquire(&store.directory, &first.claim, TTL).unwrap().token() > Some(first.token));
    assert_eq!(store.release(&first), Release::NotHeld);
    assert_eq!(store.remaining(KEY), Some(TTL));
}

#[test]
fn a_name_does_not_return_even_if_the_state_does() {
    let store = Store::new();
    let held = store.hold(KEY);
    let first = store.state(KEY).unwrap();
    assert!(store.renew(&held, TTL));
    let second = store.state(KEY).unwrap();
    assert_eq!((first.token, first.hold), (second.token, second.hold));
    assert_ne!(first.to_string(), second.to_string());
}

/// The file is away, or has a copy, for as long as the first listing takes.
#[test]
fn a_listing_with_no_state_or_with_two_is_repeated() {
    for shows_two in [false, true] {
        let store = Store::new();
        let held = store.hold(KEY);
        let file = store.entry(KEY).file(&store.state(KEY).unwrap());
        let (away, second) = (store.directory.path.join("away"), store.entry(KEY).file(&State::free(1)));
        let mut steps = 0;
        let hook = move |action: &str| {
            steps += usize::from(steps > 0 || action == "list");
            match (steps, shows_two) {
                (1, false) => fs::rename(&file, &away),
                (2, false) => fs::rename(&away, &file),
                (1, true) => fs::write(&second, ""),
                (2, true) => fs::remove_file(&second),
                _ => Ok(()),
            }
        };
        assert!(with_hook(hook, || store.renew(&held, TTL * 2)));
        assert_eq!(store.remaining(KEY), Some(TTL * 2));
    }
}
