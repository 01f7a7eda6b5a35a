//! Protects the copy of the dataset that a start ignores: the snapshot with `appendonly yes`, and otherwise the AOF.
//!
//! Shape: each snapshot and base file names the other copy in its header ([`mark`]). A start reads both headers ([`compare`]).
//!
//! Invariants (decision 0007):
//! - A comparison refuses a start only if the contents of the files prove that the ignored copy has writes of its own. No times are compared.
//! - Without proof either way, the ignored copy gets a second name before anything can replace it, or the start fails.
//!   The exception is the snapshot that Redis or Valkey leave beside their AOF: they would ignore it too.
//! - Marking a file takes no call to the disk.

mod compare;
mod mark;

pub(super) use mark::{MARK_FIELD, Mark};

use super::save::SaveContext;
use super::state::{PersistenceState, folder};
use super::write_dataset::SnapshotOptions;
use compare::{Comparison, Inspector, Origin, OwnWrites, total_len};
use dovetail_config::Config;
use dovetail_dataset::keyspace::Db;
use dovetail_dataset::value::restore::Limits;
use dovetail_seam::log_event;
use dovetail_seam::persistence::{FileRole, Format, Save, SaveKind, StoredFile, shell_word};
use mark::{Header, Lead, Stamp};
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
}

#[derive(Debug)]
struct Found {
    comparison: Comparison,
    snapshot: Option<Stamp>,
    /// The suffix for the second name of the ignored copy, if it needs one.
    kept_suffix: Option<String>,
    /// The program that wrote the ignored copy, if that is a readable snapshot.
    ignored_origin: Option<Origin>,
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
    /// Compares the files that are about to be `loaded` with those that the start ignores. Changes no file.
    ///
    /// # Errors
    /// When the ignored copy has writes that the other one lacks.
    pub(super) fn compare_copies(
        &mut self,
        loaded: &[StoredFile],
        limits: Limits,
        config: &Config,
    ) -> Result<(), String> {
        // A server must start beside files that it neither needs nor could load.
        let ignored = self.store.find_ignored().unwrap_or_default();
        let loads_aof = loaded
            .first()
            .is_some_and(|file| file.role != FileRole::Snapshot);
        let (snapshot, aof) = if loads_aof {
            (&*ignored, loaded)
        } else {
            (loaded, &*ignored)
        };

        let inspector = Inspector::new(self.disk(), limits, config);
        let comparison = inspector
            .compare(snapshot, aof)
            .unwrap_or(Comparison::UNKNOWN);
        let stamp_of = |files: &[StoredFile]| Some(inspector.header(files.first()?)?.stamp());
        // The name depends on the contents, so that repeated starts keep a copy only once.
        let tag = format!(
            "{}-{}",
            stamp_of(&ignored).unwrap_or_default(),
            total_len(&ignored)
        );

        let own_writes = if loads_aof {
            comparison.snapshot
        } else {
            comparison.aof
        };
        if own_writes == OwnWrites::Yes {
            return Err(explain_choices(config, &tag));
        }
        let is_in_doubt = own_writes == OwnWrites::Maybe && total_len(&ignored) > 0;
        let ignored_snapshot = ignored.first().filter(|_| loads_aof);
        self.copies.found = Some(Found {
            ignored_origin: ignored_snapshot.and_then(|file| inspector.origin(file)),
            comparison,
            snapshot: stamp_of(snapshot),
            kept_suffix: is_in_doubt.then(|| format!("{IGNORED}{tag}")),
        });
        Ok(())
    }

    /// After loading at the start: notes both copies for later marks.
    pub(super) fn adopt_copies(&mut self, context: &SaveContext<'_>) {
        let Some(found) = self.copies.found.take() else {
            return;
        };

        let changes = context.keyspace.change_count();
        let unless_behind = |other: OwnWrites| (other != OwnWrites::Yes).then_some(changes);
        self.copies.snapshot = found.snapshot.map(|stamp| KnownCopy {
            stamp,
            aof_bytes: 0,
            changes: unless_behind(found.comparison.aof),
        });
        self.copies.aof = self.find_aof(unless_behind(found.comparison.snapshot), context);
    }

