//! The store: reads its URL, and connects to it.
//!
//! `options.rs` reads the command line, and `lock-any` the URL.

mod advice;
mod arguments;
mod options;
mod password;
mod sources;
mod system_cas;

use std::sync::Arc;
use std::time::Duration;
use std::{env, fmt};

use lock_any::advice::remedy;
use lock_any::input;
use lock_any::store::password::LIMIT;
use lock_any::store::url::{Scheme, Url};
use lock_any::store::{Kind, Limits};
use lock_core::backend::Backend;
use lock_core::cli::NO_DANGER;
use lock_core::{Error, ErrorKind, Moment, Remedy};
use tokio::time::sleep;
use tracing::subscriber::{NoSubscriber, with_default};

pub(crate) use self::arguments::hide_password_in_arguments;
pub(crate) use self::options::StoreOptions;
use self::sources::{PASSWORD, SOURCES, STORE, Sources};
use crate::failure::Failure;
use crate::log::without_repeats;

/// A store and the strategy that keeps the locks there.
#[derive(Clone)]
pub(crate) struct Store {
    /// One, or the nodes of a Redlock.
    urls: Vec<Url>,
    is_redlock: bool,
    sources: Sources,
    pub(crate) limits: Limits,
    pub(crate) kind: Kind,
}

impl Store {
    /// The variables that the command of `hasp run` does not inherit. Two of them may contain a secret.
    /// The command gets a new `HASP_STORE` without the password.
    pub(crate) const PRIVATE: &[&str] = &[STORE, PASSWORD, SOURCES];

    fn new(urls: Vec<Url>, is_redlock: bool, mut limits: Limits, sources: Sources) -> Result<Self, Failure> {
        if urls.iter().any(|url| url.password.len() > LIMIT) {
            let source = sources.password;
            let limit = LIMIT / 1024;
            return Err(Failure::usage(format!("the password in {source} is larger than {limit} KiB; correct it")));
        }
        if urls.iter().any(|url| url.is_tls || matches!(url.scheme, Scheme::Postgres | Scheme::MySql)) {
            system_cas::check()?;
        }
        let kind = check_feature(if is_redlock { Scheme::Redis } else { urls[0].scheme })
            .and_then(|()| Kind::read(&urls, is_redlock, &mut limits))
            .map_err(|message| sources.blame_url(Failure::usage(message)))?;
        let store = Self { urls, is_redlock, sources, limits, kind };
        if store.scheme() == Scheme::ZooKeeper
            && let Some(CleanedLogin { extras, .. }) = store.cleaned_login()
        {
            tracing::warn!("{extras}, so ZooKeeper treats it as another login; correct it");
        }
        Ok(store)
    }

    /// Connects, or explains why that has failed.
    pub(crate) async fn connect(&mut self) -> Result<Arc<dyn Backend>, Failure> {
        self.reach(Kind::connect).await
    }

    /// As [`Kind::migrate`], with the retries and the advice of [`connect`](Self::connect).
    pub(crate) async fn migrate(&mut self) -> Result<Option<Vec<String>>, Failure> {
        self.reach(Kind::migrate).await
    }

    /// A password may really end with a space. So the login is cleaned only after the store has refused it as written.
    #[allow(clippy::future_not_send, reason = "hasp has one thread, and a bound cannot name the future of `attempt`")]
    async fn reach<T>(&mut self, attempt: impl AsyncFn(&mut Kind) -> Result<T, Error>) -> Result<T, Failure> {
        let mut connected = without_repeats(self.reach_as_written(&attempt)).await;
        if connected.as_ref().is_err_and(is_refused_login)
            && self.scheme() != Scheme::ZooKeeper
            && let Some(CleanedLogin { urls, extras }) = self.cleaned_login()
        {
            let sources = self.sources.clone();
            let read = || Self::new(urls, self.is_redlock, self.limits, sources);
            let mut corrected_store = with_default(NoSubscriber::new(), read)?;
            connected = without_repeats(corrected_store.reach_as_written(&attempt)).await;
            if connected.is_ok() {
                tracing::warn!(name: NO_DANGER, "{extras}, and the store accepts it only without that; correct it");
                *self = corrected_store;
            }
        }
        connected.map_err(|error| advice::explain(self, error))
    }

