//! Decides which copy of the dataset a start loads, the snapshot or the AOF, and protects the one that it ignores.
//!
//! Shape: each snapshot and base file names the other copy in its header ([`mark`]), and a [`record`] beside the AOF names its
//! server and the last snapshot. A [`start`] finds its AOF ([`owner`]), reads these ([`compare`]), and makes its [`choice`]. If it
//! stops, it gives [`advice`].
//!
//! Invariants (decision 0007):
//! - A start stops only if the files prove that the ignored copy has writes of its own, or was put there from outside. Which
//!   file is newer proves nothing.
//! - Without proof either way, the ignored copy gets a second name before anything can replace it, or the start fails.
//!   The exception is the snapshot that Redis or Valkey leave beside their AOF: they would ignore it too.
//! - The default AOF is complete before the server takes a write.
//! - Marking a file takes no call to the disk.

mod advice;
mod choice;
mod compare;
mod mark;
mod owner;
mod record;
mod start;

pub(super) use compare::Inspector;
pub(super) use mark::{MARK_FIELD, Mark};
pub(super) use start::{Tiering, begin_storing};

use super::save::SaveContext;
use super::state::PersistenceState;
use super::write_dataset::SnapshotOptions;
use compare::{OwnWrites, total_len};
use dovetail_config::Config;
use dovetail_seam::persistence::{FileRole, Format, Save, SaveKind, StoredFile};
use mark::{Header, Lead, Stamp};
use record::Record;
use start::Found;
use std::path::Path;

/// In the name under which an ignored copy is kept, this follows its own name.
pub(super) const IGNORED: &str = ".ignored-";

/// What the server knows about the copies in its directory.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// Set from the comparison at the start until the dataset is loaded.
    found: Option<Found>,
    /// The last snapshot that has begun. If it has failed, marks name no file, and the next start keeps the older one.
    snapshot: Option<KnownCopy>,
    aof: Option<KnownCopy>,
    /// The base file that is being written.
    next_base: Option<KnownCopy>,
    /// The record of the AOF, while that is on and complete.
    record: Option<Record>,
}

impl Copies {
    /// Notes that the snapshot belongs to another server, so that no resync has to replace it.
    pub(super) const fn disown_snapshot(&mut self) {
        self.snapshot = None;
    }
}

#[derive(Clone, Copy, Debug)]
struct KnownCopy {
    stamp: Stamp,
    /// The length of an AOF that is turned off.
    aof_bytes: u64,
    /// The dataset's change counter, as far as the copy may have the changes. `None` if it was behind at the start.
    changes: Option<u64>,
}

impl KnownCopy {
    /// The mark of a file that is saved when the change counter is `changes`.
    fn mark(self, changes: u64) -> Mark {
        let is_unchanged = self.changes == Some(changes);
        Mark {
            stamp: self.stamp,
            aof_bytes: self.aof_bytes,
            lead: if is_unchanged {
                Lead::Unknown
            } else {
                Lead::Ahead
            },
        }
    }
}

impl PersistenceState {
    fn inspector(&self, context: &SaveContext<'_>) -> Inspector {
        let limits = context.keyspace.limits(&context.config.encodings);
        Inspector::new(self.disk(), limits, context.config)
    }

    /// After loading at the start: notes both copies for later marks.
    pub(super) fn adopt_copies(&mut self, context: &SaveContext<'_>) {
        let Some(found) = self.copies.found.take() else {
            return;
        };

        let changes = context.keyspace.change_count();
        let unless_behind = |other: OwnWrites| (other != OwnWrites::Yes).then_some(changes);
        let comparison = found.survey.findings.comparison;
        self.copies.snapshot = found.survey.snapshot_stamp.map(|stamp| KnownCopy {
            stamp,
            aof_bytes: 0,
            changes: unless_behind(comparison.aof),
        });
        self.copies.aof = self.find_aof(unless_behind(comparison.snapshot), context);
        self.begin_record(context);
    }

    /// Whether a restart would load data: the configuration stores them, or there is a snapshot anyway.
    pub(crate) fn has_files(&self, config: &Config) -> bool {
        self.stores_dataset(config) || self.has_snapshot_file()
    }

