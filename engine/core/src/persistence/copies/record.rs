//! The record beside the AOF, which says whose AOF it is, and which snapshot that server has left last.
//!
//! Without it, an older snapshot that somebody has restored would look like the last one before a crash. A copy of that last
//! one has the same bytes, so only [`Originals`] show that it was restored.
//!
//! Invariant: a record that is missing, torn or out of date stops no start. So the server need not sync it after a save.

use super::compare::{Inspector, Origin, total_len};
use super::mark::{Mark, Stamp};
use crate::persistence::backend::has_built_in_aof;
use crate::persistence::save::SaveContext;
use crate::persistence::state::{PersistenceState, aof_folder, folder, snapshot_file};
use crate::persistence::text_file::{
    append_text, len_if_present, read_text, remove_file, with_file,
};
use dovetail_config::Config;
use dovetail_seam::disk::{Disk, DiskResult, Open, Sync, create_replacement};
use dovetail_seam::persistence::{SaveKind, StoredFile};
use std::fmt;
use std::path::{Path, PathBuf};

const BY_DEFAULT: &str = "default";
const BY_DIRECTIVE: &str = "configured";
const ABSENT: &str = "none";
const UNKNOWN: &str = "unknown";

/// The snapshot that the server has left beside the AOF.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LastSnapshot {
    #[default]
    Unknown,
    Absent,
    /// It has this fingerprint.
    Known(Stamp),
}

/// Stamps of the times of files, which tell them from copies. `None` if the times are unknown.
///
/// A snapshot that is a copy was restored on its own only if the files of the AOF are no copies. Otherwise somebody has copied or
/// restored the whole directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Originals {
    snapshot: Option<Stamp>,
    aof: Option<Stamp>,
}

impl Originals {
    fn stamp_of_file(disk: &mut dyn Disk, path: &Path) -> Option<Stamp> {
        let times = disk.times(path)?;
        let nanos = [times.created, times.modified].map(|time| time.as_nanos().to_le_bytes());
        Some(Stamp::of(nanos.as_flattened()))
    }

    /// It takes both files. A tool that skips equal files leaves the base alone, and one that overwrites files keeps their times
    /// of creation. The record cannot have its own time of modification.
    fn stamp_of_aof(disk: &mut dyn Disk, base: &Path, record: &Path) -> Option<Stamp> {
        let base = Self::stamp_of_file(disk, base)?;
        let created = disk.times(record)?.created.as_nanos();
        Some(Stamp::of(format!("{base} {created}").as_bytes()))
    }

    /// Whether the `snapshot` has been written again, and the `base` and the `record` have not.
    fn lack_only(self, disk: &mut dyn Disk, snapshot: &Path, base: &Path, record: &Path) -> bool {
        let snapshots = self.snapshot.zip(Self::stamp_of_file(disk, snapshot));
        let aofs = self.aof.zip(Self::stamp_of_aof(disk, base, record));
        snapshots.is_some_and(|(then, now)| then != now)
            && aofs.is_some_and(|(then, now)| then == now)
    }
}

/// The contents of the file. Those of an unreadable one are the default, which matches no server and no AOF.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Record {
    /// The stamp of the AOF's first file.
    base: Stamp,
    snapshot: LastSnapshot,
    /// The snapshots that the server has begun since name at least this length of the AOF.
    aof_bytes: u64,
    /// Whether the server has the AOF by default.
    pub(super) is_default: bool,
    originals: Originals,
    /// The server's `dbfilename` at its start, and the present one if that differs. See [`owner_name`].
    pub(super) owners: Vec<String>,
}

/// A `dbfilename` as a line of the record.
pub(super) fn owner_name(dbfilename: &str) -> String {
    dbfilename.escape_default().to_string()
}

fn present_owner(config: &Config) -> String {
    owner_name(&config.persistence.dbfilename.to_text())
}

fn path(config: &Config) -> PathBuf {
    aof_folder(config).join(format!("{}.owner", config.persistence.appendfilename))
}

