//! Raw commands on one Redis server. The floor of Redlock sends the same ones to five.

use std::sync::{Arc, LazyLock};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lock_core::backend::async_trait;
use lock_redis::lab::{ACQUIRE_SHORTCUT, RELEASE_SHORTCUT, TOKEN_SCRIPTS};
use redis::aio::{ConnectionManager, ConnectionManagerConfig};
use redis::{Client, Cmd, IntoConnectionInfo, Pipeline, ProtocolVersion, Script, cmd, pipe};

use crate::Failure;
use crate::endpoint::Endpoint;
use crate::yardstick::Floor;

/// The default of `Lease`.
const TTL_MS: &str = "30000";

/// How long the fencing token of `lock_redis::Token` is kept.
const DAY_MS: &str = "86400000";

/// redis.io, "Distributed Locks with Redis": the release of a single instance.
static COMPARE_AND_DELETE: LazyLock<Script> = LazyLock::new(|| {
    Script::new("if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) else return 0 end")
});

static COMPARE_AND_RENEW: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('PEXPIRE', KEYS[1], ARGV[2]) else return 0 end",
    )
});

/// The scripts of `lock_redis::Token`: acquire and release.
static TOKEN: LazyLock<(Script, Script)> = LazyLock::new(|| {
    let (acquire, release) =
        (ACQUIRE_SHORTCUT.alone(TOKEN_SCRIPTS.acquire), RELEASE_SHORTCUT.alone(TOKEN_SCRIPTS.release));
    (Script::new(&acquire), Script::new(&release))
});

/// Connects a floor whose pairs use the scripts of `lock_redis::Token`.
pub fn with_token_scripts(at: &Endpoint) -> BoxFuture<'_, Result<Arc<dyn Floor>, Failure>> {
    async { Ok(Arc::new(OneRedis::connect(at, true).await?) as Arc<dyn Floor>) }.boxed()
}

/// One server, on one multiplexed connection.
pub(super) struct OneRedis {
    connection: ConnectionManager,
    /// Whether a pair uses the scripts of `lock_redis::Token`.
    has_token: bool,
}

impl OneRedis {
    pub(super) async fn connect(at: &Endpoint, has_token: bool) -> Result<Self, Failure> {
        Ok(Self { connection: connect(first_url(at)?).await?, has_token })
    }
}

#[async_trait]
impl Floor for OneRedis {
    async fn request(&self, _: &str) -> Result<(), Failure> {
        Ok(cmd("PING").exec_async(&mut self.connection.clone()).await?)
    }

    async fn pair(&self, name: &str, value: &str) -> Result<(), Failure> {
        let mut connection = self.connection.clone();
        let refused = "a raw acquire was refused, although no other client uses its key";
        if self.has_token {
            let token = acquire_with_token(&mut connection, name, value).await?.ok_or(refused)?;
            release_and_publish(&mut connection, name, value, &token.to_string()).await
        } else {
            set_nx(name, value).query_async::<Option<String>>(&mut connection).await?.ok_or(refused)?;
            released(compare_and_delete(name, value).query_async(&mut connection).await?)
        }
    }

    async fn hold(&self, names: &[String]) -> Result<(), Failure> {
        hold(&self.connection, names).await
    }

    async fn renew(&self, names: &[String]) -> Result<(), Failure> {
        renew(&self.connection, names).await
    }
}

pub(super) fn first_url(at: &Endpoint) -> Result<&str, Failure> {
    Ok(at.urls.first().ok_or("there is no address of a Redis")?)
}

/// Connects with the settings of `lock-redis`: RESP3, TCP_NODELAY, no timeout and no retries by the client library,
/// and a buffer for 1,024 requests. Loads the scripts.
pub(super) async fn connect(url: &str) -> Result<ConnectionManager, Failure> {
    connect_with(url, config()).await
}