    /// Retries an unreachable store until the connect timeout, because the store may be restarting.
    async fn reach_as_written<T>(&mut self, attempt: impl AsyncFn(&mut Kind) -> Result<T, Error>) -> Result<T, Error> {
        const FIRST_PAUSE: Duration = Duration::from_millis(50);
        const LONGEST_PAUSE: Duration = Duration::from_millis(500);

        let give_up_at = Moment::now().saturating_add(self.limits.connect);
        let mut pause = FIRST_PAUSE;
        loop {
            match attempt(&mut self.kind).await {
                Err(error) if error.kind() == ErrorKind::Unavailable && give_up_at.remaining() > pause => {
                    tracing::debug!(%error, "the store cannot be reached; trying again");
                }
                connected => return connected,
            }
            sleep(pause).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
    }

    /// For a Redlock, this is the scheme of its first node.
    fn scheme(&self) -> Scheme {
        self.urls[0].scheme
    }

    /// Returns `None` if no user and no password has invisible characters or quotes around it.
    fn cleaned_login(&self) -> Option<CleanedLogin> {
        let mut urls = self.urls.clone();
        let mut extras = None;
        let mut remove_extras = |text: &mut String, what: &str, source: &str| {
            if input::clean(text) != text {
                extras = extras.take().or_else(|| Some(format!("{what} in {source} {}", input::extras(text)?)));
                *text = input::clean(text).to_owned();
            }
        };
        for url in &mut urls {
            let mut source = &*self.sources.password;
            if url.scheme == Scheme::Postgres && url.password.is_empty() {
                // lock-postgres has taken the password from this variable.
                source = "PGPASSWORD";
                url.password = env::var(source).unwrap_or_default();
            }
            if let Some(file) = &mut url.password_file {
                file.needs_cleaning |= input::clean(&url.password) != url.password;
            }
            remove_extras(&mut url.password, "the password", source);
            for part in url.other_parts_of_logins() {
                remove_extras(part, "a login", &self.sources.url);
            }
        }
        Some(CleanedLogin { urls, extras: extras? })
    }

    /// How far the clocks of the servers may differ, on a store whose clients decide when a lease has ended.
    pub(crate) fn clock_margin(&self) -> Option<Duration> {
        match &self.kind {
            #[cfg(feature = "kubernetes")]
            Kind::Kubernetes(kind) => Some(kind.options.clock_margin),
            _ => None,
        }
    }

    /// Environment variables with which another process of `hasp` uses this store.
    pub(crate) fn environment(&self) -> [(&'static str, String); 2] {
        [(STORE, self.text(Url::for_child)), (SOURCES, self.sources.variable())]
    }

    /// The URL without the password.
    pub(crate) fn url_without_password(&self) -> String {
        self.text(Url::for_display)
    }

    /// The value of `HASP_STORE` for the command of `hasp run`.
    pub(crate) fn url_for_command(&self) -> String {
        self.text(Url::for_command)
    }

    fn text(&self, write: fn(&Url) -> String) -> String {
        let urls = self.urls.iter().map(write).collect::<Vec<_>>().join(",");
        if self.is_redlock { format!("redlock:{urls}") } else { urls }
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Store").field(&self.url_without_password()).finish()
    }
}

/// The URLs of a store without the invisible characters and quotes around their users and passwords.
struct CleanedLogin {
    urls: Vec<Url>,
    /// Describes the first of them, as in "the password in `HASP_PASSWORD` ends with a space".
    extras: String,
}

/// A refused certificate counts too, because a stray character in the user's name keeps it from matching.
fn is_refused_login(error: &Error) -> bool {
    error.kind() == ErrorKind::Rejected && matches!(remedy(error), Some(Remedy::Login | Remedy::Certificate))
}

/// Refuses a store that this program lacks, even if `lock-any` has it.
fn check_feature(scheme: Scheme) -> Result<(), String> {
    const FEATURES: [(&str, bool); 7] = [
        ("etcd", cfg!(feature = "etcd")),
        ("kubernetes", cfg!(feature = "kubernetes")),
        ("local", cfg!(feature = "local")),
        ("mysql", cfg!(feature = "mysql")),
        ("postgres", cfg!(feature = "postgres")),
        ("redis", cfg!(feature = "redis")),
        ("zookeeper", cfg!(feature = "zookeeper")),
    ];

    match scheme.feature() {
        "memory" => {
            Err("`memory:` would exclude no other process; write local:/PATH for locks on this machine".to_owned())
        }
        feature if FEATURES.contains(&(feature, true)) => Ok(()),
        feature => Err(format!(
            "this hasp was built without the feature `{feature}`, which the URL of the store needs; install it again, \
             and add {feature} to --features"
        )),
    }
}

#[cfg(all(test, feature = "etcd", feature = "local", feature = "postgres", feature = "redis", feature = "zookeeper"))]
mod tests;
