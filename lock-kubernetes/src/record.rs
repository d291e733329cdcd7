//! What a Lease says about its lock, and how each step changes it. This is format 1 of `DESIGN.md`.

mod age;
mod terms;

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{FieldsV1, ManagedFieldsEntry, MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use lock_core::backend::{Claim, Inspection};
use lock_core::{FencingToken, LockKey};
use serde_json::json;

pub(crate) use self::terms::Terms;
use self::terms::{CLAIM_DIGITS, StoredTerms};
use crate::name;

/// The label of a Lease that Hasp has created, and so may delete.
pub(crate) const TEMPORARY: &str = "hasp/temporary";
/// The annotation with the key of a hashed name.
const KEY: &str = "hasp/key";
/// The annotations with the holder's claim id and token. client-go keeps them when it takes over, so they are valid
/// only if `holderIdentity` ends with this claim id.
const CLAIM: &str = "hasp/claim";
const TOKEN: &str = "hasp/token";

/// Hasp's name as a field manager, in the `managedFields` of a Lease.
pub(crate) const MANAGER: &str = "hasp";

/// No Lease has this resource version, so a PUT with it can only create.
pub(crate) const UNUSED_VERSION: &str = "1";

/// Tokens stay below this, so that a `BIGINT` can hold them.
const TOKEN_LIMIT: u64 = 1 << 63;

/// A Lease as the server has sent it.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    metadata: ObjectMeta,
    spec: LeaseSpec,
    /// The server's time when it answered, rounded down to a second.
    answered_at: Option<Timestamp>,
}

/// What a record shows of its holder's last write. A later write is greater, and so is any write with terms.
#[derive(PartialEq, PartialOrd)]
enum LastWrite {
    WithoutTerms { renew_time: Option<Timestamp> },
    WithTerms { version: u64 },
}

impl Record {
    pub(crate) fn new(lease: Lease, answered_at: Option<Timestamp>) -> Self {
        Self { metadata: lease.metadata, spec: lease.spec.unwrap_or_default(), answered_at }
    }

    pub(crate) fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    /// Distinguishes this Lease from earlier and later ones with its name.
    pub(crate) fn uid(&self) -> &str {
        self.metadata.uid.as_deref().unwrap_or_default()
    }

    pub(crate) fn version(&self) -> &str {
        self.metadata.resource_version.as_deref().unwrap_or_default()
    }

    /// The key that leads to this Lease, if there is one.
    pub(crate) fn key(&self) -> Option<LockKey> {
        let text = if name::is_hashed(self.name()) { self.annotation(KEY)? } else { self.name() };
        LockKey::new(text).ok().filter(|key| name::of(key) == self.name())
    }

    pub(crate) fn holder(&self) -> Option<&str> {
        self.spec.holder_identity.as_deref().filter(|holder| !holder.is_empty())
    }

    /// The holder's claim id, or `None` if the holder is not a Hasp client.
    fn claim(&self) -> Option<&str> {
        let holder = self.holder()?;
        self.annotation(CLAIM).filter(|claim| claim.len() == CLAIM_DIGITS && holder.ends_with(claim))
    }

    pub(crate) fn is_held_by(&self, claim: &Claim) -> bool {
        self.holder().is_some_and(|holder| holder.ends_with(&id_of(claim)))
    }

    /// The holder's terms. client-go and Hasp 0.1.2 write none.
    fn stored_terms(&self) -> Option<StoredTerms> {
        Terms::read(self.metadata.annotations.as_ref()?, self.holder()?)
    }

    fn terms(&self) -> Option<Terms> {
        self.stored_terms().map(|stored| stored.terms)
    }

    pub(crate) fn has_terms(&self, wanted: Terms) -> bool {
        self.terms().unwrap_or_else(|| Terms::held(self.ttl())) == wanted
    }

    /// The holder's ttl.
    pub(crate) fn ttl(&self) -> Duration {
        self.ttl_in_terms().unwrap_or_else(|| self.ttl_in_spec())
    }

    /// The ttl that a Hasp client has written. The one in the spec may come from another program.
    pub(crate) fn ttl_in_terms(&self) -> Option<Duration> {
        self.terms().map(|terms| terms.ttl)
    }

    /// The ttl that the holder may rely on. An admission webhook may have shortened the ttl in the spec, which other
    /// clients read.
    pub(crate) fn granted_ttl(&self) -> Duration {
        self.ttl().min(self.ttl_in_spec())
    }

    /// `leaseDurationSeconds`. As in client-go, a missing value counts as zero.
    fn ttl_in_spec(&self) -> Duration {
        Duration::from_secs(self.spec.lease_duration_seconds.and_then(|seconds| seconds.try_into().ok()).unwrap_or(0))
    }

