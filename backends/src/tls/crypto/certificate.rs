//! Parses the fields of a certificate that the server needs: its serial number, its dates, its public key, and the
//! users and hosts that it names.
//!
//! rustls verifies certificates, but does not expose these fields. Source: RFC 5280, section 4.1.
//!
//! The crate `der` does the decoding, and all other fields are skipped. `x509-cert` would decode those too, and refuses valid
//! certificates, such as one with an extension whose identifier is a UUID.

use dovetail_config::TlsClientUser;
use dovetail_seam::host::Certificate;
use pkcs8::der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use pkcs8::der::{Decode as _, Reader, Result, SliceReader, Tag, TagNumber, Tagged as _};
use std::fmt::Write as _;

/// The users that a client's certificate names in this field. Empty if it has no such field.
pub(super) fn user_names(der: &[u8], field: TlsClientUser) -> Vec<Box<[u8]>> {
    let names = Fields::parse(der).and_then(|fields| match field {
        TlsClientUser::Off => Ok(Vec::new()),
        TlsClientUser::CommonName => fields.common_name().map(Vec::from_iter),
        TlsClientUser::Uri => fields.alternative_names(URI),
    });
    let names = names.unwrap_or_default().into_iter();
    let names = names.filter(|name| !name.is_empty());
    names.map(Box::from).collect()
}

/// Whether a certificate has host names among its alternative names. A damaged one counts as having some.
pub(super) fn lists_host_names(der: &[u8]) -> bool {
    let names = Fields::parse(der).and_then(|fields| fields.alternative_names(HOST_NAME));
    !names.is_ok_and(|names| names.is_empty())
}

/// The fields of a certificate that this server reads.
pub(super) struct Fields<'a> {
    serial: AnyRef<'a>,
    /// The start of the certificate's validity, in seconds since 1970.
    pub(super) valid_from: u64,
    /// The end of the certificate's validity, in seconds since 1970.
    pub(super) valid_until: u64,
    subject: AnyRef<'a>,
    /// The public key, with its algorithm, in DER.
    pub(super) public_key: &'a [u8],
    /// The fields after the public key: the extensions, and obsolete identifiers.
    rest: &'a [u8],
}

impl<'a> Fields<'a> {
    /// Reads a certificate in DER. `None` if it is damaged.
    pub(super) fn read(der: &'a [u8]) -> Option<Self> {
        Self::parse(der).ok()
    }

    /// The serial number and the expiry time, as INFO shows them.
    pub(super) fn for_info(&self) -> Certificate {
        Certificate {
            serial: hexadecimal(self.serial.value()),
            expires_unix_secs: self.valid_until,
        }
    }

    fn parse(der: &'a [u8]) -> Result<Self> {
        let signed_part: Result<_> = AnyRef::from_der(der)?.sequence(|fields| {
            let signed_part: AnyRef<'_> = fields.decode()?;
            take_rest(fields)?;
            Ok(signed_part)
        });
        signed_part?.sequence(Self::read_signed)
    }

    fn read_signed(fields: &mut SliceReader<'a>) -> Result<Self> {
        if Tag::peek(fields)?.is_context_specific() {
            let _version = fields.tlv_bytes()?;
        }
        let serial = fields.decode()?;
        let _signature_algorithm = fields.tlv_bytes()?;
        let _issuer = fields.tlv_bytes()?;
        let validity: AnyRef<'_> = fields.decode()?;
        let (valid_from, valid_until) =
            validity.sequence(|dates| Result::Ok((read_date(dates)?, read_date(dates)?)))?;
        Ok(Self {
            serial,
            valid_from,
            valid_until,
            subject: fields.decode()?,
            public_key: fields.tlv_bytes()?,
            rest: take_rest(fields)?,
        })
    }

    /// The first common name (CN) of the subject.
    fn common_name(&self) -> Result<Option<&'a [u8]>> {
        for set in elements(self.subject.value())? {
            for attribute in elements(set.value())? {
                if let [kind, name] = elements(attribute.value())?[..]
                    && kind.value() == COMMON_NAME
                {
                    // Ignore a name in UTF-16 or UTF-32: read as bytes, it could be mistaken for another name.
                    return Ok(is_text_of_bytes(name.tag()).then(|| name.value()));
                }
            }
        }
        Ok(None)
    }

    /// The alternative names of the subject that have this `tag`.
    fn alternative_names(&self, tag: Tag) -> Result<Vec<&'a [u8]>> {
        let mut found = Vec::new();
        for field in elements(self.rest)? {
            if field.tag() != EXTENSIONS {
                continue;
            }
            for extension in elements(AnyRef::from_der(field.value())?.value())? {
                if let [kind, .., content] = elements(extension.value())?[..]
                    && kind.value() == ALTERNATIVE_NAMES
                {
                    let names = elements(AnyRef::from_der(content.value())?.value())?;
                    let wanted = names.iter().filter(|name| name.tag() == tag);
                    found.extend(wanted.map(|name| name.value()));
                }
            }
        }
        Ok(found)
    }
}

/// The identifier of a common name: 2.5.4.3.
const COMMON_NAME: &[u8] = &[0x55, 4, 3];
/// The identifier of the extension with alternative names: 2.5.29.17.
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 29, 17];
/// The field with all extensions.
const EXTENSIONS: Tag = Tag::ContextSpecific {
    constructed: true,
    number: TagNumber(3),
};
/// An alternative name that is a host name.
const HOST_NAME: Tag = Tag::ContextSpecific {
    constructed: false,
    number: TagNumber(2),
};
/// An alternative name that is a URI.
const URI: Tag = Tag::ContextSpecific {
    constructed: false,
    number: TagNumber(6),
};

const fn is_text_of_bytes(tag: Tag) -> bool {
    matches!(
        tag,
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::TeletexString
    )
}

/// The elements of a sequence or set.
pub(super) fn elements(content: &[u8]) -> Result<Vec<AnyRef<'_>>> {
    let mut reader = SliceReader::new(content)?;
    let mut elements = Vec::new();
    while !reader.is_finished() {
        elements.push(reader.decode()?);
    }
    Ok(elements)
}

fn read_date(dates: &mut SliceReader<'_>) -> Result<u64> {
    let date: AnyRef<'_> = dates.decode()?;
    let since_1970 = match date.tag() {
        Tag::UtcTime => date.decode_as::<UtcTime>()?.to_unix_duration(),
        _ => date.decode_as::<GeneralizedTime>()?.to_unix_duration(),
    };
    Ok(since_1970.as_secs())
}

fn take_rest<'a>(fields: &mut SliceReader<'a>) -> Result<&'a [u8]> {
    fields.read_slice(fields.remaining_len())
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
