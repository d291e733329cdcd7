use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Claim, Inspection, RequestLimit};
use lock_core::{Effect, Error, ErrorKind, LockKey, Moment, Result, Secrets};
use redis::aio::ConnectionManager;
use redis::{Client, Cmd, ConnectionAddr, FromRedisValue, cmd};
use tokio::time::timeout;

use crate::NaiveOptions;
use crate::error::{foreign, from_redis, is_refused_login, is_wrong_type, outdated_secrets, timed_out, wrong_url};
use crate::keys::Keys;
use crate::transport::{Reconnector, Transport};

/// The reply to PTTL for a key that does not exist.
const NO_SUCH_KEY: i64 = -2;

/// How many keys the server checks for each SCAN.
const SCAN_STEP: u32 = 1_000;

/// One connection to one Redis, with what the three strategies share: key names, timeouts and errors.
#[derive(Clone)]
pub(crate) struct Connection {
    transport: Arc<Transport>,
    /// The server's name in errors.
    server: Arc<str>,
    strategy: &'static str,
    pub(crate) options: NaiveOptions,
    /// Lengthens the request timeout while the server is slow.
    pub(crate) growth: RequestLimit,
}

impl Connection {
    pub(crate) async fn open(url: &str, options: NaiveOptions, strategy: &'static str) -> Result<Self> {
        if let Some(error) = wrong_url(url, strategy) {
            return Err(error);
        }
        let login = options.secrets.as_ref().map_or_default(Secrets::current);
        if login.authority().is_some() || login.certificate().is_some() {
            let message = "these strategies take no certificates from secrets; remove them, or use `from_manager`";
            return Err(Error::new(ErrorKind::InvalidInput, Effect::None, strategy, "connect", message));
        }
        let client = Client::open(url).map_err(|error| from_redis(error, "the server", strategy, "connect"))?;
        let server = name(client.get_connection_info().addr()).into();
        Self::new(
            Transport::Own(Box::new(Reconnector::new(client, options.secrets.clone()))),
            server,
            options,
            strategy,
        )
        .await
    }

    pub(crate) async fn from_manager(
        manager: ConnectionManager,
        options: NaiveOptions,
        strategy: &'static str,
    ) -> Result<Self> {
        let server = shown_address(&format!("{manager:?}")).unwrap_or_else(|| "the manager's server".to_owned()).into();
        Self::new(Transport::Manager(manager), server, options, strategy).await
    }

    /// Reads one key, to check whether the server answers.
    async fn new(
        transport: Transport,
        server: Arc<str>,
        options: NaiveOptions,
        strategy: &'static str,
    ) -> Result<Self> {
        if let Some(problem) = options.problem() {
            return Err(Error::new(ErrorKind::InvalidInput, Effect::None, strategy, "connect", problem));
        }
        let connection = Self { transport: Arc::new(transport), server, strategy, growth: options.growth(), options };
        let server = &connection.server;
        let max_wait = connection.options.login_timeout();
        let opened = timeout(max_wait, connection.transport.open(max_wait)).await;
        let opened = opened.map_err(|_elapsed| timed_out(max_wait, server, strategy, "connect"))?;
        opened.map_err(|error| from_redis(error, server, strategy, "connect"))?;
        let key = connection.keys().wire_key("connect");
        let read = connection.send::<Option<Vec<u8>>>("connect", cmd("GET").arg(key)).await;
        read.map(|_| connection)
    }

    pub(crate) fn request_limit(&self) -> Duration {
        self.options.request_limit
    }

    pub(crate) fn grown_request_limit(&self) -> Option<Duration> {
        self.growth.grown()
    }

    /// The name of a lock's key in Redis.
    pub(crate) fn wire_key(&self, key: &LockKey) -> String {
        self.keys().wire_key(key.as_str())
    }

    /// Sends `command` and reads the reply.
    pub(crate) async fn ask<T: FromRedisValue>(
        &self,
        operation: &'static str,
        key: &LockKey,
        command: &Cmd,
    ) -> Result<T> {
        self.send(operation, command).await.map_err(|error| error.with_key(key))
    }

    /// As [`ask`](Self::ask), for a command that only reads: it has no effect even if its outcome is unknown.
    pub(crate) async fn read<T: FromRedisValue>(
        &self,
        operation: &'static str,
        key: &LockKey,
        command: &Cmd,
    ) -> Result<T> {
        self.ask(operation, key, command).await.map_err(|error| error.with_effect(Effect::None))
    }

