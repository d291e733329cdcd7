//! Flaws in how long a client keeps its connection.

use std::sync::Arc;

use futures_util::FutureExt;
use lock_core::Result;
use lock_redis::{Connection, ConnectionOptions, Token, TokenOptions};
use lock_stores::flawed::{SharedBackend, failed};
use redis::aio::{ConnectionManager, ConnectionManagerConfig};

use crate::mutant::Mutant;
use crate::strategy::endpoint::Endpoint;
use crate::strategy::kind::Kind;

pub(super) const ALL: &[Mutant] = &[STAYS];

/// `ConnectionManager` of redis 1.8 reconnects only when a connection ends, and READONLY does not end it.
const STAYS: Mutant = Mutant {
    name: "mutant-token-stays-connected",
    summary: "like redis-token, but the client never leaves a server that still answers",
    kind: Kind::Token,
    connect: |endpoint| stays(endpoint).boxed(),
    flaw: "after a failover behind a stable address, the client sends every write to a replica",
    detected_by: &["S35demoted"],
};

async fn stays(endpoint: &Endpoint) -> Result<SharedBackend> {
    let client = redis::Client::open(endpoint.url()).map_err(|error| failed("connect", error))?;
    let config = ConnectionManagerConfig::new().set_response_timeout(None).set_number_of_retries(0);
    let manager = ConnectionManager::new_with_config(client, config).await;
    let manager = manager.map_err(|error| failed("connect", error))?;
    let options = ConnectionOptions::new().with_request_limit(endpoint.request_limit);
    let connection = Connection::from_manager(manager, options).await?;
    Ok(Arc::new(Token::from_connection(connection, TokenOptions::new()).await?))
}
