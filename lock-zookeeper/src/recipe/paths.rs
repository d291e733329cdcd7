//! Creates the paths of locks, and deletes them when they are no longer used.
//!
//! The server removes at most 10,000 empty containers a minute (`znode.container.maxPerMinute`), so a program that uses
//! many different keys could leave them faster than the server removes them.
//!
//! A deletion cannot harm a holder or a waiter, even if it arrives late or twice: the server refuses it while the path
//! has a child. A new contender gets `NoNode` and creates the path again, as after a removal by the server. We delete
//! no path that is younger than [`MIN_AGE`], so the contender has that long to add its node to the new path.

use std::collections::{BTreeSet, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::Moment;
use lock_core::backend::timeout;
use tokio::task::JoinHandle;
use zookeeper_client::{Acls, CreateMode, CreateOptions, Error as ClientError};

use crate::error::{Failure, is_answer};
use crate::sessions::{Session, Sessions};
use crate::{Naming, ZooKeeperOptions};

/// The first paths created in each minute, up to this number, are left for the server to delete. So a program with few
/// keys sends no clean-up requests.
const LEFT_TO_SERVER: usize = 32;

const MINUTE: Duration = Duration::from_secs(60);

/// How old a path is at its first check. While it is in use, the pause between two checks doubles up to a minute.
const MIN_AGE: Duration = Duration::from_secs(1);

/// How often the task looks for paths that are due.
const INTERVAL: Duration = Duration::from_millis(100);

/// How many requests are sent together. A renewal may have to wait behind them.
const BATCH: usize = 500;

/// How many paths may wait for a check. Further ones are left to the server.
const MAX_PENDING: usize = 100_000;

/// How many deleted paths are remembered. When there are more, all are forgotten.
const REMEMBERED: usize = 4_096;

/// The containers that this client has created and not yet deleted.
#[derive(Debug)]
pub(crate) struct CreatedPaths {
    sessions: Weak<Sessions>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    pending: BTreeSet<CreatedPath>,
    /// None before the first path.
    minute: Option<Minute>,
    /// The paths that this client has deleted. If it creates one again, that lock is used regularly, so the first check
    /// waits for a minute.
    deleted: HashSet<String>,
    /// Whether the backend was closed, and has created no path since. Each path then gets one last check.
    is_closed: bool,
    task: Option<JoinHandle<()>>,
}

/// The current minute.
#[derive(Clone, Copy, Debug)]
struct Minute {
    start: Moment,
    /// How many paths were created since the start.
    created: usize,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct CreatedPath {
    /// The first field, so that the paths are ordered by it.
    due_at: Moment,
    created_at: Moment,
    pause: Duration,
    path: String,
    /// A path with another czxid is not ours, and may be persistent.
    czxid: i64,
    /// The path's `cversion` at the last check: how many times a child had been created or deleted.
    changes: i32,
}

impl CreatedPaths {
    pub(crate) fn new(sessions: &Arc<Sessions>) -> Arc<Self> {
        Arc::new(Self { sessions: Arc::downgrade(sessions), state: Mutex::default() })
    }

    /// Creates the path of a lock as Curator or kazoo would, depending on the naming.
    ///
    /// Curator: as container nodes, if the server supports them. The server or this client removes an empty container.
    /// kazoo: as persistent nodes, because a kazoo lock object creates the path only once and fails when it is gone.
    pub(crate) async fn create(
        self: &Arc<Self>,
        options: &ZooKeeperOptions,
        session: &Session,
        path: &str,
    ) -> Result<(), Failure> {
        let acls = Acls::new(&options.acls);
        let mode = match options.naming {
            Naming::Curator => CreateMode::Container,
            Naming::Kazoo => CreateMode::Persistent,
        };
        let made = match create_path(session, path, &mode.with_acls(acls)).await {
            Err(Failure::Client(ClientError::Unimplemented)) => {
                create_path(session, path, &CreateMode::Persistent.with_acls(acls)).await
            }
            Ok(Some(czxid)) if options.naming == Naming::Curator => {
                self.note(path, czxid);
                return Ok(());
            }
            made => made,
        };
        match made {
            Err(Failure::Client(ClientError::NoNode)) => Err(Failure::NoChroot),
            made => made.map(drop),
        }
    }

    /// Notes that the transaction `czxid` of this client has created a container.
    fn note(self: &Arc<Self>, path: &str, czxid: i64) {
        let now = Moment::now();
        let mut state = self.state();
        state.is_closed = false;
        let minute = state.minute.filter(|minute| now.saturating_duration_since(minute.start) < MINUTE);
        let Minute { start, created } = minute.unwrap_or(Minute { start: now, created: 0 });
        state.minute = Some(Minute { start, created: created + 1 });
        if created < LEFT_TO_SERVER || state.pending.len() >= MAX_PENDING {
            return;
        }
        let pause = if state.deleted.remove(path) { MINUTE } else { MIN_AGE };
        let due_at = now.saturating_add(pause);
        let path = path.to_owned();
        // A lock that is used once has two changes: the create and the delete of our node.
        state.pending.insert(CreatedPath { due_at, created_at: now, pause, path, czxid, changes: 2 });
        // The task also ends with the runtime on which it was started.
        if state.task.as_ref().is_none_or(JoinHandle::is_finished) {
            state.task = Some(tokio::spawn(Arc::clone(self).run()));
        }
    }

    /// Deletes the empty paths as soon as they are old enough, and waits for that for at most `limit`.
    pub(crate) async fn close(self: &Arc<Self>, limit: Duration) {
        {
            let state = &mut *self.state();
            state.is_closed = true;
            let hurried = |path: CreatedPath| CreatedPath { due_at: path.created_at.saturating_add(MIN_AGE), ..path };
            state.pending = std::mem::take(&mut state.pending).into_iter().map(hurried).collect();
            if state.task.as_ref().is_some_and(JoinHandle::is_finished) {
                state.task = Some(tokio::spawn(Arc::clone(self).run()));
            }
        }
        let ended = async {
            while self.state().task.is_some() {
                // Not `sleep`, because the keeper continues this call after the end of the caller's runtime.
                let _elapsed = timeout(INTERVAL / 10, std::future::pending::<()>()).await;
            }
        };
        if timeout(limit, ended).await.is_err() {
            tracing::debug!(?limit, "not all empty paths were deleted; the server removes the rest");
        }
    }

    /// Checks each path when it is due, until none is left or the backend is dropped.
    async fn run(self: Arc<Self>) {
        while let Some(mut due) = self.take_due() {
            if due.is_empty() {
                tokio::time::sleep(INTERVAL).await;
                continue;
            }
            // The clean-up is not worth a new session.
            let session = self.sessions.upgrade().and_then(|sessions| sessions.existing());
            if let Some(session) = session
                && let Err(failure) = self.delete_unused(&session, &mut due).await
            {
                tracing::debug!(error = ?failure, "empty paths could not be deleted; trying again later");
            }
            self.postpone(due);
        }
    }

    /// The next paths that are due; none if the task has to end.
    fn take_due(&self) -> Option<Vec<CreatedPath>> {
        let now = Moment::now();
        let mut state = self.state();
        if state.pending.is_empty() || self.sessions.strong_count() == 0 {
            state.task = None;
            return None;
        }
        let count = state.pending.iter().take(BATCH).take_while(|path| path.due_at <= now).count();
        Some((0..count).filter_map(|_| state.pending.pop_first()).collect())
    }

    /// Deletes the paths that nobody has used since their last check. Those that need another check stay in `due`.
    async fn delete_unused(&self, session: &Session, due: &mut Vec<CreatedPath>) -> Result<(), Failure> {
        let is_closed = self.state().is_closed;
        let call = session.call().await?;
        let stats = call.replies(join_all(due.iter().map(|path| call.client().check_stat(&path.path)))).await?;
        let call = session.call().await?;
        let mut unused = Vec::new();
        for (mut path, stat) in std::mem::take(due).into_iter().zip(stats) {
            match stat {
                Ok(Some(stat)) if stat.czxid == path.czxid => {
                    let is_idle = std::mem::replace(&mut path.changes, stat.cversion) == stat.cversion;
                    if stat.num_children == 0 && (is_idle || is_closed) { unused.push(path) } else { due.push(path) }
                }
                Err(error) if !is_answer(&error) => due.push(path),
                // The path is gone, another client has recreated it, or this user may not read it.
                Ok(_) | Err(_) => {}
            }
        }
        let deleted = call.replies(join_all(unused.iter().map(|path| call.client().delete(&path.path, None)))).await;
        let deleted = deleted.inspect_err(|_| due.append(&mut unused))?;
        let mut state = self.state();
        for (path, deleted) in unused.into_iter().zip(deleted) {
            match deleted {
                Ok(()) => state.remember(path.path),
                Err(error) if error == ClientError::NotEmpty || !is_answer(&error) => due.push(path),
                // The path contains the key, which the user may want to keep out of logs.
                Err(error) => tracing::debug!(%error, "an empty path is left to the server"),
            }
        }
        Ok(())
    }

    fn postpone(&self, paths: Vec<CreatedPath>) {
        let now = Moment::now();
        let mut state = self.state();
        if !state.is_closed {
            let later = |path: CreatedPath| {
                let pause = (path.pause * 2).min(MINUTE);
                CreatedPath { due_at: now.saturating_add(path.pause), pause, ..path }
            };
            state.pending.extend(paths.into_iter().map(later));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn remember(&mut self, deleted: String) {
        if self.deleted.len() >= REMEMBERED {
            self.deleted.clear();
        }
        self.deleted.insert(deleted);
    }
}

/// Returns the czxid of the path if it is certain that this call has created it.
async fn create_path(session: &Session, path: &str, options: &CreateOptions<'_>) -> Result<Option<i64>, Failure> {
    let call = session.call().await?;
    match call.reply(call.client().create(path, &[], options)).await {
        Ok((stat, _)) => Ok(Some(stat.czxid)),
        Err(Failure::Client(ClientError::NodeExists)) => Ok(None),
        Err(Failure::Client(ClientError::NoNode)) => {
            call.reply(call.client().mkdir(path, options)).await.map(|()| None)
        }
        Err(failure) => Err(failure),
    }
}
