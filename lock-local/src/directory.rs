//! The directory of a store: where a key is, how a key is created, and how old keys are removed.
//!
//! The directory has up to 256 *shards*, and each shard has the entries of the keys whose hash begins with its name.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use lock_core::ErrorKind;
use lock_core::backend::RequestLimit;

use crate::clock::{Clock, micros};
use crate::entry::{Entry, unless_occupied};
use crate::error::{Failure, Result, step};
use crate::options::Options;
use crate::record::Record;
use crate::state::{State, random};
use crate::system::{self, Access};

/// The beginning of the name of a *draft*: a directory that is being prepared.
const DRAFT: &str = ".hasp-new-";

/// The hex digits in the name of an entry, which is a SHA-256, and in the name of a shard.
const ENTRY_DIGITS: usize = 64;
const SHARD_DIGITS: usize = 2;

/// How many names a clean-up reads at most.
const MAX_LISTED: usize = 1_024;

/// How many names are read for each new key, on average.
const LISTED_PER_KEY: usize = 32;

/// How many entries are examined for each new key, on average. The store stops growing when one of them is old
/// enough to be removed, that is, when about a quarter of all entries are past their retention.
pub(crate) const EXAMINED: usize = 4;

#[derive(Debug)]
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
    pub(crate) options: Options,
    pub(crate) clock: Clock,
    /// Lengthens the request timeout while the disk is slow.
    pub(crate) growth: RequestLimit,
    /// Counts the marks of waiters: each mark holds a clone.
    pub(crate) marks: Arc<()>,
    /// How many names the last clean-up of a shard has found. All shards have about the same size.
    shard_size: AtomicUsize,
}

impl Directory {
    pub(crate) fn open(path: &Path, options: Options) -> Result<Self> {
        let clock = Clock::new()?;
        if !path.is_absolute() {
            let here = std::path::absolute(path).map_err(|error| Failure::io("find the directory", path, error))?;
            let message = format!(
                "`{}` is relative, so each working directory would have its own locks; write `{}`",
                path.display(),
                here.display()
            );
            return Err(Failure::new(ErrorKind::InvalidInput, message));
        }
        system::create_directory(path)?;
        system::check_directory(path)?;
        let growth = RequestLimit::new(options.request_limit, options.has_default_request_timeout());
        Ok(Self {
            path: path.to_owned(),
            options,
            clock,
            growth,
            marks: Arc::default(),
            shard_size: AtomicUsize::new(0),
        })
    }

    pub(crate) fn entry(&self, prefix: &str, key: &str) -> Entry {
        let hash = hmac_sha256::Hash::hash(format!("{prefix}\n{key}").as_bytes());
        let digits = hash.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        let hex: String = digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect();
        Entry { path: self.path.join(&hex[..SHARD_DIGITS]).join(&hex) }
    }

    pub(crate) fn shards(&self) -> Result<Vec<PathBuf>> {
        children(&self.path, usize::MAX, |name| is_hex(name, SHARD_DIGITS))
    }

    pub(crate) fn entries(shard: &Path) -> Result<Vec<Entry>> {
        Ok(children(shard, usize::MAX, |name| is_hex(name, ENTRY_DIGITS))?
            .into_iter()
            .map(|path| Entry { path })
            .collect())
    }

    /// Gives a key its first state, unless another process is faster or interferes. The caller reads the state again.
    ///
    /// The first state is always free. If it were held, a process that is paused here could later install a grant with
    /// an old token, after others have created, used and removed the key.
    pub(crate) fn create(&self, entry: &Entry, key: &str) -> Result<()> {
        if step("examine", &self.path, || fs::metadata(&self.path))?.is_none() {
            let message = format!(
                "`{}` was deleted with all its locks; create it again when their holders have stopped",
                self.path.display()
            );
            return Err(Failure::new(ErrorKind::Unavailable, message));
        }
        let access = system::check_directory(&self.path)?;
        let shard = entry.path.parent().unwrap_or(&self.path);
        let shard_is_missing = step("examine", shard, || fs::symlink_metadata(shard))?.is_none();
        if shard_is_missing {
            self.clean(&self.path, EXAMINED, is_draft);
            install(shard, &access, None)?;
        }
        self.clean_sometimes(shard);
        let state = State::free(self.clock.now()?.date);
        install(&entry.path, &access, Some((&state, &Record::new(&self.options.prefix, key, state.token, None))))
    }

