//! Finds the stored files, and opens the log for appending.

use super::super::files::Files;
use super::super::rdb;
use super::folder::{CommitError, Folder};
use super::writer::LogWriter;
use super::{AwaitingBase, Increment, Log, OpenLog};
use dovetail_aof::{Manifest, ManifestEntry, Sealer};
use dovetail_seam::disk::Open;
use dovetail_seam::persistence::{
    FileRole, Format, LogEnd, PersistError, PersistResult, StoredFile, StoredFiles,
};
use std::path::Path;

impl Log {
    pub(super) fn find_stored(&mut self) -> PersistResult<StoredFiles> {
        let mut notes = Vec::new();
        self.folder.load()?;
        let adopted = match self.folder.has_log() {
            true => self.folder.finish_adoption()?,
            false => self.folder.adopt_single_file_log()?,
        };
        if let Some(old) = adopted {
            notes.push(format!(
                "The append-only file {} has the layout of Redis 6: moved it into the log's folder as \
                 the base file",
                old.display()
            ));
        }
        let unfinished = self.folder.temporary_increment();
        if self.files.len_of(&unfinished)?.is_some_and(|len| len > 0) {
            notes.push(format!(
                "{} belongs to a rewrite of the append-only log that did not finish; it is not needed \
                 and will be removed",
                unfinished.display()
            ));
        }
        if self.folder.has_log() {
            let parts = self.folder.parts()?;
            return Ok(StoredFiles {
                files: parts,
                notes,
            });
        }
        let snapshot = rdb::find(&self.files, &self.settings)?;
        if let Some(part) = &snapshot {
            notes.push(format!(
                "There is no append-only log yet: loading the snapshot {}, which becomes the base of \
                 a new log",
                part.path.display()
            ));
        }
        Ok(StoredFiles {
            files: snapshot.into_iter().collect(),
            notes,
        })
    }

    pub(super) fn open_loaded(
        &mut self,
        offset: u64,
        end: LogEnd,
        empty_snapshot: &[u8],
    ) -> PersistResult<OpenLog> {
        let stored = self.find_stored()?;
        if let Some(loaded) = self.loaded_files.take() {
            expect_same(&loaded, &stored.files, &self.folder)?;
        }
        if self.folder.has_log() {
            self.resume(offset, end, &stored.files)
        } else {
            self.create_log(offset, stored.files.first(), empty_snapshot)
        }
    }

    /// Opens an existing log, to append to its last increment.
    fn resume(&mut self, offset: u64, end: LogEnd, parts: &[StoredFile]) -> PersistResult<OpenLog> {
        self.folder.make()?;
        let increments = parts.iter().filter(|part| part.role == FileRole::Increment);
        // A killed process may have left data in the page cache only: sync it before appending to
        // it.
        for part in increments.clone() {
            self.files.sync_file(&part.path)?;
        }
        let mut manifest = self.folder.manifest.clone();
        let mut older: Vec<Increment> = manifest
            .incrs
            .iter()
            .zip(increments)
            .map(|(listed, part)| Increment {
                seq: listed.seq,
                len: part.len,
            })
            .collect();
        let (listed, how) = match manifest.incrs.last_mut() {
            Some(last) => {
                // The file grows from now on, so its listed end no longer holds.
                last.end_offset = None;
                last.bytes = None;
                (last.clone(), Open::Append)
            }
            None => {
                let listed = self.folder.next_incr()?;
                manifest.incrs.push(listed.clone());
                (listed, Open::CreateNew)
            }
        };
        let sealer = match how {
            Open::Append => {
                let len = older.pop().map_or(0, |last| last.len);
                if len != end.len {
                    return Err(PersistError::Changed(self.folder.at(&listed.name)));
                }
                sealer(end)
            }
            _ => Sealer::new(),
        };
        let writer = self.open_writer(&listed, how, sealer, offset)?;
        // The last process may have died between renaming the manifest and syncing the folder.
        self.folder.sync_names()?;
        if manifest != self.folder.manifest {
            self.folder.commit(manifest).map_err(CommitError::error)?;
        }
        self.folder
            .remove_replaced_files(self.settings.keeps_history);
        self.folder.remove_leftovers(self.settings.keeps_history);
        let base = parts.iter().find(|part| part.role == FileRole::Base);
        let mut open_log = OpenLog::new(writer, listed.seq);
        open_log.older = older;
        open_log.base_len = base.map_or(0, |part| part.len);
        open_log.size_after_rewrite = open_log.size();
        Ok(open_log)
    }

