//! Finds the complete requests in a client's input, and runs them in batches (`processInputBuffer` in Redis).
//!
//! Shape: the requests are parsed in the poller's buffer, without a copy. An incomplete request at the end is copied into the
//! connection and continued with the next bytes. So is all input of a client that waits.

use super::batch::{Frame, LargeArg, RunEnd, frame_batch, prefetch_keys, run_batch};
use super::cross_client_batch::CrossClientBatch;
use super::flags::SessionFlags;
use super::input::Partial;
use super::limits::{check_input_limit, keep_input, pace_input, store_partial};
use super::postponed::Awaited;
use super::streamed_reply::continue_streaming;
use crate::blocking::{continue_computation, drop_unused_result};
use crate::replication::throttle_writers;
use crate::server_state::{ServerState, TimeSlice};
use crate::stats::{Counter, Job, begin_fetched_requests, begin_late_requests, end_late_requests};
use crate::tiering::Fetching;
use bytes::Bytes;
use dovetail_base::ConnId;
use dovetail_resp::{Parser, ProtocolError, ReplyBuf, Stop};
use dovetail_seam::log_event;
use dovetail_seam::machine::Action;
use dovetail_seam::poller::AFTER_VALUE_BYTES;

/// No further slice of a yielded request begins in an iteration after this many nanoseconds.
const UNFINISHED_NANOS: u64 = 200_000;
/// The maximum number of slices that all yielded requests get in one iteration.
const UNFINISHED_SLICES_MAX: u32 = 4;
/// The length of the line end that follows each argument.
const CRLF_BYTES: usize = 2;

/// A buffer of requests.
enum Chunk<'a> {
    /// The buffer belongs to the poller.
    Borrowed(&'a [u8]),
    /// The buffer belongs to the connection.
    Owned(Vec<u8>),
}

