//! Reads private keys: PKCS#8 with or without a password, PKCS#1 (RSA) and SEC1 (elliptic curves).

use super::pem;
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::PrivateKeyDer;

const PKCS8: &str = "PRIVATE KEY";
const PKCS1: &str = "RSA PRIVATE KEY";
const SEC1: &str = "EC PRIVATE KEY";
const ENCRYPTED: &str = "ENCRYPTED PRIVATE KEY";
/// A part of the header `Proc-Type` of a key that OpenSSL has encrypted in its own old format.
const OLD_ENCRYPTION: &str = "4,ENCRYPTED";
const CONVERT: &str =
    "Convert it with: openssl pkcs8 -topk8 -v2 aes-256-cbc -in old.key -out new.key";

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
