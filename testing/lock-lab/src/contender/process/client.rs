use std::collections::HashMap;

use lock_core::{Lock, Locks, Options};
use lock_memory::Memory;
use lock_testkit::history::{Actor, History};

use crate::contender::protocol::{Limits, LockSpec};
use crate::failure::Failure;
use crate::named;
use crate::strategy::endpoint::{Endpoint, RedisAccess};

/// A client's locks, and its actor in the history.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) locks: Locks,
    pub(super) actor: Actor,
}

impl Client {
    pub(super) async fn connect(
        name: &str,
        strategy: &str,
        urls: Vec<String>,
        limits: Limits,
        memory: &Memory,
        history: &History,
    ) -> Result<Self, Failure> {
        let Limits { request, are_default, session, unavailable_after, replicas, pooler, sentinel, has_lock_delay } =
            limits;
        let under = |port| RedisAccess::Sentinel(vec![format!("redis://127.0.0.1:{port}")], HashMap::new());
        let endpoint = Endpoint {
            request_limit: request,
            has_default_limit: are_default,
            session: (!are_default).then_some(session),
            replicas,
            pooler,
            has_lock_delay,
            redis: sentinel.map_or(RedisAccess::Direct, under),
            ..Endpoint::new(urls, memory)
        };
        let mut options = Options::new();
        if let Some(limit) = unavailable_after {
            options = options.with_unavailable_after(limit);
        }
        let backend = named::one(strategy)?.backend(&endpoint).await?;
        Ok(Self { locks: Locks::with_options(backend, options), actor: history.actor(name) })
    }

    pub(super) fn lock(&self, spec: &LockSpec) -> Result<Lock, Failure> {
        let lock = self.locks.lock(&spec.key)?.with_lease(spec.lease());
        Ok(match spec.owner()? {
            Some(owner) => lock.with_owner(&owner),
            None => lock,
        })
    }

    /// Records that an acquisition starts.
    pub(super) fn acquiring(&self, spec: &LockSpec) -> lock_testkit::history::Attempt {
        match &spec.owner {
            Some(owner) => self.actor.acquiring_for(spec.key.as_str(), owner.as_str()),
            None => self.actor.acquiring(spec.key.as_str()),
        }
    }
}
