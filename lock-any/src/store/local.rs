//! Locks in a directory of this machine.

use std::path::PathBuf;
use std::sync::Arc;

use lock_core::Result;
use lock_core::backend::Backend;
use lock_local::Options;

use crate::store::Limits;
use crate::store::url::Url;

/// The directory, and how the locks are named there.
#[derive(Clone)]
pub struct Local {
    pub folder: PathBuf,
    options: Options,
}

impl Local {
    pub(super) fn read(mut url: Url, limits: Limits) -> std::result::Result<Self, String> {
        url.take_only_strategy("local")?;
        let mut options = Options::default();
        if let Some(limit) = limits.request {
            options = options.with_request_limit(limit);
        }
        if let Some(prefix) = url.take("prefix") {
            options = options.with_prefix(prefix);
        }
        if let Some(retention) = url.take_duration("retention")? {
            options = options.with_retention(retention);
        }
        url.check_parameters(&[], "prefix, retention")?;
        Ok(Self { folder: url.folder(), options })
    }

    pub(super) async fn connect(&self) -> Result<Arc<dyn Backend>> {
        Ok(Arc::new(lock_local::Local::open_with(&self.folder, self.options.clone()).await?))
    }
}
