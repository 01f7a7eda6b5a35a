//! Finds the complete requests in a client's input, and runs them in batches (`processInputBuffer` in Redis).
//!
//! Shape: the requests are parsed in the poller's buffer, without a copy. An incomplete request at the end is copied into the
//! connection and continued with the next bytes. So is all input of a client that waits.

use super::batch::{Frame, LargeArg, RunEnd, frame_batch, prefetch_keys, run_batch};
use super::connection::Conn;
use super::cross_client_batch::CrossClientBatch;
use super::flags::SessionFlags;
use super::input::Partial;
use super::limits::{check_input_limit, store_partial};
use super::turn::Turn;
use crate::server_state::ServerState;
use crate::stats::Counter;
use bytes::Bytes;
use dovetail_base::ConnId;
use dovetail_resp::{Parser, ProtocolError, ReplyBuf, Stop};
use dovetail_seam::log_event;
use dovetail_seam::machine::Action;
use dovetail_seam::poller::{AFTER_VALUE_BYTES, Share};

/// A closed client must log in within this many requests, or the rest is dropped. Nobody gets its errors, so the output limit
/// that stops other strangers would never stop it.
const LOGIN_REQUESTS_MAX: usize = 8;

/// Less input says too little about a client to change its share. A TLS record has more.
const SAMPLE_BYTES_MIN: usize = Share::Client.bytes() / 2;
/// With arguments of this average length, a bulk share has fewer of them than the usual share of a flood of small requests.
const BULK_ARG_BYTES: usize = 256;

/// The length of the line end that follows each argument.
const CRLF_BYTES: usize = 2;

/// A buffer of requests.
enum Chunk<'a> {
    /// The buffer belongs to the poller.
    Borrowed(&'a [u8]),
    /// The buffer belongs to the connection.
    Owned(Box<Partial>),
}

impl Chunk<'_> {
    fn contents(&self) -> &[u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Owned(partial) => partial.unread(),
        }
    }

    /// The bytes from offset `from` on, to be kept with the connection.
    fn rest(self, from: usize) -> Box<Partial> {
        match self {
            Self::Borrowed(bytes) => Box::new(Partial {
                bytes: bytes[from..].to_vec(),
                ..Partial::default()
            }),
            Self::Owned(mut partial) => {
                partial.consume(from);
                partial
            }
        }
    }
}

/// The sender of received bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Origin {
    /// The sender is a client, and its requests were handled.
    Client,
    /// The other node of a slot migration.
    SlotPeer,
    /// An HTTP client, or a server that the engine has connected to.
    Other,
}

/// Runs the requests of clients.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    /// The parsed requests of the current batch. A field only so that its memory is reused.
    frames: Vec<Frame>,
    /// An idle parser. A field only so that its memory is reused.
    parser: Parser,
    /// Small requests of several connections, which run together later in this iteration.
    cross_client_batch: CrossClientBatch,
}

impl Requests {
    /// Runs or buffers the bytes that a client has sent. If they are no requests, the result says which
    /// feature they are for.
    pub(crate) fn on_received(
        &mut self,
        server: &mut ServerState,
        id: ConnId,
        bytes: &mut [u8],
    ) -> Origin {
        let now = server.now;
        server.stats.add(Counter::BytesIn, bytes.len() as u64);
        server.stats.add(Counter::Reads, 1);

        // Requests that were collected from other clients arrived first, so they run first.
        let may_batch = self.cross_client_batch.may_take(server, id, bytes);
        if !may_batch {
            self.run_cross_client_batch(server);
        }

        server.clients.count_as_active(id, now.monotonic);
        let Some(conn) = server.clients.get_mut(id) else {
            return Origin::Other;
        };
        let session = &mut conn.session;
        session.last_active = now.monotonic;
        session.bytes_in += bytes.len() as u64;

        // A connection that sends no requests is either closing, and its input is dropped, or it is
        // a peer in a slot migration, which handles the input itself.
        let sends_no_requests = session.flags.intersects(SessionFlags::NO_REQUESTS) || conn.closing;
        if sends_no_requests || server.shutdown.is_requested() {
            let is_closing = session.flags.intersects(SessionFlags::CLOSING) || conn.closing;
            return if is_closing || server.shutdown.is_requested() {
                Origin::Client
            } else {
                Origin::SlotPeer
            };
        }

        if session.has(SessionFlags::WAITING) || conn.is_behind_with_reading() {
            collect_input(server, id, bytes);
        } else if let Some(mut partial) = conn.input.partial.take() {
            partial.append(bytes);
            self.run_partial(server, id, partial);
        } else if !(may_batch && self.cross_client_batch.collect_chunk(server, id, bytes)) {
            // Without earlier input, the requests run directly from the poller's buffer.
            let mut parser = std::mem::take(&mut self.parser);
            debug_assert_eq!(parser.position(), 0, "a parser is kept between buffers");
            let end = self.run_requests(server, id, bytes, &mut parser);
            self.keep_unfinished(server, id, end, Chunk::Borrowed(bytes), parser);
            check_input_limit(server, id);
        }

        Origin::Client
    }

