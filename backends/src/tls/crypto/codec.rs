//! Encrypts and decrypts the bytes of one connection. Knows nothing about sockets.
//!
//! Shape: rustls keeps the keys and the state of the handshake. This type keeps the only other thing that an idle
//! connection can have: the beginning of an incomplete record.

use crate::tls::Progress;
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncodeTlsData, EncryptError, UnbufferedStatus,
};
use rustls::{ClientConfig, Error, InvalidMessage, PeerIncompatible, ServerConfig};
use std::sync::Arc;

/// The most that one record adds to its contents, in bytes: header, nonce, type and tag.
const RECORD_OVERHEAD: usize = 32;
/// The maximum number of plain bytes in one record.
const RECORD_BYTES: usize = 16 * 1024;

/// The most input that may stay unused. rustls leaves all records of an incomplete handshake message in our buffer. It
/// limits the message to 64 KiB, but not the size of the records that carry it.
const INCOMING_BYTES_MAX: usize = 128 * 1024;

/// What rustls allocates for a connection, apart from the peer's certificates. It cannot be asked, so this was measured
/// with TLS 1.2 and 1.3.
const RUSTLS_BYTES: usize = 3584;

/// The rustls state of a connection, in which this process is either the TLS server or the TLS client.
enum Side {
    Server(UnbufferedServerConnection),
    Client(UnbufferedClientConnection),
}

/// Encrypts and decrypts one connection.
pub(crate) struct Codec {
    side: Box<Side>,
    /// The fallback configuration for a client that can exchange keys by P-384 only.
    with_p384: Option<Arc<ServerConfig>>,
    /// The beginning of an incomplete record or handshake message.
    incoming: Vec<u8>,
    /// Bytes for the peer that belong to TLS itself: the handshake, tickets and alerts.
    pub(crate) outgoing: Vec<u8>,
    is_at_end: bool,
    /// The peer has violated the protocol: only the alert is left to send.
    has_failed: bool,
}

/// The TLS configurations for incoming connections.
#[derive(Clone, Debug)]
pub(crate) struct ServerRules {
    /// The configuration without P-384. rustls would prefer P-384 to X25519 and P-256, whatever the order of the
    /// groups. But P-384 takes five times as long, and costs one more round trip for clients that begin with another
    /// group, as OpenSSL does.
    pub(crate) usual: Arc<ServerConfig>,
    /// The configuration for clients that support only P-384.
    pub(crate) with_p384: Arc<ServerConfig>,
}

/// The action to take once rustls allows sending on the connection.
#[derive(Clone, Copy)]
enum Task<'a> {
    Nothing,
    Encrypt(&'a [u8]),
    /// Send `close_notify`: this side sends nothing more.
    Finish,
}

/// The result of one step of rustls.
enum RustlsOutcome {
    /// There is more to do.
    Again,
    PeerFinished,
    /// Rustls needs more input.
    Blocked {
        is_open: bool,
    },
}

impl Codec {
    fn new(side: Side) -> Self {
        Self {
            side: Box::new(side),
            with_p384: None,
            incoming: Vec::new(),
            outgoing: Vec::new(),
            is_at_end: false,
            has_failed: false,
        }
    }

    /// Creates the codec for the server side of a connection.
    ///
    /// # Errors
    /// When the system provides no random bytes.
    pub(crate) fn server(rules: ServerRules) -> Result<Self, Error> {
        let server = UnbufferedServerConnection::new(rules.usual)?;
        Ok(Self {
            with_p384: Some(rules.with_p384),
            ..Self::new(Side::Server(server))
        })
    }

    /// Creates the codec for the client side of a connection. `host` is the name of the server.
    ///
    /// # Errors
    /// When the system provides no random bytes.
    pub(crate) fn client(
        config: Arc<ClientConfig>,
        host: ServerName<'static>,
    ) -> Result<Self, Error> {
        let client = UnbufferedClientConnection::new(config, host)?;
        Ok(Self::new(Side::Client(client)))
    }

