//! The scripts of `Token`, with and without fencing tokens.

use lock_redis::lab::TOKEN_SCRIPTS as SCRIPTS;

use crate::batch;
use crate::data::{Data, FENCE, LOCK, NO_END, Value, WakeUp};
use crate::server::{Request, Server, play};

const ACQUIRE_UNFENCED: &str = include_str!("../../src/strategy/token/acquire_unfenced.lua");

pub(crate) fn last_token(data: &Data) -> Option<i64> {
    data.text(FENCE)?.parse().ok()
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
    let foreign = [Value::Text("other".into()), Value::hash(&[("other", "1")])];
    play(24, |data, rng, _| {
        let (claim, ttl, wake_up) = (["a", "a", "b:label"][rng.usize(..3)], 10 * rng.i64(1..5), WakeUp::random(rng));
        let fence_ttl = (rng.u8(..3) > 0).then_some(3 * ttl);
        let keys: &[_] = if fence_ttl.is_some() { &[LOCK, FENCE] } else { &[LOCK] };
        match rng.u8(..16) {
            0..5 => {
                let script = if fence_ttl.is_some() { SCRIPTS.acquire } else { ACQUIRE_UNFENCED };
                let request = Request::new(script, keys, &[&claim, &ttl, &(3 * ttl)]);
                server.compare(data, &request, |data| acquire(data, claim, ttl, fence_ttl));
            }
            5..7 => {
                let is_last = rng.bool();
                let request = Request::new(SCRIPTS.renew, keys, &[&claim, &ttl, &(3 * ttl), &u8::from(is_last)]);
                server.compare(data, &request.full(rng.bool()), |data| renew(data, claim, ttl, fence_ttl, is_last));
            }
            7..9 => {
                let request = Request::new(SCRIPTS.release, &[LOCK], &[&claim, &wake_up.channel, &wake_up.command]);
                server.compare(data, &request.refusing(wake_up.refused).full(rng.bool()), |data| {
                    if data.text(LOCK) == Some(claim) { wake_up.release(data) } else { "0".into() }
                });
            }
            9 => {
                let request = Request::new(SCRIPTS.force_release, &[LOCK], &[&wake_up.channel, &wake_up.command]);
                server.compare(data, &request.refusing(wake_up.refused), |data| wake_up.force_release(data));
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
        Request::new(SCRIPTS.force_release, &[LOCK], &[&"", &"PUBLISH"]),
    ];
    server.assert_fail_if_in_doubt(&acquisition(), &requests);
}

#[test]
fn a_free_lock_costs_four_commands_and_a_batch_reads_the_clock_once() {
    assert_eq!(batch::commands_for_two_locks(&acquisition()), 2 * 4 + 1);
}
