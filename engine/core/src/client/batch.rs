//! Pipelining: a batch of requests is parsed, their keys are prefetched together, and then they run in order.

use super::flags::SessionFlags;
use super::turn::Turn;
use crate::ctx::ServerCtx;
use crate::dispatch::{Dispatcher, Flow, are_replies_whole};
use crate::server_state::ServerState;
use crate::tiering::fetch_ahead;
use dovetail_base::{ConnId, DbIndex};
use dovetail_command::CommandId;
use dovetail_command::table::LookupError;
use dovetail_dataset::keyspace::Db;
use dovetail_dataset::value::Value;
use dovetail_memory::prefetch;
use dovetail_resp::{Args, Limits, Parser, Stop};
use std::ops::Range;

/// The maximum number of requests that are parsed and prefetched together.
const BATCH_MAX: usize = 32;

/// A parsed request. The positions of its arguments are stored in the parser.
#[derive(Debug)]
pub(super) struct Frame {
    /// Offsets in the buffer at which this request and the next one begin.
    start: usize,
    end: usize,
    /// Indexes of its arguments in the parser's list.
    arg_range: Range<usize>,
    command: Result<CommandId, LookupError>,
    /// Address and hash of its first key.
    hashed: Option<(*const u8, u64)>,
}

impl Frame {
    #[inline]
    fn key_hash(&self) -> Option<u64> {
        self.hashed.map(|(_, hash)| hash)
    }

    #[inline]
    fn args_in<'a>(&self, parser: &'a Parser, bytes: &'a [u8]) -> Args<'a> {
        let (spans, large) = parser.argv();
        Args::new(bytes, &spans[self.arg_range.clone()], large)
    }

    /// The `member` or `field` argument, if the command has one.
    #[inline]
    fn element_in<'a>(
        &self,
        server: &ServerState,
        parser: &'a Parser,
        bytes: &'a [u8],
    ) -> Option<&'a [u8]> {
        match server.commands.row(self.command.ok()?).element_arg {
            0 => None,
            index => self.args_in(parser, bytes).try_get(index.into()),
        }
    }

    fn postponed(&self) -> RunEnd {
        RunEnd::Postponed {
            arg_range: self.arg_range.clone(),
            start: self.start,
            end: self.end,
        }
    }
}

/// An argument of an incomplete request that is so large that it is received into a buffer of its own.
#[derive(Clone, Copy, Debug)]
pub(super) struct LargeArg {
    /// The offset at which the request of this argument begins.
    pub(super) request: usize,
    /// The offset at which the argument begins.
    pub(super) start: usize,
    /// The length of the argument in bytes.
    pub(super) len: usize,
}

/// Why running the requests of a buffer has stopped.
pub(super) enum RunEnd {
    /// All complete requests were run. At this offset the buffer ends or an incomplete request begins.
    NeedsInput(usize),
    /// The poller must receive a large argument into a buffer of its own.
    Large(LargeArg),
    /// The connection is blocked; everything from this offset on was not run.
    Halted(usize),
    /// The complete request from `start` to `end` is postponed. Its parsed arguments are kept because it cannot be
    /// parsed again: a large argument is in another buffer, and an inline request was unquoted in place.
    Postponed {
        arg_range: Range<usize>,
        start: usize,
        end: usize,
    },
    /// The connection is being closed; no further request is run.
    Closing,
}

impl RunEnd {
    /// How many of `frames` will be parsed again, because they have not run.
    #[cold]
    pub(super) fn count_left(&self, frames: &[Frame]) -> usize {
        match self {
            Self::Halted(start) | Self::Postponed { start, .. } => {
                frames.iter().filter(|frame| frame.start >= *start).count()
            }
            Self::NeedsInput(_) | Self::Large(_) | Self::Closing => 0,
        }
    }
}

