//! Rebuilds the replication position and the backlog while a dataset is loaded.
//!
//! Shape: the position advances with each complete change, so an AOF that ends in a torn write still has an exact one.
//! Records must not pass for the stream if another program has written them. A complete batch has a checksum for that.
//! The records of a torn batch count if each has a [`Check`], or if the file ends as only a crash would leave it. Even then,
//! another server can have appended to the batch before that crash, which [`Note::OwnSelect`] shows.

use super::messages::filler;
use super::note::{Batch, Check, Diff, Note, parse_bytes, parse_checks};
use super::saved::{BYTES_FIELD, NOTE_FIELD};
use crate::replication::stream::backlog::Backlog;
use crate::replication::{Ancestors, Replication, ReplicationId, StreamPosition};
use dovetail_aof::write;
use dovetail_base::DbIndex;
use dovetail_base::crc64::Crc64;
use dovetail_base::number::parse_u64;
use dovetail_resp::Args;
use std::collections::VecDeque;

/// Follows the annotations and records of the files that are loaded.
#[derive(Debug, Default)]
pub(crate) struct StreamLoader {
    /// Whether the backlog is wanted, and not only the position.
    keeps_backlog: bool,
    /// The earlier replication IDs for the next batch.
    ancestors: Ancestors,
    forks: Ancestors,
    /// The last replication ID under which the data have followed a primary.
    followed_id: Option<ReplicationId>,
    /// `None` before the first batch.
    stream: Option<Box<Rebuilt>>,
    /// Whether somebody has added, removed or changed a record before the last batch. No later batch describes the data then.
    is_altered: bool,
    /// Whether the snapshot comes from a replica that has changed data on its own.
    has_own_changes: bool,
}

/// How the loaded data relate to the last known position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Alignment {
    Exact,
    /// They also have a part of the next change.
    Partial,
    /// They also have changes that no batch describes.
    Lost,
}

/// The origin of the records that the loader has read since the last batch began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// They are the records of the batch.
    Verified,
    /// The batch is incomplete, and nothing shows that the last record belongs to it.
    Unverified,
    /// They have another checksum than the batch.
    Edited,
    /// More records follow the complete batch.
    Exceeded,
}

/// The stream as far as it has been read.
#[derive(Debug)]
struct Rebuilt {
    /// The end of the last complete change.
    position: StreamPosition,
    alignment: Alignment,
    /// The offset after which the stream has had no records. `None` until the change of the last record has ended.
    last_change: Option<u64>,
    /// The bytes of the stream. They can end with a part of the next change.
    backlog: Backlog,
    /// The database that is selected at the end of `backlog`.
    db: DbIndex,
    batch: Batch,
    /// The bytes of the last [`Diff`] that have not been read yet.
    unread: Diff,
    /// Whether the stream has any bytes in that difference.
    diff_has_stream: bool,
    is_in_transaction: bool,
    /// Whether the last record is a SELECT that may be the first record of another server.
    has_unconfirmed_select: bool,
    /// The length of the records of `batch` that have not been read yet.
    unread_record_bytes: u64,
    /// The checksum of the records that have been read.
    checksum: Crc64,
    /// The checks for the next records.
    checks: VecDeque<Check>,
    origin: Origin,
    scratch: Vec<u8>,
}

impl StreamLoader {
    /// A loader for a server with this `replication`. It rebuilds the backlog only for a replication log, or for
    /// a linearizable shard, whose next primary may lack its end.
    pub(crate) fn new(replication: &Replication) -> Self {
        Self {
            keeps_backlog: replication.has_confirming_link() || replication.is_linearizable(),
            ..Self::default()
        }
    }

    /// A loader that always rebuilds the backlog.
    pub(super) fn with_backlog() -> Self {
        Self {
            keeps_backlog: true,
            ..Self::default()
        }
    }

    /// Whether [`Self::add_field`] reads the auxiliary field `name` of a snapshot.
    pub(crate) fn reads_field(name: &[u8]) -> bool {
        name == NOTE_FIELD || name == BYTES_FIELD
    }

