//! The scripts of `Token`, with and without fencing tokens.

use fastrand::Rng;
use lock_redis::lab::TOKEN_SCRIPTS as SCRIPTS;

use crate::batch;
use crate::data::{CHANNEL, Data, FENCE, LOCK, NO_END, Value, WakeUp};
use crate::server::{Request, Server, play};

const ACQUIRE_UNFENCED: &str = include_str!("../../src/strategy/token/acquire_unfenced.lua");

pub(crate) fn last_token(data: &Data) -> Option<i64> {
    data.text(FENCE)?.parse().ok()
}

/// The token that a request names, and whether the fence shows that its grant was interrupted.
pub(crate) fn random_token(data: &Data, rng: &mut Rng) -> (String, bool) {
    match (rng.u8(..4), last_token(data)) {
        (0, _) => (String::new(), false),
        (1, Some(last)) => ((last + if rng.bool() { 1 } else { -1 }).to_string(), true),
        (_, last) => (last.unwrap_or(7).to_string(), false),
    }
}

/// Stores the next token: the clock, unless the last token has reached it.
pub(crate) fn mint(data: &mut Data, fence_ttl: i64) -> i64 {
    let token = data.micros.max(last_token(data).unwrap_or(0) + 1);
    data.set(FENCE, &token.to_string(), fence_ttl);
    token
}

/// The answer if another claim holds the lock.
pub(crate) fn busy(data: &Data) -> String {
    if data.ttl(LOCK) == NO_END { "0".into() } else { format!("-{}", data.ttl(LOCK).max(1)) }
}

pub(crate) fn acquire(data: &mut Data, claim: &str, ttl: i64, fence_ttl: Option<i64>) -> String {
    if data.has_wrong_type() {
        return "WRONGTYPE".into();
    }
    if data.text(LOCK).is_some_and(|holder| holder != claim) {
        return busy(data);
    }
    let own_token = last_token(data).filter(|_| data.has(LOCK));
    data.set(LOCK, claim, ttl.max(data.ttl(LOCK)));
    let Some(fence_ttl) = fence_ttl else { return "1".into() };
    data.expire(FENCE, fence_ttl);
    own_token.unwrap_or_else(|| mint(data, fence_ttl)).to_string()
}

pub(crate) fn renew(data: &mut Data, claim: &str, ttl: i64, fence_ttl: Option<i64>, is_last: bool) -> String {
    if data.text(LOCK) != Some(claim) {
        return "0".into();
    }
    if let Some(fence_ttl) = fence_ttl {
        data.expire(FENCE, fence_ttl);
    }
    data.expire(LOCK, if is_last { ttl } else { ttl.max(data.ttl(LOCK)) });
    "1".into()
}

fn acquisition() -> Request {
    Request::new(SCRIPTS.acquire, &[LOCK, FENCE], &[&"a", &30, &90])
}

#[test]
fn requests_in_any_order_do_what_the_model_does() {
    let mut server = Server::start();
    server.subscribe("SUBSCRIBE", CHANNEL);
    let foreign = [Value::Text("other".into()), Value::hash(&[("other", "1")])];
    play(24, |data, rng, _| {
        let (claim, ttl, wake_up) = (["a", "a", "b:label"][rng.usize(..3)], 10 * rng.i64(1..5), WakeUp::random(rng));
        let fence_ttl = (rng.u8(..3) > 0).then_some(3 * ttl);
        let keys: &[_] = if fence_ttl.is_some() { &[LOCK, FENCE] } else { &[LOCK] };
        let (token, is_stale) = fence_ttl.map_or_default(|_| random_token(data, rng));
        match rng.u8(..16) {
            0..5 => {
                let script = if fence_ttl.is_some() { SCRIPTS.acquire } else { ACQUIRE_UNFENCED };
                let request = Request::new(script, keys, &[&claim, &ttl, &(3 * ttl)]);
                server.compare(data, &request, |data| acquire(data, claim, ttl, fence_ttl));
            }
            5..7 => {
                let is_last = rng.bool();
                let request =
                    Request::new(SCRIPTS.renew, keys, &[&claim, &ttl, &(3 * ttl), &u8::from(is_last), &token]);
                server.compare(data, &request.full(rng.bool()), |data| {
                    if is_stale { "0".into() } else { renew(data, claim, ttl, fence_ttl, is_last) }
                });
            }
            7..9 => {
                let request =
                    Request::new(SCRIPTS.release, keys, &[&claim, &wake_up.channel, &wake_up.command, &token]);
                server.compare(data, &request.refusing(wake_up.refused).full(rng.bool()), |data| {
                    if data.text(LOCK) == Some(claim) && !is_stale { wake_up.release(data) } else { "0".into() }
                });
            }
            9 => {
                let (value, seen) = (claim.replace('a', "%61"), (!is_stale).then_some(claim));
                let request =
                    Request::new(SCRIPTS.force_release, keys, &[&wake_up.channel, &wake_up.command, &value, &token]);
                server.compare(data, &request.refusing(wake_up.refused), |data| wake_up.force_release(data, seen));
            }
            _ => data.disturb(rng, &foreign),
        }
    });
}

#[test]
fn a_refused_command_is_an_error_and_leaves_no_new_lock() {
    let mut server = Server::start();
    server.assert_fails_without_a_lock(&acquisition());
    server.assert_fails_without_a_lock(&Request::new(ACQUIRE_UNFENCED, &[LOCK], &[&"a", &30]));
    let requests = [
        Request::new(SCRIPTS.renew, &[LOCK, FENCE], &[&"a", &40, &90, &0]),
        Request::new(SCRIPTS.release, &[LOCK], &[&"a", &"", &"PUBLISH"]),
        Request::new(SCRIPTS.force_release, &[LOCK], &[&"", &"PUBLISH", &"a"]),
    ];
    server.assert_fail_if_in_doubt(&acquisition(), &requests);
}

#[test]
fn a_free_lock_costs_four_commands_and_a_batch_reads_the_clock_once() {
    assert_eq!(batch::commands_for_two_locks(&acquisition()), 2 * 4 + 1);
}
