//! Asks a server whether it is a replica. HELLO reports that, and unlike ROLE and INFO it needs no permission.

use redis::{Cmd, Value};

use crate::error::{Cause, Failure};

pub(crate) const RESP2: u8 = 2;
pub(crate) const RESP3: u8 = 3;

/// The request. `protocol` must be the connection's version of RESP, or HELLO would change it.
pub(crate) fn request(protocol: u8) -> Cmd {
    let mut hello = redis::cmd("HELLO");
    hello.arg(protocol);
    hello
}

/// Fails if the server is a replica, or if the reply is missing or belongs to another request. A server that refuses
/// the request, or names no role, counts as a master.
pub(crate) fn expect_master(answer: Result<Value, Failure>) -> Result<(), Failure> {
    let answer = match answer {
        Err(failure) if failure.is_refusal() => return Ok(()),
        answer => answer?,
    };
    let is = |value: &Value, text: &str| matches!(value, Value::BulkString(bytes) if bytes == text.as_bytes());
    let Some(mut fields) = answer.as_map_iter() else {
        return Err(Cause::Master("the reply to HELLO belongs to another request".to_owned()).into());
    };
    let is_replica = fields.any(|(name, value)| is(name, "role") && is(value, "replica"));
    if is_replica { Err(Cause::Master("the server is now a replica".to_owned()).into()) } else { Ok(()) }
}
