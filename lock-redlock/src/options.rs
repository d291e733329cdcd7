use std::collections::BTreeMap;
use std::time::Duration;

use lock_core::{Effect, Error, ErrorKind, Lease, Result, Secrets};
use lock_redis::{ConnectionOptions, Ttl};

/// Options of [`Redlock`](crate::Redlock).
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> lock_core::Result<()> {
/// use std::time::Duration;
///
/// use lock_redlock::{Redlock, RedlockOptions};
///
/// let nodes = ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"];
/// let options = RedlockOptions::new().with_node_limit(Duration::from_millis(50)); // the nodes are in this data centre
/// let redlock = Redlock::connect_with(nodes, options).await?.fenced();
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RedlockOptions {
    /// The prefix of every key, which keeps locks apart from the application's other keys; `hasp:` unless set. An empty
    /// prefix lets Hasp share locks with other libraries; [`list`](lock_core::backend::Backend::list) is then
    /// unsupported.
    pub prefix: String,
    /// How long a round waits for one node. The default is a tenth of the ttl, from 20 to 500 ms. Operations without a
    /// ttl, such as `close`, get 500 ms. Redis.io recommends 5 to 50 ms for a lease of 10 s on a local network.
    ///
    /// The default [grows](lock_core::backend::RequestLimit) while there is no majority without a slow node.
    pub node_limit: Option<Duration>,
    /// The shortest pause before a waiter tries again without being woken by a majority; 50 ms unless set.
    pub min_retry_delay: Duration,
    /// The longest such pause; 150 ms unless set. Each pause is a random duration between the two. A waiter pauses like
    /// this if its nodes do not publish, if only some of them have announced a release, or if it has found another
    /// claim's vote on a node. The pause after a split vote is never longer than this. Keep the difference between the
    /// two delays well above the duration of a round.
    pub max_retry_delay: Duration,
    /// How long each node keeps the last fencing token after the lock has ended; a day unless set, and at most 365
    /// days. Each lock name takes about 200 bytes plus its key for that long. Afterwards, new tokens still grow with
    /// the nodes' clocks.
    pub fence_outlives: Duration,
    /// The options of the connection to each node. Its request timeout may be above
    /// [`node_limit`](field@RedlockOptions::node_limit), because a call continues after its round has stopped waiting.
    pub connection: ConnectionOptions,
    secrets: Option<Secrets>,
    pub(crate) node_secrets: BTreeMap<usize, Secrets>,
}

impl RedlockOptions {
    /// The longest time that a round waits for a node by default.
    pub(crate) const MAX_NODE_TIMEOUT: Duration = Duration::from_millis(500);

    /// Returns the default options.
    #[must_use]
    pub fn new() -> Self {
        Self {
            prefix: "hasp:".to_owned(),
            node_limit: None,
            min_retry_delay: Duration::from_millis(50),
            max_retry_delay: Duration::from_millis(150),
            fence_outlives: Ttl::FENCE_OUTLIVES,
            connection: ConnectionOptions::new(),
            secrets: None,
            node_secrets: BTreeMap::new(),
        }
    }

    /// Takes the login for each node from `secrets`, as [`ConnectionOptions::with_secrets`] does. Connections that the
    /// program passes have their own.
    #[must_use]
    pub fn with_secrets(mut self, secrets: Secrets) -> Self {
        self.secrets = Some(secrets);
        self
    }

    /// Gives one node secrets of its own instead. `node` is the index of its URL, from 0.
    #[must_use]
    pub fn with_node_secrets(mut self, node: usize, secrets: Secrets) -> Self {
        self.node_secrets.insert(node, secrets);
        self
    }

    /// Sets the prefix of every key.
    #[must_use]
    pub fn with_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = prefix.into();
        self
    }

    /// Sets a fixed node timeout, which does not depend on the ttl.
    #[must_use]
    pub fn with_node_limit(mut self, limit: Duration) -> Self {
        self.node_limit = Some(limit);
        self
    }

    /// Sets the shortest and the longest pause of a waiter that tries without a message.
    #[must_use]
    pub fn with_retry_delay(mut self, min: Duration, max: Duration) -> Self {
        (self.min_retry_delay, self.max_retry_delay) = (min, max);
        self
    }

    /// Sets how long each node keeps the last fencing token after the lock has ended.
    #[must_use]
    pub const fn with_fence_outlives(mut self, duration: Duration) -> Self {
        self.fence_outlives = duration;
        self
    }

    /// Sets the options of the connection to each node.
    #[must_use]
    pub fn with_connection(mut self, options: ConnectionOptions) -> Self {
        self.connection = options;
        self
    }

    pub(crate) fn check(&self) -> Result<()> {
        let fault = if self.prefix.contains(char::is_control) {
            "`prefix` has a control character; use printable text such as `hasp:`"
        } else if self.node_limit.is_some_and(|limit| limit.is_zero()) {
            "`node_limit` is zero; give the nodes at least a few milliseconds"
        } else if self.min_retry_delay.is_zero() {
            "`min_retry_delay` is zero, so waiters would not pause; give it at least a few milliseconds"
        } else if self.max_retry_delay < self.min_retry_delay {
            "`max_retry_delay` is below `min_retry_delay`; swap them"
        } else if self.fence_outlives > Lease::MAX_TTL {
            "`fence_outlives` is above 365 days; use a shorter one"
        } else {
            return Ok(());
        };
        Err(Error::new(ErrorKind::InvalidInput, Effect::None, "redlock", "connect", fault))
    }

    /// How long a round usually waits for a node if the lease has this ttl.
    pub(crate) fn node_timeout(&self, ttl: Duration) -> Duration {
        const SHORTEST: Duration = Duration::from_millis(20);

        self.node_limit.unwrap_or_else(|| (ttl / 10).clamp(SHORTEST, Self::MAX_NODE_TIMEOUT))
    }

    /// How long an operation without a ttl usually waits for a node.
    pub(crate) fn read_timeout(&self) -> Duration {
        self.node_limit.unwrap_or(Self::MAX_NODE_TIMEOUT)
    }

    /// A random pause before the next try.
    pub(crate) fn retry_delay(&self) -> Duration {
        let spread = self.max_retry_delay.saturating_sub(self.min_retry_delay);
        self.min_retry_delay + spread.mul_f64(fastrand::f64())
    }

    /// The options of the connection to the node with this index.
    pub(crate) fn connection_to(&self, node: usize) -> ConnectionOptions {
        match self.node_secrets.get(&node).or(self.secrets.as_ref()) {
            Some(secrets) => self.connection.clone().with_secrets(secrets.clone()),
            None => self.connection.clone(),
        }
    }
}