    /// Whether the start has found a snapshot, or one has begun since.
    pub(super) const fn has_snapshot_file(&self) -> bool {
        self.copies.snapshot.is_some()
    }

    /// Whether the last snapshot that has begun has the first `changes` changes, and is the file at `path`.
    pub(super) fn has_snapshot_at(
        &self,
        path: &Path,
        changes: u64,
        context: &SaveContext<'_>,
    ) -> bool {
        let Some(known) = self.copies.snapshot else {
            return false;
        };
        let file = StoredFile {
            path: path.to_path_buf(),
            name: String::new(),
            role: FileRole::Snapshot,
            len: 0,
        };

        let header = self.inspector(context).header(&file);
        known.changes >= Some(changes) && header.is_some_and(|header| header.stamp() == known.stamp)
    }

    /// Notes where the AOF ends, after it was turned off.
    pub(super) fn note_stopped_aof(&mut self, context: &SaveContext<'_>) {
        self.copies.record = None;
        self.copies.aof = self.find_aof(Some(context.keyspace.change_count()), context);
    }

    /// Notes that the AOF begins with the base file that was marked last.
    pub(super) fn note_installed_base(&mut self, context: &SaveContext<'_>) {
        self.copies.aof = match self.copies.next_base.take() {
            // Nothing is appended to this base file, so its length is needed.
            Some(base) if !self.keeps_aof() => self.find_aof(base.changes, context),
            base => base,
        };
    }

    /// Notes that the AOF begins with the snapshot of a full resync.
    pub(super) fn note_received_base(&mut self, context: &SaveContext<'_>) {
        self.copies.aof = self.find_aof(Some(context.keyspace.change_count()), context);
        self.record_save(SaveKind::Base, context);
    }

    fn find_aof(&mut self, changes: Option<u64>, context: &SaveContext<'_>) -> Option<KnownCopy> {
        let files = if self.keeps_aof() {
            self.stored().ok()?.files
        } else {
            self.store.find_ignored().ok()?
        };
        Some(KnownCopy {
            stamp: self.inspector(context).header(files.first()?)?.stamp(),
            aof_bytes: total_len(&files),
            changes,
        })
    }

    /// Puts the mark into the `options` of a save that begins now, and notes the new file.
    pub(super) fn mark_file(
        &mut self,
        save: &Save,
        options: &mut SnapshotOptions,
        context: &SaveContext<'_>,
    ) {
        let changes = context.keyspace.change_count();
        options.mark = match (save.purpose, self.keeps_aof()) {
            (SaveKind::Snapshot, true) => self.mark_of_open_aof(context),
            (SaveKind::Snapshot, false) => self.copies.aof.map(|aof| aof.mark(changes)),
            (SaveKind::Base, true) => self.copies.snapshot.map(|snapshot| snapshot.mark(changes)),
            // BGREWRITEAOF with `appendonly no` must not prevent a restart with the same configuration.
            (SaveKind::Base, false) => None,
        };

        let mut header = Header {
            mark: options.mark,
            ..Header::default()
        };
        if save.format != Format::Commands {
            header.unix_secs = options.unix_secs;
            header.used_memory = options.used_memory;
        }
        let known = Some(KnownCopy {
            stamp: header.stamp(),
            aof_bytes: 0,
            changes: Some(changes),
        });
        match save.purpose {
            SaveKind::Snapshot => self.copies.snapshot = known,
            SaveKind::Base => self.copies.next_base = known,
        }
    }

    fn mark_of_open_aof(&self, context: &SaveContext<'_>) -> Option<Mark> {
        let progress = self.progress();
        if progress.needs_base || progress.failure.is_some() {
            return None;
        }

        let is_written = context
            .propagated
            .is_some_and(|end| progress.released >= end);
        Some(Mark {
            stamp: self.copies.aof?.stamp,
            aof_bytes: progress.size,
            lead: if is_written {
                Lead::Level
            } else {
                Lead::Pending
            },
        })
    }
}
