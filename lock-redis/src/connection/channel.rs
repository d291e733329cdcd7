//! Wakes the waiters of a lock when it is released.
//!
//! This uses pub/sub and not `CLIENT TRACKING`. Tracking reports every change of a key, so each renewal would wake all
//! waiters. The server's table of tracked keys is also limited in size.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, join, join3};
use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{Grant, Stop, WakeUp};
use lock_core::cli::NO_DANGER;
use lock_core::{ErrorKind, Moment, Release, Result};

use crate::connection::Connection;
use crate::connection::transport::permit::Needs;
use crate::error::{CONNECT, Failure, blames_shard, explain};
use crate::wire::pubsub_command::PubSubCommand;
use crate::wire::release_code::{MESSAGE_REFUSED, NOT_HELD};

/// The user's permissions for the channels of one strategy. They decide whether its waiters are woken by push or poll.
///
/// A release script gets two arguments: the channel, or an empty string, and the command that publishes. It must delete
/// the lock first, and ignore a refused message (`pcall`), because a message is only a hint.
#[derive(Debug)]
pub struct Channel {
    permissions: Permissions,
    sharded: bool,
    poll_interval: Duration,
    /// Whether the warning about a refused message has been logged.
    has_warned: AtomicBool,
}

impl Channel {
    /// Tests the user's permissions for the channel that `channel_of` returns for the name of a test lock.
    pub(crate) async fn probe(
        connection: &Connection,
        channel_of: &(dyn Fn(&str) -> String + Sync),
        backend: &str,
    ) -> Result<Self> {
        /// A proxy does not say which shard has a name. With this many names, one almost always reaches another shard.
        const OTHER_NAMES: u32 = 8;

        let give_up_at = Moment::now().saturating_add(connection.options().login_timeout());
        let other_channel = |number| channel_of(&format!("probe-{number}"));
        // The usual name is tried first, because the user's ACL may list exactly that name.
        let mut probed = Self::probe_on(connection, &channel_of("probe"), backend).await;
        if let Some(cluster) = connection.cluster()
            && probed.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unavailable)
        {
            cluster.find_answering().await;
            let sample = connection.choose_for_test(other_channel, String::clone);
            return Self::probe_on(connection, &sample, backend).await;
        }
        for number in 0..OTHER_NAMES {
            if !probed.as_ref().is_err_and(blames_shard) || give_up_at.remaining().is_zero() {
                break;
            }
            probed = Self::probe_on(connection, &other_channel(number), backend).await;
        }
        probed
    }

    async fn probe_on(connection: &Connection, sample: &str, backend: &str) -> Result<Self> {
        connection.transport().open_pubsub().await.map_err(|failure| explain(&failure.at_start(), backend, CONNECT))?;
        let permissions = if connection.checks_later() {
            let (checked, permissions) = join(
                connection.transport().check_server(connection.options()),
                permissions(connection, sample, backend),
            )
            .await;
            checked.and(permissions)?
        } else {
            permissions(connection, sample, backend).await?
        };
        Ok(Self::new(connection, permissions))
    }

    /// Like [`probe`](Self::probe), for a server whose version has already been checked.
    pub(crate) async fn of_checked(connection: &Connection, sample: &str) -> Result<Self> {
        permissions(connection, sample, "redis").await.map(|permissions| Self::new(connection, permissions))
    }

    fn new(connection: &Connection, permissions: Permissions) -> Self {
        Self {
            permissions,
            sharded: connection.transport().is_sharded(),
            poll_interval: connection.options().poll_interval,
            has_warned: AtomicBool::new(false),
        }
    }

    pub(crate) const fn duplicate(&self) -> Self {
        Self { has_warned: AtomicBool::new(false), ..*self }
    }

    /// Limits the poll interval to `interval`.
    pub(crate) fn with_longest_poll_interval(mut self, interval: Duration) -> Self {
        self.poll_interval = self.poll_interval.min(interval);
        self
    }

    /// Returns the channel that a release publishes on, or an empty string if the user has no permission to publish.
    #[must_use]
    pub fn to_publish<S: Default>(&self, name: S) -> S {
        if self.permissions.publish { name } else { S::default() }
    }

    /// Returns the meaning of the result of a release script: 1 if the lock is released, 2 if it is released and the
    /// server refused the message, which is logged once, and 0 if the lock was not held. If the message has
    /// receivers, the script may return 2 plus their number instead of 1.
    pub fn released(&self, answer: i64) -> Release {
        if answer == MESSAGE_REFUSED && !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                name: NO_DANGER,
                "the user has lost the permission to publish, so waiters notice releases late; grant PUBLISH and the \
                 channel"
            );
        }
        if answer > NOT_HELD { Release::Released } else { Release::NotHeld }
    }

    /// Returns how many waiters the channel `name` has. `answer` is [the result](Self::released) of a release script
    /// that has run over `connection`.
    #[must_use]
    pub fn waiters(connection: &Connection, name: &str, answer: i64) -> u64 {
        if answer <= MESSAGE_REFUSED {
            return 0;
        }
        let own = connection.subscriber().and_then(|subscriber| subscriber.subscriptions.waiters(name));
        let receivers = answer.abs_diff(MESSAGE_REFUSED);
        // The server counts all waiters of this connection as one receiver.
        own.map_or(receivers, |own| receivers - 1 + own as u64)
    }

    /// Returns the command that publishes: `PUBLISH`, or `SPUBLISH` in a cluster with sharded channels.
    #[must_use]
    pub fn publish(&self) -> &'static str {
        publish(self.sharded)
    }

    /// Returns the subcommand of `PUBSUB` that counts the subscribers of a channel.
    #[must_use]
    pub fn count(&self) -> &'static str {
        if self.sharded { "SHARDNUMSUB" } else { "NUMSUB" }
    }

    pub(crate) fn wake_up(&self) -> WakeUp {
        if self.pushes() { WakeUp::Push } else { WakeUp::Poll }
    }

    /// Returns whether waiters are woken by push; if not, they poll.
    #[must_use]
    pub fn pushes(&self) -> bool {
        self.permissions.publish && self.permissions.subscribe
    }

    /// Waits for the lock whose releases are published on `name`.
    pub(crate) async fn wait<A, F>(
        &self,
        connection: &Connection,
        name: impl Fn() -> String + Send + Sync,
        stop: &Stop,
        needs: Needs,
        attempt: &A,
    ) -> Result<Option<Grant>>
    where
        A: Fn() -> F + Send + Sync,
        F: Future<Output = Result<Attempt>> + Send,
    {
        // Most calls need one attempt and no pool. Every other path is boxed, to keep this future small.
        let subscriber = connection.subscriber().filter(|_| self.pushes());
        let attempt = || {
            if let Some(subscriber) = subscriber.filter(|_| stop.is_waiting()) {
                subscriber.ensure_worker();
            }
            match connection.transport().pool() {
                None => Either::Left(attempt()),
                Some(pool) => Either::Right(Box::pin(async {
                    tokio::select! {
                        biased;
                        permit = pool.waiter_permit(needs) => {
                            // Created here, because a future that an async block captures is stored twice.
                            permit.run(attempt()).await
                        }
                        () = stop.fired() => Ok(Attempt::Busy { remaining: None }),
                    }
                })),
            }
        };
        let Some(subscriber) = &subscriber else {
            return Box::pin(wait::poll(stop, self.poll_interval, &attempt)).await;
        };
        if let Some(subscription) = subscriber.subscriptions.rejoin(&name) {
            subscriber.ensure_worker();
            return Box::pin(wait::subscribed(stop, &attempt, &subscription)).await;
        }
        wait::notified(stop, &attempt, || async { Ok(subscriber.join(&name()).await) }).await
    }
}

