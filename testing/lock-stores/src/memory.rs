//! The table in a process.

use std::sync::Arc;

use lock_core::backend::{Backend, Guarantees, async_trait};
use lock_memory::Memory;

use crate::Failure;
use crate::client::Client;
use crate::endpoint::Endpoint;
use crate::kind::Kind;

pub(crate) struct MemoryClient;

#[async_trait]
impl Client for MemoryClient {
    fn guarantees(&self, _: Kind) -> Guarantees {
        Memory::GUARANTEES
    }

    async fn connect(&self, _: Kind, at: &Endpoint) -> lock_core::Result<Arc<dyn Backend>> {
        Ok(Arc::new(at.memory.clone()))
    }

    async fn remove(&self, _: &[String], _: &str) -> Result<usize, Failure> {
        Ok(0)
    }
}
