//! The requests and subscriptions that a [`Connection`] offers to strategies, also to those of other crates.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::DoubtSignal;
use lock_core::{Moment, Result};
use redis::{FromRedisValue, Value};

use super::channel::Channel;
use super::identity::Identity;
use super::listener::Listener;
use super::script::{Call, Script};
use super::set_if_absent::SetIfAbsent;
use super::sharding::{self, Sharding};
use super::{Connection, listing};
use crate::error::{CONNECT, explain, is_acceptable};
use crate::wire::slot::slot;

/// For the author of a strategy that keeps its locks over a connection. A program that uses locks needs none of these.
impl Connection {
    /// Sets a key if it does not exist, within the connection's request timeout. Returns false if the key exists.
    /// `operation` names the operation in errors, such as `acquire`.
    ///
    /// # Errors
    ///
    /// `Unavailable`, `Rejected` or `Backend`, with the effect of the request.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: the server may still run a dropped request, and its result is lost.
    pub async fn set_if_absent(&self, operation: &'static str, set: &SetIfAbsent) -> Result<bool> {
        set.send(self).await.map_err(|failure| explain(&failure, "redis", operation))
    }

    /// Runs a script once, within the connection's request timeout. It is sent by its digest, and as text if the server
    /// does not have it. `operation` names the operation in errors.
    ///
    /// # Errors
    ///
    /// `Unavailable`, `Rejected` or `Backend`, with the effect of the request. An error reply of the server counts as
    /// no effect, so a script must check before it writes.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: the server may still run a dropped request, and its result is lost.
    pub async fn run_script<T>(&self, operation: &'static str, script: &Script, call: &Call<'_>) -> Result<T>
    where
        T: FromRedisValue + Send,
    {
        script.run(self, call).await.map_err(|failure| explain(&failure, "redis", operation))
    }

    /// Lets the calls of each script share requests over this connection, if a test shows that one server has all keys
    /// that begin with `prefix`. Returns whether [`batches`](field@crate::ConnectionOptions::batches) are enabled. If
    /// the server is too full or busy for the test, this returns true, and batches begin when a later test passes.
    ///
    /// Each script then also runs as the body of a Lua function, once for each call of a batch. It must not change
    /// `KEYS` or `ARGV`. A call that fails there, or returns nil, is repeated alone, so that must be safe. If a script
    /// has the line `-- For each lock:`, the text before it runs once for the batch, without keys or arguments.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the scripts stay as they are, and the keys of the test expire.
    pub async fn enable_batches(&self, prefix: &str, scripts: &mut [&mut Script]) -> bool {
        let are_wanted = self.options.batches && !self.options.quick_start;
        let Some(multiplexed) = self.transport.own().filter(|_| are_wanted) else { return false };
        let sharding = Arc::new(Sharding::new(Arc::clone(multiplexed), prefix));
        if let Err(failure) = Box::pin(sharding.socket_to_one_server()).await {
            sharding::log_no_batches(&self.server(), &failure.problem());
        }
        if !sharding.may_be_one_server() {
            return false;
        }
        for script in scripts {
            script.batch_on(self, &sharding);
        }
        true
    }

    /// Adds more scripts after [`enable_batches`](Self::enable_batches) has succeeded. Their first batch tests for
    /// shards.
    pub(crate) fn enable_batches_lazily(&self, prefix: &str, scripts: &mut [&mut Script]) {
        let Some(multiplexed) = self.transport.own() else { return };
        let sharding = Arc::new(Sharding::new(Arc::clone(multiplexed), prefix));
        for script in scripts {
            script.batch_on(self, &sharding);
        }
    }

