//! TLS for the servers that this program starts: the same kind of certificate and the same cipher suite for all.

use anyhow::Result;
use dovetail_testkit::certificates::{Certificates, cryptography};
use rustls::crypto::SupportedKxGroup;
use rustls::{CipherSuite, ClientConfig};

/// The options with which a server encrypts the connections of `port`.
pub(crate) fn server_options(certificates: &Certificates, port: u16) -> Vec<String> {
    let options = [
        ("--tls-port", port.to_string()),
        ("--tls-cert-file", certificates.text("server.crt")),
        ("--tls-key-file", certificates.text("server.key")),
        // Not `ca.crt`: OpenSSL would build a chain with it in each handshake, which is work that rustls does not do.
        ("--tls-ca-cert-file", certificates.text("server.crt")),
        ("--tls-auth-clients", "no".to_owned()),
    ];
    let args = options.map(|(name, value)| [name.to_owned(), value]);
    args.into_iter().flatten().collect()
}

/// A client that offers only TLS 1.3, AES-128-GCM and one key exchange, so that all servers do the same work.
pub(crate) fn client_config(
    certificates: &Certificates,
    key_exchange: &'static dyn SupportedKxGroup,
) -> Result<ClientConfig> {
    let mut provider = cryptography();
    provider.kx_groups = vec![key_exchange];
    let suites = &mut provider.cipher_suites;
    suites.retain(|suite| suite.suite() == CipherSuite::TLS13_AES_128_GCM_SHA256);
    certificates.client_with(None, &[&rustls::version::TLS13], provider)
}
