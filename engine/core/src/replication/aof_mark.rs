//! Marks in the AOF, which tell a restarted primary whether its replication log has changes that it lacks.
//!
//! Shape: a primary with a replication log ends each batch of changes with an annotation that has its position in the
//! replication stream. Both go to the disk in one write, so an AOF says how old it is, even after a crash or in a backup.
//! The replicas of a linearizable shard write marks too, because any of them can be the primary after a restart.
//! Invariant: a mark never claims a change that the AOF lacks before it.
//! Not here: the comparison, which the link makes with what INFO reports.

use super::aof_backlog::{annotate_own, annotate_received};
use super::data_loss::Ancestors;
use super::history::ReplicationId;
use super::state::{Replication, StreamPosition};
use crate::persistence::STORED_OFFSET_LIMIT;
use crate::server_state::ServerState;
use dovetail_base::{DbIndex, Micros};
use dovetail_seam::replication::ChangeBatch;

/// The beginning of a mark, after the `#` of the annotation.
const PREFIX: &str = "REPL:";
/// Stands for the database if a script has sent other changes to the AOF than to the replicas.
const DIVERGED: &str = "-";
/// The shortest time between two marks that follow no change. Each may cost an fsync.
const IDLE_MARK_PAUSE: Micros = Micros::from_millis(100);

/// The last mark that was read from an AOF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AofMark {
    pub(super) id: ReplicationId,
    pub(super) offset: u64,
    /// The selected database. `None` if the stream cannot be continued from here.
    db: Option<DbIndex>,
    pub(super) ancestors: Ancestors,
    /// How many commands of the AOF precede the mark.
    commands: u64,
}

impl AofMark {
    /// Parses the annotation that follows `commands` commands and the mark `last`. `None` if it is not a mark.
    pub(crate) fn read(annotation: &[u8], commands: u64, last: Option<&Self>) -> Option<Self> {
        let text = str::from_utf8(annotation).ok()?.strip_prefix(PREFIX)?;
        let mut words = text.split(' ');
        let id = ReplicationId::parse(words.next()?.as_bytes())?;
        let offset = words.next()?.parse().ok()?;
        let db = words.next()?.parse().ok().map(DbIndex);

        let ancestors = match words.next() {
            Some(word) => Ancestors::read(word.as_bytes()),
            None => last.map(|last| last.ancestors).unwrap_or_default(),
        };
        (offset < STORED_OFFSET_LIMIT).then_some(Self {
            id,
            offset,
            db,
            ancestors,
            commands,
        })
    }

    /// Notes that a marker of a linearizable shard follows this mark. The stream must not be continued before a marker,
    /// because the position in the shard would fall.
    pub(crate) const fn add_marker(&mut self) {
        self.db = None;
    }

    /// The position at which an AOF with `commands` commands ends. `None` if this mark does not tell it exactly.
    pub(crate) fn end_of_aof(&self, commands: u64, databases: u32) -> Option<StreamPosition> {
        let db = self.db.filter(|db| db.0 < databases)?;

        (commands == self.commands).then_some(StreamPosition {
            id: self.id,
            offset: self.offset,
            db,
            ancestors: self.ancestors,
        })
    }
}

impl Replication {
    /// Whether the batches of changes in the AOF end with marks.
    #[inline]
    pub(crate) fn marks_aof(&self) -> bool {
        !self.added_links.is_empty()
            && (self.streams() || (self.is_replica() && self.marker().is_some()))
            && self.has_confirming_link()
    }

    /// Returns `records` with their annotations. They are the AOF's form of `batch`, which on a primary is not in the
    /// backlog yet.
    #[cold]
    pub(crate) fn with_mark(
        &mut self,
        records: &[u8],
        batch: &ChangeBatch<'_>,
        has_diverged: bool,
    ) -> Vec<u8> {
        let (mut bytes, end, db) = if self.is_replica() {
            // Only at a marker is a replica sure that it is between two changes.
            let last_marker_end = self.last_marker_end();
            let annotated = annotate_received(&mut self.backlog, records, last_marker_end);
            (annotated.bytes, annotated.marker_end, self.db)
        } else {
            let bytes = annotate_own(&mut self.backlog, records, batch.bytes);
            (bytes, Some(self.backlog.described), batch.db)
        };
        let Some(offset) = end else {
            return bytes;
        };

        let id = self.history.id;
        let db = if has_diverged {
            DIVERGED.to_owned()
        } else {
            db.0.to_string()
        };
        // The earlier IDs are long, and change only together with the ID.
        let is_first = self.marked_id.replace(id) != Some(id);
        let mark = if is_first {
            format!("#{PREFIX}{id} {offset} {db} {}\r\n", self.ancestors)
        } else {
            format!("#{PREFIX}{id} {offset} {db}\r\n")
        };
        bytes.extend_from_slice(mark.as_bytes());
        bytes
    }

    /// Notes that the AOF continues in a new file, and that the marks so far will be removed.
    pub(crate) const fn forget_aof_marks(&mut self) {
        self.marked_id = None;
    }

    /// Notes that the loaded data have all changes up to `mark`, although their exact position is unknown.
    pub(crate) fn descend_from(&mut self, mark: &AofMark) {
        self.ancestors = mark.ancestors;
        self.ancestors.add(mark.id, mark.offset);
    }
}

/// Keeps the last mark in the AOF of a primary current while no client writes.
pub(crate) fn ensure_aof_mark(server: &mut ServerState) {
    let replication = &server.replication;
    let has_marks = replication.streams() && replication.marks_aof();
    if !has_marks || !server.persistence.keeps_aof() || server.is_loading() {
        return;
    }
    if replication.marked_id == Some(replication.history.id) {
        mark_heartbeats(server);
        return;
    }

    // In these states the stream must not grow: this server may continue that of another one, or hand over its own.
    let is_frozen = replication.may_lack_data()
        || replication.is_nominee()
        || replication.final_offset.is_some();
    if !is_frozen {
        // The batch with this PING gets the first mark of the present replication ID.
        server.propagation.record_between_units(&[b"PING"]);
    }
}

/// Writes a mark after commands that only replicas get. The log has them too, so without the mark a restarted primary
/// would first have to read them back.
fn mark_heartbeats(server: &mut ServerState) {
    let replication = &mut server.replication;
    // In a linearizable shard, the log never gets beyond the last marker.
    if replication.is_linearizable() || replication.backlog.described >= replication.backlog.end() {
        return;
    }

    let batch = server.propagation.complete_batch(replication.db);
    let is_due =
        server.now.monotonic >= replication.next_idle_mark || replication.final_offset.is_some();
    if is_due && batch.bytes.is_empty() && server.scripts.busy.is_none() {
        replication.next_idle_mark = server.now.monotonic.plus(IDLE_MARK_PAUSE);
        let mark = replication.with_mark(&[], &batch, server.propagation.has_diverged());
        server
            .persistence
            .append(server.now, &mark, batch.end_offset);
    }
}