    fn open_writer(
        &self,
        listed: &ManifestEntry,
        how: Open,
        sealer: Sealer,
        offset: u64,
    ) -> PersistResult<LogWriter> {
        let path = self.folder.at(&listed.name);
        let file = self.files.open(&path, how)?;
        let len = match how {
            Open::Append => self.files.len(file),
            _ => Ok(0),
        };
        let len = len.inspect_err(|_| self.files.close(file))?;
        let files = self.files.clone();
        Ok(LogWriter::new(files, file, path, len, sealer, offset))
    }

    /// Creates a new log. Its base is a copy of the loaded snapshot, or an empty dataset.
    fn create_log(
        &mut self,
        offset: u64,
        snapshot: Option<&StoredFile>,
        empty_snapshot: &[u8],
    ) -> PersistResult<OpenLog> {
        self.folder.make()?;
        self.folder.ensure_manifest()?;
        self.folder.remove_leftovers(self.settings.keeps_history);
        let format = match snapshot {
            Some(_) => Format::Rdb,
            None => self.settings.base_format,
        };
        let base = self.folder.next_base(format)?;
        let path = self.folder.at(&base.name);
        let base_len = match (snapshot, format) {
            (Some(part), _) => copy_snapshot(&self.files, part, &path)?,
            (None, format) => {
                let bytes = match format {
                    Format::Rdb => empty_snapshot,
                    Format::Commands => &[],
                };
                self.files.make(&path, bytes)?;
                bytes.len() as u64
            }
        };
        let incr = self.folder.next_incr()?;
        let writer = self.open_writer(&incr, Open::CreateNew, Sealer::new(), offset)?;
        let seq = incr.seq;
        self.folder.sync_names()?;
        let manifest = Manifest {
            base: Some(base),
            incrs: vec![incr],
            history: Vec::new(),
        };
        self.folder.commit(manifest).map_err(CommitError::error)?;
        let mut open_log = OpenLog::new(writer, seq);
        open_log.base_len = base_len;
        open_log.size_after_rewrite = base_len;
        Ok(open_log)
    }

    /// Starts a log while the server runs. The stored files stay until the first base is finished.
    pub(super) fn start_live(&mut self, offset: u64) -> PersistResult<OpenLog> {
        self.folder.load()?;
        self.folder.make()?;
        let path = self.folder.temporary_increment();
        self.files.discard(&path);
        let file = self.files.open(&path, Open::CreateNew)?;
        let files = self.files.clone();
        let writer = LogWriter::new(files, file, path, 0, Sealer::new(), offset);
        let mut open_log = OpenLog::new(writer, 0);
        open_log.awaiting_base = Some(AwaitingBase {
            is_unused: true,
            release_limit: None,
        });
        open_log.durable_until = Some(offset);
        Ok(open_log)
    }
}

/// Fails if the stored files differ from the loaded ones. The last file of a log may be shorter: its
/// torn end was cut off after loading.
fn expect_same(loaded: &[StoredFile], stored: &[StoredFile], folder: &Folder) -> PersistResult<()> {
    for (index, part) in loaded.iter().enumerate() {
        let is_same = stored.get(index).is_some_and(|now| {
            let is_last = index + 1 == loaded.len() && part.role != FileRole::Snapshot;
            now.path == part.path && (is_last || now.len == part.len)
        });
        if !is_same {
            return Err(PersistError::Changed(part.path.clone()));
        }
    }
    match stored.len() == loaded.len() {
        true => Ok(()),
        false => Err(PersistError::Changed(folder.dir.clone())),
    }
}

/// The checksum state for appending to a file with this end.
fn sealer(end: LogEnd) -> Sealer {
    if end.len == 0 {
        Sealer::new()
    } else if end.is_sealed {
        Sealer::following(end.seal)
    } else {
        Sealer::resumed(end.seal)
    }
}

/// Copies the loaded snapshot to `to`; the snapshot itself stays.
fn copy_snapshot(files: &Files, part: &StoredFile, to: &Path) -> PersistResult<u64> {
    let len = files.copy(&part.path, to)?;
    if len != part.len {
        files.discard(to);
        return Err(PersistError::Changed(part.path.clone()));
    }
    Ok(len)
}
