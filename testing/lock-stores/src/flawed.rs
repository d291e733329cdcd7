//! The common form of all mutants: a correct backend with some calls replaced.

use std::fmt::{self, Debug, Display};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lock_core::backend::{Backend, Claim, Grant, Guarantees, Inspection, Renew, Renewal, Stop, Undone, async_trait};
use lock_core::{Effect, Error, ErrorKind, LockKey, Mode, Release, Result};

use crate::endpoint::Endpoint;
use crate::kind::Kind;
use crate::ours;

/// The calls that a mutant replaces. By default, each call goes to the correct backend, `inner`.
#[async_trait]
pub trait Flaw: Send + Sync + 'static {
    /// The claim that the mutant sends instead of this one.
    fn claim(&self, claim: &Claim) -> Claim {
        claim.clone()
    }

    /// Changes a grant.
    async fn granted(&self, _inner: &SharedBackend, grant: Grant) -> Result<Grant> {
        Ok(grant)
    }

    /// Replaces [`Backend::try_acquire`].
    async fn try_acquire(&self, inner: &SharedBackend, claim: &Claim) -> Result<Option<Grant>> {
        match inner.try_acquire(&self.claim(claim)).await? {
            Some(grant) => self.granted(inner, grant).await.map(Some),
            None => Ok(None),
        }
    }

    /// Replaces [`Backend::acquire`].
    async fn acquire(&self, inner: &SharedBackend, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        match inner.acquire(&self.claim(claim), stop).await? {
            Some(grant) => self.granted(inner, grant).await.map(Some),
            None => Ok(None),
        }
    }

    /// Replaces [`Backend::renew`].
    async fn renew(&self, inner: &SharedBackend, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        inner.renew(batch).await
    }

    /// Replaces [`Backend::release`].
    async fn release(&self, inner: &SharedBackend, grant: &Grant) -> Result<Release> {
        inner.release(grant).await
    }

    /// Replaces [`Backend::abandon`].
    async fn abandon(&self, inner: &SharedBackend, claim: &Claim) -> Result<Undone> {
        inner.abandon(&self.claim(claim)).await
    }
}

/// A backend, with or without a flaw.
pub type SharedBackend = Arc<dyn Backend>;

/// Connects the backend of this kind, and adds the flaw.
pub fn flawed(kind: Kind, endpoint: &Endpoint, flaw: impl Flaw) -> BoxFuture<'_, Result<SharedBackend>> {
    async move { Ok(with_flaw(ours::of(kind, endpoint).await?, flaw)) }.boxed()
}

/// Adds a flaw to a backend.
pub fn with_flaw(inner: SharedBackend, flaw: impl Flaw) -> SharedBackend {
    Arc::new(Flawed { inner, flaw: Box::new(flaw) })
}

/// An error of a client that the mutant itself uses.
pub fn failed(operation: &'static str, error: impl Display) -> Error {
    Error::new(ErrorKind::Unavailable, Effect::Unknown, "mutant", operation, error.to_string())
}

/// The error of a renewal that does not find the lock.
pub fn lost() -> Error {
    Error::new(ErrorKind::Lost, Effect::None, "mutant", "renew", "the lock no longer belongs to this claim")
}

struct Flawed {
    inner: SharedBackend,
    flaw: Box<dyn Flaw>,
}

impl Debug for Flawed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} with a flaw", self.inner)
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl Backend for Flawed {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn guarantees(&self) -> Guarantees {
        self.inner.guarantees()
    }

    fn supports(&self, mode: Mode) -> bool {
        self.inner.supports(mode)
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        self.inner.grown_request_limit()
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        self.flaw.try_acquire(&self.inner, claim).await
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        self.flaw.acquire(&self.inner, claim, stop).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        self.flaw.renew(&self.inner, batch).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        self.flaw.release(&self.inner, grant).await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        self.flaw.abandon(&self.inner, claim).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        self.inner.inspect(key).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        self.inner.list(prefix).await
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        self.inner.force_release(key).await
    }

    async fn force_release_seen(&self, key: &LockKey, seen: &Inspection) -> Result<Release> {
        self.inner.force_release_seen(key, seen).await
    }

    async fn close(&self) -> Result<()> {
        self.inner.close().await
    }
}
