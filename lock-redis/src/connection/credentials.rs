//! A user and password that can change while connections are open.

use lock_core::backend::timeout;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::stream::{self, Stream, StreamExt};
use lock_core::{Login, Moment};
use redis::auth::{BasicAuth, StreamingCredentialsProvider};
use redis::{Client, RedisConnectionInfo, RedisResult};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::error::{Cause, Failure};

/// The pause after each value of the provider's stream, so that a stream which always has a value does not block its
/// thread.
const PAUSE: Duration = Duration::from_millis(100);

/// How long a subscription may stay without credentials before it is replaced. Its runtime may have stopped.
const FIRST_VALUE_TIMEOUT: Duration = Duration::from_secs(60);

/// A user and password that the program replaces when they change, for example when it reads a secret again.
///
/// Clones share the user and password. For a server with `requirepass` the user is `default`.
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
///
/// use lock_redis::{Connection, ConnectionOptions, Credentials};
///
/// const SECRET: &str = "/run/secrets/redis-password";
///
/// let credentials = Credentials::new("app", std::fs::read_to_string(SECRET)?.trim());
/// let options = ConnectionOptions::new().with_credentials(credentials.clone());
/// let connection = Connection::connect_with("redis://127.0.0.1", options).await?;
///
/// tokio::spawn(async move {
///     loop {
///         tokio::time::sleep(Duration::from_secs(10)).await;
///         if let Ok(password) = std::fs::read_to_string(SECRET) {
///             credentials.replace("app", password.trim());
///         }
///     }
/// });
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Credentials(Arc<watch::Sender<BasicAuth>>);

impl Credentials {
    /// Makes credentials with this user and password.
    #[must_use]
    pub fn new(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self(Arc::new(watch::Sender::new(BasicAuth::new(user.into(), password.into()))))
    }

    /// Replaces user and password. New connections use the new values, and open connections authenticate again at once.
    /// If both values are unchanged, nothing happens.
    pub fn replace(&self, user: impl Into<String>, password: impl Into<String>) {
        let new = BasicAuth::new(user.into(), password.into());
        self.0.send_if_modified(|current| {
            let is_new = (current.username(), current.password()) != (new.username(), new.password());
            *current = new;
            is_new
        });
    }
}

impl StreamingCredentialsProvider for Credentials {
    fn subscribe(&self) -> Pin<Box<dyn Stream<Item = RedisResult<BasicAuth>> + Send + 'static>> {
        let mut receiver = self.0.subscribe();
        receiver.mark_changed();
        Box::pin(stream::unfold(receiver, async |mut receiver| {
            receiver.changed().await.ok()?;
            let credentials = receiver.borrow_and_update().clone();
            Some((Ok(credentials), receiver))
        }))
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("user", &self.0.borrow().username()).finish_non_exhaustive()
    }
}

/// The latest value of the provider. An error never replaces credentials.
pub(crate) type Latest = Option<RedisResult<BasicAuth>>;

/// The program's provider, with one subscription for all connections. So an attempt to connect does not restart a slow
/// provider.
pub(crate) struct Source {
    provider: Box<dyn StreamingCredentialsProvider>,
    subscription: Mutex<Subscription>,
}

struct Subscription {
    /// Closed before the first subscription, and after the runtime of the last one has ended.
    latest: watch::Receiver<Latest>,
    since: Moment,
}

