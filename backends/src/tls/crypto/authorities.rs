//! The certificate authorities of `tls-ca-cert-file` and `tls-ca-cert-dir`.

use super::certificate::Fields;
use super::certificate_file::{Entry, NO_CERTIFICATE, Purpose, read_entries};
use super::files::Files;
use super::verify::Trust;
use dovetail_config::Tls;
use dovetail_seam::host::Certificate;
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;

/// The certificates that the operator trusts. There may be none.
#[derive(Debug)]
pub(super) struct Authorities(Vec<Entry>);

impl Authorities {
    /// Reads the file and the directory that `tls` names.
    pub(super) fn read(tls: &Tls, files: &mut Files) -> Result<Self, String> {
        let file = &tls.tls_ca_cert_file;
        let folder = &tls.tls_ca_cert_dir;
        let mut entries = Vec::new();
        if !file.is_empty() {
            let refuse = |why: String| format!("tls-ca-cert-file {file}: {why}");
            let pem = files.read(file).map_err(refuse)?;
            entries = authorities_in(&pem).map_err(refuse)?;
            if entries.is_empty() {
                return Err(refuse(NO_CERTIFICATE.to_owned()));
            }
        }

        if !folder.is_empty() {
            let refuse = |why: String| format!("tls-ca-cert-dir {folder}: {why}");
            // The directory may also have files without certificates, such as keys and revocation lists.
            for (path, pem) in files.read_folder(folder).map_err(refuse)? {
                let in_file = |why| refuse(format!("{}: {why}", path.display()));
                entries.extend(authorities_in(&pem).map_err(in_file)?);
            }
            if entries.is_empty() {
                let why = "no file there has a certificate in the format PEM";
                return Err(refuse(why.to_owned()));
            }
        }
        Ok(Self(entries))
    }

    /// The authorities that verify clients, or servers.
    ///
    /// # Errors
    /// When there are none. The text names the setting that is needed.
    pub(super) fn trust(
        &self,
        purpose: Purpose,
        provider: &CryptoProvider,
    ) -> Result<Trust, &'static str> {
        let certificates = self
            .0
            .iter()
            .filter(|entry| entry.purposes.contains(&purpose))
            .map(|entry| entry.der.clone())
            .collect();
        let needed = if self.0.is_empty() {
            "tls-ca-cert-file or tls-ca-cert-dir"
        } else {
            "a tls-ca-cert-file with other trust settings (TRUSTED CERTIFICATE)"
        };
        Trust::of(certificates, provider.signature_verification_algorithms).ok_or(needed)
    }

    /// The certificate that expires first, of those that are trusted for anything.
    pub(super) fn first_to_expire(&self) -> Option<Certificate> {
        let first = self
            .0
            .iter()
            .filter(|entry| !entry.purposes.is_empty())
            .filter_map(|entry| Fields::read(&entry.der))
            .min_by_key(|fields| fields.valid_until)?;
        Some(first.for_info())
    }
}

/// The certificates of one file. Refuses one that rustls would leave out, because its clients could not connect.
fn authorities_in(pem: &[u8]) -> Result<Vec<Entry>, String> {
    let entries = read_entries(pem)?;
    for (number, entry) in (1..).zip(&entries) {
        if !entry.purposes.is_empty() && RootCertStore::empty().add(entry.der.clone()).is_err() {
            return Err(format!("certificate number {number} is damaged"));
        }
    }
    Ok(entries)
}