    /// Takes an auxiliary field of a snapshot.
    pub(crate) fn add_field(&mut self, name: &[u8], value: &[u8]) {
        if name == NOTE_FIELD {
            self.add_annotation(value);
        } else if let Some(stream) = self.followed() {
            stream.add_bytes(value);
        }
    }

    /// Takes an annotation, without its `#`.
    pub(crate) fn add_annotation(&mut self, text: &[u8]) {
        if let Some(bytes) = parse_bytes(text) {
            if let Some(stream) = self.followed() {
                stream.add_bytes(&bytes);
            }
            return;
        }

        if let Some(checks) = parse_checks(text) {
            if let Some(stream) = self.followed() {
                stream.checks.extend(checks);
            }
            return;
        }

        match (Note::parse(text), self.followed()) {
            (Some(Note::Ancestors(ids)), _) => self.ancestors = ids,
            (Some(Note::Forks(ids)), _) => self.forks = ids,
            (Some(Note::Follows(id)), _) => self.followed_id = Some(id),
            (Some(Note::Batch(batch)), _) => self.begin_batch(batch),
            (Some(Note::Diff(diff)), Some(stream)) => stream.begin_diff(diff),
            (Some(Note::Message(len)), Some(stream)) => match filler(len) {
                Some(filler) => stream.add_bytes(&filler),
                None => stream.alignment = Alignment::Lost,
            },
            (Some(Note::Cut), Some(stream)) => stream.cut_batch(),
            (Some(Note::Void), _) => self.void_batch(),
            (Some(Note::OwnSelect), Some(stream)) => stream.confirm_select(),
            _ => {}
        }
    }

    /// Takes a record, which has `len` bytes in the file.
    #[inline]
    pub(crate) fn add_record(&mut self, args: &Args<'_>, len: u64) {
        if let Some(stream) = self.followed() {
            stream.add_record(args, len);
        }
    }

    /// Notes that a crash has ended the file, so that nobody has added its last records by hand.
    pub(crate) fn note_torn_end(&mut self) {
        if let Some(stream) = self.followed() {
            stream.origin = Origin::Verified;
        }
    }

    /// Notes that the snapshot has changes that its replication stream does not have.
    pub(crate) const fn note_own_changes(&mut self) {
        self.has_own_changes = true;
    }

    fn void_batch(&mut self) {
        if let Some(stream) = &mut self.stream {
            stream.cut_batch();
            stream.alignment = Alignment::Lost;
        }
    }

    #[inline]
    fn followed(&mut self) -> Option<&mut Rebuilt> {
        let stream = self.stream.as_deref_mut()?;
        (stream.alignment != Alignment::Lost).then_some(stream)
    }

    pub(super) fn begin_batch(&mut self, mut batch: Batch) {
        if let Some(last) = &self.stream {
            self.is_altered |= last.is_altered_before(&batch);
        }
        if !self.keeps_backlog {
            batch.kept_from = u64::MAX;
        }

        // A batch can repeat the heartbeats at the end of a base file, or replace those that a new primary has not had.
        let begin = batch.begin.offset;
        let (mut backlog, last_change, scratch) = match self.stream.take() {
            Some(last) if last.alignment == Alignment::Exact && begin <= last.position.offset => (
                last.backlog,
                last.last_change.min(Some(begin)),
                last.scratch,
            ),
            // The batch of a snapshot has changes, but no records.
            _ => (Backlog::new(begin), Some(batch.end), Vec::new()),
        };
        backlog.truncate(begin);
        backlog.set_earlier_ids(self.forks);

        self.stream = Some(Box::new(Rebuilt {
            position: StreamPosition {
                id: batch.id,
                offset: begin,
                last_change: begin,
                db: batch.begin.db,
                ancestors: self.ancestors,
                has_own_changes: false,
            },
            alignment: Alignment::Exact,
            last_change,
            backlog,
            db: batch.begin.db,
            batch,
            unread: Diff::default(),
            diff_has_stream: false,
            is_in_transaction: false,
            has_unconfirmed_select: false,
            unread_record_bytes: batch.records.bytes,
            checksum: Crc64::new(),
            checks: VecDeque::new(),
            origin: Origin::Verified,
            scratch,
        }));
    }

