//! Locks in etcd.

use std::sync::Arc;

use etcd_client::{Certificate, Identity, TlsOptions};
use lock_core::backend::Backend;
use lock_core::{Login, Result, Secrets};
use lock_etcd::{EtcdOptions, Names};

use crate::failure::Failure;
use crate::store::tls::Files;
use crate::store::url::Url;
use crate::store::{Limits, login};

/// The members of an etcd cluster, and how the locks are named there.
#[derive(Clone)]
pub(crate) struct Etcd {
    pub(crate) endpoints: Vec<String>,
    options: EtcdOptions,
}

impl Etcd {
    pub(super) fn read(mut url: Url, limits: Limits) -> Result<Self, Failure> {
        url.take_strategy(&["etcd"], "")?;
        let mut options = EtcdOptions::new().with_connect_limit(limits.connect);
        if let Some(limit) = limits.request {
            options = options.with_request_limit(limit);
        }
        if let Some(prefix) = url.take("prefix") {
            options = options.with_prefix(prefix);
        }
        match url.take_word("names").as_deref() {
            None | Some("escaped") => {}
            Some("raw") => options = options.with_names(Names::Raw),
            Some(_) => {
                let message = "the URL of the store has an unknown value of `names`; write escaped, or raw to share \
                               locks whose names contain a `/` with etcdctl";
                return Err(Failure::usage(message));
            }
        }
        let files = Files::take(&mut url);
        url.check_parameters(&[], "prefix, names, sslrootcert, sslcert, sslkey")?;
        if !matches!(&*url.path, "" | "/") {
            let message = "the URL of an etcd has no path; write ?prefix=PATH/ to keep the locks below a path";
            return Err(Failure::usage(message));
        }
        url.check_login("etcd")?;
        files.check_scheme(url.is_tls, "etcds")?;
        options.secrets = login::read(&url, &files)?;
        if !url.user.is_empty() {
            options.client = options.client.with_user(&url.user, &url.password);
        }
        if url.is_tls && certificates(&options).is_none() {
            options.client = options.client.with_tls(tls(&Login::new()));
        }
        let scheme = if url.is_tls { "https" } else { "http" };
        Ok(Self { endpoints: url.hosts.iter().map(|host| format!("{scheme}://{host}")).collect(), options })
    }

    /// The options for `hasp doctor`. It creates its own clients, which know no secrets.
    pub(crate) fn without_secrets(&self) -> EtcdOptions {
        let mut options = self.options.clone();
        if let Some(login) = certificates(&options) {
            options.client = options.client.with_tls(tls(&login));
        }
        options.secrets = None;
        options
    }

    pub(super) async fn connect(&self) -> Result<Arc<dyn Backend>> {
        Ok(Arc::new(lock_etcd::Etcd::connect_with(self.endpoints.clone(), self.options.clone()).await?))
    }
}

/// The login of the secrets, if it decides on TLS.
fn certificates(options: &EtcdOptions) -> Option<Login> {
    let login = options.secrets.as_ref().map(Secrets::current);
    login.filter(|login| login.authority().is_some() || login.certificate().is_some())
}

fn tls(login: &Login) -> TlsOptions {
    let tls = match login.authority() {
        Some(authority) => TlsOptions::new().ca_certificate(Certificate::from_pem(authority)),
        // Without this the client trusts no certificate at all.
        None => TlsOptions::new().with_enabled_roots(),
    };
    match login.certificate() {
        Some((certificate, key)) => tls.identity(Identity::from_pem(certificate, key)),
        None => tls,
    }
}
