//! Inspects and lists locks, and releases a lock by force.

use futures_util::future::join_all;
use lock_core::backend::Inspection;
use lock_core::{FencingToken, LockKey, Release};
use zookeeper_client::Error as ClientError;

use crate::error::{Failure, released};
use crate::recipe::{Queue, delete};
use crate::sessions::Session;
use crate::{Naming, ZooKeeperOptions, path};

/// How many queues are read at once when locks are listed.
const LISTED_AT_ONCE: usize = 256;

/// How many holds of a group are deleted at once.
const DELETED_AT_ONCE: usize = 256;

/// The session that the server shows as the owner of a persistent node.
const NO_OWNER: i64 = 0;

pub(crate) async fn inspect(
    session: &Session,
    options: &ZooKeeperOptions,
    key: &LockKey,
) -> Result<Inspection, Failure> {
    const TRIES: usize = 5;

    for tries in 1..=TRIES {
        let Some(queue) = queue(session, options, key).await? else { break };
        let Some(first) = queue.first() else { break };
        let call = session.call().await?;
        let node = format!("{}/{first}", path::of_lock(options, key));
        let mut inspection = Inspection::default();
        inspection.held = true;
        inspection.holder = Some(first.to_owned());
        inspection.holders = u64::try_from(queue.holders().len()).ok().filter(|_| queue.has_group());
        inspection.waiters = u64::try_from(queue.len() - queue.holders().len()).ok();
        let (label, stat) = match call.reply(call.client().get_data(&node)).await {
            // The holder has changed during every try. Report the lock as held, without a label or token.
            Err(Failure::Client(ClientError::NoNode)) if tries == TRIES => return Ok(inspection),
            // The lock was released between the two reads, and another client may hold it now.
            Err(Failure::Client(ClientError::NoNode)) => continue,
            found => found?,
        };
        inspection.label = String::from_utf8(label).ok().filter(|label| !label.is_empty());
        inspection.fencing_token = u64::try_from(stat.czxid).ok().map(FencingToken::new);
        return Ok(inspection);
    }
    let mut inspection = Inspection::default();
    inspection.waiters = Some(0);
    Ok(inspection)
}

pub(crate) async fn list(session: &Session, options: &ZooKeeperOptions, prefix: &str) -> Result<Vec<LockKey>, Failure> {
    let root = if options.prefix.is_empty() { "/" } else { &options.prefix };
    let call = session.call().await?;
    let segments = call.children(root).await?.unwrap_or_default();
    let keys = segments.iter().filter_map(|segment| path::key(segment));
    let keys: Vec<_> = keys.filter(|key| key.as_str().starts_with(prefix)).collect();
    let mut held = Vec::new();
    for keys in keys.chunks(LISTED_AT_ONCE) {
        let call = session.call().await?;
        let paths: Vec<_> = keys.iter().map(|key| path::of_lock(options, key)).collect();
        let children: Vec<_> = paths.iter().map(|path| call.client().list_children(path)).collect();
        for (key, children) in keys.iter().zip(call.replies(join_all(children)).await?) {
            let children = match call.check(children) {
                Err(Failure::Client(ClientError::NoNode)) => continue,
                children => children?,
            };
            if children.iter().any(|child| options.naming.sequence(child).is_some()) {
                held.push(key.clone());
            }
        }
    }
    Ok(held)
}

/// Lists the holders and deletes their nodes. With `seen`, does so only if that grant still holds the lock. A node's
/// name contains its claim id and sequence number, so a late request cannot delete another node.
pub(crate) async fn force_release(
    session: &Session,
    options: &ZooKeeperOptions,
    key: &LockKey,
    seen: Option<&Inspection>,
) -> Result<Release, Failure> {
    let Some(queue) = queue(session, options, key).await? else { return Ok(Release::NotHeld) };
    let parent = path::of_lock(options, key);
    let holders: Vec<_> = queue.holders().map(|holder| format!("{parent}/{holder}")).collect();
    let Some((oldest, others)) = holders.split_first() else { return Ok(Release::NotHeld) };
    if let Some(seen) = seen
        && !is_seen(session, oldest, seen).await?
    {
        return Ok(Release::NotHeld);
    }
    if is_data(session, options, oldest).await? {
        return Err(Failure::NotALock);
    }
    let mut has_deleted = false;
    // Delete the oldest hold last, because a retry after a failure recognises the group by that hold.
    for holders in others.chunks(DELETED_AT_ONCE).chain([std::slice::from_ref(oldest)]) {
        let deleted = join_all(holders.iter().map(|holder| delete(session, holder))).await;
        has_deleted |= deleted.iter().any(|deleted| matches!(deleted, Ok(true)));
        let mut failures = deleted.into_iter().filter_map(Result::err);
        if let Some(failure) = failures.next() {
            let may_have_effect = has_deleted || failures.any(|other| !other.is_answer());
            return released(Err(if may_have_effect { failure.uncertain() } else { failure }));
        }
    }
    released(Ok(has_deleted))
}

/// Whether a node is persistent, and so is other data whose name looks like a contender's, such as `block-0000000001`.
async fn is_data(session: &Session, options: &ZooKeeperOptions, node: &str) -> Result<bool, Failure> {
    // Other data does not get kazoo's `__lock__` or Curator's `_c_` in its name by accident, so skip the request.
    if options.naming == Naming::Kazoo || path::name(node).starts_with("_c_") {
        return Ok(false);
    }
    let call = session.call().await?;
    Ok(call.reply(call.client().check_stat(node)).await?.is_some_and(|stat| stat.ephemeral_owner == NO_OWNER))
}

/// Whether this node is the holder that an inspection has shown.
async fn is_seen(session: &Session, node: &str, seen: &Inspection) -> Result<bool, Failure> {
    let call = session.call().await?;
    let stat = call.reply(call.client().check_stat(node)).await?;
    let mut now = Inspection::default();
    now.held = stat.is_some();
    now.holder = Some(path::name(node).to_owned());
    now.fencing_token = stat.and_then(|stat| u64::try_from(stat.czxid).ok()).map(FencingToken::new);
    Ok(now.has_grant_of(seen))
}

/// Reads the queue of a lock; none if the lock has no path.
pub(crate) async fn queue(
    session: &Session,
    options: &ZooKeeperOptions,
    key: &LockKey,
) -> Result<Option<Queue>, Failure> {
    let call = session.call().await?;
    Queue::read(&call, &path::of_lock(options, key), options.naming).await
}
