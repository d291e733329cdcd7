//! Asks a server whether it is a master. HELLO reports that, and unlike ROLE and INFO it needs no permission.

use redis::{Cmd, FromRedisValue, Value};

use crate::error::{Cause, Failure};

pub(crate) const RESP2: u8 = 2;
pub(crate) const RESP3: u8 = 3;

/// The request. `protocol` must be the connection's version of RESP, or HELLO would change it.
pub(crate) fn request(protocol: u8) -> Cmd {
    let mut hello = redis::cmd("HELLO");
    hello.arg(protocol);
    hello
}

/// Fails if the server is no master, or if the reply is missing or belongs to another request. A server that refuses
/// the request, or names no role, counts as a master.
pub(crate) fn expect_master(answer: Result<Value, Failure>) -> Result<(), Failure> {
    let answer = match answer {
        Err(failure) if failure.is_refusal() => return Ok(()),
        answer => answer?,
    };
    if answer.as_map_iter().is_none() {
        return Err(Cause::Master("the reply to HELLO belongs to another request".to_owned()).into());
    }
    check_hello(&answer).map_err(|_| Cause::Master("the server is now a replica".to_owned()).into())
}

/// Fails if the reply to HELLO names any role but `master`.
pub(crate) fn check_hello(hello: &Value) -> Result<(), Failure> {
    let text = |value| String::from_redis_value_ref(value).unwrap_or_default();
    let mut roles = hello.as_map_iter().into_iter().flatten().filter(|(name, _)| text(name) == "role");
    roles.try_for_each(|(_, role)| check(&text(role)))
}

/// Fails for any role but `master`, or its synonym. A replica may accept writes: with `replica-read-only no`, or as an
/// `active-replica` of KeyDB.
pub(crate) fn check(role: &str) -> Result<(), Failure> {
    if matches!(role, "master" | "primary") { Ok(()) } else { Err(Cause::Role(role.to_owned()).into()) }
}
