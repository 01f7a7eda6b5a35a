//! Explains why a TLS connection has failed: for the log, and for the errors of outgoing connections.

use crate::tls::errors::NOT_TLS;
use dovetail_seam::poller::SystemError;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible};

/// Describes an error of rustls.
pub(crate) fn reason(error: &Error) -> SystemError {
    SystemError::described(match error {
        Error::NoCertificatesPresented => {
            "the peer has sent no certificate, which tls-auth-clients requires. A client also withholds a certificate \
             whose key is not supported, such as one on the curve P-521"
        }
        Error::InvalidCertificate(why) => certificate_reason(why),
        Error::AlertReceived(alert) => alert_reason(*alert),
        Error::PeerIncompatible(why) => incompatible_reason(why),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => NOT_TLS.op,
        Error::InvalidMessage(InvalidMessage::HandshakePayloadTooLarge) => {
            "a message of the TLS handshake is too large"
        }
        Error::DecryptError | Error::PeerSentOversizedRecord | Error::InvalidMessage(_) => {
            "a TLS record was damaged or forged on its way"
        }
        _ => "the peer does not keep to the rules of TLS",
    })
}

/// Why this server has refused the certificate of the peer, as a text for the operator.
fn certificate_reason(why: &CertificateError) -> &'static str {
    match why {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "the certificate of the peer has expired"
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "the certificate of the peer is not valid yet: compare the clocks of both machines"
        }
        CertificateError::UnknownIssuer => {
            "the certificate of the peer was not issued by an authority in tls-ca-cert-file or tls-ca-cert-dir"
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "the certificate of the peer is for another host name: use a name that it lists, or issue it for this one. \
             To accept any certificate of the authority, set tls-check-hostnames no"
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "the certificate of the peer is for another purpose: its extended key usage must allow clientAuth for a \
             client, serverAuth for a server"
        }
        CertificateError::BadSignature => "the certificate of the peer has a wrong signature",
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "the certificate of the peer or its authority uses an algorithm that is not supported, such as SHA-1 or the \
             curve P-521: use SHA-256 or SHA-384, with RSA, P-256 or P-384"
        }
        _ if format!("{why:?}").contains("CaUsedAsEndEntity") => {
            "the certificate of the peer is marked as an authority (CA:TRUE): create it with basicConstraints=CA:FALSE"
        }
        _ if format!("{why:?}").contains("UnsupportedCertVersion") => {
            "the certificate of the peer has the old format X.509 version 1: create it with extensions, such as \
             subjectAltName"
        }
        _ => "the certificate of the peer is damaged, or of an unsupported kind",
    }
}

/// Explains a TLS alert from the peer in a text for the operator.
fn alert_reason(alert: AlertDescription) -> &'static str {
    match alert {
        AlertDescription::UnknownCA
        | AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::DecryptError => {
            "the peer does not trust the certificate of this server"
        }
        AlertDescription::CertificateExpired => {
            "the peer says that the certificate of this server has expired"
        }
        AlertDescription::CertificateRequired | AlertDescription::AccessDenied => {
            "the peer requires a certificate: set tls-client-cert-file, or tls-cert-file"
        }
        AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure => {
            "the peer accepts no version or cipher of TLS that this server offers, or requires a certificate"
        }
        _ => "the peer has ended the connection with a TLS alert",
    }
}

fn incompatible_reason(why: &PeerIncompatible) -> &'static str {
    match why {
        PeerIncompatible::NoCipherSuitesInCommon
        | PeerIncompatible::NoKxGroupsInCommon
        | PeerIncompatible::NoSignatureSchemesInCommon => {
            "the peer supports no cipher or curve that this server accepts"
        }
        _ => "the peer supports no version of TLS that this server accepts",
    }
}
