//! Cross-client batching: collects small requests of several connections, so that their keys can be prefetched together.
//!
//! A client without pipelining sends one request at a time. Its key is not in the CPU cache, so running
//! it at once would wait for memory twice: for the bucket and for the record. Instead, small complete
//! requests are collected until another kind of event arrives or the iteration ends. Then all keys are
//! prefetched, and the requests run in the order of their arrival.
//! Invariants: 1. At most one chunk of each connection is collected. 2. The collected requests run before
//! any other request or event is handled.

use super::batch::{Frame, RunEnd, db_index, finish_frame, hash_keys, prefetch_values, run_batch};
use super::flags::SessionFlags;
use super::limits::{check_input_limit, keep_input};
use super::turn::Turn;
use crate::server_state::ServerState;
use dovetail_base::ConnId;
use dovetail_resp::{Limits, Parser, Stop};
use std::ops::Range;

/// Received chunks longer than this are not batched with those of other connections; they run as their own batch.
const CHUNK_BYTES_MAX: usize = 256;
/// The maximum number of chunks that are run together.
const CHUNKS_MAX: usize = 16;

/// Requests that were received and will run later in this iteration.
#[derive(Debug, Default)]
pub(super) struct CrossClientBatch {
    bytes: Vec<u8>,
    parser: Parser,
    frames: Vec<Frame>,
    chunks: Vec<Chunk>,
}

/// The requests of one connection.
#[derive(Debug)]
struct Chunk {
    conn: ConnId,
    /// The offset at which this connection's requests end in the buffer that all chunks share.
    end: usize,
    frames: Range<usize>,
}

impl CrossClientBatch {
    /// Whether no requests have been collected.
    pub(super) fn has_no_chunk(&self) -> bool {
        self.chunks.is_empty()
    }

    fn has_chunk_of(&self, conn: ConnId) -> bool {
        self.chunks.iter().any(|chunk| chunk.conn == conn)
    }

    /// Adds `bytes` if they are complete requests in RESP; returns whether they are.
    fn try_add(&mut self, conn: ConnId, bytes: &[u8], limits: &Limits) -> bool {
        debug_assert!(
            !self.has_chunk_of(conn),
            "requests of {conn:?} could run in the wrong order"
        );

        let first_frame = self.frames.len();
        let mut request_start = self.bytes.len();
        self.bytes.extend_from_slice(bytes);

        while request_start < self.bytes.len() {
            // Take only non-empty arrays. Inline commands and incomplete requests take the normal
            // path.
            let is_array = self.bytes[request_start] == b'*'
                && matches!(self.bytes.get(request_start + 1), Some(b'1'..=b'9'));
            if !is_array || self.parser.advance(&mut self.bytes, limits) != Stop::Request {
                self.frames.truncate(first_frame);
                return false;
            }
            self.frames
                .push(finish_frame(&mut self.parser, &mut request_start));
        }

        debug_assert!(
            first_frame < self.frames.len(),
            "{conn:?} has sent no request"
        );
        self.chunks.push(Chunk {
            conn,
            end: request_start,
            frames: first_frame..self.frames.len(),
        });
        true
    }

    fn forget_all(&mut self) {
        self.bytes.clear();
        self.parser.reset();
        self.frames.clear();
        self.chunks.clear();
    }

    /// Whether the bytes received from `id` may be put aside, to run later in this iteration together with other clients'
    /// requests.
    pub(super) fn may_take(&self, server: &ServerState, id: ConnId, bytes: &[u8]) -> bool {
        let unfit = SessionFlags::WAITING
            | SessionFlags::CLOSING
            | SessionFlags::AUTH_REQUIRED
            | SessionFlags::SLOT_PEER;
        let conn = server.clients.get(id);
        bytes.len() <= CHUNK_BYTES_MAX
            && conn.is_some_and(|conn| {
                conn.input.is_empty() && !conn.closing && !conn.session.flags.intersects(unfit)
            })
            && !self.has_chunk_of(id)
    }

    /// Collects the bytes to run later in this iteration; returns false if they are not complete requests.
    pub(super) fn collect_chunk(
        &mut self,
        server: &mut ServerState,
        id: ConnId,
        bytes: &[u8],
    ) -> bool {
        let limits = Limits {
            arg_bytes_max: server.config.limits.proto_max_bulk_len,
            authenticated: true,
        };
        let is_kept = self.try_add(id, bytes, &limits);
        if !is_kept || self.chunks.len() == CHUNKS_MAX {
            self.run_all(server);
        }
        is_kept
    }

    /// Runs all collected requests.
    #[inline]
    pub(super) fn run_all(&mut self, server: &mut ServerState) {
        if self.bytes.is_empty() {
            return;
        }

        let has_several = self.frames.len() > 1;
        let Self {
            bytes,
            parser,
            frames,
            chunks,
        } = self;

        // The buckets of all keys come first, because they lead to the values.
        for chunk in &*chunks {
            hash_keys(
                server,
                chunk.conn,
                bytes,
                parser,
                &mut frames[chunk.frames.clone()],
                has_several,
            );
        }

        if has_several {
            let dbs = chunks.chunk_by(|a, b| db_index(server, a.conn) == db_index(server, b.conn));
            for chunks in dbs {
                let (first, last) = (&chunks[0], &chunks[chunks.len() - 1]);
                let frames = &frames[first.frames.start..last.frames.end];
                prefetch_values(server, first.conn, bytes, parser, frames);
            }
        }

        let mut measured_ns = (server.clock_ns)();
        for chunk in &self.chunks {
            server.stats.count_pipeline(chunk.frames.len());
            measured_ns = run_chunk(server, self, chunk, measured_ns);
        }
        self.forget_all();
    }
}

/// Runs the collected requests of one connection. If one blocks, the rest is kept as the connection's input. Takes
/// the monotonic time from before the requests, and returns the one after them.
fn run_chunk(
    server: &mut ServerState,
    batch: &CrossClientBatch,
    chunk: &Chunk,
    measured_ns: u64,
) -> u64 {
    let id = chunk.conn;
    if server.clients.is_closing(id) || server.shutdown.is_requested() {
        return measured_ns;
    }

    debug_assert!(
        server
            .clients
            .get(id)
            .is_some_and(|conn| conn.input.is_empty()),
        "{id:?} has sent other requests before these"
    );

    let mut output = server.take_output(id);
    let mut turn = Turn::new(&server.clients, output.len());
    let mut dispatcher = server.borrow_as_dispatcher(id, Some(&mut output), measured_ns);
    let frames = &batch.frames[chunk.frames.clone()];
    let end = run_batch(
        &mut dispatcher,
        &mut turn,
        &batch.bytes[..chunk.end],
        &batch.parser,
        frames,
    );
    let measured_ns = dispatcher.ctx.measured_ns;
    drop(dispatcher);
    server.return_output(id, output);

    let not_run_from = match end {
        Some(RunEnd::Halted(not_run_from)) => not_run_from,
        Some(RunEnd::Postponed { start, .. }) => start,
        _ => chunk.end,
    };
    if not_run_from < chunk.end {
        keep_input(
            &mut server.stats,
            &mut server.clients,
            id,
            &batch.bytes[not_run_from..chunk.end],
        );
    }

    check_input_limit(server, id);
    measured_ns
}
