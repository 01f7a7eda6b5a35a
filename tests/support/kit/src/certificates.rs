//! Certificates for tests of encrypted connections: a certificate authority (CA), and what it has issued.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose, SanType,
    date_time_ymd,
};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};

use crate::process::{Launch, TempDir};

/// The dates of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Validity {
    /// It is valid during the test.
    Valid,
    /// It has expired.
    Expired,
}

/// A CA, with its files in a folder: `ca.crt`, and for each name `<name>.crt` and `<name>.key`.
#[derive(Debug)]
pub struct Certificates {
    dir: TempDir,
    issuer: Issuer<'static, KeyPair>,
}

impl Certificates {
    /// A new CA that has issued certificates for `server` and `client`.
    ///
    /// # Errors
    /// When the files cannot be written.
    pub fn new() -> Result<Self> {
        let dir = TempDir::new()?;
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let name = format!("authority {}", dir.path().display());
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate()?;
        let certificate = params.self_signed(&key)?;
        fs::write(dir.path().join("ca.crt"), certificate.pem())?;
        let made = Self {
            dir,
            issuer: Issuer::new(params, key),
        };
        for name in ["server", "client"] {
            made.issue(name, &["localhost", "127.0.0.1"], Validity::Valid)?;
        }
        Ok(made)
    }

    /// Issues a certificate for these hosts and URIs. One with the same name is replaced.
    ///
    /// # Errors
    /// When the files cannot be written.
    pub fn issue(&self, name: &str, hosts: &[&str], validity: Validity) -> Result<()> {
        let (uris, hosts): (Vec<&str>, _) = hosts.iter().partition(|host| host.contains(':'));
        let hosts: Vec<String> = hosts.into_iter().map(str::to_owned).collect();
        let mut params = CertificateParams::new(hosts)?;
        // Python refuses a certificate without it.
        params.use_authority_key_identifier_extension = true;
        for uri in uris {
            params.subject_alt_names.push(SanType::URI(uri.try_into()?));
        }
        params.distinguished_name.push(DnType::CommonName, name);
        if validity == Validity::Expired {
            params.not_before = date_time_ymd(2000, 1, 1);
            params.not_after = date_time_ymd(2001, 1, 1);
        }
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        fs::write(self.path(&format!("{name}.key")), key.serialize_pem())?;
        fs::write(self.path(&format!("{name}.crt")), certificate.pem())
            .with_context(|| format!("writing the certificate of {name}"))
    }

    /// Makes a self-signed certificate for `host` that is marked as an authority, as `openssl req -x509` does.
    ///
    /// # Errors
    /// When the files cannot be written.
    pub fn self_sign(&self, name: &str, host: &str) -> Result<()> {
        let mut params = CertificateParams::new([host.to_owned()])?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate()?;
        fs::write(self.path(&format!("{name}.key")), key.serialize_pem())?;
        fs::write(
            self.path(&format!("{name}.crt")),
            params.self_signed(&key)?.pem(),
        )
        .with_context(|| format!("writing the certificate of {name}"))
    }

    /// The folder.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// One of the files.
    #[must_use]
    pub fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join(file)
    }

    /// The same as text, for options and commands.
    #[must_use]
    pub fn text(&self, file: &str) -> String {
        self.path(file).to_string_lossy().into_owned()
    }

    /// Lets a server use the certificate `server`, and listen with TLS on `port`.
    #[must_use]
    pub fn serve(&self, launch: Launch, port: u16) -> Launch {
        launch
            .option("tls-port", &port.to_string())
            .option("tls-cert-file", &self.text("server.crt"))
            .option("tls-key-file", &self.text("server.key"))
            .option("tls-ca-cert-file", &self.text("ca.crt"))
    }

    /// The settings of a client that trusts this CA, and presents the certificate `name`.
    ///
    /// # Errors
    /// When a file is missing.
    pub fn client(&self, name: Option<&str>) -> Result<Arc<ClientConfig>> {
        self.client_of(name, rustls::DEFAULT_VERSIONS)
    }

    /// The same for a client that supports only these versions of TLS.
    ///
    /// # Errors
    /// When a file is missing.
    pub fn client_of(
        &self,
        name: Option<&str>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<Arc<ClientConfig>> {
        self.client_with(name, versions, cryptography())
            .map(Arc::new)
    }

    /// The same for a client with only the cipher suites and key exchange groups of `provider`.
    ///
    /// # Errors
    /// When a file is missing.
    pub fn client_with(
        &self,
        name: Option<&str>,
        versions: &[&'static SupportedProtocolVersion],
        provider: CryptoProvider,
    ) -> Result<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(self.path("ca.crt"))?)?;
        let builder = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(versions)?
            .with_root_certificates(roots);
        Ok(match name {
            None => builder.with_no_client_auth(),
            Some(name) => {
                let certificate = CertificateDer::from_pem_file(self.path(&format!("{name}.crt")))?;
                let key = PrivateKeyDer::from_pem_file(self.path(&format!("{name}.key")))?;
                builder.with_client_auth_cert(vec![certificate], key)?
            }
        })
    }
}

/// All cipher suites and key exchange groups.
#[must_use]
#[expect(
    deprecated,
    reason = "the server uses the same implementation: see decision 0013"
)]
pub fn cryptography() -> CryptoProvider {
    ring::default_provider()
}
