//! Reads the state of locks.

use lock_core::{Error, ErrorKind, Follower};

use super::lock_state::LockState;
use crate::failure::Failure;

pub(super) struct Reader {
    pub(super) follower: Follower,
    #[cfg(feature = "redis")]
    pub(super) databases: Option<super::databases::Databases>,
}

impl Reader {
    pub(super) async fn read(&mut self) -> Result<Vec<LockState>, Failure> {
        #[cfg_attr(not(feature = "redis"), allow(unused_mut))]
        let mut locks: Vec<_> = self.follower.read().await.map_err(explain)?.into_iter().map(LockState::from).collect();
        #[cfg(feature = "redis")]
        if let Some(databases) = &mut self.databases {
            databases.narrow(&mut locks).await;
        }
        Ok(locks)
    }
}

/// Replaces the library's advice with advice for the command line.
fn explain(error: Error) -> Failure {
    match error.kind() {
        ErrorKind::Unsupported => {
            let message = "without a prefix, the locks of this store cannot be distinguished from its other keys";
            Failure::usage(format!("{message}; name the locks: hasp status KEY"))
        }
        _ => error.into(),
    }
}
