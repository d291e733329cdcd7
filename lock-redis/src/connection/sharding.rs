//! Finds out whether one server has the keys of all locks.
//!
//! Some proxies spread keys over several servers, and send a script to that of its first key without a look at the
//! others. A batch would then write locks where no other client looks for them, and they would have two holders. So it
//! is not enough that a batch is accepted.

use lock_core::Owner;

use crate::connection::Connection;
use crate::error::Failure;

/// With two equal shards, one in 2^31 sets of so many keys lies on one of them.
const KEYS: usize = 32;

/// The keys expire if the test ends early.
const WRITE: &str = "for _, key in ipairs(KEYS) do redis.call('SET', key, '', 'PX', 10000) end";

/// Whether a script may use any keys that begin with `prefix`.
pub(super) async fn is_one_server(connection: &Connection, prefix: &str) -> Result<bool, Failure> {
    let transport = connection.transport();
    // A proxy may have one shard today and two tomorrow. It shares its connections among its clients, and therefore
    // usually lacks this command.
    match transport.command::<i64>(redis::cmd("CLIENT").arg("ID")).await {
        Err(failure) if !failure.is_server_code("NOPERM") => return Err(failure),
        _ => {}
    }
    let keys: Vec<_> = (0..KEYS).map(|_| format!("{prefix}hasp-probe-{:032x}", Owner::random().bits())).collect();
    transport.command::<()>(redis::cmd("EVAL").arg(WRITE).arg(KEYS).arg(&keys)).await?;
    let mut each_alone = redis::pipe();
    for key in &keys {
        each_alone.cmd("DEL").arg(key);
    }
    Ok(transport.pipeline::<Vec<i64>>(&each_alone).await? == [1; KEYS])
}
