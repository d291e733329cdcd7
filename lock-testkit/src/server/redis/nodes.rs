use std::fmt::Write as _;
use std::ops::Deref;
use std::{io, thread};

use super::server::{RedisServer, RedisServerBuilder};

/// After how many milliseconds without an answer a master is replaced, in a cluster and under Sentinel.
pub(super) const DOWN_AFTER: &str = "2000";

/// A number of milliseconds that outlasts every test.
pub(super) const NEVER: &str = "3600000";

/// Several independent private Redis servers, as Redlock needs them.
///
/// # Examples
///
/// ```
/// use lock_testkit::RedisNodes;
///
/// let nodes = RedisNodes::start(3)?;
/// nodes[0].kill()?;
/// nodes[1].command::<()>(&["SET", "a", "1"])?;
/// assert_eq!(nodes[2].command::<u64>(&["EXISTS", "a"])?, 0);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct RedisNodes(Vec<RedisServer>);

impl RedisNodes {
    /// Starts `count` servers at the same time.
    ///
    /// # Errors
    ///
    /// As for [`RedisServer::start`].
    pub fn start(count: usize) -> io::Result<Self> {
        start_all(vec![RedisServer::builder(); count]).map(Self)
    }

    /// The URL of each server.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        self.iter().map(RedisServer::url).collect()
    }
}

impl Deref for RedisNodes {
    type Target = [RedisServer];

    fn deref(&self) -> &[RedisServer] {
        &self.0
    }
}

/// Starts several servers at the same time.
pub(super) fn start_all(builders: Vec<RedisServerBuilder>) -> io::Result<Vec<RedisServer>> {
    thread::scope(|scope| {
        let starting: Vec<_> = builders.into_iter().map(|builder| scope.spawn(|| builder.start())).collect();
        starting.into_iter().map(|server| server.join().expect("starting a server does not panic")).collect()
    })
}

/// The logs of these servers, to explain a failed test.
pub(super) fn logs<'a>(servers: impl Iterator<Item = &'a RedisServer>) -> String {
    servers.fold(String::new(), |mut logs, server| {
        let log = server.log().unwrap_or_else(|error| format!("cannot be read: {error}\n"));
        write!(logs, "the log of {server:?}:\n{log}").expect("writing to a string does not fail");
        logs
    })
}
