//! Flaws in the SQL of `lock_postgres::Lease`.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lock_core::Result;
use lock_postgres::{Lease, LeaseOptions, lab};
use sqlx::{Connection as _, Executor as _, PgConnection};

use crate::endpoint::Endpoint;
use crate::flawed::{SharedBackend, failed};
use crate::kind::Kind;
use crate::mutant::Mutant;

pub(super) const ALL: &[Mutant] = &[WEAK_LOCK, NO_LOCK, ANY_CLAIM, REVIVES, COUNTER, LATE_ACQUIRE, LATE_RELEASE];

/// `FOR NO KEY UPDATE` does not conflict with the `FOR KEY SHARE` of a fence (PostgreSQL's documentation, "Row-Level
/// Locks").
const WEAK_LOCK: Mutant = Mutant {
    name: "mutant-lease-weak-lock",
    summary: "like postgres-lease, but a taker locks the row FOR NO KEY UPDATE, and the token belongs to no key",
    kind: Kind::PostgresLease,
    connect: |endpoint| without_key(endpoint, &[("FOR UPDATE SKIP LOCKED", "FOR NO KEY UPDATE SKIP LOCKED")]),
    flaw: "the lock is granted while the former holder has an open transaction that has checked it",
    detected_by: &["S46+t"],
};

/// An UPDATE waits for a fence only if it changes a key.
const NO_LOCK: Mutant = Mutant {
    name: "mutant-lease-plain-update",
    summary: "like postgres-lease, but a taker only updates the row, and the token belongs to no key",
    kind: Kind::PostgresLease,
    connect: |endpoint| {
        // Without the lock, the UPDATE must check again that the row is free.
        let is_free = "WHERE l.name = free.name AND (l.released_at IS NOT NULL OR l.expires_at <= clock_timestamp())";
        without_key(
            endpoint,
            &[("    FOR UPDATE SKIP LOCKED\n), taken", "), taken"), ("WHERE l.name = free.name", is_free)],
        )
    },
    flaw: "the lock is granted while the former holder has an open transaction that has checked it",
    detected_by: &["S46+t"],
};

const ANY_CLAIM: Mutant = Mutant {
    name: "mutant-lease-any-claim",
    summary: "like postgres-lease, but a release compares neither claim nor token",
    kind: Kind::PostgresLease,
    connect: |endpoint| changed(endpoint, &[("$3 IN (0, token) AND claim = $2", "$3 >= 0 AND $2 IS NOT NULL")]),
    flaw: "a late release frees the lock of another client",
    detected_by: &["S18", "S19", "S23"],
};

const REVIVES: Mutant = Mutant {
    name: "mutant-lease-revives",
    summary: "like postgres-lease, but a renewal does not check that the lease still runs",
    kind: Kind::PostgresLease,
    connect: |endpoint| changed(endpoint, &[("AND held.expires_at > clock_timestamp()", "")]),
    flaw: "a late renewal revives a lock that nobody holds any more",
    detected_by: &["S31"],
};

const COUNTER: Mutant = Mutant {
    name: "mutant-lease-counter",
    summary: "like postgres-lease, but each fencing token is the last one plus one",
    kind: Kind::PostgresLease,
    connect: |endpoint| {
        let time = "(extract(epoch FROM clock_timestamp()) * 1000000)::bigint";
        let (next, first) = (format!("greatest(l.token + 1, {time})"), format!("SELECT $1, $2, $4, {time}"));
        changed(endpoint, &[(&next, "l.token + 1"), (&first, "SELECT $1, $2, $4, 1")])
    },
    flaw: "a server that has lost its table starts again at one",
    detected_by: &["S43"],
};

const LATE_ACQUIRE: Mutant = Mutant {
    name: "mutant-lease-late-acquire",
    summary: "like postgres-lease, but a repeated acquire sets the end of the lease, even to an earlier time",
    kind: Kind::PostgresLease,
    connect: |endpoint| changed(endpoint, &[("THEN l.expires_at END", "THEN NULL::timestamptz END")]),
    flaw: "a late copy of the request shortens a lease that was extended",
    detected_by: &[],
};

const LATE_RELEASE: Mutant = Mutant {
    name: "mutant-lease-late-release",
    summary: "like postgres-lease, but an acquisition that meets a locked table releases its own claim, and goes on",
    kind: Kind::PostgresLease,
    connect: |endpoint| {
        changed(
            endpoint,
            &[("claim = $2\n    RETURNING expires_at", "claim = right($2, 32)\n    RETURNING expires_at")],
        )
    },
    flaw: "the release arrives late, and ends the grant that followed it",
    detected_by: &[],
};

/// Connects the strategy with these changes of its statements.
fn changed<'a>(endpoint: &'a Endpoint, changes: &[(&str, &str)]) -> BoxFuture<'a, Result<SharedBackend>> {
    let changes = owned(changes);
    async move { Ok(with_changes(super::lease(endpoint).await?, &changes)) }.boxed()
}

fn owned(changes: &[(&str, &str)]) -> Vec<(String, String)> {
    changes.iter().map(|(part, changed)| (part.to_string(), changed.to_string())).collect()
}

/// The same with tables of its own, in which the token belongs to no key.
fn without_key<'a>(endpoint: &'a Endpoint, changes: &[(&str, &str)]) -> BoxFuture<'a, Result<SharedBackend>> {
    let changes = owned(changes);
    async move {
        let options = LeaseOptions::new().with_request_limit(endpoint.request_limit).with_prefix("keyless");
        let lease = Lease::connect_with(endpoint.url(), options).await?;
        lease.migrate().await?;
        let remove = "ALTER TABLE keyless_lease DROP CONSTRAINT IF EXISTS keyless_lease_name_token_key";
        let removed = async { PgConnection::connect(endpoint.url()).await?.execute(remove).await };
        removed.await.map_err(|error| failed("connect", error))?;
        Ok(with_changes(lease, &changes))
    }
    .boxed()
}

/// # Panics
///
/// If no statement contains a changed part. Then the SQL has changed, and the mutant must be adapted.
fn with_changes(lease: Lease, changes: &[(String, String)]) -> SharedBackend {
    let mut is_found = vec![false; changes.len()];
    let lease = lab::with_statements(lease, |sql| {
        changes.iter().zip(&mut is_found).fold(sql.to_owned(), |sql, ((part, changed), is_found)| {
            *is_found |= sql.contains(part);
            sql.replace(part, changed)
        })
    });
    assert!(is_found.iter().all(|is_found| *is_found), "no statement contains one of {changes:?}");
    Arc::new(lease)
}
