//! Notices that a restart would cure a failure, because the kubeconfig has changed since the client has read it.
//!
//! The client does not follow the new kubeconfig. If that led to another cluster, a lock could have a holder in each.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use http::Uri;
use kube::Config;
use lock_core::backend::Replacement;
use lock_core::{Advice, Error, LockKey, Remedy};
use serde_json::Value;

use super::find;
use crate::options::KubernetesOptions;
use crate::problem::Problem;

/// The shortest time between two readings.
const INTERVAL: Duration = Duration::from_secs(1);

const RESTART: Advice = Advice::about(Remedy::Restart, "the kubeconfig has changed, so restart this program");

/// Where the client has found its cluster.
pub(crate) struct Origin {
    /// They name the context in use, because a change of the current context says nothing about our cluster.
    options: KubernetesOptions,
    used: Settings,
    /// The result of the last reading, if that has worked.
    latest: Mutex<Option<Settings>>,
    is_reading: AtomicBool,
    replacement: Replacement,
}

#[derive(PartialEq)]
struct Settings {
    server: Uri,
    authority: Option<Vec<Vec<u8>>>,
    user: Option<Value>,
}

impl Origin {
    /// Reads the kubeconfig for the first time.
    pub(crate) fn read(options: &KubernetesOptions) -> Result<(Arc<Self>, Config), Problem> {
        let (config, context) = find(options)?;
        let mut options = options.clone();
        options.context = context;
        let latest = Mutex::default();
        let is_reading = AtomicBool::new(false);
        let replacement = Replacement::default();
        Ok((Arc::new(Self { options, used: Settings::of(&config), latest, is_reading, replacement }), config))
    }

    /// Turns the outcome of a call into a result. Once a failure that the new kubeconfig may cure has lasted for `ttl`,
    /// the error asks for a restart.
    pub(crate) fn explain<T>(
        self: &Arc<Self>,
        outcome: Result<T, Problem>,
        operation: &'static str,
        key: Option<&LockKey>,
        ttl: Duration,
    ) -> Result<T, Error> {
        outcome.inspect(|_| self.replacement.clear()).map_err(|problem| {
            let is_curable = self.latest().as_ref().is_some_and(|latest| {
                let may_have_new_login = problem.is_about_credentials() && *latest != self.used;
                latest.server != self.used.server || may_have_new_login
            });
            let error = problem.into_error(operation, key);
            if !error.is_temporary() {
                return error;
            }
            self.read_again();
            if is_curable { self.replacement.delay(error.with_advice(RESTART), ttl) } else { error }
        })
    }

    /// Reads on a thread of its own, because the kubeconfig may be a pipe that blocks.
    fn read_again(self: &Arc<Self>) {
        if self.is_reading.swap(true, Ordering::AcqRel) {
            return;
        }
        let origin = Arc::clone(self);
        let started = thread::Builder::new().name("hasp-kubeconfig".to_owned()).spawn(move || {
            let latest = find(&origin.options).ok().map(|(config, _)| Settings::of(&config));
            *origin.latest() = latest;
            thread::sleep(INTERVAL);
            origin.is_reading.store(false, Ordering::Release);
        });
        if let Err(error) = started {
            tracing::debug!(%error, "cannot read the kubeconfig again");
            self.is_reading.store(false, Ordering::Release);
        }
    }

    fn latest(&self) -> MutexGuard<'_, Option<Settings>> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Settings {
    fn of(config: &Config) -> Self {
        let user = serde_json::to_value(&config.auth_info).ok();
        Self { server: config.cluster_url.clone(), authority: config.root_cert.clone(), user }
    }
}