    /// As [`read`](Self::read), for a GET. Returns `None` if another program has replaced the lock by a value of
    /// another type.
    pub(crate) async fn read_string(
        &self,
        operation: &'static str,
        key: &LockKey,
        get: &Cmd,
    ) -> Result<Option<Vec<u8>>> {
        match self.read(operation, key, get).await {
            Err(error) if is_wrong_type(&error) => Ok(None),
            value => value,
        }
    }

    /// Sends TYPE, and fails if the key is not a string. To SETNX and SET NX, a list looks like a held lock.
    pub(crate) async fn refuse_foreign_type(&self, operation: &'static str, key: &LockKey) -> Result<()> {
        let wire_key = self.wire_key(key);
        match self.read::<String>(operation, key, cmd("TYPE").arg(&wire_key)).await?.as_str() {
            "string" | "none" => Ok(()),
            other => Err(foreign(&wire_key, &format!("a {other}"), self.strategy, operation).with_key(key)),
        }
    }

    /// Inspects a lock that ends when its key expires.
    pub(crate) async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let mut found = Inspection::default();
        let value: Option<Vec<u8>> = self.read("inspect", key, cmd("GET").arg(self.wire_key(key))).await?;
        if let Some(value) = value {
            let pttl: i64 = self.read("inspect", key, cmd("PTTL").arg(self.wire_key(key))).await?;
            found.held = pttl != NO_SUCH_KEY;
            found.holder = found.held.then(|| String::from_utf8_lossy(&value).into_owned());
            // The reply is also negative for a key without a ttl.
            found.remaining = u64::try_from(pttl).ok().map(Duration::from_millis);
        }
        Ok(found)
    }

    /// The locks of this strategy whose keys exist, and whose names begin with `prefix`.
    pub(crate) async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        let pattern = self.keys().pattern(prefix);
        // SCAN may return a key more than once.
        let mut found = HashSet::new();
        let mut cursor = 0_u64;
        loop {
            let mut scan = cmd("SCAN");
            scan.arg(cursor).arg("MATCH").arg(&pattern).arg("COUNT").arg(SCAN_STEP).arg("TYPE").arg("string");
            let page = self.send("list", &scan).await.map_err(|error| error.with_effect(Effect::None));
            let (next, page): (u64, Vec<Vec<u8>>) = page?;
            found.extend(page.iter().filter_map(|wire_key| self.keys().lock_at(wire_key)));
            if next == 0 {
                return Ok(found.into_iter().collect());
            }
            cursor = next;
        }
    }

    fn keys(&self) -> Keys<'_> {
        Keys { prefix: &self.options.prefix, strategy: self.strategy }
    }

    async fn send<T: FromRedisValue>(&self, operation: &'static str, command: &Cmd) -> Result<T> {
        let max_wait = self.options.request_limit;
        let since = Moment::now();
        let mut sent = false;
        let answer = match self
            .growth
            .timeout(max_wait, self.transport.ask(command, self.options.login_timeout(), &mut sent))
            .await
        {
            Ok(Err(error)) if !sent && self.options.secrets.is_some() && is_refused_login(&error) => {
                Err(outdated_secrets(&self.server, self.strategy, operation))
            }
            Ok(answer) => answer.map_err(|error| from_redis(error, &self.server, self.strategy, operation)),
            Err(max_wait) => {
                self.growth.await_late_reply(max_wait, self.transport.answers());
                // The connection may be dead although no error has shown it.
                self.transport.set_aside(since);
                Err(timed_out(max_wait, &self.server, self.strategy, operation))
            }
        };
        answer.map_err(|error| if sent { error } else { error.with_effect(Effect::None) })
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("server", &self.server)
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

/// The claim's id, with which an entry's value ends. The owner's id would not do, because one owner may have several
/// claims.
pub(crate) fn id(claim: &Claim) -> String {
    format!("{:032x}", claim.id.bits())
}

/// The name of the server at `address` in errors.
fn name(address: &ConnectionAddr) -> String {
    match address {
        ConnectionAddr::Tcp(host, port) if host.contains(':') => format!("[{host}]:{port}"),
        address => address.to_string(),
    }
}

/// Finds the address in a manager's `Debug` output, because a manager has no method for it: `addr: Tcp("host", 6379)`.
fn shown_address(shown: &str) -> Option<String> {
    let (_, address) = shown.split_once("addr: Tcp(\"")?;
    let (host, rest) = address.split_once("\", ")?;
    let (port, _) = rest.split_once(')')?;
    Some(format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_a_server_as_its_url_does() {
        for (url, expected) in [("redis://[::1]:7000", "[::1]:7000"), ("redis://10.0.0.7", "10.0.0.7:6379")] {
            assert_eq!(name(Client::open(url).unwrap().get_connection_info().addr()), expected);
        }
    }
}
