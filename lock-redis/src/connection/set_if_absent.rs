use redis::{Cmd, Value};

use crate::connection::{Connection, Ttl};
use crate::error::Failure;

/// The command `SET key value NX PX ttl`, which can be sent to several servers.
#[derive(Clone, Debug)]
pub struct SetIfAbsent(Cmd);

impl SetIfAbsent {
    /// Builds the command.
    #[must_use]
    pub fn new(key: &str, value: &str, ttl: &Ttl) -> Self {
        let mut set = Cmd::with_capacity(6, key.len() + value.len() + 32);
        set.arg("SET").arg(key).arg(value).arg("NX").arg("PX").arg(&*ttl.millis);
        Self(set)
    }

    /// Returns whether the command has set the key.
    pub(crate) async fn send(&self, connection: &Connection) -> Result<bool, Failure> {
        Ok(connection.transport().command::<Value>(&self.0).await? == Value::Okay)
    }
}
