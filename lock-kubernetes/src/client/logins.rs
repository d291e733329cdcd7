//! Keeps a login, and replaces it before it expires.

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

/// The shortest time between two background logins, and the pause after a failed login.
const MIN_INTERVAL: Duration = Duration::from_secs(5);

/// The extra time in which a login that has timed out can kill its plug-in.
const TIME_TO_KILL: Duration = Duration::from_secs(1);

/// A login in progress. All requests that wait for it share it, and none of them can cancel it.
type PendingLogin = Shared<BoxFuture<'static, Result<Arc<Login>, Problem>>>;

pub(super) struct LoginCache {
    /// Read once. If the kubeconfig led to another cluster later, a lock could have a holder in each.
    config: Config,
    max_wait: Duration,
    state: Mutex<State>,
}

struct State {
    current: Arc<Login>,
    next: Option<PendingLogin>,
    /// When the pending login began. Without one, when the result of the last login was collected.
    changed_at: Moment,
    has_failed: bool,
}

impl LoginCache {
    /// Logs in for the first time. Each login may take `max_wait`.
    pub(super) async fn new(mut config: Config, max_wait: Duration) -> Result<Self, Problem> {
        let log_in = |config| async move {
            let login = timeout(max_wait.saturating_add(TIME_TO_KILL), log_in(config, max_wait));
            login.await.map_err(|_| Problem::slow_login(max_wait))?
        };
        let user = &config.auth_info;
        let has_certificate = user.client_certificate.is_some() || user.client_certificate_data.is_some();
        let current = match log_in(config.clone()).await {
            // kubectl skips the plug-in of a user with a certificate, so it may not even be installed. It is tried
            // here, because the certificate may be only for a gateway in front of the server.
            Err(problem) if has_certificate && config.auth_info.exec.take().is_some() => {
                let error = problem.into_error("connect", None);
                tracing::debug!(%error, "logging in with the client certificate alone");
                log_in(config.clone()).await?
            }
            login => login?,
        };
        let state = State { current, next: None, changed_at: Moment::now(), has_failed: false };
        Ok(Self { config, max_wait, state: Mutex::new(state) })
    }

    pub(super) fn last(&self) -> Arc<Login> {
        Arc::clone(&self.state().current)
    }

    /// The login for a request. If an expired login cannot be replaced, it is used anyway, and the server decides.
    pub(super) async fn current(&self, extra_wait: Duration) -> Arc<Login> {
        let (login, has_just_failed) = {
            let state = self.state();
            (Arc::clone(&state.current), state.has_failed && !state.may_refresh())
        };
        if login.expires_at <= Moment::now() && !has_just_failed {
            return self.replace(&login, extra_wait).await.unwrap_or(login);
        }
        if login.due_at <= Moment::now() {
            self.refresh();
        }
        login
    }

    /// Logs in again in the background, unless that has just happened.
    pub(super) fn refresh(&self) {
        let mut state = self.state();
        if state.may_refresh() {
            drop(self.next(&mut state));
        }
    }

    /// Returns a newer login than `used`. Waits for as long as `used` took, plus `extra_wait`.
    pub(super) async fn replace(&self, used: &Arc<Login>, extra_wait: Duration) -> Result<Arc<Login>, Problem> {
        let next = {
            let mut state = self.state();
            if !Arc::ptr_eq(&state.current, used) {
                return Ok(Arc::clone(&state.current));
            }
            self.next(&mut state)
        };
        let max_wait = extra_wait.saturating_add(used.took);
        timeout(max_wait, next).await.map_err(|_| Problem::slow_login(max_wait))?
    }

    fn next(&self, state: &mut State) -> PendingLogin {
        let start = || {
            state.changed_at = Moment::now();
            log_in(self.config.clone(), self.max_wait)
        };
        state.next.get_or_insert_with(start).clone()
    }

    /// Locks the state, and collects the result of a login that has finished.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(outcome) = state.next.clone().and_then(FutureExt::now_or_never) {
            (state.next, state.changed_at, state.has_failed) = (None, Moment::now(), outcome.is_err());
            if let Ok(login) = outcome {
                state.current = login;
            }
        } else if state.changed_at.saturating_add(self.max_wait).saturating_add(TIME_TO_KILL) <= Moment::now() {
            // Give up a login that hangs, for example while it reads a file.
            state.next = None;
        }
        state
    }
}

impl State {
    fn may_refresh(&self) -> bool {
        self.changed_at.saturating_add(MIN_INTERVAL) <= Moment::now()
    }
}

/// Logs in on a new thread, so that the login continues if its caller gives up or the caller's runtime ends. `hasp run`
/// also relies on this: it distinguishes a plug-in from the user's command by the thread that started it.
fn log_in(config: Config, max_wait: Duration) -> PendingLogin {
    let (sender, outcome) = oneshot::channel();
    let started = thread::Builder::new().name("hasp-login".to_owned()).spawn(move || {
        let runtime = Builder::new_current_thread().enable_all().build().map_err(Problem::unstarted_login);
        drop(sender.send(runtime.and_then(|runtime| runtime.block_on(Login::new(config, max_wait)))));
    });
    let login = async move {
        started.map_err(Problem::unstarted_login)?;
        outcome.await.map_err(Problem::unstarted_login)?.map(Arc::new)
    };
    login.boxed().shared()
}
