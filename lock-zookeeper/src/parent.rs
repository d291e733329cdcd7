//! The path of a lock, which contains the nodes of its queue.

use std::sync::Arc;

use lock_core::LockKey;
use zookeeper_client::{Acls, CreateMode, CreateOptions, Error as ClientError};

use crate::created_paths::CreatedPaths;
use crate::error::Failure;
use crate::path::segment;
use crate::sessions::Session;
use crate::{Naming, ZooKeeperOptions};

/// The path of a lock.
pub(crate) fn path(options: &ZooKeeperOptions, key: &LockKey) -> String {
    format!("{}/{}", options.prefix, segment(key))
}

/// Creates the path of a lock in the way of its naming's own client.
///
/// Curator: as container nodes, if the server supports them. The server or `created` removes an empty container. A new
/// contender then gets `NoNode` and creates the path again. kazoo: as persistent nodes, because a kazoo lock object
/// creates the path only once and fails when it is gone.
pub(crate) async fn make(
    options: &ZooKeeperOptions,
    session: &Session,
    created: &Arc<CreatedPaths>,
    path: &str,
) -> Result<(), Failure> {
    let acls = Acls::new(&options.acls);
    let mode = match options.naming {
        Naming::Curator => CreateMode::Container,
        Naming::Kazoo => CreateMode::Persistent,
    };
    let made = match make_path(session, path, &mode.with_acls(acls)).await {
        Err(Failure::Client(ClientError::Unimplemented)) => {
            make_path(session, path, &CreateMode::Persistent.with_acls(acls)).await
        }
        Ok(Some(czxid)) if options.naming == Naming::Curator => {
            created.note(path, czxid);
            return Ok(());
        }
        made => made,
    };
    match made {
        Err(Failure::Client(ClientError::NoNode)) => Err(Failure::NoChroot),
        made => made.map(drop),
    }
}

/// Returns the czxid of the path if it is certain that this call has created it.
async fn make_path(session: &Session, path: &str, options: &CreateOptions<'_>) -> Result<Option<i64>, Failure> {
    let call = session.call().await?;
    match call.reply(call.client().create(path, &[], options)).await {
        Ok((stat, _)) => Ok(Some(stat.czxid)),
        Err(Failure::Client(ClientError::NodeExists)) => Ok(None),
        Err(Failure::Client(ClientError::NoNode)) => {
            call.reply(call.client().mkdir(path, options)).await.map(|()| None)
        }
        Err(failure) => Err(failure),
    }
}