/// Parses up to [`BATCH_MAX`] requests into `frames`, and returns why it has stopped. `request_start`
/// is the offset in `bytes` at which the next request begins, and moves on with each one.
pub(super) fn frame_batch(
    server: &ServerState,
    id: ConnId,
    bytes: &mut [u8],
    parser: &mut Parser,
    request_start: &mut usize,
    frames: &mut Vec<Frame>,
) -> Stop {
    let session = server.clients.session(id);
    let authenticated =
        session.is_some_and(|session| !session.flags.intersects(SessionFlags::AUTH_REQUIRED));
    let limits = Limits {
        arg_bytes_max: server.config.limits.proto_max_bulk_len,
        authenticated,
    };
    // AUTH raises the limits on the size of requests, so it must run before the next one is parsed.
    let max_requests = if authenticated { BATCH_MAX } else { 1 };

    // A request that was postponed is still in the parser.
    if parser.is_complete() {
        frames.push(finish_frame(parser, request_start));
        return Stop::Request;
    }

    loop {
        match parser.advance(bytes, &limits) {
            Stop::Request => {
                frames.push(finish_frame(parser, request_start));
                // Inline commands and large arguments end the batch.
                let may_continue = bytes.get(*request_start) == Some(&b'*');
                if frames.len() == max_requests || !may_continue || parser.has_large() {
                    return Stop::Request;
                }
            }
            stop => {
                if parser.is_idle() {
                    *request_start = parser.position();
                }
                return stop;
            }
        }
    }
}

/// Looks up the commands of a batch and prefetches their first keys with their values.
pub(super) fn prefetch_keys(
    server: &ServerState,
    id: ConnId,
    bytes: &[u8],
    parser: &Parser,
    frames: &mut [Frame],
) {
    let many = frames.len() > 1;
    hash_keys(server, id, bytes, parser, frames, many);
    if many {
        prefetch_values(server, id, bytes, parser, frames);
    }
}

/// The database that a client has selected.
pub(super) fn db_index(server: &ServerState, id: ConnId) -> DbIndex {
    let conn = server.clients.get(id);
    conn.map(|conn| conn.session.db).unwrap_or_default()
}

fn db_of(server: &ServerState, id: ConnId) -> &Db {
    server.keyspace.peek_db(db_index(server, id))
}

/// Looks up commands and hashes their first keys. With `prefetch`, which pays only if there are
/// several requests, also prefetches their buckets of the hash table.
#[inline]
pub(super) fn hash_keys(
    server: &ServerState,
    id: ConnId,
    bytes: &[u8],
    parser: &Parser,
    frames: &mut [Frame],
    prefetch: bool,
) {
    let db = db_of(server, id);
    let mut previous_hash = None;
    for frame in frames {
        let args = frame.args_in(parser, bytes);
        frame.command = server.commands.resolve(&args);
        let Ok(command) = frame.command else { continue };
        let first_key = usize::from(server.commands.row(command).first_key);
        if first_key > 0 && first_key < args.len() {
            let key = args.get(first_key);
            let hash = server.keyspace.hash_inline(key);
            frame.hashed = Some((key.as_ptr(), hash));
            if prefetch && previous_hash.replace(hash) != Some(hash) {
                db.prefetch_bucket(hash);
            }
        }
    }
}

/// Prefetches the records of the keys, whose buckets were prefetched before. Follows them into large values if the
/// database has many of those, or if consecutive requests have the same key, which may be one huge collection.
pub(super) fn prefetch_values(
    server: &ServerState,
    id: ConnId,
    bytes: &[u8],
    parser: &Parser,
    frames: &[Frame],
) {
    let db = db_of(server, id);
    let follows_all = db.has_many_large_values();

    for frames in frames.chunks(BATCH_MAX) {
        let mut followed = [const { None }; BATCH_MAX];
        let mut count = 0;
        for run in frames.chunk_by(|a, b| a.key_hash() == b.key_hash()) {
            let record = run[0].key_hash().and_then(|hash| db.prefetch_record(hash));
            if record.is_some() && (follows_all || run.len() > 1) {
                followed[count] = record.map(|record| (record, run));
                count += 1;
            }
        }

        let records = followed[..count].iter().flatten();
        let values = records.filter_map(|(record, run)| Some((record.object()?, *run)));
        if values.clone().next().is_some() {
            prefetch_large_values(server, bytes, parser, values);
        }
    }
}

