//! Logs in with the current secrets of the options.

use etcd_client::{Client, ConnectOptions, Error as ClientError};
use lock_core::{Login, Secrets};

use super::channel::{self, Adjust};
use crate::error::Failure;

/// Creates a client of one endpoint.
pub(crate) async fn connect(
    url: &str,
    mut options: ConnectOptions,
    secrets: Option<&Secrets>,
) -> Result<Client, Failure> {
    let login = reload(secrets).await;
    if let Some((user, password)) = user(&login)? {
        options = options.with_user(user, password);
    }
    let mut tls = None;
    if has_certificates(&login) {
        if !url.starts_with("https://") {
            return Err(Failure::Secrets {
                problem: "have a certificate, which needs TLS",
                remedy: "begin each endpoint with https://",
            });
        }
        (options, tls) = with_certificates(options, &login)?;
    }
    channel::connect(url, options, tls).await.map_err(|error| match error {
        ClientError::TransportError(_) if has_certificates(&login) => Failure::Secrets {
            problem: "have certificates that cannot be used",
            remedy: "give the CA certificate, the client certificate and its key in PEM, without a passphrase",
        },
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

/// The secrets need both user and password, because a missing part cannot be read from `ConnectOptions`.
fn user(login: &Login) -> Result<Option<(String, String)>, Failure> {
    match (login.user(), login.password()) {
        (Some(user), Some(password)) => Ok(Some((user.to_owned(), password.to_owned()))),
        (None, None) => Ok(None),
        _ => Err(Failure::Secrets { problem: "have only one of user and password", remedy: "set both" }),
    }
}

#[cfg(feature = "tls-no-provider")]
fn with_certificates(options: ConnectOptions, login: &Login) -> Result<(ConnectOptions, Option<Adjust>), Failure> {
    use etcd_client::{Certificate, Identity, TlsOptions};
    use lock_core::tls::{certificates, verifier};

    // Our TLS options replace the program's, which only `Debug` shows. So that no setting is lost silently, the
    // program's options must be absent or only trust the system's CAs.
    let shown = |options: ConnectOptions| format!("{:?}", options.with_user("", ""));
    let own = shown(options.clone());
    let has_no_tls = own.contains(" tls: None");
    let trusts_only_system = own == shown(options.clone().with_tls(TlsOptions::new().with_enabled_roots()));
    if !has_no_tls && !trusts_only_system {
        return Err(Failure::Secrets {
            problem: "have certificates that would replace all of the client's options for TLS",
            remedy: "remove those options, and put the CA certificate and the client certificate into the secrets",
        });
    }
    let mut tls = TlsOptions::new();
    if let Some((certificate, key)) = login.certificate() {
        tls = tls.identity(Identity::from_pem(certificate, key));
    }
    let Some(authority) = login.authority() else { return Ok((options.with_tls(tls.with_enabled_roots()), None)) };
    let options = options.with_tls(tls.clone().ca_certificate(Certificate::from_pem(authority)));
    // The library has no option for a verifier, so we set ours on each endpoint. The library reports unusable
    // certificates before that. If our verifier cannot be set, the library's stricter check applies.
    let adjust = certificates(authority.as_bytes()).and_then(verifier).map(|verifier| -> Adjust {
        Box::new(move |endpoint| {
            endpoint.clone().tls_config_with_verifier(tls.clone(), std::sync::Arc::clone(&verifier)).unwrap_or(endpoint)
        })
    });
    Ok((options, adjust))
}

#[cfg(not(feature = "tls-no-provider"))]
fn with_certificates(_: ConnectOptions, _: &Login) -> Result<(ConnectOptions, Option<Adjust>), Failure> {
    Err(Failure::Secrets {
        problem: "have a certificate, which needs TLS",
        remedy: "turn on the feature `tls` of lock-etcd",
    })
}