    /// After loading at the start, and before any file changes: gives the ignored copy a second name if it is in doubt.
    ///
    /// # Errors
    /// When that fails, so that a later save could replace the only copy of some writes.
    pub(super) fn keep_ignored(&mut self, context: &mut SaveContext<'_>) -> Result<(), String> {
        let Some(found) = &mut self.copies.found else {
            return Ok(());
        };
        let is_worth_keeping = match found.ignored_origin {
            // Beside an empty AOF, it is probably a backup that someone wants to restore.
            Some(Origin::Other) => context.keyspace.iter().all(Db::is_empty),
            Some(Origin::OtherWithoutData) => false,
            Some(Origin::Dovetail) | None => true,
        };
        let Some(suffix) = found.kept_suffix.take().filter(|_| is_worth_keeping) else {
            return Ok(());
        };

        let directives = &context.config.persistence;
        let (name, directive, appendonly) = if self.keeps_aof() {
            (&directives.dbfilename, "dbfilename", "yes")
        } else {
            (&directives.appenddirname, "appenddirname", "no")
        };
        let doubt = format!(
            "{name} is ignored because appendonly is {appendonly}, and the server cannot tell whether it has \
             writes that the loaded data lack"
        );

        if let Err(error) = self.store.keep_ignored(&suffix) {
            return Err(format!(
                "{doubt}. It cannot be kept under another name: {error}. Remove the cause, move {name} away, or set \
                 {directive} to an unused name"
            ));
        }

        let how_to_load = if self.keeps_aof() {
            format!("move {} away", directives.appenddirname)
        } else {
            "set appendonly yes".to_owned()
        };
        let line = format!(
            "{doubt}. It is kept as {name}{suffix}. Remove that if no data are missing. To load it instead, stop the \
             server, put it in the place of {name}, and {how_to_load}"
        );
        context.log(log_event::LOAD_NOTE, &line);
        Ok(())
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

        let limits = context.keyspace.limits(&context.config.encodings);
        let header = Inspector::new(self.disk(), limits, context.config).header(&file);
        known.changes >= Some(changes) && header.is_some_and(|header| header.stamp() == known.stamp)
    }

    /// Notes where the AOF ends, after it was turned off.
    pub(super) fn note_stopped_aof(&mut self, context: &SaveContext<'_>) {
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

    fn find_aof(&mut self, changes: Option<u64>, context: &SaveContext<'_>) -> Option<KnownCopy> {
        let files = if self.keeps_aof() {
            self.stored().ok()?.files
        } else {
            self.store.find_ignored().ok()?
        };
        let limits = context.keyspace.limits(&context.config.encodings);
        let inspector = Inspector::new(self.disk(), limits, context.config);
        Some(KnownCopy {
            stamp: inspector.header(files.first()?)?.stamp(),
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

/// Why the server does not start, with the command for each choice. `tag` makes the new names unique.
fn explain_choices(config: &Config, tag: &str) -> String {
    let snapshot = config.persistence.dbfilename.to_text();
    let aof = config.persistence.appenddirname.to_text();
    let move_aside = |name: &str| {
        let path = shell_word(&folder(config).join(name));
        format!("mv {path} {path}.old-{tag}")
    };

    if config.persistence.appendonly {
        format!(
            "{snapshot} has writes that the AOF lacks, but appendonly yes would ignore it, and the next save would \
             replace it. To load it and set the AOF aside, run `{}`. To give up those writes, run `{}`",
            move_aside(&aof),
            move_aside(&snapshot)
        )
    } else {
        format!(
            "the AOF has writes that {snapshot} lacks, but appendonly no would ignore it. To start with the newer \
             data, add `--appendonly yes`. To give up those writes, run `{}`",
            move_aside(&aof)
        )
    }
}