    /// The holder's token, if the Lease shows it.
    ///
    /// The token of a new Lease is its first version, which only the next write can save. Until then the token is the
    /// present version, unless another program has written since.
    fn token(&self) -> Option<FencingToken> {
        self.claim()?;
        let is_first_version = matches!(self.managed_fields(), [only] if age::is_ours(only));
        self.saved_token().or_else(|| parse_token(self.version()).filter(|_| is_first_version))
    }

    fn saved_token(&self) -> Option<FencingToken> {
        self.claim()?;
        parse_token(self.annotation(TOKEN)?)
    }

    /// The token for a claim that holds or takes this Lease. `None` if the version is not a suitable number.
    ///
    /// A write succeeds only on this version, and gets a greater one. So one more than this version is greater than
    /// every earlier token, and less than every later one. Versions grow across the whole cluster. Kubernetes promises
    /// this order from 1.35, and earlier releases on etcd have it too.
    pub(crate) fn token_for(&self, claim: &Claim) -> Option<FencingToken> {
        if self.is_held_by(claim) {
            self.saved_token().or_else(|| parse_token(self.version()))
        } else {
            checked_token(self.version().parse::<u64>().ok()?.checked_add(1)?)
        }
    }

    /// Whether both records show the same grant, which may have been renewed in between. After a forced release, a late
    /// request can create the Lease again with the same holder.
    pub(crate) fn has_grant_of(&self, earlier: &Self) -> bool {
        let now = &self.spec;
        let before = &earlier.spec;
        // A manifest may have reset a field of the spec.
        let is_same = match (self.saved_token(), earlier.saved_token()) {
            (Some(now), Some(before)) => now == before,
            // Only the grant that has created the Lease can lack its token.
            (None, None) if self.terms().is_some() => true,
            _ => {
                let has_same_transitions = now.lease_transitions == before.lease_transitions;
                let has_same_acquire_time = now.acquire_time.is_some() && now.acquire_time == before.acquire_time;
                has_same_transitions || has_same_acquire_time
            }
        };
        self.uid() == earlier.uid() && self.holder() == earlier.holder() && is_same
    }

    /// Whether nobody has acquired, renewed or released the lock in between.
    pub(crate) fn has_write_of(&self, earlier: &Self) -> bool {
        let terms = self.stored_terms();
        // Without our terms, only the spec shows a write.
        let is_unwritten = terms == earlier.stored_terms() && (terms.is_some() || self.spec == earlier.spec);
        self.uid() == earlier.uid() && is_unwritten
    }

    /// Whether the earlier holder is still there but has not written since, so any change comes from another program.
    pub(crate) fn lacks_renewal_since(&self, earlier: &Self) -> bool {
        self.holder() == earlier.holder() && self.holders_last_write() <= earlier.holders_last_write()
    }

    fn holders_last_write(&self) -> LastWrite {
        match self.stored_terms() {
            Some(StoredTerms { version, .. }) => LastWrite::WithTerms { version },
            None => LastWrite::WithoutTerms { renew_time: self.spec.renew_time.as_ref().map(|time| time.0) },
        }
    }

    /// What `inspect` says about a held lock.
    pub(crate) fn inspection(&self, clock_margin: Duration) -> Inspection {
        let mut seen = Inspection::default();
        seen.held = true;
        seen.holder = self.holder().map(str::to_owned);
        seen.label =
            self.claim().and_then(|claim| self.holder()?.strip_suffix(claim)?.strip_suffix('_')).map(Into::into);
        seen.fencing_token = self.token();
        let trusts_no_clock = clock_margin == Duration::MAX;
        seen.remaining = self.rest_of_ttl().filter(|_| !trusts_no_clock);
        seen
    }

