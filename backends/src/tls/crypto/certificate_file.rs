//! Reads the certificates of a PEM file, with the trust settings that OpenSSL can store after each of them.

use super::certificate::elements;
use super::pem::{self, Block};
use pkcs8::der::asn1::AnyRef;
use pkcs8::der::{self, Decode as _, Reader as _, SliceReader, Tag, TagNumber, Tagged as _};
use rustls::pki_types::CertificateDer;

const LABELS: [&str; 3] = ["CERTIFICATE", "X509 CERTIFICATE", "TRUSTED CERTIFICATE"];

pub(super) const NO_CERTIFICATE: &str = "it has no certificate in the format PEM";

/// The identifier of `anyExtendedKeyUsage`: 2.5.29.37.0.
const ANY_PURPOSE: &[u8] = &[0x55, 29, 37, 0];
/// The trust setting with the rejected purposes. The trusted ones are a plain sequence.
const REJECTED: Tag = Tag::ContextSpecific {
    constructed: true,
    number: TagNumber(0),
};

/// Whose certificates an authority verifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Clients,
    Servers,
}

impl Purpose {
    /// The identifiers of `clientAuth` and `serverAuth`: 1.3.6.1.5.5.7.3.2 and 1.3.6.1.5.5.7.3.1.
    const fn identifier(self) -> &'static [u8] {
        match self {
            Self::Clients => &[0x2b, 6, 1, 5, 5, 7, 3, 2],
            Self::Servers => &[0x2b, 6, 1, 5, 5, 7, 3, 1],
        }
    }
}

/// A certificate in a file.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) der: CertificateDer<'static>,
    /// What it may be trusted for. Only `openssl x509 -addtrust` and `-addreject` narrow this.
    pub(super) purposes: Vec<Purpose>,
}

/// Reads all certificates of a PEM file, in their order.
///
/// # Errors
/// When one of them is damaged, or there is none. The text says why, but does not name the file.
pub fn read_certificates(file: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let entries = read_entries(file)?;
    if entries.is_empty() {
        return Err(NO_CERTIFICATE.to_owned());
    }
    Ok(entries.into_iter().map(|entry| entry.der).collect())
}

/// Like [`read_certificates`], but keeps the trust settings, and accepts a file without certificates.
pub(super) fn read_entries(file: &[u8]) -> Result<Vec<Entry>, String> {
    let read = |block: &Block| parse(&block.decode()?).map_err(|_| block.error("is damaged"));
    pem::blocks(file, &LABELS)?.iter().map(read).collect()
}

fn parse(bytes: &[u8]) -> der::Result<Entry> {
    let (certificate, settings) = bytes.split_at(SliceReader::new(bytes)?.tlv_bytes()?.len());
    let settings = match settings {
        [] => Vec::new(),
        _ => elements(AnyRef::from_der(settings)?.value())?,
    };

    let mut purposes = vec![Purpose::Clients, Purpose::Servers];
    for setting in settings {
        let keeps_listed = match setting.tag() {
            Tag::Sequence => true,
            REJECTED => false,
            _ => continue,
        };
        let listed = elements(setting.value())?;
        purposes.retain(|purpose| {
            let names = [purpose.identifier(), ANY_PURPOSE];
            listed.iter().any(|name| names.contains(&name.value())) == keeps_listed
        });
    }

    let der = certificate.to_vec().into();
    Ok(Entry { der, purposes })
}
