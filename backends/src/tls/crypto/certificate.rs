//! The fields of a certificate that the server needs: its serial number, its dates, its public key, and the users that it
//! names.
//!
//! rustls verifies certificates, but does not expose these fields. Source: RFC 5280, section 4.1.

use dovetail_config::TlsClientUser;
use dovetail_seam::host::Certificate;
use std::fmt::Write as _;
use x509_cert::certificate::{CertificateInner, Raw, TbsCertificateInner};
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{Decode as _, Encode as _, Tag, Tagged as _};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

/// The users that a client's certificate names in this field. Empty if it has no such field.
pub(super) fn user_names(der: &[u8], field: TlsClientUser) -> Vec<Box<[u8]>> {
    let names = match field {
        TlsClientUser::Off => None,
        TlsClientUser::CommonName => Fields::read(der)
            .and_then(|fields| fields.common_name())
            .map(|name| vec![name]),
        TlsClientUser::Uri => Fields::read(der).and_then(|fields| fields.uris()),
    };
    let mut names = names.unwrap_or_default();
    names.retain(|name| !name.is_empty());
    names
}

/// The signed part of a certificate. The profile `Raw` accepts serial numbers of any length, as OpenSSL does.
pub(super) struct Fields(TbsCertificateInner<Raw>);

impl Fields {
    /// Reads a certificate in DER. `None` if it is damaged.
    pub(super) fn read(der: &[u8]) -> Option<Self> {
        let certificate = CertificateInner::from_der(der).ok()?;
        Some(Self(certificate.tbs_certificate))
    }

    /// The start of the certificate's validity, in seconds since 1970.
    pub(super) fn valid_from(&self) -> u64 {
        self.0.validity.not_before.to_unix_duration().as_secs()
    }

    /// The end of the certificate's validity, in seconds since 1970.
    pub(super) fn valid_until(&self) -> u64 {
        self.0.validity.not_after.to_unix_duration().as_secs()
    }

    /// Whether the certificate is for this public key, which is in DER and includes its algorithm.
    pub(super) fn has_public_key(&self, key: &[u8]) -> bool {
        let own = self.0.subject_public_key_info.to_der();
        own.is_ok_and(|own| own == key)
    }

    /// The serial number and the expiry time, as INFO shows them.
    pub(super) fn for_info(&self) -> Certificate {
        Certificate {
            serial: hexadecimal(self.0.serial_number.as_bytes()),
            expires_unix_secs: self.valid_until(),
        }
    }

    /// The first common name (CN) of the subject.
    fn common_name(&self) -> Option<Box<[u8]>> {
        let mut attributes = self.0.subject.0.iter().flat_map(|part| part.0.iter());
        let name = &attributes
            .find(|attribute| attribute.oid == COMMON_NAME)?
            .value;

        // Ignore a name in UTF-16: read as bytes, it could be mistaken for another name.
        let is_text_of_bytes = matches!(
            name.tag(),
            Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::TeletexString
        );
        is_text_of_bytes.then(|| name.value().into())
    }

    /// The URIs among the alternative names of the subject.
    fn uris(&self) -> Option<Vec<Box<[u8]>>> {
        let (_is_critical, SubjectAltName(names)) = self.0.get().ok()??;
        let uris = names.iter().filter_map(|name| match name {
            GeneralName::UniformResourceIdentifier(uri) => Some(uri.as_bytes().into()),
            _ => None,
        });
        Some(uris.collect())
    }
}

/// Formats a positive DER integer in hexadecimal, without the zero byte that DER puts before a first byte above 127.
fn hexadecimal(number: &[u8]) -> String {
    let number = match number {
        [0, rest @ ..] if !rest.is_empty() => rest,
        _ => number,
    };
    number.iter().fold(String::new(), |mut digits, byte| {
        let _infallible = write!(digits, "{byte:02X}");
        digits
    })
}
