//! From received bytes to commands: parse requests in batches, prefetch their keys, run them in order.
//!
//! Shape: up to [`BATCH_MAX`] complete requests are parsed in the poller's buffer, without a copy. Their
//! keys are hashed and prefetched into the CPU's cache, then the commands run. An unfinished request at the
//! end is copied into the connection and continued with the next bytes.

use super::check::are_replies_whole;
use super::turn::Shutdown;
use super::{CommandRunner, Engine, Flow};
use bytes::Bytes;
use dovetail_base::{ConnId, DbIndex, Micros, Now};
use dovetail_context::command::CommandId;
use dovetail_context::command::table::LookupError;
use dovetail_context::conn::{Partial, SessionFlags};
use dovetail_dataset::keyspace::Db;
use dovetail_dataset::value::Value;
use dovetail_resp::{Args, Limits, Parser, ProtocolError, ReplyBuf, Stop};
use dovetail_seam::log_event;
use dovetail_seam::machine::{Action, Outbox};
use std::ops::Range;

/// The maximum number of requests that are parsed and prefetched together.
const BATCH_MAX: usize = 32;

/// A parsed request. The parser knows where its words are.
#[derive(Debug)]
pub(super) struct Frame {
    /// Offsets in the buffer at which this request and the next one begin.
    start: usize,
    end: usize,
    /// Indexes of its words in the parser's list.
    words: Range<usize>,
    command: Result<CommandId, LookupError>,
    /// Address and hash of its first key.
    hashed: Option<(*const u8, u64)>,
}

impl Frame {
    #[inline]
    fn args<'a>(&self, parser: &'a Parser, bytes: &'a [u8]) -> Args<'a> {
        let (spans, large) = parser.words();
        Args::new(bytes, &spans[self.words.clone()], large)
    }
}

/// A large word of an unfinished request.
#[derive(Clone, Copy, Debug)]
pub(super) struct LargeWord {
    /// The offset at which the request of this word begins.
    request: usize,
    /// The offset at which the word begins.
    start: usize,
    /// The length of the word in bytes.
    len: usize,
}

/// Why the requests of a buffer are not run any further.
pub(super) enum RunEnd {
    /// All complete requests were run. At this offset the buffer ends or an unfinished request begins.
    Unfinished(usize),
    /// The poller must receive a large word into a buffer of its own.
    Large(LargeWord),
    /// The connection is blocked; everything from this offset on was not run.
    Halted(usize),
    /// The connection must wait before the complete request with these words, from `start` to
    /// `end`. It is kept as parsed, because it cannot be parsed again: a large word is in another buffer,
    /// and an inline request was unquoted in place.
    Postponed {
        words: Range<usize>,
        start: usize,
        end: usize,
    },
    /// The connection is being closed; no further request is run.
    Over,
}

/// A buffer of requests.
enum Chunk<'a> {
    /// The buffer belongs to the poller.
    Lent(&'a [u8]),
    /// The buffer belongs to the connection.
    Owned(Vec<u8>),
}

impl Chunk<'_> {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Lent(bytes) => bytes,
            Self::Owned(bytes) => bytes,
        }
    }

    /// The bytes from offset `from` on, to be kept with the connection.
    fn rest(self, from: usize) -> Vec<u8> {
        match self {
            Self::Lent(bytes) => bytes[from..].to_vec(),
            Self::Owned(mut bytes) => {
                bytes.drain(..from);
                bytes
            }
        }
    }
}