    /// The position of the loaded data, if it is known exactly.
    pub(crate) fn position(&self) -> Option<StreamPosition> {
        let stream = self.stream.as_ref()?;
        let is_exact = stream.alignment == Alignment::Exact && stream.origin == Origin::Verified;
        let offset = stream.position.offset;
        (is_exact && !self.is_altered).then_some(StreamPosition {
            last_change: stream.last_change.map_or(offset, |last| last.min(offset)),
            ..stream.position
        })
    }

    /// Whether the annotations prove that somebody has changed the records.
    pub(crate) fn is_edited(&self) -> bool {
        let last = self.stream.as_ref();
        self.is_altered || last.is_some_and(|stream| stream.origin == Origin::Edited)
    }

    /// The rebuilt stream, if the last batch has ended and has passed all checks.
    pub(super) fn completed_backlog(&self) -> Option<&Backlog> {
        let stream = self.stream.as_ref()?;
        (stream.alignment == Alignment::Exact && !stream.is_in_batch()).then_some(&stream.backlog)
    }

    /// The annotation that must precede new records, if the AOF ends in the middle of a batch or with a wrong one.
    pub(crate) fn closing_note(&self) -> Option<Vec<u8>> {
        let stream = self.stream.as_ref()?;
        if !stream.is_in_batch() && stream.origin != Origin::Edited {
            return None;
        }

        let is_described = stream.alignment != Alignment::Lost && stream.origin == Origin::Verified;
        let note = if is_described { Note::Cut } else { Note::Void };
        let mut out = Vec::new();
        note.write(&mut out);
        Some(out)
    }

    /// Gives `replication` the rebuilt backlog and what the annotations say about it, if the loaded data are at its end: at
    /// `offset` of the stream `id`.
    pub(crate) fn restore_backlog(
        self,
        replication: &mut Replication,
        id: ReplicationId,
        offset: u64,
    ) {
        if self.has_own_changes {
            replication.inherit_own_changes();
        }

        let is_there = |position: StreamPosition| (position.id, position.offset) == (id, offset);
        if self.position().is_some_and(is_there)
            && let Some(mut stream) = self.stream
        {
            stream.cut_batch();
            replication.backlog = stream.backlog;
            replication.followed_id = replication.followed_id.or(self.followed_id);
        }
    }

    /// Tells `replication` which changes the loaded data have at least, because their exact position is unknown.
    /// `in_header` are the ancestors that the snapshot or the base file names.
    pub(crate) fn restore_ancestors(self, replication: &mut Replication, in_header: Ancestors) {
        replication.ancestors = in_header;
        if let Some(position) = self.stream.map(|stream| stream.position) {
            replication.ancestors = position.ancestors;
            replication.ancestors.add(position.id, position.offset);
        }
    }
}

impl Rebuilt {
    const fn is_in_batch(&self) -> bool {
        self.position.offset < self.batch.end
            || self.unread_record_bytes > 0
            || self.has_unconfirmed_select
    }

    /// Whether the records between this batch and the `next` one are not those that the server has written.
    fn is_altered_before(&self, next: &Batch) -> bool {
        match self.origin {
            Origin::Edited => true,
            // The server writes records without a batch too, but then the next batch begins later or has another ID.
            Origin::Exceeded => next.id == self.batch.id && next.begin.offset <= self.batch.end,
            Origin::Verified | Origin::Unverified => self.unread_record_bytes > 0,
        }
    }

    const fn is_in_diff(&self) -> bool {
        self.unread.stream_bytes > 0 || self.unread.record_bytes > 0
    }

    fn begin_diff(&mut self, diff: Diff) {
        if self.is_in_diff() {
            self.alignment = Alignment::Lost;
            return;
        }
        self.unread = diff;
        self.diff_has_stream = diff.stream_bytes > 0;
        self.db = diff.db.unwrap_or(self.db);
    }

    /// Takes bytes that only the stream has.
    fn add_bytes(&mut self, bytes: &[u8]) {
        let Some(unread) = self.unread.stream_bytes.checked_sub(bytes.len() as u64) else {
            self.alignment = Alignment::Lost;
            return;
        };
        self.unread.stream_bytes = unread;
        self.backlog.append(bytes);
        self.advance();
    }

