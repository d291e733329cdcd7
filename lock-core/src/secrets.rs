//! Passwords and certificates that change while a program runs.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io, thread};

use tokio::sync::{Mutex, watch};

use crate::backend::timeout;

/// How long a login waits for the function of [`Secrets::with_reload`].
const RELOAD_TIMEOUT: Duration = Duration::from_millis(250);

/// The current [`Login`] for a store. The program replaces it when a password or a certificate changes.
///
/// Pass it to `with_secrets` in the options of a backend. Clones share the login, and compare as equal.
///
/// # Examples
///
/// ```
/// use lock_core::{Login, Secrets};
///
/// let secrets = Secrets::new(Login::new().with_user("app").with_password("first"));
/// let for_the_options = secrets.clone();
///
/// secrets.replace(secrets.current().with_password("second"));
/// assert_eq!(for_the_options.current().password(), Some("second"));
/// ```
#[derive(Clone)]
pub struct Secrets {
    // The login is only replaced as a whole, so a panic cannot leave half of one.
    login: Arc<AssertUnwindSafe<watch::Sender<Login>>>,
    reload: Option<Arc<AssertUnwindSafe<Reload>>>,
    fallback: Option<Arc<Self>>,
}

type Reload = Arc<Mutex<dyn FnMut() -> io::Result<Login> + Send>>;

impl Secrets {
    /// Creates secrets with an initial login.
    #[must_use]
    pub fn new(login: Login) -> Self {
        Self { login: Arc::new(AssertUnwindSafe(watch::Sender::new(login))), reload: None, fallback: None }
    }

    /// Calls `read` before each login, for example to read a mounted file again.
    ///
    /// It runs on a thread of its own, one call at a time, so it may block. If it fails, that is logged as a warning
    /// and the last login stays. If it takes longer than 250 ms, the backend uses the last login, and the result
    /// applies to the next attempt.
    #[must_use]
    pub fn with_reload(self, read: impl FnMut() -> io::Result<Login> + Send + 'static) -> Self {
        Self { reload: Some(Arc::new(AssertUnwindSafe(Arc::new(Mutex::new(read))))), ..self }
    }

    /// Takes each part that the login lacks from `fallback`. `lock-any` adds the login of a URL in this way.
    #[doc(hidden)]
    #[must_use]
    pub fn with_fallback(self, fallback: Self) -> Self {
        Self { fallback: Some(Arc::new(fallback)), ..self }
    }

    /// Replaces the whole login. If it is unchanged, nothing happens.
    pub fn replace(&self, login: Login) {
        self.login.send_if_modified(|current| {
            let is_new = *current != login;
            *current = login;
            is_new
        });
    }

    /// Returns the last login, without a reload.
    #[must_use]
    pub fn current(&self) -> Login {
        let login = self.login.borrow().clone();
        self.fallback.iter().fold(login, |login, fallback| login.or(fallback.current()))
    }

    /// Returns the login after a [reload](Self::with_reload). A backend calls this each time that it logs in.
    ///
    /// # Cancel safety
    ///
    /// A reload that has begun goes on.
    pub async fn reload(&self) -> Login {
        for secrets in [Some(self), self.fallback.as_deref()] {
            if let Some(secrets @ Self { reload: Some(read), .. }) = secrets
                && timeout(RELOAD_TIMEOUT, secrets.read_on_thread(read)).await.is_err()
            {
                tracing::debug!("the secrets are still being read; logging in with the last ones");
            }
        }
        self.current()
    }

    /// Waits until the login differs from `known`, and returns it. It starts no reload.
    ///
    /// # Cancel safety
    ///
    /// Nothing is lost if the future is dropped.
    pub async fn changed(&self, known: &Login) -> Login {
        let mut own = self.login.subscribe();
        let mut other = self.fallback.as_deref().unwrap_or(self).login.subscribe();
        loop {
            let login = self.current();
            if login != *known {
                return login;
            }
            // Neither fails, because `self` has the senders.
            tokio::select! {
                _ = own.changed() => {}
                _ = other.changed() => {}
            }
        }
    }

    /// Calls `read` on a plain thread. With `spawn_blocking`, a hung file system would block the runtime's shutdown.
    async fn read_on_thread(&self, read: &Reload) {
        // If `read` is already running, wait for that call instead of starting another.
        if let Ok(mut read) = Arc::clone(read).try_lock_owned() {
            let warn = |error| tracing::warn!(%error, "cannot read the secrets again; the last ones stay in use");
            let secrets = self.clone();
            let run = move || read().map_or_else(warn, |login| secrets.replace(login));
            thread::Builder::new().name("hasp-secrets".to_owned()).spawn(run).map_or_else(warn, drop);
        }
        drop(read.lock().await);
    }
}

impl PartialEq for Secrets {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.login, &other.login)
    }
}

impl Eq for Secrets {}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Secrets").field(&self.current()).finish()
    }
}

/// What a client needs to log in. Each part that is set overrides the same part of the store's URL or options.
///
/// Certificates and keys are in PEM format. They do not turn TLS on. `Debug` shows only the user.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Login {
    user: Option<Arc<str>>,
    password: Option<Arc<str>>,
    certificate: Option<(Arc<str>, Arc<str>)>,
    ca_certificates: Option<Arc<str>>,
}

impl Login {
    /// A login in which nothing is set.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the user.
    #[must_use]
    pub fn with_user(self, user: impl AsRef<str>) -> Self {
        Self { user: Some(user.as_ref().into()), ..self }
    }

    /// Sets the password, or a token that serves as one.
    #[must_use]
    pub fn with_password(self, password: impl AsRef<str>) -> Self {
        Self { password: Some(password.as_ref().into()), ..self }
    }

    /// Sets the client's certificate, followed by any intermediate CA certificates, and its private key.
    #[must_use]
    pub fn with_certificate(self, certificate: impl AsRef<str>, key: impl AsRef<str>) -> Self {
        Self { certificate: Some((certificate.as_ref().into(), key.as_ref().into())), ..self }
    }

    /// Sets the CA certificates against which the server's certificate is verified.
    #[must_use]
    pub fn with_authority(self, certificates: impl AsRef<str>) -> Self {
        Self { ca_certificates: Some(certificates.as_ref().into()), ..self }
    }

    /// The user, if it is set.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// The password, if it is set.
    #[must_use]
    pub fn password(&self) -> Option<&str> {
        self.password.as_deref()
    }

    /// The client's certificate and its key, if they are set.
    #[must_use]
    pub fn certificate(&self) -> Option<(&str, &str)> {
        self.certificate.as_ref().map(|(certificate, key)| (&**certificate, &**key))
    }

    /// The CA certificates, if they are set.
    #[must_use]
    pub fn authority(&self) -> Option<&str> {
        self.ca_certificates.as_deref()
    }

    fn or(self, other: Self) -> Self {
        Self {
            user: self.user.or(other.user),
            password: self.password.or(other.password),
            certificate: self.certificate.or(other.certificate),
            ca_certificates: self.ca_certificates.or(other.ca_certificates),
        }
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("user", &self.user).finish_non_exhaustive()
    }
}