#[derive(Clone, Copy, Debug)]
struct Permissions {
    /// Releases can notify waiters.
    publish: bool,
    /// Waiters can subscribe.
    subscribe: bool,
}

/// Tests the permissions for one channel.
fn permissions<'a>(
    connection: &'a Connection,
    channel: &'a str,
    backend: &'a str,
) -> BoxFuture<'a, Result<Permissions>> {
    Box::pin(async move {
        let transport = connection.transport();
        let mut command = redis::cmd(publish(transport.is_sharded()));
        let publishing = transport.command::<i64>(command.arg(channel).arg("0"));
        let subscribing = transport.try_channel(PubSubCommand::Subscribe, channel);
        let unsubscribing = transport.try_channel(PubSubCommand::Unsubscribe, channel);
        let (subscribe, subscribers) =
            if connection.checks_later() && connection.has_pushes() && !transport.has_pubsub() {
                // One multiplexed connection sends all three at once, in this order.
                let (subscribed, unsubscribed, subscribers) = join3(subscribing, unsubscribing, publishing).await;
                let subscribe = permitted(subscribed, backend)?;
                permitted(unsubscribed, backend)?;
                (subscribe, subscribers)
            } else {
                let subscribe = connection.has_pushes() && permitted(subscribing.await, backend)?;
                let subscribers = publishing.await;
                if subscribe {
                    permitted(unsubscribing.await, backend)?;
                }
                (subscribe, subscribers)
            };
        if subscribe && transport.has_pubsub() && matches!(subscribers, Ok(0)) {
            tracing::warn!(
                name: NO_DANGER,
                "waiters poll, because the client for pub/sub leads to another server; check the URL in `with_pubsub`"
            );
            return Ok(Permissions { publish: true, subscribe: false });
        }
        let lacks_publish = subscribers.as_ref().is_err_and(|failure| !failure.is_server_code("NOPERM"));
        let publish = permitted(subscribers.map(drop), backend)?;
        if lacks_publish {
            tracing::warn!(name: NO_DANGER, "waiters poll, because this server or proxy does not offer PUBLISH");
        } else if !publish || (connection.has_pushes() && !subscribe) {
            tracing::warn!(
                name: NO_DANGER,
                channel,
                publish,
                subscribe,
                "waiters poll, because the user has no permission for this channel; grant the channel, PUBLISH and \
                 SUBSCRIBE, and in a cluster SPUBLISH, SSUBSCRIBE, SUNSUBSCRIBE, MULTI and EXEC"
            );
        }
        Ok(Permissions { publish, subscribe })
    })
}

const fn publish(sharded: bool) -> &'static str {
    if sharded { "SPUBLISH" } else { "PUBLISH" }
}

fn permitted(answer: Result<(), Failure>, backend: &str) -> Result<bool> {
    match answer {
        Ok(()) => Ok(true),
        Err(failure) if failure.is_command_missing() => Ok(false),
        Err(failure) => Err(explain(&failure, backend, CONNECT)),
    }
}
