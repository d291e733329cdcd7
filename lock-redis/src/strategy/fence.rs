//! A claim may be granted more than once. So a request names its grant by the fencing token, which `fence.lua` compares
//! with the last token of the lock.

use lock_core::FencingToken;

use crate::connection::{Call, Connection, Digits, Script};
use crate::error::Failure;
use crate::strategy::keys;

/// Stands in place of a token, if a request is for whichever grant its claim has.
pub(crate) const ANY_GRANT: Option<FencingToken> = None;

/// The argument for a token. Without one, a request is for every grant of its claim.
pub(crate) fn argument(token: Option<FencingToken>) -> Digits {
    token.map_or(Digits::NONE, |token| Digits::of_number(token.value()))
}

/// Runs a release script for the lock `key`. The last of `args` is the [`argument`] for the token.
pub(crate) async fn release(
    script: &Script,
    connection: &Connection,
    key: &str,
    args: &[&str],
) -> Result<i64, Failure> {
    let (token, without_token) = args.split_last().expect("the token is an argument");
    if !token.is_empty() {
        match script.run(connection, &Call { keys: &[key, &keys::sibling(keys::FENCE, key)], args }).await {
            // While a cluster moves the keys of a lock, it may refuse requests with several of them.
            Err(failure) if failure.is_server_code("TRYAGAIN") => {}
            answer => return answer,
        }
    }
    script.run(connection, &Call { keys: &[key], args: without_token }).await
}