impl Engine {
    /// Handles bytes of a client, or passes them on if another server or a visitor sent them.
    pub(super) fn on_received(&mut self, now: Now, id: ConnId, bytes: &mut [u8], out: &mut Outbox) {
        self.observed.stats.bytes_in += bytes.len() as u64;
        self.observed.stats.reads += 1;
        let may_coalesce = self.may_coalesce(id, bytes);
        if !may_coalesce {
            self.run_coalesced(now, out);
        }
        let Some(conn) = self.clients.get_mut(id) else {
            return match self.visitors.has(id) {
                true => self.visitors.on_received(now.monotonic, id, bytes),
                false => self.on_outbound_received(now, id, bytes, out),
            };
        };
        let session = &mut conn.session;
        session.last_active = now.monotonic;
        session.bytes_in += bytes.len() as u64;
        self.activity.note_activity(&mut session.last_turn);
        let sends_none = session.flags.intersects(SessionFlags::NO_REQUESTS) || conn.closing;
        if sends_none || matches!(self.shutdown, Shutdown::Requested(_)) {
            let is_over = session.flags.intersects(SessionFlags::CLOSING) || conn.closing;
            if !is_over && !self.is_shutting_down() {
                self.on_slot_source_received(now, id, bytes, out);
            }
            return;
        }
        let waits = session.flags.intersects(SessionFlags::WAITING);
        match conn.input.partial.take() {
            None if waits => {
                self.keep_input(id, bytes);
                self.check_input_limit(id);
            }
            None if may_coalesce && self.coalesce(now, id, bytes, out) => {}
            None => {
                let mut parser = std::mem::take(&mut self.parser);
                debug_assert_eq!(parser.position(), 0, "a parser is kept between buffers");
                let end = self.run_requests(now, id, bytes, &mut parser, out);
                self.keep_unfinished(id, end, Chunk::Lent(bytes), parser, out);
                self.check_input_limit(id);
            }
            Some(mut partial) => {
                debug_assert_eq!(
                    partial.filling, 0,
                    "the poller has not put these bytes into the buffer of the large word"
                );
                partial.bytes.extend_from_slice(bytes);
                if waits {
                    self.store_partial(id, partial);
                    self.check_input_limit(id);
                } else {
                    self.run_partial(now, id, *partial, out);
                }
            }
        }
    }

    /// A large word of a request has been received completely.
    pub(super) fn on_filled(&mut self, now: Now, id: ConnId, buffer: Vec<u8>, out: &mut Outbox) {
        self.observed.stats.reads += 1;
        let Some(conn) = self.clients.get_mut(id) else {
            return;
        };
        conn.session.last_active = now.monotonic;
        let Some(mut partial) = conn.input.partial.take() else {
            return;
        };
        let new_bytes = buffer.len().saturating_sub(partial.early) as u64;
        self.observed.stats.bytes_in += new_bytes;
        conn.session.bytes_in += new_bytes;
        let len = std::mem::take(&mut partial.filling);
        debug_assert_eq!(
            buffer.len(),
            len + 2,
            "the poller has received another number of bytes than it was asked for"
        );
        let mut word = buffer;
        word.truncate(len);
        partial.parser.supply(Bytes::from(word));
        self.run_partial(now, id, *partial, out);
    }

    /// Runs the requests that a connection sent while it was blocked.
    pub(super) fn resume_client(&mut self, now: Now, id: ConnId, out: &mut Outbox) {
        let Some(conn) = self.clients.get_mut(id) else {
            return;
        };
        if conn.closing {
            return;
        }
        if let Some(partial) = conn.input.partial.take() {
            self.run_partial(now, id, *partial, out);
        }
    }

    fn run_partial(&mut self, now: Now, id: ConnId, partial: Partial, out: &mut Outbox) {
        if self.is_shutting_down() {
            return;
        }
        debug_assert_eq!(partial.filling, 0, "a large word is still being received");
        let Partial {
            mut bytes,
            mut parser,
            ..
        } = partial;
        let end = self.run_requests(now, id, &mut bytes, &mut parser, out);
        self.keep_unfinished(id, end, Chunk::Owned(bytes), parser, out);
        // The kept input was consumed: update the connection's memory.
        self.clients.update_memory(id);
        self.check_input_limit(id);
    }

    /// Keeps bytes of a blocked connection that has no kept input yet.
    pub(super) fn keep_input(&mut self, id: ConnId, bytes: &[u8]) {
        let partial = Partial {
            bytes: bytes.to_vec(),
            ..Partial::default()
        };
        self.store_partial(id, Box::new(partial));
    }

    fn store_partial(&mut self, id: ConnId, partial: Box<Partial>) {
        let stats = &mut self.observed.stats;
        stats.recent_max_input = stats.recent_max_input.max(partial.bytes.len());
        if let Some(conn) = self.clients.get_mut(id) {
            debug_assert!(conn.input.is_empty(), "other input of {id:?} would be lost");
            conn.input.partial = Some(partial);
            self.clients.update_memory(id);
        }
    }

