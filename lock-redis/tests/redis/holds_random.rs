//! The scripts for writers, readers and permits in a random order. Any request of a claim may follow any other, as if
//! it were late or repeated. The rule of the contract judges each grant.

use std::collections::BTreeMap;

use lock_core::Mode;
use lock_core::backend::Predecessors;
use lock_redis::lab::{FAIR_SCRIPTS, HOLD_SCRIPTS};
use lock_testkit::RedisServer;
use redis::{Commands, FromRedisValue};

use crate::holds::{ALIVE, FENCE, HOLDS, LOCK, QUEUE};

/// The size of each claim; a writer has none.
const SIZES: [Option<u16>; 9] = [None, None, Some(0), Some(0), Some(1), Some(2), Some(2), Some(2), Some(3)];

/// No time that the scripts set ends during the test.
const LONG: &str = "600000";

struct World {
    redis: redis::Connection,
    /// The claims whose grants have not ended, with their tokens.
    holders: BTreeMap<usize, i64>,
    /// The greatest token of a writer, and of any claim.
    tokens: (i64, i64),
}

fn mode(claim: usize) -> Mode {
    Mode::from_stored_size(SIZES[claim])
}

fn size(claim: usize) -> String {
    SIZES[claim].map_or_default(|size| format!("~{size}"))
}

fn value(claim: usize) -> String {
    format!("{claim:032x}{}", size(claim))
}

fn entry(claim: usize) -> String {
    format!("1:poll:{claim:032x}:0:{LONG}{}", size(claim))
}

impl World {
    fn eval<T: FromRedisValue>(&mut self, script: &str, keys: &[&str], args: &[&str]) -> T {
        redis::cmd("EVAL").arg(script).arg(keys.len()).arg(keys).arg(args).query(&mut self.redis).unwrap()
    }

    /// Runs the script for the mode of `claim`.
    fn run(&mut self, claim: usize, [of_writer, of_hold]: [&str; 2], more: &[&str]) -> Vec<i64> {
        let keys = [LOCK, FENCE, QUEUE, ALIVE, HOLDS];
        let (script, keys) = if mode(claim).is_exclusive() { (of_writer, &keys[..4]) } else { (of_hold, &keys[..]) };
        let (value, entry) = (value(claim), entry(claim));
        self.eval(script, keys, &[&[&*value, &entry, LONG, "PUBLISH", "hasp-granted:", LONG], more].concat())
    }

    fn acquire(&mut self, claim: usize, ticket: &str) {
        let token = self.run(claim, [FAIR_SCRIPTS.acquire, HOLD_SCRIPTS.acquire], &[LONG, LONG, ticket])[0];
        if let Some(&earlier) = self.holders.get(&claim) {
            assert_eq!(token, earlier, "a repetition finds its grant");
        } else if token > 0 {
            let (of_writer, of_any) = self.tokens;
            assert!(token > if mode(claim).is_exclusive() { of_any } else { of_writer });
            self.tokens = (if mode(claim).is_exclusive() { token } else { of_writer }, token);
            self.holders.insert(claim, token);
            // Admitted claims confirm in any order. So the claim that was admitted last may be any of them.
            let mut modes: Vec<_> = self.holders.keys().map(|&holder| mode(holder)).collect();
            modes.sort_by_key(|mode| mode.stored_size().map(|size| size.wrapping_sub(1)));
            let last = modes.pop().unwrap();
            assert!(Predecessors::from_iter(modes).admit(last), "{:?}", self.holders);
        }
    }

    fn renew(&mut self, claim: usize) -> bool {
        let keys = [LOCK, FENCE, HOLDS];
        let (script, keys) =
            if mode(claim).is_exclusive() { (FAIR_SCRIPTS.renew, &keys[..2]) } else { (HOLD_SCRIPTS.renew, &keys[..]) };
        self.eval(script, keys, &[&value(claim), LONG, LONG, "0"])
    }

    fn release(&mut self, claim: usize) {
        let released = self.run(claim, [FAIR_SCRIPTS.release, HOLD_SCRIPTS.release], &["hasp-released:"])[0];
        assert!(self.holders.remove(&claim).is_none() || released == 1);
    }

    fn end_hold(&mut self, claim: usize) {
        if !mode(claim).is_exclusive() && self.holders.remove(&claim).is_some() {
            let () = self.redis.zadd(HOLDS, value(claim), 1).unwrap();
            assert!(!self.renew(claim));
        }
    }

    fn end_lock(&mut self, is_forced: bool) {
        if is_forced {
            let seen: Option<String> = self.redis.get(LOCK).unwrap();
            self.run(0, [FAIR_SCRIPTS.force_release; 2], &[&seen.unwrap_or_default()]);
        } else {
            let () = self.redis.del(LOCK).unwrap();
        }
        for claim in std::mem::take(&mut self.holders).into_keys() {
            assert!(!self.renew(claim));
        }
    }
}

#[test]
fn no_order_of_requests_breaks_the_rule_or_blocks_the_queue() {
    let server = RedisServer::start().unwrap();
    for seed in 0..lock_testkit::tier::quick_or_full(6, 20) {
        println!("seed {seed}");
        let redis = redis::Client::open(server.url()).unwrap().get_connection().unwrap();
        let mut world = World { redis, holders: BTreeMap::new(), tokens: (0, 0) };
        let mut random = fastrand::Rng::with_seed(seed);
        // Only some claims take part, because a reader or a larger size hides a permit too many.
        let claims: Vec<_> = (0..SIZES.len()).filter(|_| random.u8(..3) > 0).chain([5]).collect();
        for _ in 0..150 {
            let claim = claims[random.usize(..claims.len())];
            match random.u8(..40) {
                0 => world.end_lock(random.bool()),
                1..=2 => world.end_hold(claim),
                3..=13 => world.release(claim),
                14..=18 => world.acquire(claim, ""),
                19..=33 => world.acquire(claim, "0"),
                _ => assert!(world.renew(claim) || !world.holders.contains_key(&claim)),
            }
        }
        // Each round serves at least one of the claims that are left.
        let mut left: Vec<_> = (0..SIZES.len()).collect();
        while !left.is_empty() {
            let before = left.len();
            left.retain(|&claim| {
                world.acquire(claim, "0");
                let is_served = world.holders.contains_key(&claim);
                if is_served {
                    world.release(claim);
                }
                !is_served
            });
            if left.len() == before {
                // This round has only handed the lock over.
                left.iter().for_each(|&claim| world.acquire(claim, "0"));
                assert!(!world.holders.is_empty(), "{left:?}");
            }
        }
        assert_eq!(world.redis.keys::<_, Vec<String>>("*").unwrap(), [FENCE]);
    }
}
