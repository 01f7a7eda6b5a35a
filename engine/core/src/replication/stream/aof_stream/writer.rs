//! Annotates each batch of records for the AOF with its place in the replication stream.
//!
//! Shape: a batch begins where the last one has ended. So it starts with the heartbeats and other commands that have gone
//! only to replicas since then.

use super::messages::Messages;
use super::note::{Batch, Note, Records, mark_selects, write_checks, write_part};
use crate::ctx::ServerCtx;
use crate::replication::primary::disk_backlog::limit_kept_files;
use crate::replication::{Replication, ReplicationId, StreamPosition};
use crate::server_state::ServerState;
use dovetail_aof::write;
use dovetail_base::{DbIndex, Micros};
use dovetail_command::Propagation;
use dovetail_config::Config;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_seam::persistence::Progress;
use dovetail_seam::replication::Boundary;
use std::collections::VecDeque;

/// The shortest time between two batches without records. Each can cost an fsync.
const IDLE_PAUSE: Micros = Micros::from_millis(100);
/// The room for the annotations of an ordinary batch. In a linearizable shard, they include a few requests for acknowledgements.
const NOTE_BYTES: usize = 1024;
/// A failing AOF gets no heartbeats or published messages once its buffer has this many bytes. Unlike writes, they are
/// not refused, and would fill the memory.
const FAILING_BUFFER_BYTES_MAX: usize = 1 << 20;

/// How much of the stream the AOF describes.
#[derive(Debug)]
pub(in crate::replication) struct StreamWriter {
    /// Where the last batch has ended.
    described: Boundary,
    /// The later boundaries between two changes in the backlog, oldest first.
    mappings: VecDeque<OffsetMapping>,
    /// The replication ID of the last batch, and the offset of the propagated changes after the first batch with it.
    named: Option<(ReplicationId, u64)>,
    /// The earliest time for the next batch without records.
    next_idle: Micros,
    /// The offset of the propagated changes when this replica last stopped executing the stream.
    executed_records_end: u64,
    /// Whether the AOF may match no position in the stream, for example because this replica has accepted a write or evicted
    /// a key. That lasts until a full resync or a promotion.
    is_stopped: bool,
    /// Whether the configuration lets a replica change data on its own.
    allows_own_changes: bool,
    /// Whether the configuration has allowed that at any time since the data last matched the stream.
    has_allowed_own_changes: bool,
    /// Whether `repl-backlog-disk-size` is above 0.
    has_disk_backlog: bool,
}

/// A boundary in the stream, and the offset that the propagated changes had reached there.
#[derive(Clone, Copy, Debug)]
struct OffsetMapping {
    stream: Boundary,
    records_end: u64,
}

impl Default for StreamWriter {
    fn default() -> Self {
        Self {
            described: Boundary {
                offset: 0,
                db: DbIndex(0),
            },
            mappings: VecDeque::new(),
            named: None,
            next_idle: Micros(0),
            executed_records_end: 0,
            is_stopped: false,
            allows_own_changes: false,
            has_allowed_own_changes: false,
            has_disk_backlog: false,
        }
    }
}

impl StreamWriter {
    /// Notes that this replica has executed the stream up to `boundary`. Call it before and after each change.
    pub(in crate::replication) fn on_executed(
        &mut self,
        boundary: Boundary,
        propagation: &Propagation,
    ) {
        // Consecutive commands without records share a mapping. The list of an idle replica would grow otherwise.
        let records_end = propagation.end_offset();
        let before_last = self.mappings.iter().nth_back(1);
        if before_last.map_or(propagation.start_offset(), |mapping| mapping.records_end)
            == records_end
        {
            self.mappings.pop_back();
        }

        self.mappings.push_back(OffsetMapping {
            stream: boundary,
            records_end,
        });
    }

    /// Notes that this replica stops executing the stream for now. Until it continues, any records are its own.
    pub(in crate::replication) fn on_execution_ended(&mut self, propagation: &Propagation) {
        self.executed_records_end = propagation.end_offset();
    }

