//! What all connections to the servers of one store have in common.

use lock_core::{Login, Secrets};
use lock_redis::{ConnectionOptions, Risk};

use crate::store::tls::Files;
use crate::store::url::Url;
use crate::store::{Limits, secrets};

#[derive(Clone)]
pub struct Access {
    pub limits: Limits,
    batches: bool,
    /// The risks that the URL accepts.
    pub accepted: Vec<Risk>,
    files: Files,
    /// What the files contained at the start.
    certificates: Login,
}

impl Access {
    pub(in crate::store) fn read(
        files: Files,
        is_tls: bool,
        batches: bool,
        accepted: Vec<Risk>,
        limits: Limits,
    ) -> Result<Self, String> {
        files.check_scheme(is_tls, "rediss")?;
        Ok(Self { limits, batches, accepted, certificates: secrets::read_certificates(&files)?, files })
    }

    /// The connection options, with the certificates that were read at the start.
    pub fn options(&self) -> ConnectionOptions {
        let mut options = ConnectionOptions::new()
            .with_quick_start(self.limits.starts_quickly)
            .with_batches(self.batches)
            .with_connect_limit(self.limits.connect);
        if let Some(limit) = self.limits.request {
            options = options.with_request_limit(limit);
        }
        let accepted = if self.limits.guards_locks { &self.accepted[..] } else { &[Risk::DataLoss, Risk::Evictions] };
        options = accepted.iter().copied().fold(options, ConnectionOptions::with_accepted);
        options.with_secrets(Secrets::new(self.certificates.clone()))
    }

    /// The secrets for the locks at `url`.
    pub(in crate::store) fn secrets(&self, url: &Url) -> Secrets {
        let mut url = url.clone();
        if url.password_file.is_none() {
            // A refused password in the secrets counts as an outage, because a new one may follow. This password cannot
            // change, so it stays out of the secrets.
            url.password.clear();
        }
        secrets::reloading(&url, &self.files, self.certificates.clone())
    }
}
