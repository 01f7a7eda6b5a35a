//! Encrypts and decrypts the bytes of one connection. Knows nothing about sockets.
//!
//! Shape: rustls keeps the keys and the state of the handshake. This type keeps the only other thing that an idle
//! connection can have: the beginning of an incomplete record.

use crate::tls::{PlainText, Progress};
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncodeTlsData, EncryptError, UnbufferedStatus,
};
use rustls::{ClientConfig, Error, InvalidMessage, PeerIncompatible, ServerConfig};
use std::io::IoSlice;
use std::sync::Arc;

/// The most that one record adds to its contents, in bytes: header, nonce, type and tag.
const RECORD_OVERHEAD: usize = 32;
/// The maximum number of plain bytes in one record.
const RECORD_BYTES: usize = 16 * 1024;
/// The header of a record has its type, its version, and two bytes for the length of the rest.
const HEADER_BYTES: usize = 5;

/// A piece of output of at least this length is encrypted where it is. Shorter ones are joined, so that they share records.
const LONG_PIECE_BYTES: usize = 2 * RECORD_BYTES;
/// So many bytes of a long piece still join those before it. A large value begins at a page, which is slow for a record; see [`step`].
const JOINED_START_BYTES: usize = 1024;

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
        plain: &mut dyn PlainText,
    ) -> Result<Progress, Error> {
        let mut outgoing = std::mem::take(&mut self.outgoing);
        let mut incoming = std::mem::take(&mut self.incoming);
        let mut rest = bytes;

        // Only a record that arrives in pieces is copied. The others are decrypted where they are.
        let mut done = loop {
            if incoming.is_empty() {
                let (used, done) = self.process(rest, plain, &mut outgoing, Task::Nothing);
                begin_record(&mut incoming, &rest[used..]);
                break done;
            }

            let len = missing_bytes(&incoming).map_or(rest.len(), |len| len.min(rest.len()));
            let (now, later) = rest.split_at_mut(len);
            incoming.extend_from_slice(now);
            rest = later;
            let (used, done) = self.process(&mut incoming, plain, &mut outgoing, Task::Nothing);
            incoming.drain(..used);
            if rest.is_empty() || done.is_err() {
                break done;
            }
        };
        self.keep_rest(incoming, 0);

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

    /// Like [`Self::send`], for the concatenation of `pieces`. `joined` is a buffer for the short ones.
    ///
    /// # Errors
    /// Those of [`Self::send`].
    pub(crate) fn send_pieces(
        &mut self,
        pieces: &[IoSlice<'_>],
        joined: &mut Vec<u8>,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        if let [only] = pieces {
            return self.send(only, out);
        }
        let len: usize = pieces.iter().map(|piece| piece.len()).sum();
        out.reserve(len + (len / RECORD_BYTES + 2 * pieces.len()) * RECORD_OVERHEAD);

        joined.clear();
        for piece in pieces {
            if piece.len() < LONG_PIECE_BYTES {
                joined.extend_from_slice(piece);
                continue;
            }
            let (start, rest) = piece.split_at(JOINED_START_BYTES);
            let (records, end) = rest.split_at(rest.len() - rest.len() % RECORD_BYTES);
            joined.extend_from_slice(start);
            self.send(joined, out)?;
            self.send(records, out)?;
            joined.clear();
            joined.extend_from_slice(end);
        }
        self.send(joined, out)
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
        plain: &mut dyn PlainText,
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

/// How many bytes complete the first record of `incoming`, or its header. `None` if it is complete, and a part of a longer
/// handshake message.
fn missing_bytes(incoming: &[u8]) -> Option<usize> {
    let contents = match incoming.first_chunk::<HEADER_BYTES>() {
        Some(&[.., high, low]) => usize::from(u16::from_be_bytes([high, low])),
        None => 0,
    };
    let missing = (HEADER_BYTES + contents).saturating_sub(incoming.len());
    (missing > 0).then_some(missing)
}

/// Puts the `start` of a record into the empty `incoming`, with room for its rest. Growing later would copy it again.
fn begin_record(incoming: &mut Vec<u8>, start: &[u8]) {
    if !start.is_empty() {
        let len = start.len() + missing_bytes(start).unwrap_or(0);
        incoming.reserve_exact(len.min(RECORD_BYTES + RECORD_OVERHEAD));
        incoming.extend_from_slice(start);
    }
}

/// Handles one state of rustls. Returns how many bytes of the input are no longer needed.
fn step<Data>(
    status: UnbufferedStatus<'_, '_, Data>,
    plain: &mut dyn PlainText,
    outgoing: &mut Vec<u8>,
    task: &mut Task<'_>,
) -> (usize, Result<RustlsOutcome, Error>) {
    let mut discarded = status.discard;
    let done = status.state.and_then(|state| match state {
        ConnectionState::ReadTraffic(mut traffic) => {
            while let Some(record) = traffic.next_record() {
                let record = record?;
                discarded += record.discard;
                plain.put(record.payload);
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
