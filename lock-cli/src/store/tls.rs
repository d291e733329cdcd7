//! The files for TLS. Their parameters have PostgreSQL's names on every store.

use std::path::Path;

use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error, RootCertStore};

use super::url::Url;
use crate::failure::Failure;
use crate::input;

pub(super) const AUTHORITY: &str = "sslrootcert";
pub(super) const CERTIFICATE: &str = "sslcert";
pub(super) const KEY: &str = "sslkey";

/// The value of [`AUTHORITY`] for the authorities that the system trusts.
pub(super) const SYSTEM: &str = "system";

/// A bundle of all public authorities has about 200 KiB.
const FILE_LIMIT: usize = 4 << 20;

/// The names of the files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Files {
    pub(super) authority: Option<String>,
    pub(super) certificate: Option<String>,
    pub(super) key: Option<String>,
}

/// What the files contain, in PEM.
pub(super) struct Certificates {
    /// The authorities to trust instead of the system's.
    pub(super) authority: Option<String>,
    /// The certificate of the client, and its key.
    pub(super) client: Option<(String, String)>,
}

impl Files {
    /// Removes the parameters from `url`.
    pub(super) fn take(url: &mut Url) -> Self {
        let mut take = |name| url.take(name).filter(|file| !file.is_empty());
        Self { authority: take(AUTHORITY), certificate: take(CERTIFICATE), key: take(KEY) }
    }

    /// Fails if there are files, but the URL's scheme is not `scheme`, the one with TLS. It reads nothing.
    pub(super) fn check_scheme(&self, is_tls: bool, scheme: &str) -> Result<(), Failure> {
        if !is_tls && *self != Self::default() {
            return Err(Failure::usage(format!(
                "the URL of the store names files for TLS, but does not ask for TLS; begin it with {scheme}://"
            )));
        }
        Ok(())
    }

    /// Reads and checks the files, because the errors of the clients name neither the file nor the cause.
    pub(super) fn read(&self) -> Result<Certificates, String> {
        let authority = self.authority.as_deref().filter(|file| *file != SYSTEM).map(read_authority).transpose()?;
        let client = match (&self.certificate, &self.key) {
            (None, None) => None,
            (None, Some(_)) => return Err(format!("`{KEY}` needs a certificate; add {CERTIFICATE}=FILE")),
            (Some(certificate), key) => Some(read_client(certificate, key.as_deref())?),
        };
        Ok(Certificates { authority, client })
    }
}

fn read_authority(file: &str) -> Result<String, String> {
    let (text, certificates) = read_certificates(AUTHORITY, file)?;
    match RootCertStore::empty().add_parsable_certificates(certificates) {
        (_, 0) => Ok(text),
        _ => Err(unusable(AUTHORITY, file, "a certificate in it is damaged; copy the file again")),
    }
}

/// Without a file for the key, the key follows the certificate.
fn read_client(file: &str, key_file: Option<&str>) -> Result<(String, String), String> {
    let (certificate, chain) = read_certificates(CERTIFICATE, file)?;
    let (parameter, key_file) = key_file.map_or((CERTIFICATE, file), |file| (KEY, file));
    let text = read_pem(parameter, key_file)?;
    let problem = match PrivateKeyDer::from_pem_slice(text.as_bytes()) {
        _ if text.contains("ENCRYPTED") => "the key has a passphrase; remove that with `openssl pkey -in FILE`",
        Err(_) => "it contains no private key in PEM; name the file of the key with sslkey=FILE",
        Ok(key) => match CertifiedKey::from_der(chain, key, &default_provider()) {
            Ok(_) => return Ok((certificate, text)),
            Err(Error::InconsistentKeys(_)) => "the key belongs to another certificate; name the matching files",
            Err(Error::InvalidCertificate(_)) => {
                let problem = "it is damaged or of X.509 version 1; issue it again, with an extension such as \
                               extendedKeyUsage=clientAuth";
                return Err(unusable(CERTIFICATE, file, problem));
            }
            Err(_) => "this kind of key is not supported; use RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519",
        },
    };
    Err(unusable(parameter, key_file, problem))
}

fn read_certificates(parameter: &str, file: &str) -> Result<(String, Vec<CertificateDer<'static>>), String> {
    let text = read_pem(parameter, file)?;
    match CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if !certificates.is_empty() => Ok((text, certificates)),
        _ => Err(unusable(parameter, file, "it contains no whole certificate; name a file in PEM")),
    }
}

fn read_pem(parameter: &str, file: &str) -> Result<String, String> {
    // It may be a key.
    if file.contains("-----BEGIN") {
        return Err(format!("`{parameter}` contains PEM itself; write that into a file, and name the file"));
    }
    match input::read_file(Path::new(file), FILE_LIMIT) {
        Ok(text) => Ok(format!("{}\n", input::clean(&text))),
        Err(error) => Err(unusable(parameter, file, &format!("{error}; name a readable file in PEM"))),
    }
}

fn unusable(parameter: &str, file: &str, problem: &str) -> String {
    // Instead of the name of a file, it may be a key in base64.
    let name = if Path::new(file).is_relative() && file.len() >= 64 { String::new() } else { format!(" `{file}`") };
    format!("cannot use the file{name} of `{parameter}`: {problem}")
}
