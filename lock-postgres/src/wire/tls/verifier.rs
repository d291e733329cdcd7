//! Checks the server's certificate as libpq does. Source: "SSL Support" in its documentation.

use lock_core::tls::check_dates;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_cert::certificate::{CertificateInner, Raw, TbsCertificateInner};
use x509_cert::der::Decode as _;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{NameConstraints, SubjectAltName};

use crate::address::hosts::Host;

/// `Raw` accepts a serial number of any length, as libpq and rustls do.
type Fields = TbsCertificateInner<Raw>;

#[derive(Debug)]
pub(super) enum Trust {
    Anyone,
    /// Anybody can get a certificate from a public CA, so the hostname is always checked.
    System(Vec<CertificateDer<'static>>),
    Named {
        ca_certificates: Vec<CertificateDer<'static>>,
        checks_name: bool,
    },
}

#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) trust: Trust,
    pub(super) host: Host,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (ca_certificates, checks_name) = match &self.trust {
            Trust::Anyone => return Ok(ServerCertVerified::assertion()),
            Trust::System(ca_certificates) => (ca_certificates, true),
            Trust::Named { ca_certificates, checks_name } => (ca_certificates, *checks_name),
        };
        let parsed = ParsedCertificate::try_from(certificate)?;
        let fields = fields(certificate);
        match &fields {
            // A trusted self-signed certificate, which rustls would refuse if it is marked as a CA.
            Some(fields)
                if fields.issuer() == fields.subject() && ca_certificates.iter().any(|one| one == certificate) =>
            {
                check_dates(certificate, now)?;
            }
            _ => {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(ca_certificates.iter().cloned());
                verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, self.algorithms.all)?;
            }
        }
        if checks_name && let Err(refusal) = verify_server_name(&parsed, name) {
            // The certificate may name the address that we have connected to instead, which libpq calls `hostaddr`.
            let target = ServerName::try_from(&*self.host.target);
            let matches_target = target.is_ok_and(|target| verify_server_name(&parsed, &target).is_ok());
            // rustls has not checked a legacy name against the CAs' name constraints, so no CA may have any.
            let has_legacy_name = matches!(self.trust, Trust::Named { .. })
                && fields.is_some_and(|fields| {
                    has_legacy_name(&fields, &name.to_str()) || has_legacy_name(&fields, &self.host.name)
                })
                && ca_certificates.iter().all(may_sign_any_name)
                && intermediates.iter().all(may_sign_any_name);
            if !matches_target && !has_legacy_name {
                return Err(refusal);
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn fields(certificate: &CertificateDer<'_>) -> Option<Fields> {
    CertificateInner::from_der(certificate).ok().map(|certificate| certificate.tbs_certificate().clone())
}

fn may_sign_any_name(ca: &CertificateDer<'_>) -> bool {
    fields(ca).is_some_and(|fields| matches!(fields.get_extension::<NameConstraints>(), Ok(None)))
}

/// Whether the certificate names the host in a way that libpq accepts and rustls does not: with a final dot, with an IP
/// address as a DNS name, or in its common name. The common name counts only if there is no alternative name of the
/// host's kind (DNS or IP).
fn has_legacy_name(fields: &Fields, host: &str) -> bool {
    let is_address = host.parse::<std::net::IpAddr>().is_ok();
    let fits = |name: &[u8]| match (name.strip_prefix(b"*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => domain.eq_ignore_ascii_case(rest.as_bytes()),
        _ => name.eq_ignore_ascii_case(host.as_bytes()),
    };
    let Ok(alternatives) = fields.get_extension::<SubjectAltName>() else { return false };
    let mut has_that_kind = false;
    for name in alternatives.into_iter().flat_map(|(_, names)| names.0) {
        match name {
            GeneralName::DnsName(name) if fits(name.as_bytes()) => return true,
            GeneralName::DnsName(_) => has_that_kind |= !is_address,
            GeneralName::IpAddress(_) => has_that_kind |= is_address,
            _ => {}
        }
    }
    let common = fields.subject().iter().find(|part| part.oid == COMMON_NAME);
    !has_that_kind && common.is_some_and(|name| fits(name.value.value()))
}
