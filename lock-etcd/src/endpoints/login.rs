//! Logs in with the current secrets of the options.

use etcd_client::{Client, ConnectOptions, Error as ClientError};
use lock_core::{Login, Secrets};

use super::channel;
use crate::error::Failure;

/// Creates a client of one endpoint.
pub(super) async fn connect(
    url: &str,
    mut options: ConnectOptions,
    secrets: Option<&Secrets>,
) -> Result<Client, Failure> {
    let login = reload(secrets).await;
    if let Some((user, password)) = user(&login)? {
        options = options.with_user(user, password);
    }
    if has_certificates(&login) {
        if !url.starts_with("https://") {
            return Err(Failure::Secrets("have a certificate, which needs TLS", "begin each endpoint with https://"));
        }
        options = with_certificates(options, &login)?;
    }
    channel::connect(url, options).await.map_err(|error| match error {
        ClientError::TransportError(_) if has_certificates(&login) => Failure::Secrets(
            "have certificates that cannot be used",
            "give the authority, the certificate and its own key in PEM, without a passphrase",
        ),
        error => Failure::Connect(error),
    })
}

/// Gets a new token over the same connection.
pub(super) async fn refresh(mut client: Client, secrets: Option<Secrets>) -> Result<(), Failure> {
    let refreshed = match user(&reload(secrets.as_ref()).await)? {
        None => client.refresh_token().await,
        user => client.update_user(user).await,
    };
    refreshed.map_err(Failure::Connect)
}

pub(super) fn has_certificates(login: &Login) -> bool {
    login.certificate().is_some() || login.authority().is_some()
}

async fn reload(secrets: Option<&Secrets>) -> Login {
    match secrets {
        Some(secrets) => secrets.reload().await,
        None => Login::new(),
    }
}

/// The client's options do not show their user or password, so neither can complete the other.
fn user(login: &Login) -> Result<Option<(String, String)>, Failure> {
    match (login.user(), login.password()) {
        (Some(user), Some(password)) => Ok(Some((user.to_owned(), password.to_owned()))),
        (None, None) => Ok(None),
        _ => Err(Failure::Secrets("have only one of user and password", "set both in the `Login`")),
    }
}

#[cfg(feature = "tls")]
fn with_certificates(options: ConnectOptions, login: &Login) -> Result<ConnectOptions, Failure> {
    use etcd_client::{Certificate, Identity, TlsOptions};

    // Only `Debug` shows whether the options have TLS. Its parts cannot be read, and so cannot be kept.
    if !format!("{:?}", options.clone().with_user("", "")).contains(" tls: None") {
        return Err(Failure::Secrets(
            "have certificates that would replace all of the client's options for TLS",
            "remove those options, and put the authority and the certificate into the secrets",
        ));
    }
    let mut tls = match login.authority() {
        Some(authority) => TlsOptions::new().ca_certificate(Certificate::from_pem(authority)),
        None => TlsOptions::new().with_enabled_roots(),
    };
    if let Some((certificate, key)) = login.certificate() {
        tls = tls.identity(Identity::from_pem(certificate, key));
    }
    Ok(options.with_tls(tls))
}

#[cfg(not(feature = "tls"))]
fn with_certificates(_: ConnectOptions, _: &Login) -> Result<ConnectOptions, Failure> {
    Err(Failure::Secrets("have a certificate, which needs TLS", "turn on the feature `tls` of lock-etcd"))
}
