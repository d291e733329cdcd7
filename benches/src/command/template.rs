use clap::{Args, ValueEnum};

/// Print a driver to start from: a small program that acquires and releases a lock on command.
///
/// The template of a language wraps a real library on Redis. Put in the calls of your own lock, and pass the program to
/// `faults --driver`. The template of a store has a short lock of its own, which passes `--strict`. The first lines of
/// each template say how to run it.
#[derive(Debug, Args)]
pub(crate) struct Template {
    /// The language of your lock, or the store of a lock to copy.
    language: Language,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Language {
    /// Around redis-py.
    Python,
    /// Around redis-py, with a task that renews the lock.
    Asyncio,
    /// Around node-redlock.
    Node,
    /// Around redsync.
    Go,
    /// Around Redisson.
    Java,
    /// A sound lock for one Redis, in Python.
    Redis,
    /// A sound lock in a table of PostgreSQL, in Python.
    Postgres,
}

impl Template {
    pub(crate) const fn text(&self) -> &'static str {
        match self.language {
            Language::Python => include_str!("../../../testing/interop/drivers/redis-py/driver.py"),
            Language::Asyncio => include_str!("../../../testing/interop/drivers/redis-py/driver_asyncio.py"),
            Language::Node => include_str!("../../../testing/interop/drivers/node-redlock/driver.mjs"),
            Language::Go => include_str!("../../../testing/interop/drivers/redsync/main.go"),
            Language::Java => include_str!("../../../testing/interop/drivers/redisson/Driver.java"),
            Language::Redis => include_str!("../../../examples/redis_lock.py"),
            Language::Postgres => include_str!("../../../examples/postgres_lock.py"),
        }
    }
}
