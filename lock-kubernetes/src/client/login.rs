//! The token or the certificate of a kubeconfig's user.

use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use futures_util::FutureExt;
use http::header::{AUTHORIZATION, HOST};
use http::{HeaderMap, HeaderValue, Request, Response, Uri};
use k8s_openapi::jiff::Timestamp;
use kube::Config;
use kube::client::ConfigExt;
use kube::client::middleware::{AuthLayer, BaseUriLayer};
use kube::config::AuthInfo;
use lock_core::Moment;
use secrecy::ExposeSecret;
use tower::{BoxError, ServiceBuilder, ServiceExt};

use super::dialer::{Dialer, Identity};
use super::headers;
use super::plug_in::{self, Credential};
use crate::kubeconfig::{read_bytes, read_text};
use crate::problem::Problem;

/// How often files are read again, and how long before its expiry a plug-in's credential is replaced.
const REFRESH_TIME: Duration = Duration::from_secs(60);

/// One set of credentials, which is used until the next login replaces it.
pub(super) struct Login {
    pub(super) dialer: Dialer,
    base: BaseUriLayer,
    /// Adds the token of an `auth-provider`, or a user name with a password.
    authorization: Option<AuthLayer>,
    headers: HeaderMap,
    /// How long the login took, rounded down to a second.
    pub(super) took: Duration,
    /// When to start the next login in the background.
    pub(super) due_at: Moment,
    /// When the credentials expire. From then on, requests wait for the next login.
    pub(super) expires_at: Moment,
}

impl Login {
    /// Reads the files, or runs the plug-in. This blocks its thread.
    pub(super) async fn new(mut config: Config, max_wait: Duration) -> Result<Self, Problem> {
        let began = Moment::now();
        let user = &mut config.auth_info;
        // kube itself handles an `auth-provider`, and a user name with a password.
        let is_left_to_kube = user.auth_provider.is_some() || user.username.is_some() && user.password.is_some();
        let stored = if is_left_to_kube { None } else { stored_token(user)? };
        let plug_in = user.exec.take().filter(|_| !is_left_to_kube && stored.is_none());
        let credential = match &plug_in {
            Some(plug_in) => plug_in::run(plug_in, max_wait).await?,
            None => Credential { token: stored, ..Credential::default() },
        };
        let token = credential.token.filter(|token| !token.is_empty()).as_deref().map(clean);
        let headers = headers::of_user(user, token.as_deref())?;
        // Otherwise kube would add the token too.
        user.token = None;
        if let Some(token) = user.auth_provider.as_mut().and_then(|provider| provider.config.get_mut("id-token")) {
            *token = clean(token);
            // kube panics if the token is not a valid header value.
            HeaderValue::from_str(token).map_err(|_| Problem::failed_login("its `id-token` is not printable ASCII"))?;
        }
        let identity = match credential.client_certificate_data.zip(credential.client_key_data) {
            Some((chain, key)) if !chain.is_empty() => Some(Identity { chain: chain.into(), key: key.into() }),
            _ => stored_identity(user)?,
        };
        // Some plug-ins write the end of the year 9999, which a `Timestamp` cannot hold. That counts as no expiry.
        let expiry = credential.expiration_timestamp.and_then(|end| end.parse::<Timestamp>().ok());
        let (due_after, lifetime) = match expiry {
            Some(end) => {
                let lifetime = Duration::try_from(end.duration_since(Timestamp::now())).unwrap_or_default();
                (lifetime.saturating_sub(REFRESH_TIME).max(lifetime / 2), lifetime)
            }
            None if is_left_to_kube || plug_in.is_some() => (Duration::MAX, Duration::MAX),
            None => (REFRESH_TIME, REFRESH_TIME),
        };
        Ok(Self {
            dialer: Dialer::new(config.clone(), identity)?,
            base: config.base_uri_layer(),
            authorization: config.auth_layer().map_err(|error| Problem::of_configuration(&error))?,
            headers,
            took: Duration::from_secs(Moment::now().saturating_duration_since(began).as_secs()),
            due_at: Moment::now().saturating_add(due_after),
            expires_at: Moment::now().saturating_add(lifetime),
        })
    }

    /// Whether requests carry a token or a password.
    pub(super) fn sends_secret(&self) -> bool {
        self.authorization.is_some() || self.headers.contains_key(AUTHORIZATION)
    }

    /// Adds the server's host and path to a request, and the headers of this login.
    pub(super) async fn complete(&self, request: Request<String>) -> Result<Request<String>, Problem> {
        let layers = ServiceBuilder::new().layer(&self.base).option_layer(self.authorization.as_ref());
        let echo = |request| std::future::ready(Ok::<_, BoxError>(Response::new(request)));
        let completed = layers.service_fn(echo).oneshot(request).boxed();
        let mut request: Request<String> = completed.await.map_err(|error| Problem::of_provider(&*error))?.into_body();
        request.headers_mut().extend(self.headers.clone());
        let url = std::mem::take(request.uri_mut());
        let usual_port = if url.scheme_str() == Some("https") { 443 } else { 80 };
        let port = url.port_u16().filter(|port| *port != usual_port).map(|port| format!(":{port}"));
        let host = format!("{}{}", url.host().unwrap_or_default(), port.unwrap_or_default());
        request.headers_mut().insert(HOST, host.try_into().expect("the host of a URL is a valid header"));
        *request.uri_mut() = url.into_parts().path_and_query.map_or_default(Uri::from);
        Ok(request)
    }
}

/// As in kubectl, `tokenFile` takes precedence over `token`, unless the file is empty or cannot be read.
fn stored_token(user: &mut AuthInfo) -> Result<Option<String>, Problem> {
    let inline = user.token.as_ref().map(|token| token.expose_secret().to_owned());
    let Some(file) = user.token_file.take() else { return Ok(inline) };
    match read_text(Path::new(&file)) {
        Ok(token) if !token.trim().is_empty() => Ok(Some(token)),
        _ if inline.is_some() => Ok(inline),
        Ok(_) => Err(Problem::failed_login(format!("its token file `{file}` is empty"))),
        Err(cause) => Err(Problem::failed_login(format!("its token file `{file}` cannot be read: {cause}"))),
    }
}

/// Removes byte order marks and line breaks from a token.
fn clean(token: &str) -> String {
    token.split(['\u{feff}', '\r', '\n']).map(str::trim).collect()
}

fn stored_identity(user: &AuthInfo) -> Result<Option<Identity>, Problem> {
    let read = |field: &str, data: Option<&str>, file: Option<&str>| {
        let data = data.map(|data| BASE64_STANDARD.decode(data).map_err(|_| format!("`{field}-data` is not Base64")));
        let read = |file: &str| read_bytes(file.as_ref()).map_err(|cause| format!("cannot read `{file}`: {cause}"));
        data.or_else(|| file.map(read)).transpose().map_err(Problem::unusable)
    };
    let chain = read("client-certificate", user.client_certificate_data.as_deref(), user.client_certificate.as_deref());
    let Some(chain) = chain? else { return Ok(None) };
    let key = user.client_key_data.as_ref().map(ExposeSecret::expose_secret);
    let key = read("client-key", key, user.client_key.as_deref())?;
    Ok(Some(Identity { chain, key: key.ok_or_else(|| Problem::unusable("its user has no `client-key`"))? }))
}
