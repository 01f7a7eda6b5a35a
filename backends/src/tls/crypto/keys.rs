//! Reads private keys: PKCS#8 with or without a password, PKCS#1 (RSA) and SEC1 (elliptic curves).

use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;

/// The type of an encrypted key in a PEM file.
const ENCRYPTED: &str = "ENCRYPTED PRIVATE KEY";
/// The header of a key that OpenSSL has encrypted in its own old format.
const OLD_ENCRYPTION: &str = "Proc-Type: 4,ENCRYPTED";

/// Reads the first private key in the text of a PEM file.
///
/// # Errors
/// When there is no usable key. The text says why, but does not name the file.
pub(super) fn read_key(pem: &[u8], password: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let text = String::from_utf8_lossy(pem);
    if text.contains(OLD_ENCRYPTION) {
        return Err(
            "it is encrypted in the old format of OpenSSL. Convert it with: openssl pkcs8 -topk8 -v2 aes-256-cbc \
             -in old.key -out new.key"
                .to_owned(),
        );
    }

    if !text.contains(ENCRYPTED) {
        return PrivateKeyDer::from_pem_slice(pem).map_err(|_| {
            "it has no private key in the format PEM: PKCS#8, PKCS#1 (RSA) or SEC1 (EC)".to_owned()
        });
    }

    if password.is_empty() {
        return Err("it is encrypted, and its password is not set".to_owned());
    }
    // Relabel the key as unencrypted: the PEM reader knows only those labels, and the encoding is the same.
    let relabelled = text.replace(ENCRYPTED, "PRIVATE KEY");
    let damaged = "it has no readable encrypted key";
    let key =
        PrivateKeyDer::from_pem_slice(relabelled.as_bytes()).map_err(|_| damaged.to_owned())?;
    let encrypted =
        EncryptedPrivateKeyInfoRef::try_from(key.secret_der()).map_err(|_| damaged.to_owned())?;

    let plain = encrypted.decrypt(password).map_err(|_| {
        "its password is wrong, or its encryption is not supported. Supported is PBES2, for example with: openssl \
         pkcs8 -topk8 -v2 aes-256-cbc"
            .to_owned()
    })?;
    PrivateKeyDer::try_from(plain.as_bytes().to_vec()).map_err(str::to_owned)
}
