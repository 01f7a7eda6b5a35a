//! Reads private keys: PKCS#8 with or without a password, PKCS#1 (RSA) and SEC1 (elliptic curves).

use super::certificate::elements;
use super::pem;
use pkcs8::EncryptedPrivateKeyInfoRef;
use pkcs8::der::asn1::AnyRef;
use pkcs8::der::{Decode as _, Encode as _, Tag, TagNumber};
use rustls::pki_types::PrivateKeyDer;

const PKCS8: &str = "PRIVATE KEY";
const PKCS1: &str = "RSA PRIVATE KEY";
const SEC1: &str = "EC PRIVATE KEY";
const ENCRYPTED: &str = "ENCRYPTED PRIVATE KEY";
/// A part of the header `Proc-Type` of a key that OpenSSL has encrypted in its own old format.
const OLD_ENCRYPTION: &str = "4,ENCRYPTED";
const CONVERT: &str =
    "Convert it with: openssl pkcs8 -topk8 -v2 aes-256-cbc -in old.key -out new.key";
/// The field of an elliptic curve key that holds its public part (RFC 5915).
const PUBLIC_PART: Tag = Tag::ContextSpecific {
    constructed: true,
    number: TagNumber(1),
};

/// Reads the first private key of a PEM file. `password` is needed only if the key is encrypted.
///
/// # Errors
/// When there is no usable key. The text says why, but does not name the file.
pub fn read_key(file: &[u8], password: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let blocks = pem::blocks(file, &[PKCS8, PKCS1, SEC1, ENCRYPTED])?;
    let block = blocks
        .first()
        .ok_or("it has no private key in the format PEM: PKCS#8, PKCS#1 (RSA) or SEC1 (EC)")?;
    if block.body.contains(OLD_ENCRYPTION) {
        return Err(format!(
            "it is encrypted in the old format of OpenSSL. {CONVERT}"
        ));
    }

    let der = block.decode()?;
    let der = match block.label {
        ENCRYPTED => decrypt(&der, password)?,
        _ => der,
    };
    PrivateKeyDer::try_from(der).map_err(|_| block.error("is damaged"))
}

/// An elliptic curve `key` with the public part of its certificate, whose `SubjectPublicKeyInfo` is `public_key`. `None` for
/// other kinds of keys.
///
/// That part is optional, and Java leaves it out, but `ring` needs it. `ring` also checks that the two parts belong together.
pub(super) fn with_public_part(
    key: &PrivateKeyDer<'_>,
    public_key: &[u8],
) -> Option<PrivateKeyDer<'static>> {
    let sec1 = match key {
        PrivateKeyDer::Pkcs8(_) => fields_of(key.secret_der())?.get(2)?.value(),
        _ => key.secret_der(),
    };
    let [version, secret, ..] = fields_of(sec1)?[..] else {
        return None;
    };
    let point = fields_of(public_key)?.get(1)?.to_der().ok()?;

    let fields = [version, secret, AnyRef::new(PUBLIC_PART, &point).ok()?];
    let fields: Option<Vec<_>> = fields.iter().map(|field| field.to_der().ok()).collect();
    let content = fields?.concat();
    let whole = AnyRef::new(Tag::Sequence, &content).ok()?.to_der().ok()?;
    Some(PrivateKeyDer::Sec1(whole.into()))
}

/// The fields of a sequence in DER.
fn fields_of(der: &[u8]) -> Option<Vec<AnyRef<'_>>> {
    elements(AnyRef::from_der(der).ok()?.value()).ok()
}

fn decrypt(der: &[u8], password: &[u8]) -> Result<Vec<u8>, String> {
    if password.is_empty() {
        return Err("it is encrypted, and its password is not set".to_owned());
    }
    let encrypted = EncryptedPrivateKeyInfoRef::try_from(der)
        .map_err(|_| format!("it is damaged, or its encryption is not supported. {CONVERT}"))?;
    let plain = encrypted.decrypt(password).map_err(|_| {
        format!("its password is wrong, or its encryption is not supported. {CONVERT}")
    })?;
    Ok(plain.as_bytes().to_vec())
}
