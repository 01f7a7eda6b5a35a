//! The certificate that all servers use for encrypted connections, and the clients that trust it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::client::Resumption;
use rustls::crypto::ring::{self, kx_group};
use rustls::{ClientConfig, RootCertStore};

/// The only cipher suite, so that all servers do the same work.
const CIPHER_SUITE: &str = "TLS_AES_128_GCM_SHA256";

/// A certificate for 127.0.0.1, and its key, in files.
#[derive(Debug)]
pub(crate) struct Certificate {
    /// The file with the certificate.
    pub(crate) file: PathBuf,
    key_file: PathBuf,
    roots: RootCertStore,
}

/// The kind of TLS handshake that a client makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handshake {
    /// A full handshake, without a session ticket.
    Full,
    /// Resumes a session with the ticket of an earlier connection. The first handshake is a full one.
    Resumed,
}

/// The elliptic curve for the TLS key exchange. It decides most of the cost of a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyExchange {
    /// The curve that OpenSSL 3.0 uses by default.
    X25519,
    /// The NIST curve that many organisations require.
    P384,
}

impl Certificate {
    /// Makes a certificate and writes its files to `directory`.
    pub(crate) fn create(directory: &Path) -> Result<Self> {
        let names = ["127.0.0.1", "localhost"].map(str::to_owned);
        let signing_key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let cert = CertificateParams::new(names)?.self_signed(&signing_key)?;
        let file = directory.join("tls.crt");
        let key_file = directory.join("tls.key");
        let text = cert.pem();
        let key_text = signing_key.serialize_pem();
        for (path, text) in [(&file, text), (&key_file, key_text)] {
            fs::write(path, text).with_context(|| format!("writing {}", path.display()))?;
        }
        let mut roots = RootCertStore::empty();
        roots.add(cert.der().clone())?;
        Ok(Self {
            file,
            key_file,
            roots,
        })
    }

    /// The options with which a server encrypts the connections of `port`.
    pub(crate) fn options(&self, port: u16) -> Vec<String> {
        let options = [
            ("--tls-port", port.to_string()),
            ("--tls-cert-file", self.file.display().to_string()),
            ("--tls-key-file", self.key_file.display().to_string()),
            ("--tls-ca-cert-file", self.file.display().to_string()),
            ("--tls-auth-clients", "no".to_owned()),
            ("--tls-ciphersuites", CIPHER_SUITE.to_owned()),
        ];
        let args = options.map(|(name, value)| [name.to_owned(), value]);
        args.into_iter().flatten().collect()
    }

    /// The settings of a client.
    pub(crate) fn client_config(
        &self,
        handshake: Handshake,
        key_exchange: KeyExchange,
    ) -> Result<Arc<ClientConfig>> {
        #[expect(
            deprecated,
            reason = "the server uses the same implementation: see decision 0013"
        )]
        let mut provider = ring::default_provider();
        provider.kx_groups = vec![match key_exchange {
            KeyExchange::X25519 => kx_group::X25519,
            KeyExchange::P384 => kx_group::SECP384R1,
        }];
        provider
            .cipher_suites
            .retain(|suite| format!("{:?}", suite.suite()).ends_with("AES_128_GCM_SHA256"));
        let mut client = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_root_certificates(self.roots.clone())
            .with_no_client_auth();
        if handshake == Handshake::Full {
            client.resumption = Resumption::disabled();
        }
        Ok(Arc::new(client))
    }
}