    /// Notes that the stream has lost the commands from offset `end` on, which have changed no data.
    pub(in crate::replication) fn rewind(&mut self, end: u64) {
        self.described.offset = self.described.offset.min(end);
        self.mappings.retain(|mapping| mapping.stream.offset <= end);
    }

    pub(in crate::replication) const fn has_allowed_own_changes(&self) -> bool {
        self.has_allowed_own_changes
    }

    fn has_named(&self, id: ReplicationId) -> bool {
        self.named.is_some_and(|(named, _)| named == id)
    }
}

impl Replication {
    /// Whether this server has or is a replica, or has had one within `repl-backlog-ttl`.
    #[inline]
    pub(crate) const fn has_stream(&self) -> bool {
        self.is_streaming || self.is_replica()
    }

    /// Whether anything can use a description of the stream: the backlog on disk, or a replication log.
    pub(in crate::replication) fn wants_description(&self) -> bool {
        self.aof_stream.has_disk_backlog || self.has_confirming_link()
    }

    /// Whether this server describes the stream in its AOF, if it has one.
    pub(in crate::replication) fn describes_stream(&self) -> bool {
        self.wants_description() && self.has_position() && !self.aof_stream.is_stopped
    }

    /// Applies the directives that decide whether the AOF describes the stream.
    pub(in crate::replication) fn configure_description(&mut self, config: &Config) {
        let settings = &config.replication;
        let was_wanted = self.wants_description();
        let writer = &mut self.aof_stream;
        writer.has_disk_backlog = settings.repl_backlog_disk_size > 0;
        writer.allows_own_changes =
            !settings.replica_read_only || !settings.replica_ignore_maxmemory;
        writer.has_allowed_own_changes |= writer.allows_own_changes;

        if !was_wanted && self.wants_description() {
            self.describe_new_aof();
        }
    }

    fn messages(&self) -> Messages {
        if self.has_confirming_link() {
            Messages::Whole
        } else {
            Messages::LengthOnly
        }
    }

    /// Whether this restarted primary can still return to its previous replication ID, to read changes from the log.
    /// Its files must keep that ID meanwhile, because the log does not know the new one.
    pub(in crate::replication) fn is_undecided(&self) -> bool {
        self.may_lack_data() && self.has_confirming_link()
    }

    /// The position to store with the data.
    pub(crate) fn stored_position(&self) -> Option<StreamPosition> {
        let mut position = self.position()?;
        if let Some((id, end)) = self.history.previous
            && end == position.offset
            && self.is_undecided()
            && !self.has_diverged_from(id)
        {
            position.id = id;
        }
        Some(position)
    }

    /// The position to store at a shutdown. A replica with changes of its own resumes from it and keeps them, unless it
    /// could pass them on to a replication log.
    pub(crate) fn aof_position(&self, keyspace: &Keyspace) -> Option<StreamPosition> {
        self.position_of(keyspace)
            .filter(|_| !self.aof_stream.is_stopped || !self.has_confirming_link())
    }

    /// Looks for records that this replica has made since it last executed the stream.
    pub(in crate::replication) fn detect_own_records(&mut self, propagation: &Propagation) {
        let known_end = propagation
            .start_offset()
            .max(self.aof_stream.executed_records_end);
        if propagation.end_offset() > known_end {
            self.aof_stream.is_stopped = true;
        }
    }

    /// Notes that the data match the stream again: a full resync has replaced them, or they begin a stream of their own.
    pub(in crate::replication) fn resume_describing(&mut self) {
        self.aof_stream.has_allowed_own_changes = self.aof_stream.allows_own_changes;
        if std::mem::take(&mut self.aof_stream.is_stopped) {
            self.describe_from_here();
        }
    }

    /// Notes that the stream with the present replication ID comes from a primary, and lets the next batch say so.
    pub(in crate::replication) fn note_following(&mut self) {
        let id = self.history.id;
        if self.followed_id.replace(id) != Some(id) {
            self.aof_stream.named = None;
        }
    }

