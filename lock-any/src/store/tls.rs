//! The files for TLS. Their parameters have PostgreSQL's names on every store.

#[cfg(feature = "tls-no-provider")]
mod pem;

use super::url::Url;

pub(super) const CA: &str = "sslrootcert";
pub(super) const CERTIFICATE: &str = "sslcert";
pub(super) const KEY: &str = "sslkey";

/// The value of [`CA`] for the CAs that the system trusts.
pub(super) const SYSTEM: &str = "system";

/// The names of the files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Files {
    pub(super) ca: Option<String>,
    pub(super) certificate: Option<String>,
    pub(super) key: Option<String>,
}

/// What the files contain, in PEM.
pub(super) struct Certificates {
    /// The CAs to trust instead of the system's.
    pub(super) ca: Option<String>,
    pub(super) client: Option<ClientCertificate>,
}

pub(super) struct ClientCertificate {
    pub(super) certificate: String,
    pub(super) key: String,
}

impl Files {
    /// Removes the parameters from `url`.
    pub(super) fn take(url: &mut Url) -> Self {
        let mut take = |name| url.take(name).filter(|file| !file.is_empty());
        Self { ca: take(CA), certificate: take(CERTIFICATE), key: take(KEY) }
    }

    /// Fails if there are files, but the URL does not ask for TLS. `scheme` is the store's scheme with TLS.
    pub(super) fn check_scheme(&self, is_tls: bool, scheme: &str) -> Result<(), String> {
        if !is_tls && *self != Self::default() {
            return Err(format!(
                "the URL of the store names files for TLS, but does not ask for TLS; begin it with {scheme}://"
            ));
        }
        Ok(())
    }

    /// Reads and checks the files, because the errors of the clients name neither the file nor the cause.
    #[cfg(feature = "tls-no-provider")]
    pub(super) fn read(&self) -> Result<Certificates, String> {
        let ca = self.ca.as_deref().filter(|file| *file != SYSTEM).map(pem::read_ca).transpose()?;
        let client = match (&self.certificate, &self.key) {
            (None, None) => None,
            (None, Some(_)) => return Err(format!("`{KEY}` needs a certificate; add {CERTIFICATE}=FILE")),
            (Some(certificate), key) => Some(pem::read_client(certificate, key.as_deref())?),
        };
        Ok(Certificates { ca, client })
    }

    /// Without TLS, a URL with files has been refused already.
    #[cfg(not(feature = "tls-no-provider"))]
    pub(super) fn read(&self) -> Result<Certificates, String> {
        Ok(Certificates { ca: None, client: None })
    }
}