    /// Runs the collected requests of several connections.
    #[inline]
    pub(crate) fn run_cross_client_batch(&mut self, server: &mut ServerState) {
        self.cross_client_batch.run_all(server);
    }

    /// Asserts that no request of this iteration is left for the next one.
    pub(crate) fn check(&self) {
        assert!(
            self.cross_client_batch.has_no_chunk(),
            "requests were collected and not run"
        );
    }

    /// Continues a request whose large argument has been received completely.
    pub(crate) fn on_filled(&mut self, server: &mut ServerState, id: ConnId, buffer: Vec<u8>) {
        server.stats.add(Counter::Reads, 1);
        let Some(conn) = server.clients.get_mut(id) else {
            return;
        };
        conn.session.last_active = server.now.monotonic;

        let Some(mut partial) = conn.input.partial.take() else {
            return;
        };

        // The first bytes of the argument arrived with the request, and were counted then.
        let prefix_len = std::mem::take(&mut partial.large_arg_prefix_len);
        let new_bytes = buffer.len().saturating_sub(prefix_len) as u64;
        server.stats.add(Counter::BytesIn, new_bytes);
        conn.session.bytes_in += new_bytes;
        let len = std::mem::take(&mut partial.large_arg_len);
        debug_assert_eq!(
            buffer.len(),
            len + CRLF_BYTES,
            "the poller has received another number of bytes than it was asked for"
        );

        // The buffer ends with CRLF, which is no part of the argument.
        let mut arg = buffer;
        arg.truncate(len);
        // The spare capacity would cost a value of 16 KiB or 1 MiB a whole size class of the allocator.
        arg.shrink_to_fit();
        partial.parser.supply(Bytes::from(arg));
        self.run_partial(server, id, partial);
    }

    /// Runs the requests that a client has sent while it waited, unless it waits again.
    pub(super) fn run_stored_input(&mut self, server: &mut ServerState, id: ConnId) {
        let Some(conn) = server.clients.get_mut(id) else {
            return;
        };
        if conn.closing || conn.session.flags.intersects(SessionFlags::WAITING) {
            return;
        }
        if let Some(partial) = conn.input.partial.take() {
            self.run_partial(server, id, partial);
        }
    }

    fn run_partial(&mut self, server: &mut ServerState, id: ConnId, mut partial: Box<Partial>) {
        if server.shutdown.is_requested() {
            return;
        }
        debug_assert_eq!(
            partial.large_arg_len, 0,
            "a large argument is still being received"
        );

        server
            .clients
            .set_running_input(id, partial.bytes.capacity());
        let mut parser = std::mem::take(&mut partial.parser);
        let unread = &mut partial.bytes[partial.start..];
        let end = self.run_requests(server, id, unread, &mut parser);
        server.clients.set_running_input(id, 0);

        self.keep_unfinished(server, id, end, Chunk::Owned(partial), parser);
        if let Some(conn) = server.clients.get_mut(id)
            && conn.input.is_empty()
        {
            conn.session.clear_flags(SessionFlags::LONG_PIPELINE);
        }
        // The stored input was consumed: update the connection's memory usage.
        server.clients.update_memory(id);
        check_input_limit(server, id);
    }

