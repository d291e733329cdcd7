//! A mutant that keeps its connection for too long.

use std::sync::Arc;

use futures_util::FutureExt;
use lock_core::Result;

use crate::endpoint::Endpoint;
use crate::flawed::{SharedBackend, failed};
use crate::kind::Kind;
use crate::mutant::Mutant;

/// A tonic channel reconnects when its connection ends. Without HTTP/2 pings, a silent connection does not end.
pub(super) const ONE_CLIENT: Mutant = Mutant {
    name: "mutant-etcd-one-client",
    summary: "like etcd, but with one client that sends no pings and is never replaced",
    kind: Kind::Etcd,
    connect: |endpoint| one_client(endpoint).boxed(),
    flaw: "if its connection goes silent, the client waits 15 minutes until the kernel closes it",
    detected_by: &["S47"],
};

async fn one_client(endpoint: &Endpoint) -> Result<SharedBackend> {
    let client = etcd_client::Client::connect(&endpoint.urls, None).await.map_err(|error| failed("connect", error))?;
    let options = lock_etcd::EtcdOptions::new().with_request_limit(endpoint.request_limit);
    Ok(Arc::new(lock_etcd::Etcd::from_client(client, options).await?))
}