    /// Prepares for an AOF that is being turned on.
    pub(crate) fn describe_new_aof(&mut self) {
        // Without an AOF, a replica has no records that would show its own changes.
        if self.is_replica() {
            self.suspect_own_changes();
        }
        self.describe_from_here();
    }

    /// Assumes that the data have changes of this replica's own, if its configuration has allowed any.
    pub(crate) const fn suspect_own_changes(&mut self) {
        self.aof_stream.is_stopped |= self.aof_stream.has_allowed_own_changes;
    }

    /// Notes that the data in the AOF match no position in the stream, until a full resync or a promotion.
    pub(crate) const fn stop_describing(&mut self) {
        self.aof_stream.is_stopped = true;
    }

    /// Lets the next batch begin at the end of the stream, because the AOF or the stream is a new one.
    pub(in crate::replication) fn describe_from_here(&mut self) {
        self.aof_stream.described = self.stream_end();
        self.aof_stream.mappings.clear();
    }

    fn stream_end(&self) -> Boundary {
        Boundary {
            offset: self.backlog.end(),
            db: self.db,
        }
    }

    /// The complete units of `propagation` for the AOF, with annotations. `None` if they get none. On a primary, call it
    /// before they are in the backlog.
    #[inline]
    pub(crate) fn describe_batch(
        &mut self,
        propagation: &Propagation,
        aof: &Progress,
    ) -> Option<Vec<u8>> {
        if !self.has_stream() {
            return None;
        }
        self.describe_streamed_batch(propagation, aof)
    }

    #[inline(never)]
    fn describe_streamed_batch(
        &mut self,
        propagation: &Propagation,
        aof: &Progress,
    ) -> Option<Vec<u8>> {
        // After `redis.set_repl`, the AOF and the replicas have different data. Only a full resync makes them equal
        // again. That would leave a gap in a replication log, so a server with a log accepts the difference.
        if propagation.has_diverged() && !self.has_confirming_link() {
            self.stop_describing();
        }

        if self.is_replica() {
            self.detect_own_records(propagation);
        } else {
            // The backlog of a primary has no undescribed changes, only heartbeats.
            let heartbeats = OffsetMapping {
                stream: self.stream_end(),
                records_end: propagation.start_offset(),
            };
            self.aof_stream.mappings.clear();
            self.aof_stream.mappings.push_back(heartbeats);
        }

        // Skip the heartbeats before the next change if the backlog has dropped them, or the AOF has no room for them.
        let writer = &mut self.aof_stream;
        let is_full = aof.failure.is_some() && aof.buffered >= FAILING_BUFFER_BYTES_MAX;
        if (is_full || !self.backlog.covers(writer.described.offset))
            && let Some(first) = writer.mappings.front()
            && first.records_end <= propagation.start_offset()
        {
            writer.described = first.stream;
        }

        if self.can_describe(propagation) {
            return Some(self.write_batch(propagation));
        }

        // A later batch must not have these changes again.
        let writer = &mut self.aof_stream;
        if let Some(last) = writer.mappings.drain(..).next_back() {
            writer.described = last.stream;
        }
        None
    }

    /// Whether it is known which part of the stream the complete units of `propagation` stand for.
    fn can_describe(&self, propagation: &Propagation) -> bool {
        let writer = &self.aof_stream;
        let begin = writer.described.offset;
        let is_in_backlog =
            |mapping: &OffsetMapping| (begin..=self.backlog.end()).contains(&mapping.stream.offset);
        // On a replica, a script that calls `redis.set_repl` moves the records away from the offsets in `mappings`.
        let has_moved_records = self.is_replica() && propagation.aof_edits().next().is_some();

        self.describes_stream()
            && self.backlog.covers(begin)
            && writer.mappings.iter().all(is_in_backlog)
            && !has_moved_records
    }

