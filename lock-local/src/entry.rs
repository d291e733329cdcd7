//! The directory of one key, which contains one file: its state.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use lock_core::ErrorKind;

use crate::error::{Failure, Result, step};
use crate::record::Record;
use crate::state::State;
use crate::system;

/// How often a request starts again because another process was faster.
pub(crate) const ATTEMPTS: usize = 1_000;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) path: PathBuf,
}

impl Entry {
    /// Returns a state that the key had during this call, or `None` if it had none.
    ///
    /// A listing that runs during a rename may show neither name, or both. So only `rmdir` proves that there is no
    /// state. If two listings in a row show the same states, all of them exist, because a name is never used twice.
    pub(crate) fn state(&self) -> Result<Option<State>> {
        let mut previous = Vec::new();
        for _ in 0..ATTEMPTS {
            let Some(states) = self.listing()? else { return Ok(None) };
            match states[..] {
                [state] => return Ok(Some(state)),
                [] if remove_if_empty(&self.path)? => return Ok(None),
                [_, _, ..] if states == previous => {
                    let message = format!(
                        "`{}` has several states, as after a restored backup; stop the lock's holders and remove it",
                        self.path.display()
                    );
                    return Err(Failure::new(ErrorKind::Rejected, message));
                }
                _ => previous = states,
            }
        }
        Err(Failure::contended(&self.path))
    }

    /// Replaces the state in one atomic step. Returns `false` if it is not `old` any more.
    pub(crate) fn replace(&self, old: &State, new: &State) -> Result<bool> {
        Ok(step("rename the state in", &self.path, || fs::rename(self.file(old), self.file(new)))?.is_some())
    }

    /// Removes the key, unless its state is not `old` any more.
    pub(crate) fn remove(&self, old: &State) -> Result<()> {
        step("remove the state in", &self.path, || fs::remove_file(self.file(old)))?;
        remove_if_empty(&self.path).map(drop)
    }

    /// Returns the content of the state's file, or `None` if the state has changed.
    pub(crate) fn read(&self, state: &State) -> Result<Option<Record>> {
        step("read the state in", &self.path, || {
            let mut bytes = Vec::new();
            system::open(File::options().read(true), &self.file(state))?.read_to_end(&mut bytes)?;
            Ok(Record { bytes })
        })
    }

    /// Overwrites the content of the state's file, unless the state has changed.
    pub(crate) fn write(&self, state: &State, record: &Record) -> Result<()> {
        let write = || system::open(File::options().write(true), &self.file(state))?.write_all(&record.bytes);
        step("write the state in", &self.path, write).map(drop)
    }

    /// Writes the state to the disk, with the three directories that lead to it.
    pub(crate) fn sync(&self, state: &State) -> Result<()> {
        for path in self.file(state).ancestors().take(4) {
            step("sync", path, || File::open(path)?.sync_all())?;
        }
        Ok(())
    }

    pub(crate) fn file(&self, state: &State) -> PathBuf {
        self.path.join(state.to_string())
    }

    fn listing(&self) -> Result<Option<Vec<State>>> {
        for directory in self.path.parent().into_iter().chain([&*self.path]) {
            match step("examine", directory, || fs::symlink_metadata(directory))? {
                Some(found) if found.is_dir() => {}
                Some(_) => return Err(Failure::foreign(directory)),
                None => return Ok(None),
            }
        }
        let describe = |file: fs::DirEntry| Ok((file.file_name(), file.file_type()?));
        let list = || fs::read_dir(&self.path)?.map(|file| describe(file?)).collect::<io::Result<Vec<_>>>();
        // `NotFound` may concern a file that was just renamed, so it counts as an empty listing.
        let files = step("list", &self.path, list)?.unwrap_or_default();
        let states = files.iter().map(|(name, kind)| match State::parse(&self.path, &name.to_string_lossy())? {
            state if kind.is_file() => Ok(state),
            _ => Err(Failure::foreign(&self.path.join(name))),
        });
        states.collect::<Result<_>>().map(Some)
    }
}

/// Returns whether `directory` is gone now.
fn remove_if_empty(directory: &Path) -> Result<bool> {
    Ok(step("remove", directory, || unless_occupied(fs::remove_dir(directory)))?.unwrap_or(true))
}

/// Returns `false` if a directory was not removed or replaced because it has content.
pub(crate) fn unless_occupied(result: io::Result<()>) -> io::Result<bool> {
    match result {
        Ok(()) => Ok(true),
        Err(error) if matches!(error.kind(), io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::AlreadyExists) => {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}