    /// The certificate that the client has presented. `None` if this codec is the client side.
    pub(crate) fn client_certificate(&self) -> Option<&CertificateDer<'static>> {
        match &*self.side {
            Side::Server(server) => server.peer_certificates()?.first(),
            Side::Client(_) => None,
        }
    }

    /// The bytes that the codec has allocated.
    pub(crate) fn memory(&self) -> usize {
        let chain = match &*self.side {
            Side::Server(server) => server.peer_certificates(),
            Side::Client(client) => client.peer_certificates(),
        };
        let certificates = chain
            .unwrap_or_default()
            .iter()
            .map(|certificate| certificate.len());
        RUSTLS_BYTES + certificates.sum::<usize>() + self.incoming.capacity()
    }

    /// Decrypts `bytes` and appends the result to `plain`. An error leaves an alert for the peer in `outgoing`.
    ///
    /// # Errors
    /// When the peer breaks the rules of TLS, or its certificate is refused.
    pub(crate) fn receive(
        &mut self,
        bytes: &mut [u8],
        plain: &mut Vec<u8>,
    ) -> Result<Progress, Error> {
        let mut outgoing = std::mem::take(&mut self.outgoing);
        let mut done = if self.incoming.is_empty() {
            let (used, done) = self.process(bytes, plain, &mut outgoing, Task::Nothing);
            self.incoming.extend_from_slice(&bytes[used..]);
            done
        } else {
            let mut incoming = std::mem::take(&mut self.incoming);
            incoming.extend_from_slice(bytes);
            let (used, done) = self.process(&mut incoming, plain, &mut outgoing, Task::Nothing);
            self.keep_rest(incoming, used);
            done
        };

        if done.is_ok() && !self.is_at_end && self.incoming.len() > INCOMING_BYTES_MAX {
            self.has_failed = true;
            done = Err(InvalidMessage::HandshakePayloadTooLarge.into());
        }
        if done.is_err() || self.is_at_end {
            // Discard the remaining input after an error or after the peer's `close_notify`.
            self.incoming = Vec::new();
        }
        self.outgoing = outgoing;
        done
    }

    /// Keeps the bytes of `incoming` after the first `used`, and frees memory that an idle connection does not need.
    fn keep_rest(&mut self, mut incoming: Vec<u8>, used: usize) {
        if used < incoming.len() {
            incoming.drain(..used);
            if incoming.capacity() > 2 * RECORD_BYTES
                && incoming.len() <= RECORD_BYTES + RECORD_OVERHEAD
            {
                incoming.shrink_to(RECORD_BYTES + RECORD_OVERHEAD);
            }
            self.incoming = incoming;
        }
    }

    /// Appends everything for the peer to `out`: first the messages of TLS itself, then the records of `bytes`.
    ///
    /// # Errors
    /// When the keys were used for too many records, and TLS 1.2 cannot replace them.
    pub(crate) fn send(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
        self.write(Task::Encrypt(bytes), out)
    }

    /// Appends `close_notify` to `out`, which tells the peer that nothing more follows.
    pub(crate) fn finish(&mut self, out: &mut Vec<u8>) {
        // Ignore the error: a failed connection has sent an alert, and needs no `close_notify`.
        let _ignored = self.write(Task::Finish, out);
    }

    fn write(&mut self, task: Task<'_>, out: &mut Vec<u8>) -> Result<(), Error> {
        out.append(&mut std::mem::take(&mut self.outgoing));
        let mut incoming = std::mem::take(&mut self.incoming);
        let mut plain = Vec::new();
        let (used, done) = self.process(&mut incoming, &mut plain, out, task);
        debug_assert!(plain.is_empty(), "complete records were decrypted before");
        self.keep_rest(incoming, used);
        done.map(drop)
    }

    /// Lets rustls work until it needs more input. Returns how many bytes of `input` it has used.
    fn process(
        &mut self,
        input: &mut [u8],
        plain: &mut Vec<u8>,
        outgoing: &mut Vec<u8>,
        mut task: Task<'_>,
    ) -> (usize, Result<Progress, Error>) {
        let mut used = 0;
        while !self.has_failed {
            let began = used;
            let rest = &mut input[used..];
            let (discarded, done) = match &mut *self.side {
                Side::Server(server) => {
                    step(server.process_tls_records(rest), plain, outgoing, &mut task)
                }
                Side::Client(client) => {
                    step(client.process_tls_records(rest), plain, outgoing, &mut task)
                }
            };
            used += discarded;

            match done {
                Ok(RustlsOutcome::Again) => {}
                Ok(RustlsOutcome::PeerFinished) => self.is_at_end = true,
                Ok(RustlsOutcome::Blocked { is_open }) => {
                    let is_at_end = self.is_at_end;
                    return (used, Ok(Progress { is_open, is_at_end }));
                }
                Err(error) => {
                    if let Some(server) = self.try_with_p384(&error) {
                        // Rewind the input, so that the new rustls connection reads the `ClientHello` again.
                        *self.side = Side::Server(server);
                        used = began;
                        continue;
                    }
                    self.has_failed = true;
                    self.write_alert(outgoing);
                    return (used, Err(error));
                }
            }
        }
        (input.len(), Err(Error::HandshakeNotComplete))
    }

    /// Starts the handshake over with P-384, if `error` says that the client supports none of the usual groups.
    fn try_with_p384(&mut self, error: &Error) -> Option<UnbufferedServerConnection> {
        let config = self.with_p384.take()?;
        match error {
            Error::PeerIncompatible(PeerIncompatible::NoKxGroupsInCommon) => {
                UnbufferedServerConnection::new(config).ok()
            }
            _ => None,
        }
    }

    /// The key exchange group that the handshake has negotiated.
    #[cfg(test)]
    pub(super) fn key_exchange(&self) -> Option<rustls::NamedGroup> {
        let group = match &*self.side {
            Side::Server(server) => server.negotiated_key_exchange_group(),
            Side::Client(client) => client.negotiated_key_exchange_group(),
        };
        group.map(|group| group.name())
    }

    /// Writes the alert after a failure. Rustls must not see any input again: it would fail in its own assertions.
    fn write_alert(&mut self, outgoing: &mut Vec<u8>) {
        let plain = &mut Vec::new();
        let task = &mut Task::Nothing;
        loop {
            let (_, done) = match &mut *self.side {
                Side::Server(server) if server.wants_write() => {
                    step(server.process_tls_records(&mut []), plain, outgoing, task)
                }
                Side::Client(client) if client.wants_write() => {
                    step(client.process_tls_records(&mut []), plain, outgoing, task)
                }
                _ => return,
            };
            if done.is_err() {
                return;
            }
        }
    }
}