    /// Stores the part of a buffer that has not run yet in the connection. `end` says why the
    /// requests have stopped running.
    fn keep_unfinished(
        &mut self,
        server: &mut ServerState,
        id: ConnId,
        end: RunEnd,
        chunk: Chunk<'_>,
        mut parser: Parser,
    ) {
        let len = chunk.contents().len();
        let (from, parser) = match end {
            // All complete requests have run. An incomplete one, if any, begins at `from`.
            RunEnd::NeedsInput(from) => {
                parser.cut(from);
                if from == len {
                    debug_assert!(
                        parser.is_idle(),
                        "the next client would continue this request"
                    );
                    self.parser = parser;
                    return;
                }
                (from, parser)
            }
            // This request must run again later, so the parser keeps it in parsed form.
            RunEnd::Postponed {
                arg_range,
                start,
                end,
            } => {
                parser.hold(arg_range, start, end);
                (start, parser)
            }
            // The client is blocked. Its remaining input is parsed anew when it resumes.
            RunEnd::Halted(from) if from < len => (from, Parser::default()),
            // The rest of the argument will never arrive.
            RunEnd::Large(_) if server.clients.has_flag(id, SessionFlags::HALF_CLOSED) => return,
            RunEnd::Large(arg) => {
                receive_large_arg(server, id, chunk.contents(), arg, parser);
                return;
            }
            RunEnd::Halted(_) | RunEnd::Closing => return,
        };

        let mut partial = chunk.rest(from);
        partial.parser = parser;
        store_partial(&mut server.stats, &mut server.clients, id, partial);
    }

    /// Runs the complete requests of `bytes`, for one turn.
    fn run_requests(
        &mut self,
        server: &mut ServerState,
        id: ConnId,
        bytes: &mut [u8],
        parser: &mut Parser,
    ) -> RunEnd {
        let mut output = server.take_output(id);
        let mut turn = Turn::new(&server.clients, output.len());
        let mut frames = std::mem::take(&mut self.frames);
        // If the parser is in the middle of a request, that request begins at offset 0 of the stored input.
        let mut request_start = if parser.is_idle() {
            parser.position()
        } else {
            0
        };
        let (mut requests, mut args) = (0, 0);

        let end = loop {
            frames.clear();
            let stop = frame_batch(server, id, bytes, parser, &mut request_start, &mut frames);
            requests += frames.len();
            if !frames.is_empty() {
                prefetch_keys(server, id, bytes, parser, &mut frames);
                let stopped = run_batch(
                    &mut server.dispatcher(id, &mut output),
                    &mut turn,
                    bytes,
                    parser,
                    &frames,
                );
                if let Some(end) = stopped {
                    requests -= end.count_left(&frames);
                    break end;
                }
                // The replies have exceeded the output limit, so the connection must be closed.
                if output.is_cut() {
                    break RunEnd::Closing;
                }
                // Without a login, a batch is a single request, so the count cannot skip this value.
                if requests == LOGIN_REQUESTS_MAX && is_closed_stranger(server, id) {
                    server.clients.close_now(id);
                    break RunEnd::Closing;
                }
                args += parser.argv().0.len();
                parser.forget();
            }
            match stop {
                Stop::Request | Stop::Inline => {}
                Stop::NeedMore => break RunEnd::NeedsInput(request_start),
                Stop::Large { start, len } => {
                    break RunEnd::Large(LargeArg {
                        request: request_start,
                        start,
                        len,
                    });
                }
                Stop::Bad(error) => {
                    self.refuse_bytes(server, id, error, &mut output);
                    break RunEnd::Closing;
                }
            }
        };

        if bytes.len() >= SAMPLE_BYTES_MIN {
            let has_run_all = matches!(end, RunEnd::NeedsInput(_) | RunEnd::Large(_));
            let args = args + parser.argv().0.len();
            choose_share(
                server,
                id,
                has_run_all && args * BULK_ARG_BYTES <= bytes.len(),
            );
        }
        server.stats.count_pipeline(requests);
        self.frames = frames;
        server.return_output(id, output);
        end
    }

