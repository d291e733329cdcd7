//! The directory that the processes of one machine share.

use std::sync::Arc;

use lock_core::backend::{Backend, Guarantees, async_trait};
use lock_local::{Local, Options};

use crate::Failure;
use crate::client::Client;
use crate::endpoint::Endpoint;
use crate::kind::Kind;

pub(crate) struct LocalClient;

#[async_trait]
impl Client for LocalClient {
    fn guarantees(&self, _: Kind) -> Guarantees {
        Local::GUARANTEES
    }

    async fn connect(&self, _: Kind, at: &Endpoint) -> lock_core::Result<Arc<dyn Backend>> {
        Ok(Arc::new(Local::open_with(at.url(), at.limited(Options::new(), Options::with_request_limit)).await?))
    }

    /// A run never uses a directory of the user, and its own directory is removed as a whole.
    async fn remove(&self, _: &[String], _: &str) -> Result<usize, Failure> {
        Ok(0)
    }
}