    /// Keeps the part of a buffer that was not run with the connection.
    fn keep_unfinished(
        &mut self,
        id: ConnId,
        end: RunEnd,
        chunk: Chunk<'_>,
        mut parser: Parser,
        out: &mut Outbox,
    ) {
        let len = chunk.bytes().len();
        let (from, parser) = match end {
            RunEnd::Unfinished(from) => {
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
            RunEnd::Postponed { words, start, end } => {
                parser.hold(words, start, end);
                (start, parser)
            }
            RunEnd::Halted(from) if from < len => (from, Parser::default()),
            RunEnd::Large(word) => {
                return self.receive_large_word(id, chunk.bytes(), word, parser, out);
            }
            RunEnd::Halted(_) | RunEnd::Over => return,
        };
        let bytes = chunk.rest(from);
        let partial = Partial {
            bytes,
            parser,
            ..Partial::default()
        };
        self.store_partial(id, Box::new(partial));
    }

    /// Asks the poller to receive a large word directly into its final buffer.
    fn receive_large_word(
        &mut self,
        id: ConnId,
        bytes: &[u8],
        word: LargeWord,
        mut parser: Parser,
        out: &mut Outbox,
    ) {
        let LargeWord {
            request,
            start,
            len,
        } = word;
        let mut buffer = Vec::new();
        if buffer.try_reserve_exact(len + 2).is_err() {
            self.log_and_close(
                id,
                log_event::CLIENT_DROPPED,
                "there is not enough memory for a large argument",
            );
            return;
        }
        buffer.extend_from_slice(&bytes[start..]);
        debug_assert!(
            buffer.len() < len + 2,
            "the word is complete: what follows it would become a part of it"
        );
        let (kept, early) = (bytes[request..start].to_vec(), buffer.len());
        parser.cut(request);
        out.actions.push(Action::Fill {
            conn: id,
            buffer,
            wanted: len + 2,
        });
        self.store_partial(
            id,
            Box::new(Partial {
                bytes: kept,
                parser,
                filling: len,
                early,
            }),
        );
    }

    /// Runs every complete request of `bytes`.
    fn run_requests(
        &mut self,
        now: Now,
        id: ConnId,
        bytes: &mut [u8],
        parser: &mut Parser,
        out: &mut Outbox,
    ) -> RunEnd {
        let mut output = self.take_output(id);
        let mut frames = std::mem::take(&mut self.frames);
        // An unfinished request is kept from its beginning: it begins at offset 0.
        let mut begun = if parser.is_idle() {
            parser.position()
        } else {
            0
        };
        let end = loop {
            frames.clear();
            let stop = self.frame_batch(id, bytes, parser, &mut begun, &mut frames);
            if !frames.is_empty() {
                self.prefetch_keys(id, bytes, parser, &mut frames);
                let mut runner = self.runner_for(now, id, &mut output);
                if let Some(end) = runner.run_batch(bytes, parser, &frames, out) {
                    break end;
                }
                if output.is_cut() {
                    break RunEnd::Over;
                }
                parser.forget();
            }
            match stop {
                Stop::Request | Stop::Inline => {}
                Stop::NeedMore => break RunEnd::Unfinished(begun),
                Stop::Large { start, len } => {
                    break RunEnd::Large(LargeWord {
                        request: begun,
                        start,
                        len,
                    });
                }
                Stop::Bad(error) => {
                    self.refuse_bytes(id, error, &mut output);
                    break RunEnd::Over;
                }
            }
        };
        self.frames = frames;
        self.return_output(id, output);
        end
    }

    /// Parses up to [`BATCH_MAX`] requests. Stops earlier where running one could change how the next must
    /// be parsed: a client may authenticate, which raises its limits.
    fn frame_batch(
        &self,
        id: ConnId,
        bytes: &mut [u8],
        parser: &mut Parser,
        begun: &mut usize,
        frames: &mut Vec<Frame>,
    ) -> Stop {
        let authenticated = self
            .clients
            .get(id)
            .is_some_and(|conn| !conn.session.flags.intersects(SessionFlags::UNAUTHENTICATED));
        let limits = Limits {
            word_bytes_max: self.config.limits.proto_max_bulk_len,
            authenticated,
        };
        let most = if authenticated { BATCH_MAX } else { 1 };
        if parser.is_complete() {
            frames.push(finish_frame(parser, begun));
            return Stop::Request;
        }
        loop {
            match parser.advance(bytes, &limits) {
                Stop::Request => {
                    frames.push(finish_frame(parser, begun));
                    let may_continue = bytes.get(*begun) == Some(&b'*');
                    if frames.len() == most || !may_continue || parser.has_large() {
                        return Stop::Request;
                    }
                }
                stop => {
                    if parser.is_idle() {
                        *begun = parser.position();
                    }
                    return stop;
                }
            }
        }
    }

    /// Looks up the commands of a batch and prefetches their first keys.
    fn prefetch_keys(&self, id: ConnId, bytes: &[u8], parser: &Parser, frames: &mut [Frame]) {
        let many = frames.len() > 1;
        self.hash_keys(id, bytes, parser, frames, many);
        if many {
            self.prefetch_records(id, frames);
            self.prefetch_elements(id, bytes, parser, frames);
        }
    }

    pub(super) fn db_index(&self, id: ConnId) -> DbIndex {
        let conn = self.clients.get(id);
        conn.map(|conn| conn.session.db).unwrap_or_default()
    }

    fn db_of(&self, id: ConnId) -> &Db {
        self.keyspace.peek_db(self.db_index(id))
    }

    /// Looks up commands and hashes their first keys. If there are `many`, prefetches the hash table's
    /// buckets as well.
    #[inline]
    pub(super) fn hash_keys(
        &self,
        id: ConnId,
        bytes: &[u8],
        parser: &Parser,
        frames: &mut [Frame],
        many: bool,
    ) {
        let db = self.db_of(id);
        let mut last = None;
        for frame in frames {
            let args = frame.args(parser, bytes);
            frame.command = self.commands.resolve(&args);
            let Ok(command) = frame.command else { continue };
            let first_key = usize::from(self.commands.row(command).first_key);
            if first_key > 0 && first_key < args.len() {
                let key = args.get(first_key);
                let hash = self.keyspace.key(key).hash;
                frame.hashed = Some((key.as_ptr(), hash));
                if many && last.replace(hash) != Some(hash) {
                    db.prefetch_bucket(hash);
                }
            }
        }
    }

    /// Prefetches the records of the keys. Their buckets were prefetched before.
    #[inline]
    pub(super) fn prefetch_records(&self, id: ConnId, frames: &[Frame]) {
        let db = self.db_of(id);
        let mut last = None;
        for (_, hash) in frames.iter().filter_map(|frame| frame.hashed) {
            // Consecutive requests are often about the same key: prefetch it once.
            if last.replace(hash) != Some(hash) {
                db.prefetch_record(hash);
            }
        }
    }

    /// Prefetches elements of large collections, such as fields of a hash, where consecutive requests are
    /// about the same key: the collection is looked up once for all of them.
    #[inline]
    pub(super) fn prefetch_elements(
        &self,
        id: ConnId,
        bytes: &[u8],
        parser: &Parser,
        frames: &[Frame],
    ) {
        let same_key = |a: &Frame, b: &Frame| match (a.hashed, b.hashed) {
            (Some((_, a)), Some((_, b))) => a == b,
            _ => false,
        };
        for run in frames.chunk_by(same_key).filter(|run| run.len() > 1) {
            self.prefetch_elements_of_one_key(id, bytes, parser, run);
        }
    }

    /// Prefetches elements for requests that are all about one key.
    fn prefetch_elements_of_one_key(
        &self,
        id: ConnId,
        bytes: &[u8],
        parser: &Parser,
        frames: &[Frame],
    ) {
        let elements = frames.iter().filter_map(|frame| {
            let row = self.commands.row(frame.command.ok()?);
            let (first_key, element) = (usize::from(row.first_key), usize::from(row.element_word));
            let args = frame.args(parser, bytes);
            let names_one = element > 0 && element < args.len();
            names_one.then(|| (args.get(first_key), args.get(element)))
        });
        let mut elements = elements.peekable();
        let Some(&(key, _)) = elements.peek() else {
            return;
        };
        let Some(value) = self.db_of(id).large(&self.keyspace.key(key)) else {
            return;
        };
        let mut hashes = [0; BATCH_MAX];
        let mut count = 0;
        let found = elements.filter_map(|(_, element)| value.element_hash(element));
        for (to, hash) in hashes.iter_mut().zip(found) {
            *to = hash;
            count += 1;
        }
        for step in 0..Value::PREFETCH_STEPS {
            for &hash in &hashes[..count] {
                value.prefetch_element(hash, step);
            }
        }
    }

    /// Replies with a protocol error and closes the connection.
    fn refuse_bytes(&mut self, id: ConnId, error: ProtocolError, output: &mut ReplyBuf) {
        let flags = self
            .clients
            .get(id)
            .map(|conn| conn.session.flags)
            .unwrap_or_default();
        if !flags.intersects(SessionFlags::REPLY_OFF) {
            let mut reply = dovetail_resp::Reply {
                buf: output,
                protocol: Default::default(),
            };
            reply.error(&error.line());
        }
        self.observed.stats.count_error("ERR");
        if error == ProtocolError::Encrypted {
            self.log_tls_client(id);
        }
        self.clients.close_after_reply(id);
    }

    /// Logs that a client uses TLS on a port without it; at most once in a second, because clients try again.
    fn log_tls_client(&mut self, id: ConnId) {
        let Some(conn) = self.clients.get(id) else {
            return;
        };
        let now = conn.session.last_active;
        if now >= self.next_warnings.tls {
            self.next_warnings.tls = now.plus(Micros::from_secs(1));
            let peer = conn.session.peer_text();
            let line = format!(
                "Client {peer} uses TLS on a port without it. Let it connect to tls-port, or without TLS"
            );
            self.host.log(log_event::CLIENT_USES_TLS, &line);
        }
    }

    /// Takes the connection's output buffer, or a spare one if that is empty, to write replies to.
    pub(super) fn take_output(&mut self, id: ConnId) -> ReplyBuf {
        let mut output = self.take_unlimited_output(id);
        let (room, _) = self
            .client_limit
            .output_room(id, &self.clients, &self.config);
        output.limit(room);
        output
    }

    #[inline]
    fn take_unlimited_output(&mut self, id: ConnId) -> ReplyBuf {
        let own = self
            .clients
            .get_mut(id)
            .map(|conn| std::mem::take(&mut conn.output));
        match own {
            Some(output) if !output.is_empty() => {
                self.clients.note_replies(output.capacity(), 0);
                output
            }
            _ => match self.spare_buffers.pop() {
                Some(output) => {
                    debug_assert!(
                        output.is_empty(),
                        "{id:?} would get the reply of another client"
                    );
                    self.clients.note_spare_used(output.capacity());
                    output
                }
                None => ReplyBuf::new(),
            },
        }
    }

    /// Gives the output buffer back. What it contains is sent at the end of the turn.
    pub(super) fn return_output(&mut self, id: ConnId, mut output: ReplyBuf) {
        if output.is_cut() {
            return self.close_after_cut(id, output);
        }
        if output.is_empty() {
            self.keep_spare_buffer(output);
            return;
        }
        if let Some(conn) = self.clients.conn_to_write_to(id) {
            // Messages may have been written to the connection while its buffer was taken: they follow.
            let before = conn.output.capacity();
            output.append(&mut conn.output);
            let now = output.capacity();
            conn.output = output;
            self.clients.note_replies(before, now);
        }
    }
}

/// What happened to one request.
pub(super) enum RequestEnd {
    /// The request was run or refused.
    Done(Flow),
    /// The request runs later: after a pause, or when its result was computed.
    MustWait,
}

/// Takes the request that the parser has just completed. `begun` is the offset at which it began, and
/// becomes that of the next one.
#[inline]
pub(super) fn finish_frame(parser: &mut Parser, begun: &mut usize) -> Frame {
    let words = parser.finish();
    let (start, end) = (*begun, parser.position());
    debug_assert!(
        start < end,
        "a request has no bytes: it would run again and again"
    );
    *begun = end;
    Frame {
        start,
        end,
        words,
        command: Err(LookupError::Command),
        hashed: None,
    }
}

impl CommandRunner<'_> {
    /// Runs a batch in order. Returns `None` if all were run and the next batch may follow.
    pub(super) fn run_batch(
        &mut self,
        bytes: &[u8],
        parser: &Parser,
        frames: &[Frame],
        out: &mut Outbox,
    ) -> Option<RunEnd> {
        for frame in frames {
            let args = frame.args(parser, bytes);
            self.ctx.first_key_hash = frame.hashed;
            let before = self.ctx.reply.buf.len();
            match self.handle_request(frame.command, &args, out) {
                RequestEnd::Done(Flow::Continue) => debug_assert!(
                    are_replies_whole(self.ctx.reply.buf, before),
                    "a reply to '{}' announces another number of elements than it has",
                    args.get(0).escape_ascii()
                ),
                RequestEnd::Done(Flow::Halt) => return Some(self.halted(frame.end)),
                RequestEnd::MustWait | RequestEnd::Done(Flow::Postponed) => {
                    let Frame {
                        words, start, end, ..
                    } = frame;
                    return Some(RunEnd::Postponed {
                        words: words.clone(),
                        start: *start,
                        end: *end,
                    });
                }
            }
        }
        None
    }

    /// The end of a buffer's requests after one that blocked or closed the connection; `next` is the offset
    /// after it.
    fn halted(&self, next: usize) -> RunEnd {
        let row = self.ctx.clients.get(self.ctx.conn);
        if row
            .is_none_or(|conn| conn.closing || conn.session.flags.intersects(SessionFlags::CLOSING))
        {
            RunEnd::Over
        } else {
            RunEnd::Halted(next)
        }
    }
}
