use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Backend, Guarantees, async_trait};
use lock_core::{Mode, Result};

use super::fixture::{Clock, Fixture};

/// A fixture for a backend on real servers. `connect` creates each client from `urls`.
///
/// It connects once immediately, to read the backend's guarantees and modes. It assumes that the store's clock is as
/// coarse as its ttls, so its [`expiry_lag`](Fixture::expiry_lag) is the `ttl_step` of the guarantees.
///
/// # Panics
///
/// If the servers cannot be reached, or if it is called in a runtime.
pub fn on_servers<U, C, F, B>(name: &'static str, urls: U, connect: C) -> Arc<dyn Fixture>
where
    U: Clone + Send + Sync + 'static,
    C: Fn(U) -> F + Send + Sync + 'static,
    F: Future<Output = Result<B>> + Send + 'static,
    B: Backend,
{
    let runtime = tokio::runtime::Runtime::new().expect("a tokio runtime starts");
    let backend = runtime.block_on(connect(urls.clone())).expect("the servers are running");
    let modes = [Mode::Shared, Mode::Permit { of: NonZeroU16::MIN }];
    let [has_shared, has_permits] = modes.map(|mode| backend.supports(mode));
    Arc::new(OnServers { name, guarantees: backend.guarantees(), has_shared, has_permits, urls, connect })
}

struct OnServers<U, C> {
    name: &'static str,
    guarantees: Guarantees,
    has_shared: bool,
    has_permits: bool,
    urls: U,
    connect: C,
}

#[async_trait]
impl<U, C, F, B> Fixture for OnServers<U, C>
where
    U: Clone + Send + Sync + 'static,
    C: Fn(U) -> F + Send + Sync + 'static,
    F: Future<Output = Result<B>> + Send + 'static,
    B: Backend,
{
    fn name(&self) -> &str {
        self.name
    }

    fn guarantees(&self) -> Guarantees {
        self.guarantees
    }

    fn supports(&self, mode: Mode) -> bool {
        match mode {
            Mode::Shared => self.has_shared,
            Mode::Permit { .. } => self.has_permits,
            _ => mode.is_exclusive(),
        }
    }

    fn expiry_lag(&self) -> Duration {
        self.guarantees.ttl_step
    }

    fn clock(&self) -> Clock {
        Clock::Real
    }

    async fn connect(&self) -> Arc<dyn Backend> {
        Arc::new((self.connect)(self.urls.clone()).await.expect("the servers are running"))
    }
}

#[cfg(test)]
mod tests {
    use lock_memory::Memory;

    use super::*;

    #[test]
    fn a_lease_may_seem_to_end_one_step_of_the_store_late() {
        let memory = on_servers("memory", (), |()| async { Ok(Memory::new()) });
        assert_eq!(memory.expiry_lag(), Memory::GUARANTEES.ttl_step);
    }
}
