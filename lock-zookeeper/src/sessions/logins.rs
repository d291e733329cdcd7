//! The digests of the options' secrets.
//!
//! A server has no list of users. It accepts any digest, and compares it with the ACL of each node. Nodes from before a
//! rotation may admit only an earlier digest, so a session presents every digest that this client has had.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use lock_core::{Login, Secrets};
use zookeeper_client::Error as ClientError;

use crate::ZooKeeperOptions;
use crate::error::Failure;

pub(super) const DIGEST: &str = "digest";

pub(crate) struct Logins {
    secrets: Option<Secrets>,
    is_tls: bool,
    /// Each is `user:password`, and the oldest is first.
    digests: Mutex<Vec<String>>,
    has_entered: AtomicBool,
}

impl Logins {
    /// Fails with an explanation if the secrets cannot be used.
    pub(super) async fn new(options: &ZooKeeperOptions) -> Result<Self, String> {
        let secrets = options.secrets.clone();
        let is_tls = options.is_tls;
        let logins = Self { secrets, is_tls, digests: Mutex::default(), has_entered: AtomicBool::new(false) };
        if let Some(secrets) = &logins.secrets {
            logins.try_add(&secrets.reload().await)?;
        }
        Ok(logins)
    }

    pub(super) async fn reload(&self) {
        if let Some(secrets) = &self.secrets {
            self.add(&secrets.reload().await);
        }
    }

    pub(super) fn add(&self, login: &Login) {
        if let Err(fault) = self.try_add(login) {
            tracing::warn!("{fault}");
        }
    }

    pub(super) fn digests(&self) -> MutexGuard<'_, Vec<String>> {
        self.digests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a claim has entered a queue. This is the first evidence that the password is correct.
    pub(crate) fn note_entry(&self) {
        self.has_entered.store(true, Ordering::Relaxed);
    }

    /// Whether the server refuses secrets that have worked before. New secrets may then arrive soon.
    pub(crate) fn may_be_outdated(&self, failure: &Failure) -> bool {
        match failure {
            _ if self.secrets.is_none() => false,
            Failure::Uncertain(failure) => self.may_be_outdated(failure),
            Failure::Tls(_)
            | Failure::Client(ClientError::AuthFailed)
            | Failure::Connect(ClientError::AuthFailed, _) => true,
            Failure::Client(ClientError::NoAuth) => self.has_entered.load(Ordering::Relaxed),
            _ => false,
        }
    }

    fn try_add(&self, login: &Login) -> Result<(), &'static str> {
        match (login.user(), login.password()) {
            (Some(user), Some(password)) => {
                let digest = format!("{user}:{password}");
                let mut digests = self.digests();
                if !digests.contains(&digest) {
                    digests.push(digest);
                }
            }
            (None, None) => {}
            _ => return Err("the secrets have only one of user and password; set both"),
        }
        if !self.is_tls && (login.certificate().is_some() || login.authority().is_some()) {
            return Err("the secrets have a certificate, which needs TLS; use `ZooKeeperOptions::with_tls`, with the \
                        feature `tls` of lock-zookeeper");
        }
        Ok(())
    }
}
