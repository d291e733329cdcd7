//! Inspects and lists locks, and releases a lock by force.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_client::{GetOptions, GetResponse, SortOrder, SortTarget};
use lock_core::backend::Inspection;
use lock_core::{Effect, Error, ErrorKind, FencingToken, LockKey, Release, Result};

use crate::endpoints::Endpoints;
use crate::error::{Failure, NAME, explain};
use crate::keys::{self, Layout};
use crate::recipe::delete;

/// How many keys one request reads.
const PAGE: i64 = 1_000;

pub(crate) async fn inspect(endpoints: &Endpoints, layout: &Layout, key: &LockKey) -> Result<Inspection> {
    let queue = layout.queue(key, "inspect")?;
    let explained = |failure| explain(failure, "inspect").with_key(key);
    let queued = first(endpoints, &queue).await.map_err(explained)?;
    let mut inspection = Inspection::default();
    inspection.waiters = Some(u64::try_from(queued.count() - 1).unwrap_or(0));
    let Some(first) = queued.kvs().first() else { return Ok(inspection) };
    inspection.held = true;
    inspection.holder = Some(String::from_utf8_lossy(&first.key()[queue.len()..]).into_owned());
    inspection.label = keys::label(first.value());
    inspection.fencing_token = u64::try_from(first.create_revision()).ok().map(FencingToken::new);
    if first.lease() != 0 {
        let (remaining, _) = endpoints.time_to_live(first.lease()).await.map_err(explained)?;
        inspection.remaining = u64::try_from(remaining).ok().map(Duration::from_secs);
    }
    Ok(inspection)
}

pub(crate) async fn list(endpoints: &Endpoints, layout: &Layout, prefix: &str) -> Result<Vec<LockKey>> {
    if !layout.is_own() {
        let message = "without a prefix, locks cannot be distinguished from other keys; set one in `EtcdOptions`";
        return Err(Error::new(ErrorKind::Unsupported, Effect::None, NAME, "list", message));
    }
    let mut found = BTreeSet::new();
    let beginning = layout.beginning_with(prefix);
    let end = end_of(&beginning);
    let mut from = beginning.into_bytes();
    loop {
        let options = GetOptions::new().with_range(&*end).with_keys_only().with_limit(PAGE);
        let page = endpoints.get(&from, options).await.map_err(|failure| explain(failure, "list"))?;
        found.extend(page.kvs().iter().filter_map(|kv| layout.lock_of(kv.key())));
        match page.kvs().last() {
            // The smallest key after the last one.
            Some(last) if page.more() => from = [last.key(), &[0]].concat(),
            _ => break,
        }
    }
    // With raw names, the prefix may match the part of the key after the lock's name.
    Ok(found.into_iter().filter(|key| key.as_str().starts_with(prefix)).collect())
}

pub(crate) async fn force_release(endpoints: &Endpoints, layout: &Layout, key: &LockKey) -> Result<Release> {
    let queue = layout.queue(key, "force_release")?;
    release_first(endpoints, &queue).await.map_err(|failure| explain(failure, "force_release").with_key(key))
}

async fn release_first(endpoints: &Endpoints, queue: &str) -> Result<Release, Failure> {
    loop {
        let queued = first(endpoints, queue).await?;
        let Some(first) = queued.kvs().first() else { return Ok(Release::NotHeld) };
        // If the holder has changed in the meantime, this continues with the new holder.
        if delete(endpoints, first.key(), first.create_revision()).await? {
            return Ok(Release::Released);
        }
    }
}

/// Reads the holder's key and the number of keys in the queue.
pub(crate) async fn first(endpoints: &Endpoints, queue: &str) -> Result<GetResponse, Failure> {
    let options = GetOptions::new().with_prefix().with_limit(1);
    endpoints.get(queue.as_bytes(), options.with_sort(SortTarget::Create, SortOrder::Ascend)).await
}

/// The smallest key that is greater than all keys that begin with `beginning`, which must not be empty.
fn end_of(beginning: &str) -> Vec<u8> {
    let mut end = beginning.as_bytes().to_vec();
    // This cannot overflow, because UTF-8 has no byte of 255.
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end
}