/// Prefetches `values`, and the elements that the requests beside each one name, such as the field of a hash. There must
/// be at most [`BATCH_MAX`] requests.
///
/// Each step loads what the next one needs. Doing a step for all values overlaps their cache misses.
fn prefetch_large_values<'a>(
    server: &ServerState,
    bytes: &[u8],
    parser: &Parser,
    values: impl Iterator<Item = (&'a Value, &'a [Frame])> + Clone,
) {
    values.clone().for_each(|(value, _)| prefetch(value));
    values.clone().for_each(|(value, _)| value.prefetch_head());

    let mut elements = [None; BATCH_MAX];
    let mut count = 0;
    for (value, frames) in values {
        for frame in frames {
            let element = frame.element_in(server, parser, bytes);
            if let Some(hash) = element.and_then(|element| value.element_hash(element)) {
                elements[count] = Some((value, hash));
                count += 1;
            }
        }
    }

    for step in 0..Value::PREFETCH_STEPS {
        for (value, hash) in elements[..count].iter().flatten() {
            value.prefetch_element(*hash, step);
        }
    }
}

/// Takes the request that the parser has just completed. `begun` is the offset at which it began, and
/// becomes that of the next one.
#[inline]
pub(super) fn finish_frame(parser: &mut Parser, begun: &mut usize) -> Frame {
    let arg_range = parser.finish();
    let start = *begun;
    let end = parser.position();
    debug_assert!(
        start < end,
        "a request has no bytes: it would run again and again"
    );
    *begun = end;
    Frame {
        start,
        end,
        arg_range,
        command: Err(LookupError::Command),
        hashed: None,
    }
}

/// Runs a batch in order. Returns `None` if all requests have run and the next batch may follow.
/// Otherwise the result says why it has stopped, and where in `bytes` the remaining input is. `bytes` end with the
/// input of this client.
pub(super) fn run_batch(
    dispatcher: &mut Dispatcher<'_>,
    turn: &mut Turn,
    bytes: &[u8],
    parser: &Parser,
    frames: &[Frame],
) -> Option<RunEnd> {
    let mut frames = frames.iter();
    while let Some(frame) = frames.next() {
        let ctx = &mut dispatcher.ctx;
        if !turn.has_room(ctx) && turn.end_unless_exempt(ctx, &bytes[frame.end..]) {
            return Some(frame.postponed());
        }

        let args = frame.args_in(parser, bytes);
        dispatcher.ctx.first_key_hash = frame.hashed;
        let reply_start = dispatcher.ctx.reply.buf.len();
        match dispatcher.handle_request(frame.command, &args) {
            Flow::Continue => debug_assert!(
                are_replies_whole(dispatcher.ctx.reply.buf, reply_start),
                "a reply to '{}' announces another number of elements than it has",
                args.get(0).escape_ascii()
            ),
            Flow::Postponed => {
                fetch_cold_values_ahead(&mut dispatcher.ctx, bytes, parser, frames.as_slice());
                return Some(frame.postponed());
            }
            Flow::Blocked | Flow::Halt => {
                let ctx = &dispatcher.ctx;
                if ctx.server.clients.is_closing(ctx.conn) {
                    return Some(RunEnd::Closing);
                }
                return Some(RunEnd::Halted(frame.end));
            }
        }
    }
    None
}

/// With tiering, starts to read the cold values of the requests behind a postponed one.
fn fetch_cold_values_ahead(
    ctx: &mut ServerCtx<'_>,
    bytes: &[u8],
    parser: &Parser,
    frames: &[Frame],
) {
    if ctx.keyspace.tier().is_none() {
        return;
    }
    for frame in frames {
        if let Ok(command) = frame.command {
            fetch_ahead(ctx, command, &frame.args_in(parser, bytes));
        }
    }
}