    /// Whether a release deletes the Lease. A Lease with a finalizer would outlast its deletion, and still name its
    /// holder.
    pub(crate) fn is_temporary(&self) -> bool {
        self.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(TEMPORARY))
            && self.metadata.finalizers.as_ref().is_none_or(Vec::is_empty)
    }

    /// Whether it has been deleted, and stays only until a finalizer is removed.
    pub(crate) const fn is_being_deleted(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// A new Lease that this claim holds.
    pub(crate) fn created(claim: &Claim, ttl: Duration) -> Lease {
        let name = name::of(&claim.key);
        let metadata = ObjectMeta {
            annotations: name::is_hashed(&name).then(|| [(KEY.to_owned(), claim.key.to_string())].into()),
            labels: Some([(TEMPORARY.to_owned(), "true".to_owned())].into()),
            name: Some(name),
            // A PUT creates the Lease, because a Role can restrict a PUT to one name, but not a POST.
            resource_version: Some(UNUSED_VERSION.to_owned()),
            ..ObjectMeta::default()
        };
        let transitions = 0;
        held(Lease { metadata, spec: None }, claim, ttl, transitions)
    }

    /// This Lease, taken over by a claim.
    pub(crate) fn taken(&self, claim: &Claim, ttl: Duration, token: FencingToken) -> Lease {
        let transitions = self.spec.lease_transitions.unwrap_or(0).checked_add(1).unwrap_or(0);
        let mut lease = held(self.next(), claim, ttl, transitions);
        annotations(&mut lease).insert(TOKEN.to_owned(), token.value().to_string());
        lease
    }

    /// This Lease, renewed by its holder.
    pub(crate) fn renewed(&self, claim: &Claim, terms: Terms, token: FencingToken) -> Lease {
        let mut lease = self.next();
        annotations(&mut lease).insert(TOKEN.to_owned(), token.value().to_string());
        // client-go notices a renewal only if this time has moved to another second.
        let next_second = |time: &MicroTime| Timestamp::from_second(time.0.as_second() + 1).ok();
        let earliest = self.spec.renew_time.as_ref().and_then(next_second);
        let spec = lease.spec.get_or_insert_default();
        spec.renew_time = Some(MicroTime(earliest.map_or_else(now, |earliest| earliest.max(now()))));
        with_terms(lease, claim, terms)
    }

    /// This Lease without a holder, as client-go releases it.
    pub(crate) fn cleared(&self) -> Lease {
        let mut lease = self.next();
        annotations(&mut lease).retain(|name, _| name != CLAIM && name != TOKEN);
        Terms::remove(annotations(&mut lease));
        let spec = lease.spec.get_or_insert_default();
        spec.holder_identity = Some(String::new());
        spec.lease_duration_seconds = Some(1);
        spec.renew_time = Some(MicroTime(now()));
        lease
    }

    /// A copy for the next write. It has the version and the uid, so the server refuses it if anything has changed.
    fn next(&self) -> Lease {
        // If a write has no `managedFields`, the server keeps the stored ones. But it records no times for a Lease that
        // has none, such as a Lease that was created empty. So in that case the write adds the first entry.
        let first = || ManagedFieldsEntry {
            api_version: Some("coordination.k8s.io/v1".to_owned()),
            fields_type: Some("FieldsV1".to_owned()),
            fields_v1: Some(FieldsV1(json!({ "f:spec": { "f:holderIdentity": {} } }))),
            manager: Some(MANAGER.to_owned()),
            operation: Some("Update".to_owned()),
            ..ManagedFieldsEntry::default()
        };
        let managed_fields = self.managed_fields().is_empty().then(|| vec![first()]);
        Lease { metadata: ObjectMeta { managed_fields, ..self.metadata.clone() }, spec: Some(self.spec.clone()) }
    }

    fn annotation(&self, name: &str) -> Option<&str> {
        self.metadata.annotations.as_ref()?.get(name).map(String::as_str)
    }

    fn managed_fields(&self) -> &[ManagedFieldsEntry] {
        self.metadata.managed_fields.as_deref().unwrap_or_default()
    }
}

fn held(mut lease: Lease, claim: &Claim, ttl: Duration, transitions: i32) -> Lease {
    let id = id_of(claim);
    let now = MicroTime(now());
    let spec = lease.spec.get_or_insert_default();
    // `kubectl get leases` shows the holder, so it begins with the label.
    spec.holder_identity = Some(claim.label.as_ref().map_or_else(|| id.clone(), |label| format!("{label}_{id}")));
    spec.lease_transitions = Some(transitions);
    spec.acquire_time = Some(now.clone());
    spec.renew_time = Some(now);
    with_terms(lease, claim, Terms::held(ttl))
}

fn with_terms(mut lease: Lease, claim: &Claim, terms: Terms) -> Lease {
    let id = id_of(claim);
    let version = lease.metadata.resource_version.clone().unwrap_or_default();
    lease.spec.get_or_insert_default().lease_duration_seconds = Some(seconds(terms.ttl));
    terms.write(annotations(&mut lease), &id, &version);
    annotations(&mut lease).insert(CLAIM.to_owned(), id);
    lease
}

fn annotations(lease: &mut Lease) -> &mut BTreeMap<String, String> {
    lease.metadata.annotations.get_or_insert_default()
}

fn id_of(claim: &Claim) -> String {
    format!("{:0CLAIM_DIGITS$x}", claim.id.bits())
}

/// The wall clock, for people and other programs. Hasp never ends a lease by such a time.
fn now() -> Timestamp {
    Timestamp::try_from(std::time::SystemTime::now()).unwrap_or(Timestamp::UNIX_EPOCH)
}

fn seconds(ttl: Duration) -> i32 {
    ttl.as_secs().try_into().expect("a ttl is at most a year")
}

fn parse_token(number: &str) -> Option<FencingToken> {
    checked_token(number.parse().ok()?)
}

fn checked_token(number: u64) -> Option<FencingToken> {
    (number < TOKEN_LIMIT).then(|| FencingToken::new(number))
}