    fn add_record(&mut self, args: &Args<'_>, len: u64) {
        let is = |name: &[u8]| args.get(0).eq_ignore_ascii_case(name);
        self.last_change = None;
        self.encode(args, len);
        if self.unread_record_bytes == 0 && !is(b"ping") {
            self.origin = Origin::Exceeded;
        }
        if !self.accept_record(len) {
            self.alignment = Alignment::Lost;
            return;
        }
        self.is_in_transaction = is(b"multi") || (self.is_in_transaction && !is(b"exec"));
        self.has_unconfirmed_select = is(b"select");

        if !self.is_in_diff() {
            self.append_record(args);
        } else if self.unread.stream_bytes == 0 && len <= self.unread.record_bytes {
            self.unread.record_bytes -= len;
            // A transaction runs only when it is complete.
            if self.diff_has_stream && !self.is_in_transaction && !is(b"select") {
                self.alignment = Alignment::Partial;
            }
        } else {
            self.alignment = Alignment::Lost;
        }
        self.advance();
    }

    fn confirm_select(&mut self) {
        self.has_unconfirmed_select = false;
        self.advance();
    }

    /// Puts a record into `scratch` as it is in the file, where it has `len` bytes.
    fn encode(&mut self, args: &Args<'_>, len: u64) {
        self.scratch.clear();
        write::request(&mut self.scratch, args);
        if (self.scratch.len() as u64) < len && args.len() > 2 {
            // The reader has removed the script around an optional command.
            self.scratch.clear();
            write::optional(&mut self.scratch, &args.iter_from(0).collect::<Vec<_>>());
        }
    }

    /// Counts the record in `scratch` as the next one of the batch. Returns false if the batch was written without it.
    fn accept_record(&mut self, len: u64) -> bool {
        let fits = self.scratch.len() as u64 == len && len <= self.unread_record_bytes;
        if !fits || self.has_unconfirmed_select {
            return false;
        }

        self.unread_record_bytes -= len;
        self.checksum.update(&self.scratch);
        let is_right = if self.unread_record_bytes == 0 {
            Some(self.checksum.value() == self.batch.records.checksum)
        } else {
            let check = self.checks.pop_front();
            check.map(|check| check == Check::of(&self.checksum))
        };

        self.origin = match is_right {
            Some(true) => Origin::Verified,
            Some(false) => Origin::Edited,
            None => Origin::Unverified,
        };
        if self.origin == Origin::Edited {
            // Any record of the batch can be the wrong one.
            self.position.offset = self.batch.begin.offset;
        }
        self.origin != Origin::Edited
    }

    /// Takes the record in `scratch`, which the stream has too.
    fn append_record(&mut self, args: &Args<'_>) {
        self.backlog.append(&self.scratch);

        if args.get(0).eq_ignore_ascii_case(b"select") {
            let db = args.try_get(1).and_then(parse_u64);
            let db = db.and_then(|db| u32::try_from(db).ok());
            self.db = db.map_or(self.db, DbIndex);
        }
    }

    /// Moves the position to the end of the backlog, if a change ends there.
    fn advance(&mut self) {
        let end = self.backlog.end();
        self.backlog.forget(self.batch.kept_from);

        let is_in_change =
            self.is_in_diff() || self.is_in_transaction || self.has_unconfirmed_select;
        if end > self.batch.end {
            self.alignment = Alignment::Lost;
        } else if self.alignment != Alignment::Lost && !is_in_change {
            if end > self.position.offset {
                self.last_change.get_or_insert(end);
            }
            self.alignment = Alignment::Exact;
            self.position.offset = end;
            self.position.db = self.db;
        }
    }

    /// Ends the batch after its last complete change.
    fn cut_batch(&mut self) {
        self.backlog.truncate(self.position.offset);
        self.batch.end = self.position.offset;
        self.db = self.position.db;
        self.unread = Diff::default();
        self.unread_record_bytes = 0;
        self.origin = Origin::Verified;
        self.has_unconfirmed_select = false;
        if self.alignment == Alignment::Partial {
            self.alignment = Alignment::Lost;
        }
    }
}
