//! A member that has reported its state, and further requests to it.

use std::error::Error;
use std::time::Duration;

use etcd_client::{Client, Error as ClientError, ResponseHeader, StatusResponse};
use lock_etcd::EtcdOptions;
use tokio::time::timeout;

/// How long a member may take to answer once it is connected, unless the request timeout is longer.
const MIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Member {
    pub(super) host: String,
    pub(super) is_tls: bool,
    pub(super) connect_limit: Duration,
    request_limit: Duration,
    pub(super) client: Client,
    pub(super) status: StatusResponse,
}

impl Member {
    /// Connects and asks for the state, or says why that failed.
    pub(super) async fn connect(endpoint: &str, options: &EtcdOptions) -> Result<Self, String> {
        let connecting = async {
            let mut client = lock_etcd::cli::connect(endpoint, options).await?;
            let status = client.status().await?;
            let is_tls = endpoint.starts_with("https://");
            let connect_limit = options.connect_limit;
            let request_limit = options.request_limit.max(MIN_REQUEST_TIMEOUT);
            Ok(Self { host: host(endpoint), is_tls, connect_limit, request_limit, client, status })
        };
        within(options.connect_limit, connecting).await
    }

    pub(super) fn id(&self) -> u64 {
        self.status.header().map_or(0, ResponseHeader::member_id)
    }

    pub(super) fn cluster_id(&self) -> u64 {
        self.status.header().map_or(0, ResponseHeader::cluster_id)
    }

    pub(super) fn has_leader(&self) -> bool {
        self.status.leader() != 0
    }

    /// Waits for the answer to a request, or names this member and says why there is none.
    pub(super) async fn ask<T>(&self, request: impl Future<Output = Result<T, ClientError>>) -> Result<T, String> {
        within(self.request_limit, request).await.map_err(|why| format!("{}: {why}", self.host))
    }
}

pub(super) fn host(endpoint: &str) -> String {
    endpoint.split_once("://").map_or(endpoint, |(_scheme, host)| host).to_owned()
}

/// The server's message, or the innermost error of the connection.
fn reason(error: &ClientError) -> String {
    let ClientError::GRpcStatus(status) = error else { return error.to_string() };
    let cause = std::iter::successors(status.source(), |error| Error::source(*error)).last();
    cause.map_or_else(|| status.message().to_owned(), ToString::to_string)
}

async fn within<T>(limit: Duration, request: impl Future<Output = Result<T, ClientError>>) -> Result<T, String> {
    let answer = timeout(limit, request).await.map_err(|_elapsed| format!("no answer within {limit:?}"))?;
    answer.map_err(|error| reason(&error))
}