impl Source {
    pub(crate) fn new(provider: impl StreamingCredentialsProvider + 'static) -> Self {
        Self { provider: Box::new(provider), subscription: Mutex::new(Subscription::closed()) }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Latest> {
        let mut subscription = self.lock();
        if subscription.is_stale() {
            let (sender, receiver) = watch::channel(None);
            tokio::spawn(forward(self.provider.subscribe(), sender));
            *subscription = Subscription::to(receiver);
        }
        subscription.latest.clone()
    }

    /// Whether the provider has been asked, and has returned nothing yet.
    pub(crate) fn is_pending(&self) -> bool {
        let subscription = self.lock();
        subscription.latest.has_changed().is_ok() && subscription.latest.borrow().is_none()
    }

    /// Discards this subscription after an error or refused credentials, so that the next login subscribes again. The
    /// old subscription may never deliver again: the provider may have ended, or its runtime may have stopped.
    fn discard(&self, latest: &watch::Receiver<Latest>) {
        let mut subscription = self.lock();
        if subscription.latest.same_channel(latest) {
            *subscription = Subscription::closed();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Subscription> {
        self.subscription.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Connects with the credentials of the provider. Returns the connection, and the receiver of newer credentials.
    pub(crate) async fn connect<T>(
        &self,
        client: &Client,
        limit: Duration,
        connect: impl AsyncFnOnce(&Client) -> Result<T, Failure>,
    ) -> Result<(T, watch::Receiver<Latest>), Failure> {
        let (client, latest) = self.log_in(client, limit).await?;
        let connected = connect(&client).await.map_err(Failure::in_login).inspect_err(|failure| {
            if matches!(failure.cause, Cause::Credentials(_)) {
                self.discard(&latest);
            }
        })?;
        Ok((connected, latest))
    }

    /// Returns a client with the current credentials, and the receiver of newer ones.
    async fn log_in(&self, client: &Client, limit: Duration) -> Result<(Client, watch::Receiver<Latest>), Failure> {
        // Half of the timeout, so that the caller gets this error, which names the provider, before it times out.
        let limit = limit / 2;
        let mut latest = self.subscribe();
        let failed = |message: String| Err(Cause::Credentials(message).into());
        let provided = match timeout(limit, latest.wait_for(Option::is_some)).await {
            Ok(Ok(value)) => value.clone().expect("it was waited for"),
            Ok(Err(_closed)) => return failed("the credentials provider ended without returning any".to_owned()),
            Err(_elapsed) => return failed(format!("the credentials provider returned none within {limit:?}")),
        };
        match provided {
            Ok(credentials) => Ok((with_credentials(client, &credentials)?, latest)),
            Err(error) => {
                self.discard(&latest);
                failed(format!("the credentials provider failed: {error}"))
            }
        }
    }
}

impl Subscription {
    fn to(latest: watch::Receiver<Latest>) -> Self {
        Self { latest, since: Moment::now() }
    }

    fn closed() -> Self {
        let (_dropped_sender, latest) = watch::channel(None);
        Self::to(latest)
    }

    fn is_stale(&self) -> bool {
        let age = || Moment::now().saturating_duration_since(self.since);
        let sender_is_gone = self.latest.has_changed().is_err();
        sender_is_gone || (self.latest.borrow().is_none() && age() > FIRST_VALUE_TIMEOUT)
    }
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("set")
    }
}

/// Forwards the provider's values until the last receiver is dropped.
async fn forward(mut values: impl Stream<Item = RedisResult<BasicAuth>> + Unpin, latest: watch::Sender<Latest>) {
    let forwarding = async {
        while let Some(value) = values.next().await {
            if let Err(error) = &value {
                tracing::warn!(%error, "the credentials provider for Redis failed");
            }
            latest.send_if_modified(|latest| {
                let is_better = match (&value, &*latest) {
                    (Ok(new), Some(Ok(old))) => (new.username(), new.password()) != (old.username(), old.password()),
                    (Err(_), Some(Ok(_still_valid))) => false,
                    (_, None | Some(Err(_))) => true,
                };
                if is_better {
                    *latest = Some(value);
                }
                is_better
            });
            sleep(PAUSE).await;
        }
        if latest.borrow().is_none() {
            return;
        }
        // When the provider ends, its last credentials stay in use.
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = forwarding => {}
        () = latest.closed() => {}
    }
}

fn with_credentials(client: &Client, credentials: &BasicAuth) -> RedisResult<Client> {
    with_login(client, &Login::new().with_user(credentials.username()).with_password(credentials.password()))
}

/// Returns the client with the user and the password of `login`, where these are set.
pub(crate) fn with_login(client: &Client, login: &Login) -> RedisResult<Client> {
    let info = client.get_connection_info();
    Client::open(info.clone().set_redis_settings(settings_with(info.redis_settings().clone(), login)))
}

pub(crate) fn settings_with(mut settings: RedisConnectionInfo, login: &Login) -> RedisConnectionInfo {
    if let Some(user) = login.user() {
        settings = settings.set_username(user);
    }
    if let Some(password) = login.password() {
        settings = settings.set_password(password);
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Takes a second to return credentials, like a token service.
    struct Slow;

    impl StreamingCredentialsProvider for Slow {
        fn subscribe(&self) -> Pin<Box<dyn Stream<Item = RedisResult<BasicAuth>> + Send + 'static>> {
            Box::pin(stream::once(async {
                sleep(SECOND).await;
                Ok(BasicAuth::new("app".to_owned(), "secret".to_owned()))
            }))
        }
    }

    #[test]
    fn a_subscription_without_credentials_whose_runtime_has_stopped_is_replaced() {
        let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        let (stopped, running) = (runtime(), runtime());
        let (source, client) = (Source::new(Slow), Client::open("redis://127.0.0.1").unwrap());
        assert!(stopped.block_on(source.log_in(&client, SECOND)).is_err(), "the provider has half of the timeout");
        running.block_on(async {
            let retrying = async { while source.log_in(&client, SECOND).await.is_err() {} };
            timeout(SECOND * 120, retrying).await.expect("a new subscription runs on the other runtime");
        });
    }
}
