//! Reads and checks certificates and keys.

use std::path::Path;

use lock_core::tls;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error, RootCertStore};

use super::{CA, CERTIFICATE, ClientCertificate, KEY};
use crate::input;

/// A bundle of all public CAs has about 200 KiB.
const FILE_LIMIT: usize = 4 << 20;

pub(super) fn read_ca(file: &str) -> Result<String, String> {
    let (text, certificates) = read_certificates(CA, file)?;
    let (_valid, damaged) = RootCertStore::empty().add_parsable_certificates(certificates);
    if damaged > 0 {
        return Err(unusable(CA, file, "a certificate in it is damaged; copy the file again"));
    }
    Ok(text)
}

/// Reads the client certificate and its key. Without `key_file`, the key must be in the certificate's file.
pub(super) fn read_client(file: &str, key_file: Option<&str>) -> Result<ClientCertificate, String> {
    let (certificate, chain) = read_certificates(CERTIFICATE, file)?;
    let (parameter, key_file) = key_file.map_or((CERTIFICATE, file), |file| (KEY, file));
    // A pipe cannot be read twice.
    let text = if key_file == file { certificate.clone() } else { read_pem(parameter, key_file)? };
    let problem = match PrivateKeyDer::from_pem_slice(text.as_bytes()) {
        _ if text.contains("ENCRYPTED") => "the key has a passphrase; remove that with `openssl pkey -in FILE`",
        Err(_) => "it contains no private key in PEM; name the file of the key with sslkey=FILE",
        Ok(key) => match CertifiedKey::from_der(chain, key, &*tls::provider().ok_or(tls::NO_PROVIDER)?) {
            Ok(_) => return Ok(ClientCertificate { certificate, key: text }),
            Err(Error::InconsistentKeys(_)) => "the key belongs to another certificate; name the matching files",
            Err(Error::InvalidCertificate(_)) => {
                let problem = "it is damaged or uses X.509 version 1; issue it again, with an extension such as \
                               extendedKeyUsage=clientAuth";
                return Err(unusable(CERTIFICATE, file, problem));
            }
            Err(_) => "this kind of key is not supported; use RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519",
        },
    };
    Err(unusable(parameter, key_file, problem))
}

/// Returns the text of the file, and the certificates in it.
fn read_certificates(parameter: &str, file: &str) -> Result<(String, Vec<CertificateDer<'static>>), String> {
    let text = read_pem(parameter, file)?;
    match tls::certificates(text.as_bytes()) {
        Some(certificates) if !certificates.is_empty() => Ok((text, certificates)),
        _ if text.contains("BEGIN TRUSTED CERTIFICATE") => {
            let problem = "it has OpenSSL's own form of trusted certificates; name a plain PEM file, or convert your \
                           CA's certificate alone with `openssl x509 -in FILE`";
            Err(unusable(parameter, file, problem))
        }
        _ => Err(unusable(parameter, file, "it contains no complete certificate; name a PEM file")),
    }
}

fn read_pem(parameter: &str, file: &str) -> Result<String, String> {
    // The value may be a private key, so the error must not show it.
    if file.contains("-----BEGIN") {
        return Err(format!("`{parameter}` contains PEM itself; write that into a file, and name the file"));
    }
    match input::read_file(Path::new(file), FILE_LIMIT) {
        // Files that were joined may each begin with a byte order mark, which would hide the line that follows.
        Ok(text) => Ok(format!("{}\n", input::clean(&text).replace('\u{feff}', "\n"))),
        Err(error) => Err(unusable(parameter, file, &format!("{error}; name a readable PEM file"))),
    }
}

fn unusable(parameter: &str, file: &str, problem: &str) -> String {
    /// One line of a key in PEM.
    const SHORTEST_KEY: usize = 64;

    // A long value may be a key in base64 instead of a file name, so the error must not show it.
    let may_be_key = Path::new(file).is_relative() && file.len() >= SHORTEST_KEY;
    let name = if may_be_key { String::new() } else { format!(" `{file}`") };
    format!("cannot use the file{name} of `{parameter}`: {problem}")
}