    /// A large shard is cleaned less often and more thoroughly, so that the cost of a new key does not grow with the
    /// store. The choice is random, because a counter would never reach its threshold in a short-lived process.
    fn clean_sometimes(&self, shard: &Path) {
        let one_in = self.shard_size.load(Ordering::Relaxed).div_ceil(LISTED_PER_KEY).max(1);
        if (random() as usize).is_multiple_of(one_in) {
            let found = self.clean(shard, EXAMINED * one_in, |name| is_hex(name, ENTRY_DIGITS) || is_draft(name));
            self.shard_size.store(found, Ordering::Relaxed);
        }
    }

    /// Examines `count` entries or drafts in `parent`, from a random position, and removes the old ones. Returns how
    /// many it has listed. A failure here must not keep another key from being created.
    fn clean(&self, parent: &Path, count: usize, wanted: fn(&str) -> bool) -> usize {
        let report = |failure: Failure| tracing::debug!(error = %failure.during("clean up"), "an old lock stays");
        let mut paths = children(parent, MAX_LISTED, wanted).map_err(report).unwrap_or_default();
        let listed = paths.len();
        paths.rotate_left((random() as usize).checked_rem(listed).unwrap_or(0));
        for path in paths.into_iter().take(count) {
            self.remove_if_old(&Entry { path }).unwrap_or_else(report);
        }
        listed
    }

    /// Removes a free key after its retention. The key's next token will be the date, so the date must be far beyond
    /// its last token.
    fn remove_if_old(&self, entry: &Entry) -> Result<()> {
        let Some(state) = entry.state()? else { return Ok(()) };
        let now = self.clock.now()?;
        let is_old = now.date.saturating_sub(state.token) > micros(self.options.retention);
        if is_old && state.remaining(now).is_none() { entry.remove(&state) } else { Ok(()) }
    }
}

/// Prepares a directory under another name and renames it to `target`, so that it appears with its permissions and its
/// content. It also succeeds if another process was faster, and has installed `target` or removed the draft.
fn install(target: &Path, access: &Access, content: Option<(&State, &Record)>) -> Result<()> {
    let draft = Entry { path: target.with_file_name(format!("{DRAFT}{:016x}", random())) };
    let attempt = || {
        step("create", target, || fs::create_dir(&draft.path))?;
        step("set the permissions of", target, || {
            access.apply_to(&system::open(File::options().read(true), &draft.path)?)
        })?;
        if let Some((state, record)) = content {
            step("create the state in", target, || {
                let mut file = File::create_new(draft.file(state))?;
                access.apply_to(&file)?;
                file.write_all(&record.bytes)
            })?;
        }
        let renamed = step("create", target, || unless_occupied(fs::rename(&draft.path, target)))?;
        // Another process may have removed the draft.
        Ok(renamed.unwrap_or(false))
    };
    let was_renamed: Result<bool> = attempt();
    if matches!(was_renamed, Ok(true)) {
        return Ok(());
    }
    let removed = match content {
        Some((state, _)) => draft.remove(state),
        None => step("remove", &draft.path, || fs::remove_dir(&draft.path)).map(drop),
    };
    was_renamed.and(removed)
}

/// Returns the paths in `parent` that have a `wanted` name, among its first `limit` names.
fn children(parent: &Path, limit: usize, wanted: fn(&str) -> bool) -> Result<Vec<PathBuf>> {
    let list = || fs::read_dir(parent)?.take(limit).map(|child| Ok(child?.file_name())).collect::<io::Result<Vec<_>>>();
    let names = step("list", parent, list)?.unwrap_or_default();
    Ok(names.iter().filter(|name| name.to_str().is_some_and(wanted)).map(|name| parent.join(name)).collect())
}

fn is_hex(name: &str, digits: usize) -> bool {
    name.len() == digits && name.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

fn is_draft(name: &str) -> bool {
    name.starts_with(DRAFT)
}
