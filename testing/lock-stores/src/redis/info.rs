//! What a server tells about itself.

use std::collections::HashMap;

use redis::{Cmd, FromRedisValue, cmd};

use crate::client::{Description, Durability};

/// The reply to INFO.
#[derive(Debug)]
pub struct Info(String);

impl Info {
    /// None if the server cannot be reached, or refuses the command.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn read(url: &str) -> Option<Self> {
        query(url, &cmd("INFO")).await.map(Self)
    }

    /// The value of a field.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
    }

    /// The value of a field that counts something.
    #[must_use]
    pub fn number(&self, name: &str) -> Option<u64> {
        self.field(name)?.parse().ok()
    }

    /// The name and the version. Valkey also has a `redis_version`, which is always 7.2.4.
    fn software(&self) -> Option<(&'static str, &str)> {
        let fields = [("Valkey", "valkey_version"), ("Redis", "redis_version")];
        fields.into_iter().find_map(|(software, field)| Some((software, self.field(field)?)))
    }
}

pub(super) async fn describe(url: &str) -> Option<Description> {
    let info = Info::read(url).await?;
    let (software, version) = info.software()?;
    Some(Description { software, version: version.to_owned(), durability: durability(url, &info).await })
}

async fn durability(url: &str, info: &Info) -> Option<Durability> {
    if info.number("aof_enabled")? == 0 {
        return Some(Durability { synced: false, settings: "appendonly=no".to_owned() });
    }
    let config: HashMap<String, String> = query(url, cmd("CONFIG").arg("GET").arg("appendfsync")).await?;
    let when = config.get("appendfsync")?;
    Some(Durability { synced: when == "always", settings: format!("appendonly=yes, appendfsync={when}") })
}

async fn query<T: FromRedisValue>(url: &str, command: &Cmd) -> Option<T> {
    let mut connection = redis::Client::open(url).ok()?.get_multiplexed_async_connection().await.ok()?;
    command.query_async(&mut connection).await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valkey_has_its_own_name_and_version() {
        let valkey = Info("redis_version:7.2.4\r\nserver_name:valkey\r\nvalkey_version:8.1.1\r\n".to_owned());
        assert_eq!(valkey.software(), Some(("Valkey", "8.1.1")));
        assert_eq!(Info("redis_version:7.2.4\r\n".to_owned()).software(), Some(("Redis", "7.2.4")));
    }
}
