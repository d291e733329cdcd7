//! Keeps a login, and replaces it before it ends.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use kube::Config;
use lock_core::Moment;
use lock_core::backend::timeout;
use tokio::runtime::Builder;
use tokio::sync::oneshot;

use super::login::Login;
use crate::problem::Problem;

/// The shortest time between two logins that nobody waits for, and the pause after one has failed.
const PAUSE: Duration = Duration::from_secs(5);

/// The time that a login gets after its limit to kill its plug-in.
const KILL: Duration = Duration::from_secs(1);

/// A login that is being made. All that wait for it share the work, and none of them can cancel it.
type Next = Shared<BoxFuture<'static, Result<Arc<Login>, Problem>>>;

pub(super) struct Logins {
    /// Read once. If the kubeconfig led to another cluster later, a lock could have a holder in each.
    config: Config,
    limit: Duration,
    state: Mutex<State>,
}

struct State {
    current: Arc<Login>,
    next: Option<Next>,
    /// When the next login began, or else when the last one was seen to have ended.
    changed_at: Moment,
    has_failed: bool,
}

impl Logins {
    /// Logs in for the first time. Each login may take `limit`.
    pub(super) async fn new(config: Config, limit: Duration) -> Result<Self, Problem> {
        let first = timeout(limit.saturating_add(KILL), log_in(config.clone(), limit));
        let current = first.await.map_err(|_| Problem::slow_login(limit))??;
        let state = State { current, next: None, changed_at: Moment::now(), has_failed: false };
        Ok(Self { config, limit, state: Mutex::new(state) })
    }

    pub(super) fn last(&self) -> Arc<Login> {
        Arc::clone(&self.state().current)
    }

    /// The login for a request. If one that has ended cannot be replaced, the server decides whether it still counts.
    pub(super) async fn current(&self, patience: Duration) -> Arc<Login> {
        let (login, has_just_failed) = {
            let state = self.state();
            (Arc::clone(&state.current), state.has_failed && !state.has_paused())
        };
        if login.ends_at <= Moment::now() && !has_just_failed {
            return self.replace(&login, patience).await.unwrap_or(login);
        }
        if login.due_at <= Moment::now() {
            self.refresh();
        }
        login
    }

    /// Logs in again in the background, unless that has just happened.
    pub(super) fn refresh(&self) {
        let mut state = self.state();
        if state.has_paused() {
            drop(self.next(&mut state));
        }
    }

    /// Returns a later login than `used`. Waits for it as long as that one took, plus `patience`.
    pub(super) async fn replace(&self, used: &Arc<Login>, patience: Duration) -> Result<Arc<Login>, Problem> {
        let next = {
            let mut state = self.state();
            if !Arc::ptr_eq(&state.current, used) {
                return Ok(Arc::clone(&state.current));
            }
            self.next(&mut state)
        };
        let limit = patience.saturating_add(used.took);
        timeout(limit, next).await.map_err(|_| Problem::slow_login(limit))?
    }

    fn next(&self, state: &mut State) -> Next {
        let start = || {
            state.changed_at = Moment::now();
            log_in(self.config.clone(), self.limit)
        };
        state.next.get_or_insert_with(start).clone()
    }

    /// The state, with the outcome of a login that has ended meanwhile.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(outcome) = state.next.clone().and_then(FutureExt::now_or_never) {
            (state.next, state.changed_at, state.has_failed) = (None, Moment::now(), outcome.is_err());
            if let Ok(login) = outcome {
                state.current = login;
            }
        } else if state.changed_at.saturating_add(self.limit).saturating_add(KILL) <= Moment::now() {
            // It hangs, for example on a file.
            state.next = None;
        }
        state
    }
}

impl State {
    fn has_paused(&self) -> bool {
        self.changed_at.saturating_add(PAUSE) <= Moment::now()
    }
}

/// The login has its own thread, so it goes on if its caller gives up or that runtime ends. `hasp run` also tells a
/// plug-in from its command by the thread that has started it.
fn log_in(config: Config, limit: Duration) -> Next {
    let (sender, outcome) = oneshot::channel();
    let started = thread::Builder::new().name("hasp-login".to_owned()).spawn(move || {
        let runtime = Builder::new_current_thread().enable_all().build().map_err(Problem::unstarted_login);
        drop(sender.send(runtime.and_then(|runtime| runtime.block_on(Login::new(config, limit)))));
    });
    let login = async move {
        started.map_err(Problem::unstarted_login)?;
        outcome.await.map_err(Problem::unstarted_login)?.map(Arc::new)
    };
    login.boxed().shared()
}