    /// Replies with a protocol error and closes the connection.
    fn refuse_bytes(
        &mut self,
        server: &mut ServerState,
        id: ConnId,
        error: ProtocolError,
        output: &mut ReplyBuf,
    ) {
        if !server.clients.has_flag(id, SessionFlags::REPLY_OFF) {
            let mut reply = dovetail_resp::Reply {
                buf: output,
                protocol: Default::default(),
            };
            reply.error(&error.line());
        }

        server.stats.count_error("ERR");
        if error == ProtocolError::Encrypted {
            log_tls_client(server, id);
        }
        server.clients.close_after_reply(id);
    }
}

/// Gives a client the bulk share of input, or takes it away. Other servers keep theirs, and strangers get none.
#[cold]
fn choose_share(server: &mut ServerState, id: ConnId, is_bulk: bool) {
    // A client that has to wait keeps its share, beside the input that it had before.
    let is_bulk = is_bulk && server.clients.may_each_hold(2 * Share::Bulk.bytes());
    let exempt = SessionFlags::REPLICA | SessionFlags::SLOT_PEER;
    let Some(Conn { session, .. }) = server.clients.get_mut(id) else {
        return;
    };
    let is_bulk = is_bulk && !session.has(SessionFlags::AUTH_REQUIRED);
    if session.has(SessionFlags::BULK_SHARE) == is_bulk || session.has(exempt) || id.is_link() {
        return;
    }

    let share = if is_bulk {
        session.set_flags(SessionFlags::BULK_SHARE);
        Share::Bulk
    } else {
        session.clear_flags(SessionFlags::BULK_SHARE);
        Share::Client
    };
    server.out.actions.push(Action::SetShare(id, share));
}

/// Whether a client has closed its connection, and may run nothing until it has logged in.
fn is_closed_stranger(server: &ServerState, id: ConnId) -> bool {
    server.clients.has_flag(id, SessionFlags::GONE)
        && server.clients.has_flag(id, SessionFlags::AUTH_REQUIRED)
}

/// Stores the input of a client that waits, or may have to wait for its output.
#[cold]
fn collect_input(server: &mut ServerState, id: ConnId, bytes: &[u8]) {
    let Some(conn) = server.clients.get_mut(id) else {
        return;
    };
    let mut partial = conn.input.partial.take().unwrap_or_default();
    partial.append(bytes);
    if !conn.session.has(SessionFlags::WAITING) {
        server.clients.make_ready(id);
    }

    store_partial(&mut server.stats, &mut server.clients, id, partial);
    check_input_limit(server, id);
    server
        .clients
        .pace_input(id, &server.config, &mut server.out);
}

/// Logs that a client speaks TLS to a plain-text port.
fn log_tls_client(server: &mut ServerState, id: ConnId) {
    if server
        .clients
        .may_warn(log_event::CLIENT_USES_TLS, server.now)
    {
        let peer = server.clients.peer_text(id);
        let line = format!(
            "Client {peer} uses TLS on a port without it. Let it connect to tls-port, or without TLS"
        );
        server.host.log(log_event::CLIENT_USES_TLS, &line);
    }
}

/// Asks the poller to receive a large argument directly into its final buffer.
fn receive_large_arg(
    server: &mut ServerState,
    id: ConnId,
    bytes: &[u8],
    arg: LargeArg,
    mut parser: Parser,
) {
    let LargeArg {
        request,
        start,
        len,
    } = arg;

    // The client chooses the length, so the allocation may fail.
    let wanted = len + CRLF_BYTES;
    let mut buffer = Vec::new();
    if buffer
        .try_reserve_exact(wanted + AFTER_VALUE_BYTES)
        .is_err()
    {
        server.log_and_close(
            id,
            log_event::CLIENT_DROPPED,
            "there is not enough memory for a large argument",
        );
        return;
    }
    buffer.extend_from_slice(&bytes[start..]);
    debug_assert!(
        buffer.len() < wanted,
        "the argument is complete: what follows it would become a part of it"
    );

    // Keep the part of the request before the large argument.
    parser.cut(request);
    let partial = Box::new(Partial {
        bytes: bytes[request..start].to_vec(),
        start: 0,
        parser,
        large_arg_len: len,
        large_arg_prefix_len: buffer.len(),
    });

    server.out.actions.push(Action::Fill {
        conn: id,
        buffer,
        wanted,
    });
    store_partial(&mut server.stats, &mut server.clients, id, partial);
}
