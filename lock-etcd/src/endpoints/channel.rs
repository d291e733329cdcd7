//! A client whose connection writes the requests of several tasks together.

use etcd_client::{BalancedChannelBuilder, Channel, Client, ConnectOptions, Error as ClientError};
use futures_util::future::BoxFuture;
use hyper::rt::Executor;
use lock_core::backend::yielding;
use tokio::sync::mpsc;
use tonic::transport::channel::Change;
use tonic::transport::{Channel as Connection, Endpoint, Error as ConnectError, Uri};

/// Changes the settings that the library has made for an endpoint.
pub(super) type Adjust = Box<dyn Fn(Endpoint) -> Endpoint + Send + Sync>;

/// Creates a client of one endpoint. It connects on first use.
pub(super) async fn connect(url: &str, options: ConnectOptions, tls: Option<Adjust>) -> Result<Client, ClientError> {
    // Without a provider, tonic panics.
    #[cfg(all(feature = "tls-no-provider", not(feature = "tls")))]
    if url.starts_with("https://") && !lock_core::tls::install_provider() {
        return Err(ClientError::InvalidArgs(lock_core::tls::NO_PROVIDER.to_owned()));
    }
    // Our own channel would always use rustls. So for TLS without our verifier, use the library's channel, which lets
    // the library choose the TLS implementation.
    if url.starts_with("http://") || tls.is_some() {
        let adjust = tls.unwrap_or_else(|| Box::new(|endpoint| endpoint.executor(Yielding)));
        Client::connect_with_balanced_channel([url], Some(options), ChannelBuilder(adjust)).await
    } else {
        Client::connect([url], Some(options)).await
    }
}

/// The library's own channel, with another executor or another check of certificates.
struct ChannelBuilder(Adjust);

impl BalancedChannelBuilder for ChannelBuilder {
    type Error = ConnectError;

    fn balanced_channel(self, size: usize) -> Result<(Channel, mpsc::Sender<Change<Uri, Endpoint>>), ConnectError> {
        let (connection, endpoints) = Connection::balance_channel(size);
        let (changes, mut received) = mpsc::channel(size);
        // This task ends when the client drops the sender `changes`.
        tokio::spawn(async move {
            while let Some(change) = received.recv().await {
                let change = match change {
                    Change::Insert(uri, endpoint) => Change::Insert(uri, self.0(endpoint)),
                    Change::Remove(uri) => Change::Remove(uri),
                };
                if endpoints.send(change).await.is_err() {
                    return;
                }
            }
        });
        Ok((Channel::Tonic(connection), changes))
    }
}

/// Spawns the tasks of a connection so that they let other tasks run first. Only the task that writes to the socket
/// needs this, but an executor cannot identify that task.
struct Yielding;

impl Executor<BoxFuture<'static, ()>> for Yielding {
    fn execute(&self, task: BoxFuture<'static, ()>) {
        let is_shared = || true;
        tokio::spawn(yielding(task, is_shared));
    }
}
