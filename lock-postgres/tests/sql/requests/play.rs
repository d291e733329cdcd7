//! Sends requests to the server and to the model. After each one, the answers, rows and messages must be equal.

use super::model::{Claim, Lock, SECOND};
use crate::session::{Session, statement};

const KEYS: [&str; 2] = ["a", "b"];

const STATE: &str = "PREPARE state AS WITH sent AS (DELETE FROM message RETURNING payload)
    SELECT concat('state: ', string_agg(line, ', ' ORDER BY line)) FROM (
        SELECT concat_ws(' ', name, claim, CASE WHEN released_at IS NOT NULL THEN 'released' END, token,
            (extract(epoch FROM expires_at) * 1000000)::bigint) FROM hasp_lease
        UNION ALL SELECT concat_ws(' ', 'waits', name, claim, ticket, (extract(epoch FROM until) * 1000000)::bigint)
            FROM hasp_waiter
        UNION ALL SELECT 'wakes ' || payload FROM sent
    ) AS lines (line)";

/// The numbers are seconds. A claim uses the last ticket and token that it was told, however old they are.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Try(Claim, i64),
    Wait(Claim, i64),
    Renew(Claim, i64),
    RenewLast(Claim, i64),
    Release(Claim),
    /// A release that names the token, as that of an operator who has seen only this holder.
    Force(Claim),
    /// The forced release of version 0.1.0, which leaves the holds behind.
    ForceRow,
    Leave(Claim),
    Read(Claim),
    Pass(i64),
    /// The next steps are for the other lock.
    OtherKey,
}

pub(super) async fn session(schema: &str) -> Session {
    let session = Session::migrated(schema).await;
    session.run(&format!("SET plan_cache_mode = force_generic_plan; {STATE}")).await;
    let renew = statement(include_str!("../../../src/sql/renew.sql"), &[]);
    session.run(&format!("PREPARE renew (text[], text[], bigint[], boolean[], bigint[]) AS {renew}")).await;
    session
}

pub(super) async fn check(session: &Session, steps: &[Step]) {
    let (mut locks, mut key, mut now) = (<[Lock; 2]>::default(), 0, SECOND);
    let (mut sql, mut expected) = ("DELETE FROM hasp_lease; DELETE FROM hasp_waiter;".to_owned(), Vec::new());
    for (place, step) in steps.iter().enumerate() {
        match step {
            Step::Pass(seconds) => now += seconds * SECOND,
            Step::OtherKey => key = 1 - key,
            _ => {
                now += 1000;
                locks[key].now = now;
                let (request, mut rows) = request(&mut locks[key], KEYS[key], *step);
                sql += &format!("SET test.now = '{} ms'; {request}; EXECUTE state;", now / 1000);
                let mut state = Vec::from_iter(locks.iter_mut().zip(KEYS).flat_map(|(lock, key)| lock.take_state(key)));
                state.sort();
                rows.push(format!("state: {}", state.join(", ")));
                expected.extend(rows.into_iter().map(|row| (place, row)));
            }
        }
    }
    let mut rows = session.run(&sql).await.into_iter();
    for (place, row) in expected {
        assert_eq!(rows.next(), Some(row), "the server (left) differs from the model after {:?}", &steps[..=place]);
    }
}

/// Returns the SQL of a step, and the answer of the model.
fn request(lock: &mut Lock, key: &str, step: Step) -> (String, Vec<String>) {
    let token_of = |claim| lock.tokens.get(&claim).copied().unwrap_or(1);
    let (call, answer) = match step {
        Step::Try(claim, seconds) | Step::Wait(claim, seconds) => {
            let (ttl, waits) = (seconds * SECOND, matches!(step, Step::Wait(..)));
            let ticket = waits.then(|| lock.tickets.get(&claim).copied().unwrap_or(0));
            let values = format!("'{key}', '{}', {ttl}, NULL, {waits}, {}", claim.id(), ticket.unwrap_or(0));
            match claim.size() {
                None => (format!("acquire_v2({values})"), Some(lock.acquire(claim, ttl, ticket))),
                Some(size) => {
                    (format!("share_acquire(NULL, {values}, {size})"), Some(lock.acquire_hold(claim, ttl, ticket)))
                }
            }
        }
        Step::Renew(claim, seconds) | Step::RenewLast(claim, seconds) => {
            let (ttl, is_last, token) = (seconds * SECOND, matches!(step, Step::RenewLast(..)), token_of(claim));
            let values = format!("ARRAY['{key}'], ARRAY['{}'], ARRAY[{ttl}], ARRAY[{is_last}]", claim.id());
            match claim.size() {
                None => {
                    let answer = lock.renew(claim, token, ttl, is_last);
                    return (format!("EXECUTE renew({values}, ARRAY[{token}])"), Vec::from_iter(answer));
                }
                Some(_) => (
                    format!("share_renew(NULL, {values}, ARRAY[{token}], 0)"),
                    lock.renew_hold(claim, token, ttl, is_last),
                ),
            }
        }
        Step::Release(claim) | Step::Force(claim) if claim.size().is_some() => {
            let token = if matches!(step, Step::Force(_)) { token_of(claim) } else { 0 };
            (format!("share_release(NULL, '{key}', ARRAY['{}'], {token})", claim.id()), lock.release_hold(claim, token))
        }
        Step::Release(claim) | Step::Force(claim) => {
            let token = if matches!(step, Step::Force(_)) { token_of(claim) } else { 0 };
            (format!("release_v2('{key}', '{}', {token})", claim.0), lock.release(claim.0, token))
        }
        Step::ForceRow => {
            let holder = lock.claim.clone().unwrap_or_default();
            (format!("release_v2('{key}', '{holder}', 0)"), lock.release(&holder, 0))
        }
        Step::Leave(claim) => match claim.size() {
            None => (format!("leave('{key}', '{}')", claim.0), Some(lock.leave(claim))),
            Some(_) => (format!("share_leave(NULL, '{key}', '{}')", claim.0), Some(lock.leave_hold(claim))),
        },
        Step::Read(claim) => {
            let (name, token) = (format!("'{key}'"), token_of(claim));
            let holds = statement(include_str!("../../../src/sql/share/holds.sql"), &[&name, &token.to_string()]);
            let sql = format!(
                "SELECT claim, token, remaining, waiters FROM hasp_inspect({name});
                 SELECT * FROM hasp_list({name}) ORDER BY 1; {holds} ORDER BY 1"
            );
            return (sql, lock.read(key, token));
        }
        Step::Pass(_) | Step::OtherKey => unreachable!("{step:?} is no request"),
    };
    (format!("SELECT * FROM hasp_{call}"), Vec::from_iter(answer))
}