pub(super) fn config() -> ConnectionManagerConfig {
    const QUEUE: usize = 1_024;

    ConnectionManagerConfig::new()
        .set_number_of_retries(0)
        .set_response_timeout(None)
        .set_connection_timeout(None)
        .set_pipeline_buffer_size(QUEUE)
}

pub(super) async fn connect_with(url: &str, config: ConnectionManagerConfig) -> Result<ConnectionManager, Failure> {
    let info = url.into_connection_info()?;
    let redis = info.redis_settings().clone().set_protocol(ProtocolVersion::RESP3);
    let tcp = info.tcp_settings().clone().set_nodelay(true);
    let client = Client::open(info.set_redis_settings(redis).set_tcp_settings(tcp))?;
    let mut connection = ConnectionManager::new_with_config(client, config).await?;
    for script in [&*COMPARE_AND_DELETE, &*COMPARE_AND_RENEW, &TOKEN.0, &TOKEN.1] {
        let _digest: String = script.load_async(&mut connection).await?;
    }
    Ok(connection)
}

pub(super) fn set_nx(name: &str, value: &str) -> Cmd {
    cmd("SET").arg(name).arg(value).arg("NX").arg("PX").arg(TTL_MS).to_owned()
}

pub(super) fn compare_and_delete(name: &str, value: &str) -> Cmd {
    evalsha(&COMPARE_AND_DELETE, &[name], &[value])
}

/// Acquires with the script of `lock_redis::Token`. Returns the token if the lock was free.
pub(super) async fn acquire_with_token(
    connection: &mut ConnectionManager,
    name: &str,
    value: &str,
) -> Result<Option<i64>, Failure> {
    let fence = format!("{name}/fence");
    let acquire = evalsha(&TOKEN.0, &[name, &fence], &[value, TTL_MS, DAY_MS]);
    Ok(Some(acquire.query_async::<i64>(connection).await?).filter(|&token| token > 0))
}

/// Releases with the script of `lock_redis::Token`, which publishes a message on [`released_channel`]. An empty
/// `token` is not compared.
pub(super) async fn release_and_publish(
    connection: &mut ConnectionManager,
    name: &str,
    value: &str,
    token: &str,
) -> Result<(), Failure> {
    let release =
        evalsha(&TOKEN.1, &[name, &format!("{name}/fence")], &[value, &released_channel(name), "PUBLISH", token]);
    released(release.query_async(connection).await?)
}

pub(super) fn released_channel(name: &str) -> String {
    format!("{name}/released")
}

fn released(answer: i64) -> Result<(), Failure> {
    // Above 2, the script of `Token` counts the receivers of its message.
    if matches!(answer, 1 | 3..) { Ok(()) } else { Err(format!("a raw release was answered {answer}").into()) }
}

/// The owner of the keys that are renewed.
const OWNER: &str = "raw";

pub(super) async fn hold(connection: &ConnectionManager, names: &[String]) -> Result<(), Failure> {
    let set = |mut all: Pipeline, name: &String| {
        all.cmd("SET").arg(name).arg(OWNER).arg("PX").arg(TTL_MS).ignore();
        all
    };
    Ok(names.iter().fold(pipe(), set).exec_async(&mut connection.clone()).await?)
}

pub(super) async fn renew(connection: &ConnectionManager, names: &[String]) -> Result<(), Failure> {
    let mut all = pipe();
    for name in names {
        all.add_command(evalsha(&COMPARE_AND_RENEW, &[name], &[OWNER, TTL_MS]));
    }
    let answers: Vec<i64> = all.query_async(&mut connection.clone()).await?;
    if answers.iter().all(|answer| *answer == 1) { Ok(()) } else { Err("a raw key ended before its renewal".into()) }
}

fn evalsha(script: &Script, keys: &[&str], arguments: &[&str]) -> Cmd {
    cmd("EVALSHA").arg(script.get_hash()).arg(keys.len()).arg(keys).arg(arguments).to_owned()
}
