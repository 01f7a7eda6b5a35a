//! Verifies the certificates of clients and of other servers.
//!
//! Besides certificates that a trusted authority has issued, this accepts one that is itself in `tls-ca-cert-file`.
//! OpenSSL does the same, and small installations use one self-signed certificate for everything.

use super::certificate::{Fields, lists_host_names};
use dovetail_config::TlsCheckHostnames;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;

/// The certificates that an operator trusts.
#[derive(Clone, Debug)]
pub(super) struct Trust {
    /// The trusted certificates as certificate authorities, to verify the certificates that they have issued.
    pub(super) roots: Arc<RootCertStore>,
    /// The trusted certificates, for direct comparison with a peer's certificate.
    pub(super) certificates: Arc<[CertificateDer<'static>]>,
    /// The supported signature algorithms.
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// `None` if all `certificates` are damaged.
    pub(super) fn of(
        certificates: Vec<CertificateDer<'static>>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        let (usable, _damaged) = roots.add_parsable_certificates(certificates.iter().cloned());
        (usable > 0).then(|| Self {
            roots: Arc::new(roots),
            certificates: certificates.into(),
            algorithms,
        })
    }

    /// Whether `certificate` is itself one of the trusted certificates, and is valid at `now`.
    fn contains(&self, certificate: &CertificateDer<'_>, now: UnixTime) -> bool {
        let is_valid =
            |fields: Fields<'_>| (fields.valid_from..=fields.valid_until).contains(&now.as_secs());
        self.certificates
            .iter()
            .any(|trusted| trusted == certificate)
            && Fields::read(certificate).is_some_and(is_valid)
    }
}

/// Verifies the certificates of other servers, to which this one connects.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) trust: Trust,
    /// Whether the server's certificate must contain its host name or address.
    pub(super) host_check: TlsCheckHostnames,
}

/// Verifies servers as Dovetail does, for a tool that trusts these `certificates`. `None` if none of them is usable.
#[must_use]
pub fn server_verifier(
    certificates: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
    checks_host: bool,
) -> Option<Arc<dyn ServerCertVerifier>> {
    let trust = Trust::of(certificates, algorithms)?;
    let host_check = if checks_host {
        TlsCheckHostnames::Yes
    } else {
        TlsCheckHostnames::No
    };
    Some(Arc::new(ServerVerifier { trust, host_check }))
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let verified = verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.trust.roots,
            intermediates,
            now,
            self.trust.algorithms.all,
        );

        // A certificate that is trusted itself, such as a self-signed one, needs no issuer.
        if !self.trust.contains(certificate, now) {
            verified?;
        }
        let checks_host = match self.host_check {
            TlsCheckHostnames::Auto => {
                matches!(host, ServerName::DnsName(_)) && lists_host_names(certificate)
            }
            TlsCheckHostnames::Yes => true,
            TlsCheckHostnames::No => false,
        };
        if checks_host {
            verify_server_name(&parsed, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.trust.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.trust.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

/// Verifies the certificates of clients.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) trust: Trust,
    /// Verifies certificates that the trusted authorities have issued.
    pub(super) issued: Arc<dyn ClientCertVerifier>,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.issued.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.issued.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.trust.contains(certificate, now) {
            return Ok(ClientCertVerified::assertion());
        }
        self.issued
            .verify_client_cert(certificate, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.issued
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.issued
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.issued.supported_verify_schemes()
    }
}
