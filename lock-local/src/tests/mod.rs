//! Tests that control the clock, and what happens between two steps of a request.

mod clean_up;
mod clock;
mod damage;
mod format;
mod interleaving;
mod mark;
mod permissions;

use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use lock_core::backend::Claim;
use lock_core::{Error, LockKey, Release};
use lock_testkit::support::fixed_claim;
use tempfile::TempDir;

use crate::clock::Time;
use crate::directory::Directory;
use crate::entry::Entry;
use crate::error::Result;
use crate::protocol::{self, Acquired, Holder};
use crate::{Options, state::State};

const TTL: Duration = Duration::from_secs(10);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const START: Time = Time { boot: 0xb007, uptime: 5_000_000_000, date: 1_800_000_000_000_000 };

type Hook = Box<dyn FnMut(&str) -> io::Result<()>>;

thread_local! {
    static TIME: Cell<Option<Time>> = const { Cell::new(None) };
    static HOOK: RefCell<Option<Hook>> = const { RefCell::new(None) };
}

/// Runs the hook of this thread. The hook's own requests run without it.
pub(crate) fn before_step(action: &str) -> io::Result<()> {
    let Some(mut hook) = HOOK.take() else { return Ok(()) };
    let result = hook(action);
    HOOK.set(Some(hook));
    result
}

/// Returns the time that the test of this thread has set. Reading it is a step that cannot fail.
pub(crate) fn pretended(real: Time) -> Time {
    drop(before_step("read the clock"));
    TIME.get().unwrap_or(real)
}

/// Runs `request`, and `hook` before each of its steps. An error of the hook is the result of the step.
fn with_hook<T>(hook: impl FnMut(&str) -> io::Result<()> + 'static, request: impl FnOnce() -> T) -> T {
    HOOK.set(Some(Box::new(hook)));
    let answer = request();
    HOOK.set(None);
    answer
}

/// Runs `request`, and stops it before its first `action` while `meanwhile` runs.
fn stopped_before<T>(action: &'static str, meanwhile: impl FnOnce() + 'static, request: impl FnOnce() -> T) -> T {
    let mut meanwhile = Some(meanwhile);
    let hook = move |next: &str| {
        if let Some(meanwhile) = meanwhile.take_if(|_| next.starts_with(action)) {
            meanwhile();
        }
        Ok(())
    };
    with_hook(hook, request)
}

fn now() -> Time {
    TIME.get().unwrap()
}

fn pass(time: Duration) {
    TIME.set(Some(now().plus(time)));
}

/// A new store, whose clock stands at [`START`].
struct Store {
    directory: Directory,
    _temporary: TempDir,
}

impl Store {
    fn new() -> Self {
        TIME.set(Some(START));
        let temporary = tempfile::tempdir_in("/dev/shm").unwrap();
        Self { directory: Directory::open(temporary.path(), Options::new()).unwrap(), _temporary: temporary }
    }

    fn entry(&self, key: &str) -> Entry {
        self.directory.entry("hasp", key)
    }

    fn state(&self, key: &str) -> Option<State> {
        self.entry(key).state().unwrap()
    }

    /// Tries with a new claim, and returns the grant.
    fn acquire(&self, key: &str) -> Result<Option<Held>> {
        let claim = fixed_claim(key, TTL);
        Ok(protocol::acquire(&self.directory, &claim, TTL)?.token().map(|token| Held { claim, token }))
    }

    fn hold(&self, key: &str) -> Held {
        self.acquire(key).unwrap().expect("the lock is free")
    }

    fn renew(&self, held: &Held, ttl: Duration) -> bool {
        protocol::renew(&self.directory, &held.claim.key, held.holder(), ttl, false).unwrap().is_some()
    }

    fn release(&self, held: &Held) -> Release {
        protocol::release(&self.directory, &held.claim.key, held.holder()).unwrap()
    }

    fn remaining(&self, key: &str) -> Option<Duration> {
        protocol::inspect(&self.directory, &LockKey::new(key).unwrap()).unwrap().remaining
    }

    /// Other keys in the shard of `key`. Creating one cleans that shard.
    fn neighbours(&self, key: &str) -> impl Iterator<Item = String> {
        let entry = self.entry(key);
        (0..)
            .map(|number| format!("n{number}"))
            .filter(move |other| self.entry(other).path.parent() == entry.path.parent())
    }
}

#[derive(Clone, Debug)]
struct Held {
    claim: Claim,
    token: u64,
}

impl Held {
    fn holder(&self) -> Holder {
        Holder::Grant { claim: self.claim.id.bits(), token: self.token }
    }
}

fn error_of<T: std::fmt::Debug>(result: Result<T>) -> Error {
    result.unwrap_err().during("test")
}

/// Everything below `directory`.
fn tree(directory: &Path) -> Vec<PathBuf> {
    let children = fs::read_dir(directory).into_iter().flatten().map(|child| child.unwrap().path());
    children.flat_map(|child| tree(&child).into_iter().chain([child])).collect()
}

impl Acquired {
    /// The token, if the lock was granted.
    const fn token(self) -> Option<u64> {
        match self {
            Self::Granted { token } => Some(token),
            Self::Busy { .. } => None,
        }
    }
}
