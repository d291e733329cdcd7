//! What the program `hasp` needs to connect as the locks do. It may change in any release.

use etcd_client::{Client, Error};

use crate::EtcdOptions;
use crate::endpoints::login;
use crate::error::{Failure, explain};

/// Creates a client of one member for the checks of `hasp doctor`, with the secrets of `options`.
pub async fn connect(url: &str, options: &EtcdOptions) -> Result<Client, Error> {
    login::connect(url, options.client.clone(), options.secrets.as_ref()).await.map_err(|failure| match failure {
        Failure::Connect(error) => error,
        other => Error::InvalidArgs(explain(other, "connect").problem().to_owned()),
    })
}