impl Default for RedlockOptions {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_timeout_is_a_tenth_of_the_ttl_within_bounds() {
        let options = RedlockOptions::new();
        for (ttl, limit) in [(100, 20), (200, 20), (1_000, 100), (5_000, 500), (30_000, 500)] {
            assert_eq!(options.node_timeout(Duration::from_millis(ttl)), Duration::from_millis(limit), "{ttl}");
        }
        let fixed = options.with_node_limit(Duration::from_millis(70));
        assert_eq!(fixed.node_timeout(Duration::from_secs(30)), Duration::from_millis(70));
        assert_eq!(fixed.read_timeout(), Duration::from_millis(70));
    }

    #[test]
    fn pauses_are_random_and_within_the_delays() {
        let options = RedlockOptions::new().with_retry_delay(Duration::from_millis(10), Duration::from_millis(30));
        let pauses: Vec<_> = (0..100).map(|_| options.retry_delay().as_nanos()).collect();
        assert!(pauses.iter().all(|nanos| (10_000_000..=30_000_000).contains(nanos)), "{pauses:?}");
        assert!(pauses.iter().any(|pause| *pause != pauses[0]));
    }

    #[test]
    fn the_error_names_the_invalid_option() {
        let (zero, ten) = (Duration::ZERO, Duration::from_millis(10));
        for (options, names) in [
            (RedlockOptions::new().with_prefix("a\n"), "`prefix`"),
            (RedlockOptions::new().with_node_limit(zero), "`node_limit`"),
            (RedlockOptions::new().with_retry_delay(zero, ten), "`min_retry_delay`"),
            (RedlockOptions::new().with_retry_delay(ten, Duration::from_millis(9)), "`max_retry_delay`"),
            (RedlockOptions::new().with_fence_outlives(Duration::MAX), "`fence_outlives`"),
        ] {
            let error = options.check().unwrap_err();
            assert_eq!(error.kind(), ErrorKind::InvalidInput);
            assert!(error.to_string().contains(names), "{error}");
        }
        RedlockOptions::new().with_retry_delay(ten, ten).check().unwrap();
    }
}