/// Handles one state of rustls. Returns how many bytes of the input are no longer needed.
fn step<Data>(
    status: UnbufferedStatus<'_, '_, Data>,
    plain: &mut Vec<u8>,
    outgoing: &mut Vec<u8>,
    task: &mut Task<'_>,
) -> (usize, Result<RustlsOutcome, Error>) {
    let mut discarded = status.discard;
    let done = status.state.and_then(|state| match state {
        ConnectionState::ReadTraffic(mut traffic) => {
            while let Some(record) = traffic.next_record() {
                let record = record?;
                discarded += record.discard;
                plain.extend_from_slice(record.payload);
            }
            Ok(RustlsOutcome::Again)
        }
        ConnectionState::EncodeTlsData(data) => {
            encode(data, outgoing);
            Ok(RustlsOutcome::Again)
        }
        ConnectionState::TransmitTlsData(transmit) => {
            transmit.done();
            Ok(RustlsOutcome::Again)
        }
        ConnectionState::PeerClosed => Ok(RustlsOutcome::PeerFinished),
        ConnectionState::WriteTraffic(mut traffic) => {
            match std::mem::replace(task, Task::Nothing) {
                Task::Nothing => {}
                Task::Encrypt(bytes) => {
                    // rustls copies each record behind a header of 5 bytes. Large buffers begin at a page, and copying
                    // to almost the same offset in another page is slow (4K aliasing). So the short record goes first.
                    let (short, full) = bytes.split_at(bytes.len() % RECORD_BYTES);
                    for part in [short, full].into_iter().filter(|part| !part.is_empty()) {
                        let room = part.len() + (part.len() / RECORD_BYTES + 1) * RECORD_OVERHEAD;
                        append_records(outgoing, room, |to| traffic.encrypt(part, to))?;
                    }
                }
                Task::Finish => {
                    let close_notify = |to: &mut [u8]| traffic.queue_close_notify(to);
                    // If the keys cannot encrypt another record, the connection ends without `close_notify`.
                    let _ignored = append_records(outgoing, 2 * RECORD_OVERHEAD, close_notify);
                }
            }
            Ok(RustlsOutcome::Blocked { is_open: true })
        }
        ConnectionState::Closed => Ok(RustlsOutcome::Blocked { is_open: true }),
        // The other states, such as early data (0-RTT), do not occur: the server accepts no early data.
        _ => Ok(RustlsOutcome::Blocked { is_open: false }),
    });
    (discarded, done)
}

/// Appends a message of the handshake.
fn encode<Data>(mut data: EncodeTlsData<'_, Data>, outgoing: &mut Vec<u8>) {
    let start = outgoing.len();
    if let Err(EncodeError::InsufficientSize(missing)) = data.encode(&mut []) {
        outgoing.resize(start + missing.required_size, 0);
        let written = data.encode(&mut outgoing[start..]).unwrap_or(0);
        outgoing.truncate(start + written);
    }
}

/// Appends the records that `encrypt` writes. `room` is an estimate of their size.
fn append_records(
    outgoing: &mut Vec<u8>,
    mut room: usize,
    mut encrypt: impl FnMut(&mut [u8]) -> Result<usize, EncryptError>,
) -> Result<(), Error> {
    let start = outgoing.len();
    loop {
        outgoing.resize(start + room, 0);
        match encrypt(&mut outgoing[start..]) {
            Ok(written) => {
                outgoing.truncate(start + written);
                return Ok(());
            }
            // Retry with more room: rustls may put its own messages, such as a key update, before the data.
            Err(EncryptError::InsufficientSize(missing)) => room = missing.required_size,
            Err(EncryptError::EncryptExhausted) => {
                outgoing.truncate(start);
                return Err(Error::EncryptError);
            }
        }
    }
}
