//! Locks in etcd.

use std::sync::Arc;

use lock_core::Result;
use lock_core::backend::Backend;
use lock_etcd::{EtcdOptions, Names};

use crate::store::tls::Files;
use crate::store::url::Url;
use crate::store::{Limits, login};

/// The members of an etcd cluster, and how the locks are named there.
#[derive(Clone)]
pub struct Etcd {
    pub endpoints: Vec<String>,
    pub options: EtcdOptions,
}

impl Etcd {
    pub(super) fn read(mut url: Url, limits: Limits) -> Result<Self, String> {
        url.take_only_strategy("etcd")?;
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
                return Err(message.to_owned());
            }
        }
        if let Some(id) = url.take_word("cluster-id") {
            options = options.with_cluster_id(cluster_id(&id)?);
        }
        let files = Files::take(&mut url);
        url.check_parameters(&[], "prefix, names, cluster-id, sslrootcert, sslcert, sslkey")?;
        if !matches!(&*url.path, "" | "/") {
            let message = "an etcd URL cannot have a path; write ?prefix=PATH/ to keep the locks below a path";
            return Err(message.to_owned());
        }
        url.check_login("etcd")?;
        files.check_scheme(url.is_tls, "etcds")?;
        options.secrets = login::read(&url, &files)?;
        if !url.user.is_empty() {
            options.client = options.client.with_user(&url.user, &url.password);
        }
        #[cfg(feature = "tls-no-provider")]
        if url.is_tls {
            // Without this the client trusts no certificate at all. A CA in the secrets replaces these roots.
            options.client = options.client.with_tls(etcd_client::TlsOptions::new().with_enabled_roots());
        }
        let scheme = if url.is_tls { "https" } else { "http" };
        let endpoints = url.hosts.iter().map(|host| format!("{scheme}://{host}")).collect();
        Ok(Self { endpoints, options })
    }

    pub(super) async fn connect(&self) -> Result<Arc<dyn Backend>> {
        Ok(Arc::new(lock_etcd::Etcd::connect_with(self.endpoints.clone(), self.options.clone()).await?))
    }
}

/// Reads an id in hex, as our messages print it, or in decimal, as `etcdctl` does.
///
/// The length tells them apart, except for about one decimal id in 1,800, which is short enough to be read as hex. The
/// cluster is then refused, and the error has its id in hex.
fn cluster_id(text: &str) -> Result<u64, String> {
    const HEX_DIGITS: usize = 16;

    let id = match text.strip_prefix("0x") {
        Some(hex) => u64::from_str_radix(hex, 16),
        None if text.len() <= HEX_DIGITS => u64::from_str_radix(text, 16),
        None => text.parse(),
    };
    // No cluster has the id 0.
    id.ok().filter(|id| *id != 0).ok_or_else(|| {
        "`cluster-id` in the URL of the store is not the id of a cluster; write the ClusterID that `etcdctl endpoint \
         status -w fields` prints, or the same in hex"
            .to_owned()
    })
}
