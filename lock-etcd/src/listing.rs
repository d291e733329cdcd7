//! Inspects and lists locks, and releases a lock by force.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_client::{GetOptions, GetResponse, KeyValue, SortOrder, SortTarget};
use futures_util::future::{join_all, try_join_all};
use lock_core::backend::{Inspection, Predecessors};
use lock_core::{Advice, Effect, Error, ErrorKind, FencingToken, LockKey, Mode, Release, Remedy, Result};

use crate::endpoints::Endpoints;
use crate::error::{Failure, NAME, explain};
use crate::keys::{self, Layout};
use crate::lease_ids::NO_LEASE;
use crate::recipe::delete;

/// How many keys one request reads.
const PAGE: i64 = 1_000;

/// How many requests for the holds of a group are in flight at a time.
const IN_FLIGHT: usize = 64;

pub(crate) async fn inspect(endpoints: &Endpoints, layout: &Layout, key: &LockKey) -> Result<Inspection> {
    let queue = layout.queue(key, "inspect")?;
    let explained = |failure| explain(failure, "inspect").with_key(key);
    let (holders, waiters) = holders(endpoints, &queue).await.map_err(explained)?;
    let mut inspection = describe(&queue, &holders);
    inspection.waiters = Some(waiters);
    inspection.remaining = remaining(endpoints, &holders).await.map_err(explained)?;
    Ok(inspection)
}

/// What the keys of the holders show.
fn describe(queue: &str, holders: &[KeyValue]) -> Inspection {
    let mut inspection = Inspection::default();
    let Some(first) = holders.first() else { return inspection };
    inspection.held = true;
    inspection.holder = Some(String::from_utf8_lossy(&first.key()[queue.len()..]).into_owned());
    inspection.holders = (!mode(queue, first).is_exclusive()).then_some(holders.len() as u64);
    inspection.label = keys::label(first.value());
    inspection.fencing_token = u64::try_from(first.create_revision()).ok().map(FencingToken::new);
    inspection
}

/// The time until the last lease of the holders ends. None if there is no holder, or one has no lease.
async fn remaining(endpoints: &Endpoints, holders: &[KeyValue]) -> Result<Option<Duration>, Failure> {
    let leases = Vec::from_iter(holders.iter().map(KeyValue::lease).collect::<BTreeSet<_>>());
    if leases.contains(&NO_LEASE) {
        return Ok(None);
    }
    let mut longest = None;
    for leases in leases.chunks(IN_FLIGHT) {
        let ttls = try_join_all(leases.iter().map(|lease| endpoints.time_to_live(*lease))).await?;
        longest = longest.max(ttls.iter().filter_map(|ttl| ttl.remaining).max());
    }
    Ok(longest)
}

pub(crate) async fn list(endpoints: &Endpoints, layout: &Layout, prefix: &str) -> Result<Vec<LockKey>> {
    if !layout.has_prefix() {
        let message = "without a prefix, locks cannot be distinguished from other keys";
        let error = Error::new(ErrorKind::Unsupported, Effect::None, NAME, "list", message);
        return Err(error.with_advice(Advice::about(Remedy::Prefix, "set one with {`EtcdOptions::with_prefix`}")));
    }
    let mut found = BTreeSet::new();
    let beginning = layout.beginning_with(prefix);
    let end = keys::end_of(&beginning);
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

/// Reads the holders and deletes their keys. With `seen`, does so only if that grant still holds the lock. Each
/// deletion compares the create revision, so a late request cannot delete a newer key.
pub(crate) async fn force_release(
    endpoints: &Endpoints,
    layout: &Layout,
    key: &LockKey,
    seen: Option<&Inspection>,
) -> Result<Release> {
    let queue = layout.queue(key, "force_release")?;
    let explained = |failure| explain(failure, "force_release").with_key(key);
    let (holders, _) = holders(endpoints, &queue).await.map_err(explained)?;
    if holders.is_empty() || seen.is_some_and(|seen| !describe(&queue, &holders).has_grant_of(seen)) {
        return Ok(Release::NotHeld);
    }
    // Every client attaches its entry to a lease.
    if holders.iter().any(|kv| kv.lease() == NO_LEASE) {
        let message = "a key under this name has no lease, so it is data of another program and not a lock; \
                       use another name or prefix, or delete that key with `etcdctl`";
        return Err(Error::new(ErrorKind::Rejected, Effect::None, NAME, "force_release", message).with_key(key));
    }
    let (oldest, others) = holders.split_at(1);
    let mut has_deleted = false;
    // Delete the oldest hold last, because a retry after a failure recognises the group by that hold.
    for holders in others.chunks(IN_FLIGHT).chain([oldest]) {
        let answers = join_all(holders.iter().map(|kv| delete(endpoints, kv.key(), kv.create_revision()))).await;
        has_deleted |= answers.iter().any(|answer| matches!(answer, Ok(true)));
        let failures = answers.into_iter().filter_map(Result::err);
        if let Some(error) = failures.min_by_key(Failure::had_no_effect).map(explained) {
            return Err(if has_deleted { error.with_effect(Effect::Unknown) } else { error });
        }
    }
    Ok(if has_deleted { Release::Released } else { Release::NotHeld })
}

/// Reads the keys that hold the lock, oldest first, and the number of the other keys in the queue.
async fn holders(endpoints: &Endpoints, queue: &str) -> Result<(Vec<KeyValue>, u64), Failure> {
    let mut queued = first(endpoints, queue).await?;
    if queued.more() && queued.kvs().first().is_some_and(|first| !mode(queue, first).is_exclusive()) {
        queued = endpoints.get(queue.as_bytes(), oldest_first()).await?;
    }
    let mut holders = queued.take_kvs();
    let mut before = Predecessors::default();
    holders.retain(|kv| {
        let mode = mode(queue, kv);
        let is_admitted = before.admit(mode);
        before = before.with(mode);
        is_admitted
    });
    let waiters = u64::try_from(queued.count()).unwrap_or(0).saturating_sub(holders.len() as u64);
    Ok((holders, waiters))
}

/// Reads the oldest key and the number of keys in the queue.
pub(crate) async fn first(endpoints: &Endpoints, queue: &str) -> Result<GetResponse, Failure> {
    endpoints.get(queue.as_bytes(), oldest_first().with_limit(1)).await
}

fn oldest_first() -> GetOptions {
    GetOptions::new().with_prefix().with_sort(SortTarget::Create, SortOrder::Ascend)
}

fn mode(queue: &str, kv: &KeyValue) -> Mode {
    keys::mode(&kv.key()[queue.len()..])
}
