use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use lock_core::{ErrorKind, Lease};

use super::handles::{PendingAcquire, RemoteClaim, RemoteHold};
use super::link::{Link, PendingAnswer};
use super::protocol::{Answer, Command, Limits, LockSpec};
use super::resource::Resource;
use super::setup::{Role, STEP_LIMIT};
use crate::failure::Failure;
use crate::strategy::Strategy;

/// A client in a contender's process, with its own connections.
#[derive(Clone)]
pub(crate) struct RemoteClient {
    link: Arc<Link>,
    strategy: Strategy,
    urls: Vec<String>,
    limits: Limits,
    name: String,
    key: String,
}

impl RemoteClient {
    pub(super) async fn connect(
        link: &Arc<Link>,
        role: Role<'_>,
        urls: Vec<String>,
        limits: Limits,
    ) -> Result<Self, Failure> {
        let Role { name, strategy, key } = role;
        let command =
            Command::Connect { client: name.into(), strategy: strategy.name().into(), urls: urls.clone(), limits };
        link.call(command).await?.done("connects")?;
        Ok(Self { link: Arc::clone(link), strategy, urls, limits, name: name.into(), key: key.into() })
    }

    /// Another client in the same process, with its own connections to the same servers.
    pub(super) async fn another(&self, name: &str) -> Result<Self, Failure> {
        let role = Role { name, strategy: self.strategy, key: &self.key };
        Self::connect(&self.link, role, self.urls.clone(), self.limits).await
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The same client with another key.
    pub(crate) fn on(&self, key: &str) -> Self {
        Self { key: key.to_owned(), ..self.clone() }
    }

    /// Waits for the lock; it must be granted within [`STEP_LIMIT`].
    pub(crate) async fn acquire(&self, lease: Lease) -> Result<RemoteHold, Failure> {
        self.acquiring(lease, STEP_LIMIT)?.held().await
    }

    /// Starts to wait for the lock, for at most `within`.
    pub(crate) fn acquiring(&self, lease: Lease, within: Duration) -> Result<PendingAcquire, Failure> {
        self.acquiring_for(lease, within, None)
    }

    /// Starts to wait for the lock, for this owner.
    pub(crate) fn acquiring_for(
        &self,
        lease: Lease,
        within: Duration,
        owner: Option<u128>,
    ) -> Result<PendingAcquire, Failure> {
        let hold = self.link.fresh_name("hold");
        let (client, spec) = (self.name.clone(), self.spec(lease, owner));
        let pending = self.link.begin(Command::Acquire { client, spec, within, hold: hold.clone() })?;
        Ok(PendingAcquire::new(&self.link, &self.name, hold, pending))
    }

    /// Tries once. None if the lock is busy.
    pub(crate) async fn try_acquire(&self, lease: Lease) -> Result<Option<RemoteHold>, Failure> {
        self.try_acquire_for(lease, None).await
    }

    pub(crate) async fn try_acquire_for(
        &self,
        lease: Lease,
        owner: Option<u128>,
    ) -> Result<Option<RemoteHold>, Failure> {
        let hold = self.link.fresh_name("hold");
        let (client, spec) = (self.name.clone(), self.spec(lease, owner));
        match self.link.call(Command::TryAcquire { client, spec, hold: hold.clone() }).await? {
            Answer::Granted { .. } => Ok(Some(RemoteHold::new(&self.link, hold))),
            Answer::Busy => Ok(None),
            other => Err(format!("{} tries to acquire the lock: unexpected answer {other:?}", self.name).into()),
        }
    }

    /// Starts one attempt, without waiting for its answer.
    pub(crate) fn trying(&self, lease: Lease) -> Result<PendingAcquire, Failure> {
        let hold = self.link.fresh_name("hold");
        let (client, spec) = (self.name.clone(), self.spec(lease, None));
        let pending = self.link.begin(Command::TryAcquire { client, spec, hold: hold.clone() })?;
        Ok(PendingAcquire::new(&self.link, &self.name, hold, pending))
    }

    /// Acquires and releases the lock. If that takes longer than `bound`, the history shows that the lock is stuck.
    pub(crate) async fn probe(&self, lease: Lease, bound: Duration) -> Result<(), Failure> {
        let (client, spec) = (self.name.clone(), self.spec(lease, None));
        match self.link.call(Command::Probe { client, spec, bound }).await? {
            Answer::Released | Answer::NotHeld | Answer::Done => Ok(()),
            answer if answer.is_error(ErrorKind::TimedOut) => Ok(()),
            other => Err(format!("{} checks that the lock is free: unexpected answer {other:?}", self.name).into()),
        }
    }

    /// A claim that is passed to the backend without `Locks`.
    pub(crate) fn claim(&self, lease: Lease) -> RemoteClaim {
        self.claim_for(lease, None)
    }

    pub(crate) fn claim_for(&self, lease: Lease, owner: Option<u128>) -> RemoteClaim {
        RemoteClaim::new(&self.link, &self.name, self.spec(lease, owner))
    }

    pub(crate) async fn read(&self, resource: &Resource) -> Result<u64, Failure> {
        match self.link.call(Command::Read { client: self.name.clone(), resource: resource.clone() }).await? {
            Answer::Value { value } => Ok(value),
            other => Err(format!("{} reads the resource: unexpected answer {other:?}", self.name).into()),
        }
    }

    /// Writes, with the lock's fencing token where the resource checks it. Returns whether the write was accepted.
    pub(crate) async fn write(&self, resource: &Resource, value: u64, held: &RemoteHold) -> Result<bool, Failure> {
        self.writing(resource, value, held)?.accepted().await
    }

    pub(crate) fn writing(&self, resource: &Resource, value: u64, held: &RemoteHold) -> Result<PendingAnswer, Failure> {
        let (client, hold) = (self.name.clone(), Some(held.name().to_owned()));
        self.link.begin(Command::Write { client, resource: resource.clone(), value, hold, gate: None })
    }

    /// As [`writing`](Self::writing), but the write arrives only when a file of this name exists.
    pub(crate) fn writing_late(
        &self,
        resource: &Resource,
        value: u64,
        held: &RemoteHold,
        gate: &Path,
    ) -> Result<PendingAnswer, Failure> {
        let (client, hold) = (self.name.clone(), Some(held.name().to_owned()));
        self.link.begin(Command::Write {
            client,
            resource: resource.clone(),
            value,
            hold,
            gate: Some(gate.display().to_string()),
        })
    }

    /// Writes without checking a guard. A claim that bypasses `Locks` has no guard.
    pub(crate) async fn write_bare(&self, resource: &Resource, value: u64) -> Result<bool, Failure> {
        let client = self.name.clone();
        self.link
            .begin(Command::Write { client, resource: resource.clone(), value, hold: None, gate: None })?
            .accepted()
            .await
    }

    /// Reads the value, adds one and writes it. Returns whether the write was accepted.
    pub(crate) async fn increment(&self, resource: &Resource, held: &RemoteHold) -> Result<bool, Failure> {
        let (client, hold) = (self.name.clone(), Some(held.name().to_owned()));
        self.link.begin(Command::Increment { client, resource: resource.clone(), hold })?.accepted().await
    }

    /// Whether the store reports the lock as held.
    pub(crate) async fn inspect(&self) -> Result<bool, Failure> {
        match self.link.call(Command::Inspect { client: self.name.clone(), key: self.key.clone() }).await? {
            Answer::Holder { held } => Ok(held),
            other => Err(format!("{} inspects the lock: unexpected answer {other:?}", self.name).into()),
        }
    }

    /// Waits until the store reports the lock as free.
    pub(crate) async fn wait_until_free(&self) -> Result<(), Failure> {
        let free = async {
            while self.inspect().await? {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            Ok(())
        };
        tokio::time::timeout(STEP_LIMIT, free)
            .await
            .map_err(|_| format!("the lock is still held after {STEP_LIMIT:?}"))?
    }

    /// Removes the lock as an administrator does, whichever client holds it.
    pub(crate) async fn force_release(&self) -> Result<Answer, Failure> {
        self.link.call(Command::ForceRelease { client: self.name.clone(), key: self.key.clone() }).await
    }

    fn spec(&self, lease: Lease, owner: Option<u128>) -> LockSpec {
        LockSpec {
            key: self.key.clone(),
            ttl: lease.ttl(),
            renewed: lease.is_renewed(),
            owner: owner.map(|owner| owner.to_string()),
        }
    }
}