    /// Runs a script once for each call, in few round trips. The results are in the order of the calls.
    ///
    /// # Errors
    ///
    /// Each result has its own error, as for [`run_script`](Connection::run_script).
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: the server may still run a dropped request, and its result is lost.
    pub async fn run_script_for_each(
        &self,
        operation: &'static str,
        script: &Script,
        calls: &[Call<'_>],
    ) -> Vec<Result<i64>> {
        let answers = script.run_all(self, calls).await.into_iter();
        answers.map(|answer| answer.map_err(|failure| explain(&failure, "redis", operation))).collect()
    }

    /// Runs scripts once on unused keys, to find missing permissions before the first lock. With
    /// [`quick_start`](crate::ConnectionOptions::quick_start) it only checks the server.
    ///
    /// The test does not fail if the server is full. A missing permission for these keys fails it only with
    /// `is_prefixed`. Set that if the keys of all locks have the same prefix as these keys, because the permission is
    /// then missing for every lock.
    ///
    /// # Errors
    ///
    /// As for [`run_script`](Connection::run_script); no effect.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: the server may still run a dropped request.
    pub async fn rehearse(&self, runs: &[(&Script, Call<'_>)], is_prefixed: bool) -> Result<()> {
        if self.checks_later() {
            return self.transport.check_server(&self.options).await;
        }
        for (script, call) in runs {
            let answer: Result<Value> = self.run_script(CONNECT, script, call).await;
            answer.map(drop).or_else(|error| if is_acceptable(&error, is_prefixed) { Ok(()) } else { Err(error) })?;
        }
        Ok(())
    }

    /// Identifies the server, independently of its address. The identity is read again after each reconnect. A manager,
    /// a pool and a cluster do not report a reconnect, so over these it is read again after a second.
    ///
    /// # Errors
    ///
    /// `Unavailable` if the server does not answer.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is changed.
    pub async fn identity(&self) -> Result<Arc<Identity>> {
        self.transport.identity().await.map_err(|failure| explain(&failure, "redis", CONNECT))
    }

    /// Returns the signal for the grants over this connection. It is raised when a connection ends, and when the server
    /// announces a flush. A manager and a pool have none.
    #[must_use]
    pub fn doubt_signal(&self) -> Option<&DoubtSignal> {
        self.transport.doubt_signal()
    }

    /// Returns the end of [the lock delay](Connection#when-the-server-loses-its-data) on the server of `key`, unless it
    /// is over. Call it after the server has granted that lock, and do not use the grant before.
    ///
    /// # Errors
    ///
    /// `Rejected` if the server is about to evict keys. The caller must then undo the grant.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no lock is changed.
    pub async fn lock_delay(&self, key: &str) -> Result<Option<Moment>> {
        self.transport
            .lock_delay(&self.options, || slot(key))
            .await
            .map_err(|failure| explain(&failure, "redis", "acquire"))
    }

    /// Returns the request timeout while it has [grown](lock_core::backend::RequestLimit) because the server is slow.
    #[must_use]
    pub fn grown_request_limit(&self) -> Option<Duration> {
        self.transport.grown_timeout()
    }

    /// Closes connections that are older than a second, so that the next request reconnects. Use it when this is the
    /// wrong server, and the address may lead to the right one by now. A manager and a cluster connection stay as they
    /// are.
    pub fn reconnect(&self) {
        self.transport.reconnect_later();
    }

    /// Lists the keys of type string that begin with `prefix`, byte for byte, in order.
    ///
    /// # Errors
    ///
    /// As for [`run_script`](Connection::run_script); no effect.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is changed.
    pub async fn strings_beginning_with(&self, prefix: &str) -> Result<Vec<String>> {
        let found = listing::strings(&self.transport, prefix).await;
        found.map(|keys| keys.into_iter().collect()).map_err(|failure| explain(&failure, "redis", "list"))
    }

    /// Tests whether the user may publish and subscribe on `sample`, a channel with the same kind of name as those of
    /// the locks. A missing permission is logged, and is not an error.
    ///
    /// # Errors
    ///
    /// As for [`run_script`](Connection::run_script); no effect.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: the subscription of the test may stay until the connection ends.
    pub async fn test_channel(&self, sample: &str) -> Result<Channel> {
        Channel::of_checked(self, sample).await
    }

    /// Subscribes a waiter to `channel`, and does not wait for the server. The waiter is woken when the server has
    /// confirmed the subscription, for each message, and when the connection is lost. Waiters of one channel share its
    /// subscription, which is renewed after a reconnect.
    ///
    /// Returns `None` if this connection cannot receive messages.
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime.
    #[must_use]
    pub fn subscribe(&self, channel: &str) -> Option<Listener> {
        Some(Listener::new(self.subscriptions.as_ref()?.add(channel), self.clone()))
    }
}
