//! Coalescing small requests of several connections, so that their keys can be prefetched together.
//!
//! A client without pipelining sends one request at a time. Its key is not in the CPU's cache, so running
//! it at once would wait for memory twice: for the bucket and for the record. Instead, small complete
//! requests are collected until another kind of event arrives or the turn ends. Then all keys are
//! prefetched, and the requests run in the order of their arrival.
//! Invariants: 1. At most one chunk of each connection is collected. 2. The collected requests run before
//! any other request or event is handled.

use super::Engine;
use super::requests::{Frame, RunEnd, finish_frame};
use dovetail_base::{ConnId, Now};
use dovetail_context::conn::SessionFlags;
use dovetail_resp::{Limits, Parser, Stop};
use dovetail_seam::machine::Outbox;
use std::ops::Range;

/// Longer chunks are not collected: they are batches of their own.
const CHUNK_BYTES_MAX: usize = 256;
/// The maximum number of chunks that are run together.
const CHUNKS_MAX: usize = 16;

/// Requests that were received and will run later in this turn.
#[derive(Debug, Default)]
pub(super) struct CoalescedRequests {
    bytes: Vec<u8>,
    parser: Parser,
    frames: Vec<Frame>,
    chunks: Vec<Chunk>,
}

/// The requests of one connection.
#[derive(Debug)]
struct Chunk {
    conn: ConnId,
    /// The end of the requests in the common buffer.
    end: usize,
    frames: Range<usize>,
}

impl CoalescedRequests {
    /// Whether there are none.
    pub(super) fn is_empty(&self) -> bool {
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
        let first = self.frames.len();
        let mut begun = self.bytes.len();
        self.bytes.extend_from_slice(bytes);
        while begun < self.bytes.len() {
            let is_array =
                self.bytes[begun] == b'*' && matches!(self.bytes.get(begun + 1), Some(b'1'..=b'9'));
            if !is_array || self.parser.advance(&mut self.bytes, limits) != Stop::Request {
                self.frames.truncate(first);
                return false;
            }
            self.frames.push(finish_frame(&mut self.parser, &mut begun));
        }
        debug_assert!(first < self.frames.len(), "{conn:?} has sent no request");
        self.chunks.push(Chunk {
            conn,
            end: begun,
            frames: first..self.frames.len(),
        });
        true
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.parser.reset();
        self.frames.clear();
        self.chunks.clear();
    }
}

impl Engine {
    /// Whether these bytes of `id` may wait to run together with requests of others.
    pub(super) fn may_coalesce(&self, id: ConnId, bytes: &[u8]) -> bool {
        let unfit = SessionFlags(
            SessionFlags::WAITING.0
                | SessionFlags::CLOSING.0
                | SessionFlags::UNAUTHENTICATED.0
                | SessionFlags::SLOT_SOURCE.0,
        );
        let conn = self.clients.get(id);
        bytes.len() <= CHUNK_BYTES_MAX
            && conn.is_some_and(|conn| {
                conn.input.is_empty() && !conn.closing && !conn.session.flags.intersects(unfit)
            })
            && !self.coalesced.has_chunk_of(id)
    }

    /// Collects the bytes to run later in this turn; returns false if they are not complete requests.
    pub(super) fn coalesce(
        &mut self,
        now: Now,
        id: ConnId,
        bytes: &[u8],
        out: &mut Outbox,
    ) -> bool {
        let limits = Limits {
            word_bytes_max: self.config.limits.proto_max_bulk_len,
            authenticated: true,
        };
        let is_kept = self.coalesced.try_add(id, bytes, &limits);
        if !is_kept || self.coalesced.chunks.len() == CHUNKS_MAX {
            self.run_coalesced(now, out);
        }
        is_kept
    }

    /// Runs all collected requests.
    #[inline]
    pub(super) fn run_coalesced(&mut self, now: Now, out: &mut Outbox) {
        if self.coalesced.bytes.is_empty() {
            return;
        }
        let mut coalesced = std::mem::take(&mut self.coalesced);
        let many = coalesced.frames.len() > 1;
        let CoalescedRequests {
            bytes,
            parser,
            frames,
            chunks,
        } = &mut coalesced;
        for chunk in &*chunks {
            self.hash_keys(
                chunk.conn,
                bytes,
                parser,
                &mut frames[chunk.frames.clone()],
                many,
            );
        }
        if many {
            for chunk in &*chunks {
                self.prefetch_records(chunk.conn, &frames[chunk.frames.clone()]);
            }
            let dbs = chunks.chunk_by(|a, b| self.db_index(a.conn) == self.db_index(b.conn));
            for chunks in dbs {
                let [first, .., last] = chunks else { continue };
                let frames = &frames[first.frames.start..last.frames.end];
                self.prefetch_elements(first.conn, bytes, parser, frames);
            }
        }
        let mut measured_ns = (self.stopwatch)();
        for chunk in &coalesced.chunks {
            measured_ns = self.run_chunk(now, &coalesced, chunk, measured_ns, out);
        }
        coalesced.clear();
        debug_assert!(
            self.coalesced.chunks.is_empty(),
            "requests that were collected meanwhile would be lost"
        );
        self.coalesced = coalesced;
    }

    /// Runs the requests of one connection. If it is blocked meanwhile, it keeps the rest as input. Takes
    /// the last reading of the stopwatch and returns the next.
    fn run_chunk(
        &mut self,
        now: Now,
        coalesced: &CoalescedRequests,
        chunk: &Chunk,
        measured_ns: u64,
        out: &mut Outbox,
    ) -> u64 {
        let id = chunk.conn;
        let conn = self.clients.get(id);
        let is_over = conn.is_none_or(|conn| {
            conn.closing || conn.session.flags.intersects(SessionFlags::CLOSING)
        });
        if is_over || self.is_shutting_down() {
            return measured_ns;
        }
        debug_assert!(
            conn.is_some_and(|conn| conn.input.is_empty()),
            "{id:?} has sent other requests before these"
        );
        let mut output = self.take_output(id);
        let mut runner = self.runner_at(now, id, &mut output, measured_ns);
        let frames = &coalesced.frames[chunk.frames.clone()];
        let end = runner.run_batch(&coalesced.bytes, &coalesced.parser, frames, out);
        let measured_ns = runner.measured_ns;
        self.return_output(id, output);
        let from = match end {
            Some(RunEnd::Halted(from)) => from,
            Some(RunEnd::Postponed { start, .. }) => start,
            _ => chunk.end,
        };
        if from < chunk.end {
            self.keep_input(id, &coalesced.bytes[from..chunk.end]);
        }
        self.check_input_limit(id);
        measured_ns
    }
}
