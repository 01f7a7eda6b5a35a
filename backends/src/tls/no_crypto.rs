//! Replaces `crypto` in a build without the cargo feature `tls`.
//!
//! [`Credentials::load`] fails, so no value of these types can exist, and the compiler drops the code that handles them.

use super::{PlainText, Progress};
use dovetail_base::{Endpoint, ListenerPurpose};
use dovetail_config::Tls;
use dovetail_seam::host::TlsCertificates;
use dovetail_seam::poller::{CertificateUsers, PeerName, SystemError};
use std::convert::Infallible;
use std::io::IoSlice;
use std::net::TcpStream;

const MISSING: &str = "tls-port, tls-replication and tls-cluster need TLS, which this program was built without: \
                       build it with `cargo build --release --features tls`";

/// Certificates and keys, which this build cannot read.
#[derive(Debug)]
pub struct Credentials(Infallible);

impl Credentials {
    /// Refuses to turn TLS on.
    ///
    /// # Errors
    /// Always, with a text that names the cargo feature.
    pub fn load(_: &Tls) -> Result<Self, String> {
        Err(MISSING.to_owned())
    }

    /// The certificates, for INFO.
    #[must_use]
    pub const fn certificates(&self) -> &TlsCertificates {
        match self.0 {}
    }

    /// Why this server would refuse its own certificate from a client.
    #[must_use]
    pub const fn own_refusal(&self) -> Option<&str> {
        match self.0 {}
    }

    /// Whether a certificate or key file has changed.
    #[must_use]
    pub const fn has_changed_files(&self) -> bool {
        match self.0 {}
    }

    pub(crate) const fn accept(&self, _: ListenerPurpose) -> Option<Codec> {
        match self.0 {}
    }

    pub(crate) const fn connect(&self, _: &Endpoint, _: &PeerName) -> Result<Codec, SystemError> {
        match self.0 {}
    }

    pub(crate) const fn users_of(&self, _: &Codec) -> Option<Box<CertificateUsers>> {
        match self.0 {}
    }
}

pub(crate) struct Codec {
    pub(crate) outgoing: Vec<u8>,
    never: Infallible,
}

impl Codec {
    pub(crate) const fn memory(&self) -> usize {
        match self.never {}
    }

    pub(crate) const fn receive(
        &mut self,
        _: &mut [u8],
        _: &mut dyn PlainText,
    ) -> Result<Progress, Error> {
        match self.never {}
    }

    pub(crate) const fn send(&mut self, _: &[u8], _: &mut Vec<u8>) -> Result<(), Error> {
        match self.never {}
    }

    pub(crate) const fn send_pieces(
        &mut self,
        _: &[IoSlice<'_>],
        _: &mut Vec<u8>,
        _: &mut Vec<u8>,
    ) -> Result<(), Error> {
        match self.never {}
    }

    pub(crate) const fn finish(&mut self, _: &mut Vec<u8>) {
        match self.never {}
    }
}

pub(crate) struct Error(Infallible);

pub(crate) const fn reason(error: &Error) -> SystemError {
    match error.0 {}
}

/// Refuses to encrypt the connection of a health check.
///
/// # Errors
/// Always, with a text that names the cargo feature.
pub fn encrypt_to_itself(_: &Tls, _: TcpStream) -> Result<TcpStream, String> {
    Err(MISSING.to_owned())
}