    fn write_batch(&mut self, propagation: &Propagation) -> Vec<u8> {
        let batch = propagation.complete_batch(self.db);
        let writer = &self.aof_stream;
        let begin = writer.described;

        // The heartbeats after the last record wait for the next batch. The next primary of a linearizable shard may not
        // have them, and this server would then need a full resync after a restart.
        let mut mappings = writer.mappings.iter();
        let last_mapping = mappings.position(|mapping| mapping.records_end >= batch.end_offset);
        let mapping_count = last_mapping.map_or(writer.mappings.len(), |index| index + 1);
        let mut mappings = writer.mappings.range(..mapping_count);
        let executed = mappings.next_back().map_or(begin, |mapping| mapping.stream);
        let end = if self.is_replica() {
            executed
        } else {
            Boundary {
                offset: executed.offset + batch.bytes.len() as u64,
                db: batch.db,
            }
        };

        let mut out = Vec::with_capacity(batch.bytes.len() + NOTE_BYTES);
        let id = self.history.id;
        // The earlier IDs are long, and change only together with the ID.
        if !writer.has_named(id) {
            for note in self.id_notes() {
                note.write(&mut out);
            }
            self.aof_stream.named = Some((id, batch.end_offset));
        }
        let records = propagation.for_aof(batch.bytes);
        let header = Batch {
            id,
            begin,
            end: end.offset,
            kept_from: self.backlog.begin(),
            records: Records::of(&records),
        };
        Note::Batch(header).write(&mut out);
        // Only a log is worth the cost of the checks: a lost position leaves a gap in it, while a replica just needs a full resync.
        if self.has_confirming_link() {
            write_checks(&mut out, &records);
        }

        let rest = self.write_steps(mapping_count, propagation, &mut out);
        if self.is_replica() {
            // These come from a change that is not finished, or has failed.
            write_part(&mut out, &[], rest, None, self.messages());
        } else {
            write_own_changes(propagation, &mut out, self.messages());
        }
        self.aof_stream.described = end;
        mark_selects(out)
    }

    /// Writes the first `count` mappings, each with its records. Returns the records after them.
    fn write_steps<'p>(
        &mut self,
        count: usize,
        propagation: &'p Propagation,
        out: &mut Vec<u8>,
    ) -> &'p [u8] {
        let records = propagation.complete_units();
        let index = |offset: u64| {
            let index = usize::try_from(offset.saturating_sub(propagation.start_offset()));
            index.map_or(records.len(), |index| index.min(records.len()))
        };

        let (mut offset, mut written) = (self.aof_stream.described.offset, 0);
        let mut stream = Vec::new();
        let messages = self.messages();
        for mapping in self.aof_stream.mappings.drain(..count) {
            stream.clear();
            self.backlog
                .copy(offset..mapping.stream.offset, &mut stream);
            let until = index(mapping.records_end).max(written);
            write_executed(
                out,
                &stream,
                &records[written..until],
                mapping.stream.db,
                messages,
            );
            (offset, written) = (mapping.stream.offset, until);
        }
        &records[written..]
    }

    /// The annotations that say where the present replication ID comes from.
    pub(super) fn id_notes(&self) -> impl Iterator<Item = Note> {
        let earlier = [
            Note::Ancestors(self.ancestors),
            Note::Forks(self.backlog.earlier_ids()),
        ];
        let followed = self.followed_id.filter(|id| *id == self.history.id);
        earlier.into_iter().chain(followed.map(Note::Follows))
    }
}

/// Writes the `records` that have come from executing `stream`, which leaves `db` selected.
fn write_executed(
    out: &mut Vec<u8>,
    stream: &[u8],
    records: &[u8],
    db: DbIndex,
    messages: Messages,
) {
    // A replica writes SELECT only together with the next change. That change need not be written twice for it.
    if records.len() > stream.len()
        && let Some(prefix) = records.strip_suffix(stream)
    {
        let mut select = Vec::new();
        write::select(&mut select, db.0);
        if prefix == select {
            write_part(out, &[], prefix, None, messages);
            out.extend_from_slice(stream);
            return;
        }
    }
    write_part(out, stream, records, Some(db), messages);
}

/// Writes the complete units of a primary.
fn write_own_changes(propagation: &Propagation, out: &mut Vec<u8>, messages: Messages) {
    let stream = propagation.complete_units();
    let mut written = 0;
    for (range, records) in propagation.aof_edits() {
        out.extend_from_slice(&stream[written..range.start]);
        written = range.end;
        write_part(out, &stream[range], records, None, messages);
    }
    out.extend_from_slice(&stream[written..]);
}