impl Record {
    /// `None` if there is no such file.
    pub(super) fn read(disk: &mut dyn Disk, config: &Config) -> Option<Self> {
        let text = read_text(disk, &path(config)).ok()?;
        Some(Self::parse(&text).unwrap_or_default())
    }

    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.strip_suffix('\n')?.split('\n');
        let mut words = lines.next()?.split(' ');
        Some(Self {
            base: Stamp::parse(words.next()?)?,
            snapshot: match words.next()? {
                ABSENT => LastSnapshot::Absent,
                word => Stamp::parse(word).map_or(LastSnapshot::Unknown, LastSnapshot::Known),
            },
            aof_bytes: words.next()?.parse().ok()?,
            is_default: words.next()? == BY_DEFAULT,
            originals: Originals {
                snapshot: words.next().and_then(Stamp::parse),
                aof: words.next().and_then(Stamp::parse),
            },
            owners: lines.map(str::to_owned).collect(),
        })
    }

    /// Replaces the file, because a copy of the directory may be made of hard links. `base` is the AOF's first file.
    fn write(&mut self, disk: &mut dyn Disk, path: &Path, base: Option<&Path>) -> DiskResult<()> {
        let temporary = path.with_added_extension("tmp");
        let file = create_replacement(disk, &temporary, Open::Create, path)?;
        self.originals.aof = base.and_then(|base| Originals::stamp_of_aof(disk, base, &temporary));
        let written = append_text(disk, file, &self.to_string());
        disk.close(file);
        let renamed = written.and_then(|()| disk.rename(&temporary, path));
        renamed.inspect_err(|_| drop(disk.remove(&temporary)))
    }

    /// Whether the record is about the snapshot that `config` names.
    fn follows_snapshot_of(&self, config: &Config) -> bool {
        self.owners.first() == Some(&present_owner(config))
    }

    /// Whether `snapshot` was put beside the `aof` from outside, as far as the record proves that.
    pub(super) fn is_from_outside(
        &self,
        snapshot: &StoredFile,
        aof: &[StoredFile],
        inspector: &Inspector,
        config: &Config,
    ) -> bool {
        let Some(base) = aof.first() else {
            return false;
        };
        let is_current = (inspector.header(base)).is_some_and(|header| header.stamp() == self.base);
        if !is_current
            || self.snapshot == LastSnapshot::Unknown
            || !self.follows_snapshot_of(config)
        {
            return false;
        }
        let Some((fingerprint, mark)) = inspector.identify(snapshot) else {
            return false;
        };

        let is_own = if self.snapshot == LastSnapshot::Known(fingerprint) {
            let disk = &mut *inspector.disk.borrow_mut();
            !(self.originals).lack_only(disk, &snapshot.path, &base.path, &path(config))
        } else {
            // A crash may have come between a save and its record. Earlier versions write no record at all.
            self.position_of(mark) >= Some(self.aof_bytes.min(total_len(aof)))
        };
        if is_own {
            return false;
        }
        match inspector.origin(snapshot) {
            Some(Origin::Dovetail) => true,
            // Redis may have run with these files since.
            Some(Origin::Other) => inspector.ends_with_checksum(aof) != Some(false),
            Some(Origin::OtherWithoutData) | None => false,
        }
    }

    /// The length of the AOF when the snapshot with this `mark` began. `None` if it names another AOF.
    fn position_of(&self, mark: Option<Mark>) -> Option<u64> {
        let mark = mark.filter(|mark| mark.stamp == self.base)?;
        Some(mark.aof_bytes)
    }
}

impl fmt::Display for Record {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = if self.is_default {
            BY_DEFAULT
        } else {
            BY_DIRECTIVE
        };
        let snapshot = match self.snapshot {
            LastSnapshot::Unknown => UNKNOWN.to_owned(),
            LastSnapshot::Absent => ABSENT.to_owned(),
            LastSnapshot::Known(fingerprint) => fingerprint.to_string(),
        };

        write!(out, "{} {snapshot} {} {reason}", self.base, self.aof_bytes)?;
        for original in [self.originals.snapshot, self.originals.aof] {
            match original {
                Some(stamp) => write!(out, " {stamp}")?,
                None => write!(out, " {UNKNOWN}")?,
            }
        }
        writeln!(out)?;
        (self.owners.iter()).try_for_each(|name| writeln!(out, "{name}"))
    }
}

impl PersistenceState {
    /// Writes a new record, after an AOF has begun or was loaded.
    pub(super) fn begin_record(&mut self, context: &SaveContext<'_>) {
        let Some(aof) = self.copies.aof.filter(|_| has_built_in_aof(self.name())) else {
            return;
        };
        let config = context.config;
        let mut record = Record {
            base: aof.stamp,
            is_default: config.has_default_aof(),
            owners: vec![present_owner(config)],
            ..Record::default()
        };

        self.note_snapshot_in(&mut record, context);
        if record.snapshot == LastSnapshot::Absent {
            // The child of a killed server may still be writing the first snapshot. Any other one would be a restored one.
            let earlier = Record::read(&mut *self.disk.borrow_mut(), config);
            record.aof_bytes = match earlier.filter(|earlier| earlier.base == record.base) {
                Some(earlier) if earlier.snapshot == LastSnapshot::Absent => earlier.aof_bytes,
                Some(_) => self.progress.size,
                None => 0,
            };
        }
        // An operator or a power failure may have cut off the end of the AOF.
        record.aof_bytes = record.aof_bytes.min(self.progress.size);
        self.store_record(record, config);
    }

