//! Whether all servers belong to one ensemble. An ensemble has no id, so this asks each server for the same test lock.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use lock_any::store::zookeeper::ZooKeeper;
use lock_core::backend::{Claim, ClaimId};
use lock_core::{ErrorKind, Lease, LockKey, Owner, Result};

use crate::doctor::finding::Finding;
use crate::runtime;

const CHECK: &str = "ensemble";

/// What tells one ensemble from another.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Ensemble {
    /// The members of an ensemble have the same users and paths, so servers that refuse the client count as another
    /// ensemble.
    Refusing,
    /// The id of the client that holds the test lock there.
    WithHolder(String),
}

/// One finding for each ensemble, if there are several.
pub(super) async fn check(store: &ZooKeeper) -> Vec<Finding> {
    if store.hosts.len() < 2 {
        return Vec::new();
    }
    let backends = join_all(store.hosts.iter().map(|host| store.connect_to(host))).await;
    let key = LockKey::new(format!("hasp-doctor/{:032x}", ClaimId::random().bits())).expect("the name is short");
    let mut ensembles = BTreeMap::<_, Vec<_>>::new();
    let mut findings = Vec::new();
    let mut grants = Vec::new();
    for (host, backend) in store.hosts.iter().zip(&backends) {
        let holder = async {
            let backend = backend.as_ref().map_err(Clone::clone)?;
            let claim = Claim::new(key.clone(), Owner::random(), Lease::default());
            grants.extend(backend.try_acquire(&claim).await?);
            Result::<_>::Ok(backend.inspect(&key).await?.holder)
        };
        match holder.await {
            Ok(Some(holder)) => ensembles.entry(Ensemble::WithHolder(holder)).or_default().push(host.clone()),
            Err(error) if error.kind() == ErrorKind::Rejected => {
                ensembles.entry(Ensemble::Refusing).or_default().push(host.clone());
            }
            Ok(None) => findings.push(Finding::unchecked(CHECK, format!("{host}: the test lock was lost"))),
            Err(error) => findings.push(Finding::unchecked(CHECK, error)),
        }
    }
    // The locks end with their sessions.
    drop(grants);
    join_all(backends.iter().flatten().map(runtime::close)).await;
    if ensembles.len() > 1 {
        let count = ensembles.len();
        findings.extend(ensembles.into_values().enumerate().map(|(at, servers)| {
            let meaning = "the hosts lead to different ensembles, and each of them can grant the same lock";
            Finding { servers, ..Finding::danger(CHECK, format!("{} of {count}", at + 1), meaning) }
                .unless("clients use different ensembles")
                .fix("correct or remove the hosts of the wrong ensemble")
        }));
    }
    findings
}