impl Chunk<'_> {
    fn contents(&self) -> &[u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Owned(bytes) => bytes,
        }
    }

    /// The bytes from offset `from` on, to be kept with the connection.
    fn rest(self, from: usize) -> Vec<u8> {
        match self {
            Self::Borrowed(bytes) => bytes[from..].to_vec(),
            Self::Owned(mut bytes) => {
                bytes.drain(..from);
                bytes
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

        // A client that is blocked or postponed only collects input.
        let is_waiting = session.flags.intersects(SessionFlags::WAITING);
        // `partial` is earlier input that has not run yet. Without any, requests run directly from
        // the poller's buffer.
        match conn.input.partial.take() {
            None if is_waiting => {
                keep_input(&mut server.stats, &mut server.clients, id, bytes);
                check_input_limit(server, id);
            }
            None if may_batch && self.cross_client_batch.collect_chunk(server, id, bytes) => {}
            None => {
                let mut parser = std::mem::take(&mut self.parser);
                debug_assert_eq!(parser.position(), 0, "a parser is kept between buffers");
                let end = self.run_requests(server, id, bytes, &mut parser);
                self.keep_unfinished(server, id, end, Chunk::Borrowed(bytes), parser);
                check_input_limit(server, id);
            }
            Some(mut partial) => {
                debug_assert_eq!(
                    partial.large_arg_len, 0,
                    "the poller has not put these bytes into the buffer of the large argument"
                );
                partial.bytes.extend_from_slice(bytes);
                if is_waiting {
                    store_partial(&mut server.stats, &mut server.clients, id, partial);
                    check_input_limit(server, id);
                    // Stop reading while the client waits for values on disk and its requests pile
                    // up.
                    pace_input(&mut server.clients, &mut server.out, id);
                } else {
                    self.run_partial(server, id, *partial);
                }
            }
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

    /// Runs the next requests of the clients that were blocked and have their reply.
    pub(crate) fn resume_unblocked(&mut self, server: &mut ServerState) {
        // Requests that run now may serve other blocked clients, which resume as well.
        while let resumed = server.blocked.take_resumed()
            && !resumed.is_empty()
        {
            for conn in resumed {
                self.resume_client(server, conn);
            }
        }
    }

    /// Retries the postponed requests if CLIENT PAUSE has timed out, or if another reason for their wait has ended.
    #[inline]
    pub(crate) fn resume_postponed(&mut self, server: &mut ServerState) {
        let now = server.now.monotonic;
        let has_timed_out = server
            .clients
            .pause
            .take_if(|pause| pause.until <= now)
            .is_some();
        if !has_timed_out && !server.clients.postponed.is_woken() {
            return;
        }
        server.keyspace.keeps_expired = server.ctx().keeps_expired();
        for conn in server.clients.postponed.take_paused() {
            self.retry_late(server, conn);
            // A few writers may fill the window again. The others then keep their places in the queue.
            throttle_writers(server);
            pace_input(&mut server.clients, &mut server.out, conn);
        }
    }

    /// Runs a slice of a long computation, and the requests whose wait for one is over.
    #[inline]
    pub(crate) fn run_computations(&mut self, server: &mut ServerState) {
        server.clients.allow_next_computation();
        if server.clients.has_computation_work() {
            self.advance_computations(server);
        }
    }

    /// Advances long computations, such as a large BITOP: lets the next queued client begin one,
    /// runs a slice, and retries the requests that wait for the result. Each of these may be
    /// followed by a script that is left suspended, so the steps check `scripts.busy` again.
    #[cold]
    fn advance_computations(&mut self, server: &mut ServerState) {
        // Writers come before the next computation, also if the last one was cancelled or was for the primary.
        self.resume_string_writers(server);
        while server.scripts.busy.is_none()
            && let Some(conn) = server.clients.begin_turn()
        {
            self.retry_late(server, conn);
            server.clients.end_turn();
        }
        if server.scripts.busy.is_some() {
            return;
        }

        let Some(owner) = continue_computation(server) else {
            return;
        };

        // The owner comes last, because writes to the strings wait only as long as it has not taken the result.
        self.share_result(server);
        if server.scripts.busy.is_none() {
            self.retry_late(server, owner);
            drop_unused_result(&mut server.clients, owner);
            self.resume_string_writers(server);
        }
    }

    /// Offers a complete result to the clients in the queue, up to the first one that has another request.
    fn share_result(&mut self, server: &mut ServerState) {
        let requests_of = |server: &ServerState, conn| {
            let session = server.clients.session(conn);
            session.map(|session| session.commands)
        };

        while server.scripts.busy.is_none()
            && let Some(conn) = server.clients.begin_shared_turn()
        {
            let before = requests_of(server, conn);
            self.retry_late(server, conn);
            server.clients.end_turn();

            if requests_of(server, conn) == before {
                server.clients.restore_turn(conn);
                return;
            }
        }
    }

    fn resume_string_writers(&mut self, server: &mut ServerState) {
        if server.scripts.busy.is_none() {
            for conn in server.clients.take_string_writers() {
                self.retry_late(server, conn);
            }
        }
    }

    /// Runs the requests again that have waited for the store for cold values.
    #[inline]
    pub(crate) fn resume_fetched(&mut self, server: &mut ServerState) {
        for conn in Fetching::take_ready(server) {
            self.retry_after_store(server, conn);
        }

        // A few writers may fill the store again. The others then stay in the queue, instead of running in vain.
        for _ in 0..server.fetching.writers() {
            let Some(conn) = Fetching::take_writer(server) else {
                break;
            };
            self.retry_after_store(server, conn);
        }
    }

    fn retry_after_store(&mut self, server: &mut ServerState, conn: ConnId) {
        if server.clients.awaits(conn, Awaited::Store) {
            begin_fetched_requests(server, conn);
            self.retry(server, conn);
            pace_input(&mut server.clients, &mut server.out, conn);
        }
    }

    /// Runs the requests again that have waited for the changes of the primary.
    pub(crate) fn resume_after_changes(&mut self, server: &mut ServerState) {
        for conn in server.clients.postponed.take_after_changes() {
            self.retry(server, conn);
        }
    }

    /// Runs the next slices of requests that do long work, one client after the other.
    pub(crate) fn resume_yielded(&mut self, server: &mut ServerState) {
        if !server.clients.postponed.wants_slice() {
            return;
        }
        let slice = TimeSlice::begin(server, Job::Computation);
        let mut slice = slice.limited(UNFINISHED_NANOS, UNFINISHED_SLICES_MAX);
        // The requests behind a finished one run too, and may leave a script suspended.
        while server.scripts.busy.is_none()
            && let Some(conn) = server.clients.postponed.take_next_slice()
        {
            self.retry(server, conn);
            if !slice.goes_on() {
                break;
            }
        }
        slice.finish(server);
    }

    /// Like [`Self::retry`], and the wait counts towards a slow reply.
    fn retry_late(&mut self, server: &mut ServerState, conn: ConnId) {
        begin_late_requests(server, conn);
        self.retry(server, conn);
    }

    /// Ends the wait of a client whose request was postponed, and runs its requests. A streamed reply must be complete first.
    pub(crate) fn retry(&mut self, server: &mut ServerState, conn: ConnId) {
        #[cfg(test)]
        server.clients.postponed.reruns.update(|count| count + 1);

        server.clients.unblock(conn, server.now.monotonic);
        if server.clients.is_streaming(conn) {
            continue_streaming(server, conn);
        }
        self.resume_client(server, conn);
        end_late_requests(&mut server.stats, &mut server.clients, conn);
        let ended = server
            .clients
            .get(conn)
            .map(|client| client.session.commands);
        let unfinished = &mut server.clients.continuations;
        unfinished.drop_ended(conn, ended.unwrap_or(u64::MAX));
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
        let new_bytes = buffer.len().saturating_sub(partial.large_arg_prefix_len) as u64;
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
        self.run_partial(server, id, *partial);
    }

    /// Runs the requests that a connection sent while it was blocked.
    pub(crate) fn resume_client(&mut self, server: &mut ServerState, id: ConnId) {
        server.clients.close_if_half_closed(id);
        let Some(conn) = server.clients.get_mut(id) else {
            return;
        };
        // A request that has arrived since the client was served may wait by now. The end of that wait resumes the client.
        if conn.closing || conn.session.flags.intersects(SessionFlags::WAITING) {
            return;
        }
        if let Some(partial) = conn.input.partial.take() {
            self.run_partial(server, id, *partial);
        }
    }

    fn run_partial(&mut self, server: &mut ServerState, id: ConnId, partial: Partial) {
        if server.shutdown.is_requested() {
            return;
        }
        debug_assert_eq!(
            partial.large_arg_len, 0,
            "a large argument is still being received"
        );
        let Partial {
            mut bytes,
            mut parser,
            ..
        } = partial;
        let end = self.run_requests(server, id, &mut bytes, &mut parser);
        self.keep_unfinished(server, id, end, Chunk::Owned(bytes), parser);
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

        let bytes = chunk.rest(from);
        let partial = Partial {
            bytes,
            parser,
            ..Partial::default()
        };
        store_partial(
            &mut server.stats,
            &mut server.clients,
            id,
            Box::new(partial),
        );
    }

    /// Runs every complete request of `bytes`.
    fn run_requests(
        &mut self,
        server: &mut ServerState,
        id: ConnId,
        bytes: &mut [u8],
        parser: &mut Parser,
    ) -> RunEnd {
        let mut output = server.take_output(id);
        let mut frames = std::mem::take(&mut self.frames);
        // If the parser is in the middle of a request, that request begins at offset 0 of the stored input.
        let mut request_start = if parser.is_idle() {
            parser.position()
        } else {
            0
        };
        let mut requests = 0;

        let end = loop {
            frames.clear();
            let stop = frame_batch(server, id, bytes, parser, &mut request_start, &mut frames);
            requests += frames.len();
            if !frames.is_empty() {
                prefetch_keys(server, id, bytes, parser, &mut frames);
                let stopped = run_batch(
                    &mut server.dispatcher(id, &mut output),
                    bytes,
                    parser,
                    &frames,
                );
                if let Some(end) = stopped {
                    break end;
                }
                // The replies have exceeded the output limit, so the connection must be closed.
                if output.is_cut() {
                    break RunEnd::Closing;
                }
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