    /// Brings the record up to date after a save.
    pub(in crate::persistence) fn record_save(
        &mut self,
        purpose: SaveKind,
        context: &SaveContext<'_>,
    ) {
        let Some(mut record) = self.copies.record.clone() else {
            if purpose == SaveKind::Base {
                self.begin_record(context);
            }
            return;
        };

        if purpose == SaveKind::Base {
            record.base = self.copies.aof.map(|aof| aof.stamp).unwrap_or_default();
            record.aof_bytes = 0;
        }
        // A snapshot that has failed may have replaced the file all the same.
        if record.snapshot == LastSnapshot::Unknown && record.follows_snapshot_of(context.config) {
            self.note_snapshot_in(&mut record, context);
        }
        self.store_record(record, context.config);
    }

    /// Notes the name that CONFIG SET has given the snapshot. The server owns the AOF whichever name its next start has.
    pub(in crate::persistence) fn record_dbfilename(&mut self, config: &Config) {
        let Some(mut record) = self.copies.record.clone() else {
            return;
        };
        record.is_default = config.has_default_aof();
        record.owners.truncate(1);
        if !record.follows_snapshot_of(config) {
            record.owners.push(present_owner(config));
        }

        if self.copies.record.as_ref() != Some(&record) {
            self.store_record(record, config);
        }
    }

    /// Before a snapshot begins: makes sure that no start takes it for one from outside, whatever becomes of the save.
    pub(in crate::persistence) fn prepare_record(&mut self, config: &Config) {
        // If the AOF has not grown since the last snapshot, the new one can have the same bytes, like a copy of it.
        let may_be_repeated = |record: &mut Record| {
            record.aof_bytes == self.progress.size
                && record.originals.snapshot.is_some()
                && record.follows_snapshot_of(config)
        };
        if let Some(mut record) = self.copies.record.take_if(may_be_repeated) {
            record.originals.snapshot = None;
            self.store_record(record, config);
        }

        if let Some(record) = &mut self.copies.record
            && record.follows_snapshot_of(config)
        {
            record.snapshot = LastSnapshot::Unknown;
        }

        // Usually the mark of the snapshot shows that it is later than the record.
        let progress = &self.progress;
        if self.copies.aof.is_some() && !progress.needs_base && progress.failure.is_none() {
            return;
        }
        let disk = &mut *self.disk.borrow_mut();
        if progress.needs_base || !self.keeps_aof() {
            // The AOF on the disk gets no more writes, so a start must not prefer it.
            self.copies.record = None;
            drop(remove_file(disk, &path(config)));
        } else if has_built_in_aof(self.name()) {
            erase(disk, &path(config));
        }
    }

    /// Puts the snapshot on the disk into `record`.
    fn note_snapshot_in(&self, record: &mut Record, context: &SaveContext<'_>) {
        let path = folder(context.config).join(context.config.persistence.dbfilename.to_text());
        let len = len_if_present(&mut *self.disk.borrow_mut(), &path);
        record.originals.snapshot = Originals::stamp_of_file(&mut *self.disk.borrow_mut(), &path);
        let identify = |len| self.inspector(context).identify(&snapshot_file(path, len));

        record.snapshot = match len.map(|len| len.map(identify)) {
            Ok(None) => LastSnapshot::Absent,
            Ok(Some(Some((fingerprint, mark)))) => {
                record.aof_bytes = record.position_of(mark).unwrap_or(record.aof_bytes);
                LastSnapshot::Known(fingerprint)
            }
            Ok(Some(None)) | Err(_) => LastSnapshot::Unknown,
        };
    }

    fn store_record(&mut self, mut record: Record, config: &Config) {
        let path = path(config);
        let base = self.store.with_backups(|aof| aof.base_file()).flatten();
        let disk = &mut *self.disk.borrow_mut();
        if record.write(disk, &path, base.as_deref()).is_err() {
            erase(disk, &path);
        }
        self.copies.record = Some(record);
    }
}

/// Leaves an empty record, which proves nothing about the snapshot and needs no space. If that fails too, the worst result is a
/// start that asks which copy to load.
fn erase(disk: &mut dyn Disk, path: &Path) {
    drop(with_file(disk, path, Open::Create, |disk, file| {
        disk.sync(file, Sync::All)
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_read_back_unless_it_is_torn() {
        let record = Record {
            base: Stamp::of(b"base"),
            snapshot: LastSnapshot::Known(Stamp::of(b"snapshot")),
            aof_bytes: 4711,
            is_default: true,
            originals: Originals {
                snapshot: None,
                aof: Some(Stamp::of(b"times")),
            },
            owners: ["dump.rdb", "two\nlines"].map(owner_name).to_vec(),
        };
        let text = record.to_string();
        assert_eq!(Record::parse(&text), Some(record));
        assert_eq!(Record::parse(&text[..text.len() - 1]), None);
        assert_eq!(Record::parse(""), None);

        let earlier = Record::parse("1 2 3 default\ndump.rdb\n");
        assert_eq!(earlier.map(|it| it.originals), Some(Originals::default()));
    }
}