/// Whether a restart of this primary would find its replication ID. Until then, the log must not get changes with that
/// ID: the restarted server would take them for those of another primary. In a linearizable shard, a majority has the ID.
pub(in crate::replication) fn aof_has_id(server: &ServerState) -> bool {
    let replication = &server.replication;
    let is_needed = server.persistence.keeps_aof()
        && replication.describes_stream()
        && !replication.is_linearizable();
    let is_stored =
        |(id, end)| id == replication.history.id && end <= server.persistence.progress().released;

    !is_needed || replication.aof_stream.named.is_some_and(is_stored)
}

/// Keeps the position in the AOF current while no client writes.
pub(crate) fn keep_aof_current(server: &mut ServerState) {
    limit_kept_files(server);

    let replication = &mut server.replication;
    // In these states, the server can still return to its previous replication ID, and continue the stream of another.
    let may_return = replication.is_undecided() || replication.is_nominee();
    if may_return || !server.persistence.keeps_aof() || !replication.describes_stream() {
        return;
    }

    // During a failover or a shutdown, the stream must not grow.
    let is_ending = replication.final_offset.is_some();
    let is_named = replication.aof_stream.has_named(replication.history.id);
    let is_due = is_ending || server.now.monotonic >= replication.aof_stream.next_idle;
    // While the AOF fails, the heartbeats wait in the backlog, which has a limit.
    let is_failing = server.persistence.progress().failure.is_some();
    let writes_log = replication.has_confirming_link() && !replication.is_replica();
    if !is_named && !is_ending && writes_log {
        // Unlike a batch without records, the one with this PING is synced like a write.
        server.propagation.record_between_units(&[b"PING"]);
    } else if (is_due || !is_named) && !is_failing {
        replication.aof_stream.next_idle = server.now.monotonic.plus(IDLE_PAUSE);
        describe_heartbeats(&mut server.ctx());
    }
}

/// Describes the heartbeats and messages that the backlog is about to drop. The backlog on disk would have a gap otherwise.
#[inline]
pub(in crate::replication) fn describe_before_trimming(server: &mut ServerState) {
    let replication = &mut server.replication;
    let undescribed =
        (replication.backlog.end()).saturating_sub(replication.aof_stream.described.offset);
    if undescribed == 0 || !server.persistence.keeps_aof() {
        return;
    }

    let backlog_bytes = replication.backlog_bytes(&server.config);
    if replication.is_linearizable() {
        // Here a batch must end with a marker. The replicas get it too, and early enough for their own backlogs.
        let may_grow = replication.has_majority() && replication.final_offset.is_none();
        if undescribed > backlog_bytes / 2 && may_grow && replication.describes_stream() {
            replication.repeat_marker();
        }
    } else if undescribed > backlog_bytes {
        describe_heartbeats(&mut server.ctx());
    }
}

/// Writes a batch with the commands that only replicas have got since the last one. A restarted primary would
/// otherwise be behind its replicas and its log. In a linearizable shard, the log never gets beyond the last marker.
pub(crate) fn describe_heartbeats(ctx: &mut ServerCtx<'_>) {
    let (persistence, replication) = (&mut *ctx.server.persistence, &mut *ctx.server.replication);
    let has_aof = persistence.keeps_aof() && !persistence.is_loading();
    let is_wanted = replication.describes_stream() && !replication.is_linearizable();
    if !has_aof || !is_wanted || replication.is_undecided() {
        return;
    }

    let writer = &replication.aof_stream;
    let is_current = writer.described.offset == replication.backlog.end()
        && writer.has_named(replication.history.id);
    // The batch of the next records will have the heartbeats.
    let has_records = ctx.propagation.end_offset() > ctx.propagation.start_offset();
    if !is_current
        && !has_records
        && let Some(batch) = replication.describe_batch(ctx.propagation, persistence.progress())
    {
        persistence.append(ctx.now, &batch, ctx.propagation.end_offset());
    }
}
