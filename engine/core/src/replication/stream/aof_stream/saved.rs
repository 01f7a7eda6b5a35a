//! Puts the backlog into a snapshot, because the snapshot replaces changes that the replication log can still need.
//!
//! Shape: the backlog is a single batch without records. A base file of commands ends with its annotations. An RDB file
//! has them as auxiliary fields, which other servers skip.

use super::note::{Batch, Diff, Note, Records, write_bytes};
use crate::replication::{Replica, Replication, Stage};
use bytes::Bytes;
use dovetail_dataset::rdb::{Sink, Writer};
use dovetail_seam::replication::Boundary;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

/// The auxiliary field with the text of an annotation.
pub(super) const NOTE_FIELD: &[u8] = b"repl-backlog-note";
/// The auxiliary field with bytes of the stream.
pub(super) const BYTES_FIELD: &[u8] = b"repl-backlog";

#[derive(Debug)]
enum Part {
    Note(String),
    Bytes(Bytes),
}

/// The parts of the backlog that a snapshot has not written yet. They share their memory with the backlog.
#[derive(Clone, Debug, Default)]
pub(crate) struct SavedBacklog(Rc<RefCell<VecDeque<Part>>>);

impl SavedBacklog {
    /// Writes the next part as an auxiliary field. Returns false if none is left.
    ///
    /// # Errors
    /// Those of the sink.
    pub(crate) fn write_next<S: Sink>(&self, writer: &mut Writer<S>) -> Result<bool, S::Error> {
        match self.0.borrow_mut().pop_front() {
            Some(Part::Note(text)) => writer.aux(NOTE_FIELD, text.as_bytes())?,
            Some(Part::Bytes(bytes)) => writer.aux(BYTES_FIELD, &bytes)?,
            None => return Ok(false),
        }
        Ok(true)
    }

    /// Writes all parts as auxiliary fields.
    ///
    /// # Errors
    /// Those of the sink.
    pub(crate) fn write_all<S: Sink>(&self, writer: &mut Writer<S>) -> Result<(), S::Error> {
        while self.write_next(writer)? {}
        Ok(())
    }

    /// Writes the next part as annotations. Returns false if none is left.
    pub(crate) fn annotate_next(&self, out: &mut Vec<u8>) -> bool {
        match self.0.borrow_mut().pop_front() {
            Some(Part::Note(text)) => dovetail_aof::write::annotation(out, &text),
            Some(Part::Bytes(bytes)) => write_bytes(out, &bytes),
            None => return false,
        }
        true
    }
}

impl Replication {
    /// The part of the backlog that the replication log can still need, for a snapshot that begins now. Without a log, it
    /// has only the position and the earlier IDs: replicas resume from the files that the snapshot replaces.
    pub(crate) fn save_backlog(&self) -> SavedBacklog {
        let Some(position) = self.stored_position().filter(|_| self.describes_stream()) else {
            return SavedBacklog::default();
        };

        // Only a primary that is connected to the log knows how much the log has. Other servers keep their whole
        // backlog, but must not bring back what an erasure has removed.
        let is_log = |row: &&Replica| row.conn.is_link() && row.is_follower();
        let logs = self.replicas.iter().filter(is_log);
        let logged = logs.map(|row| row.acked_offset).min();
        let logged = logged.unwrap_or_else(|| self.backlog.erased_end());
        let begin = if self.has_confirming_link() {
            logged.clamp(self.backlog.begin(), position.offset)
        } else {
            position.offset
        };
        let batch = Batch {
            id: position.id,
            // A snapshot is never cut off, so this need not lie between two changes.
            begin: Boundary {
                offset: begin,
                db: position.db,
            },
            end: position.offset,
            kept_from: begin,
            records: Records::default(),
        };
        let diff = Diff {
            stream_bytes: position.offset - begin,
            ..Diff::default()
        };

        let notes = self.id_notes();
        let notes = notes.chain([Note::Batch(batch), Note::Diff(diff)]);
        let notes = notes.map(|note| Part::Note(note.to_string()));
        let blocks = self.backlog.blocks_from(begin).map(Part::Bytes);
        SavedBacklog(Rc::new(RefCell::new(notes.chain(blocks).collect())))
    }

    /// Like [`Self::save_backlog`], if the snapshot is for a replica that can be the next to write the log.
    pub(crate) fn save_backlog_for_replicas(&self) -> SavedBacklog {
        let waits = |row: &Replica| {
            matches!(row.stage, Stage::WaitingForSnapshot(_)) && !row.wants_snapshot_only
        };
        if self.has_confirming_link() && self.replicas.servers().any(waits) {
            self.save_backlog()
        } else {
            SavedBacklog::default()
        }
    }
}
