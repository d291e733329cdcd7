//! The client of one test, and what the tests need to know of a store.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Backend, Grant, async_trait};
use lock_core::{Error, ErrorKind, Login, Result, Secrets};
use lock_testkit::fault::Proxy;
use lock_testkit::support::{eventually, renewed_claim, soon};
use tokio::runtime::{Builder, Runtime};

/// The beginning of each password. No error may contain it.
pub(crate) const PASSWORD: &str = "hunter2";

/// The host of each server.
pub(crate) const HOST: &str = "127.0.0.1:";

/// A time that does not end during a test.
pub(crate) const LONG: Duration = Duration::from_secs(300);

/// A way to connect to a store.
pub(crate) struct Way {
    pub(crate) name: &'static str,
    pub(crate) store: &'static dyn Store,
}

/// Servers that the tests share, and that start on first use.
#[async_trait]
pub(crate) trait Store: Sync {
    /// The servers that a client reaches through proxies.
    fn servers(&self) -> Vec<SocketAddr>;

    /// Starts a proxy that parses the store's protocol.
    fn proxy(&self, server: SocketAddr) -> io::Result<Proxy>;

    /// Creates the user if necessary. Without users, it does nothing.
    async fn set_password(&self, _user: &str, _password: &str) {}

    async fn connect(&self, client: &Client, timeouts: Timeouts) -> Result<Arc<dyn Backend>>;

    /// Whether the errors of requests name their server, as those of a constructor do.
    fn names_server_of_request(&self) -> bool {
        true
    }

    /// Whether a client accepts a server's refusals for a whole request timeout.
    fn is_slow_to_leave(&self) -> bool {
        false
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Timeouts {
    /// The store's default if none.
    pub(crate) request: Option<Duration>,
    pub(crate) connect: Duration,
}

impl Timeouts {
    /// Gives `options` the request timeout, unless they keep their default.
    pub(crate) fn limited<O>(self, options: O, with_request_limit: fn(O, Duration) -> O) -> O {
        match self.request {
            Some(limit) => with_request_limit(options, limit),
            None => options,
        }
    }
}

/// A user with its own locks, and its own proxy in front of each server.
pub(crate) struct Client {
    pub(crate) store: &'static dyn Store,
    pub(crate) user: String,
    pub(crate) proxies: Vec<Proxy>,
    /// Stands for a mounted file. A backend sees a change only when it reloads its secrets.
    pub(crate) file: Secrets,
}

impl Client {
    pub(crate) fn new(store: &'static dyn Store, user: String) -> Self {
        let proxies = store.servers().into_iter().map(|server| Proxy::start_opaque(server).unwrap()).collect();
        let file = Secrets::new(Login::new().with_user(&user).with_password(PASSWORD));
        Self { store, user, proxies, file }
    }

    pub(crate) fn secrets(&self) -> Secrets {
        let file = self.file.clone();
        Secrets::new(file.current()).with_reload(move || Ok(file.current()))
    }

    pub(crate) fn each_proxy(&self, fault: impl Fn(&Proxy)) {
        self.proxies.iter().for_each(fault);
    }

    pub(crate) async fn try_connect(&self, timeouts: Timeouts) -> Result<Arc<dyn Backend>> {
        self.store.connect(self, timeouts).await
    }

    pub(crate) async fn connect(&self, timeouts: Timeouts) -> Arc<dyn Backend> {
        after_outages("the client connects", async || self.try_connect(timeouts).await).await
    }

    /// Each try has its own key, because a naive lock cannot find its grant after a timeout.
    pub(crate) async fn acquire(&self, backend: &dyn Backend, name: &str) -> Grant {
        let mut tries = 0;
        after_outages("a lock is acquired", async || {
            tries += 1;
            let claim = renewed_claim(&self.key(&format!("{name}-{tries}")), LONG);
            Ok(backend.try_acquire(&claim).await?.expect("the key is new"))
        })
        .await
    }

    pub(crate) fn key(&self, name: &str) -> String {
        format!("{}-{name}", self.user)
    }

    /// Checks an error of a backend that has connected.
    #[track_caller]
    pub(crate) fn assert_explained_outage(&self, error: &Error) {
        assert_outage(error);
        assert_explained(error, if self.store.names_server_of_request() { HOST } else { "" });
    }
}

/// Repeats a call until it succeeds, because a busy machine may exceed a short timeout.
pub(crate) async fn after_outages<T>(what: &str, mut call: impl AsyncFnMut() -> Result<T>) -> T {
    let mut value = None;
    eventually(what, async || {
        value = soon(call()).await.inspect_err(assert_outage).ok();
        value.is_some()
    })
    .await;
    value.unwrap()
}

/// Checks that an error names `server`, gives advice, and shows no password.
#[track_caller]
pub(crate) fn assert_explained(error: &Error, server: &str) {
    let text = error.to_string();
    assert!(text.contains(server) && text.contains("; "), "{text}");
    assert!(!format!("{text} {error:?}").contains(PASSWORD), "{error:?}");
}

#[track_caller]
pub(crate) fn assert_outage(error: &Error) {
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
}

/// A runtime that runs only during `block_on`.
pub(crate) fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}
