//! Finds the stored files, and opens the AOF for appending.

use super::super::files::Files;
use super::super::folder::{Folder, KeptIncrement};
use super::super::rdb;
use super::recover::recover_last_file;
use super::rewrite::create_temporary_increment;
use super::writer::Increment;
use dovetail_aof::{ChecksumWriter, Manifest};
use dovetail_seam::disk::Open;
use dovetail_seam::persistence::{
    AofEnd, FileRole, Format, PersistError, PersistResult, Save, Settings, StoredFile, StoredFiles,
};
use std::path::Path;

/// Opens or creates the AOF.
pub(super) struct Opener<'s> {
    /// The disk handle through which the last incremental file will be opened.
    pub(super) files: Files,
    pub(super) folder: Folder,
    pub(super) settings: &'s Settings,
}

/// An AOF that has just been opened: its last incremental file is open in `files`.
pub(super) struct Opened {
    pub(super) files: Files,
    pub(super) folder: Folder,
    pub(super) increment: Increment,
    /// False if `increment` is a temporary file that the manifest does not list until the first rewrite ends.
    pub(super) is_listed: bool,
    /// The total size of the AOF files that come before `increment`.
    pub(super) earlier_bytes: u64,
    /// The size of the base file among them.
    pub(super) base_bytes: u64,
}

impl Opener<'_> {
    /// Like [`Self::find_stored`], but first undoes what a crash has done to the last file.
    pub(super) fn find_after_crash(&mut self) -> PersistResult<StoredFiles> {
        self.folder.claim()?;
        self.folder.load()?;
        let note = recover_last_file(&self.files, &self.folder, self.settings)?;
        let mut stored = self.find_stored()?;
        stored.notes.extend(note);
        Ok(stored)
    }

    /// Returns the files to load at startup: the AOF files, or else the snapshot. The directory must be loaded.
    fn find_stored(&mut self) -> PersistResult<StoredFiles> {
        let mut notes = Vec::new();
        let adopted = if self.folder.has_aof() {
            self.folder.finish_adoption()?
        } else {
            self.folder.adopt_single_file_aof()?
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

        if self.folder.has_aof() {
            let files = self.folder.stored_files()?;
            return Ok(StoredFiles { files, notes });
        }

        let snapshot = rdb::find(&self.files, self.settings)?;
        if let Some(part) = &snapshot {
            notes.push(format!(
                "There is no append-only log yet: loading the snapshot {}, which becomes the base of \
                 a new log",
                part.path.display()
            ));
        }
        let files = Vec::from_iter(snapshot);
        Ok(StoredFiles { files, notes })
    }

    /// Opens the AOF for appending after the files `loaded` were read. `end` describes the end of the last one.
    /// Creates an AOF if there is none.
    pub(super) fn open_loaded(
        mut self,
        loaded: Option<Vec<StoredFile>>,
        end: AofEnd,
        empty_snapshot: &[u8],
    ) -> PersistResult<Opened> {
        // The directory is claimed first, because another server may have created it since the files were found. Syncs come
        // last, because a server that shares the AOF would append to it meanwhile.
        self.folder.create()?;
        self.folder.load()?;
        let stored = self.find_stored()?;
        if let Some(loaded) = loaded {
            expect_same(&loaded, &stored.files, &self.folder)?;
        }
        if self.folder.has_aof() {
            self.resume(end, &stored.files)
        } else {
            self.create_aof(stored.files.first(), empty_snapshot)
        }
    }

    /// Opens an existing AOF, to append to its last incremental file.
    fn resume(mut self, end: AofEnd, parts: &[StoredFile]) -> PersistResult<Opened> {
        self.folder.make()?;
        // Sync the files before appending: a killed process may have left their data only in the page cache.
        for part in parts.iter().filter(|part| part.role == FileRole::Increment) {
            self.files.sync_file(&part.path)?;
        }

        let mut manifest = self.folder.manifest().clone();
        // Only the first start from a backup has to read its files twice.
        manifest.remove_checksums();

        // A file that is linked to a backup must not change, so the AOF then continues in a new one.
        let is_own = |part: &&StoredFile| !self.files.disk().is_linked(&part.path);
        let increment = match manifest.incrs.last_mut().zip(parts.last().filter(is_own)) {
            Some((last, part)) => {
                if part.len != end.len {
                    return Err(PersistError::Changed(part.path.clone()));
                }
                // The file grows from now on, so the end offset in the manifest is no longer valid.
                last.end_offset = None;
                last.bytes = None;
                Increment {
                    file: self.files.open(&part.path, Open::Append)?,
                    path: part.path.clone(),
                    len: part.len,
                    checksum_writer: checksum_writer(end),
                }
            }
            None => self.add_increment(&mut manifest)?,
        };

        let size: u64 = parts.iter().map(|part| part.len).sum();
        let earlier_bytes = size - increment.len;
        let mut opened = self.list(manifest, increment, earlier_bytes)?;
        let base = parts.first().filter(|part| part.role == FileRole::Base);
        opened.base_bytes = base.map_or(0, |base| base.len);

        opened.folder.remove_replaced_files();
        opened.folder.remove_leftovers();
        Ok(opened)
    }

    /// Creates the next incremental file, and adds it to `manifest`.
    fn add_increment(&self, manifest: &mut Manifest) -> PersistResult<Increment> {
        let entry = self.folder.next_incr()?;
        let path = self.folder.at(&entry.name);
        let file = self.folder.create_increment(&self.files, manifest, &path)?;
        manifest.incrs.push(entry);
        Ok(Increment::empty(file, path))
    }

    /// Writes `manifest` durably. `increment` is the last file that it lists.
    fn list(
        &mut self,
        mut manifest: Manifest,
        increment: Increment,
        earlier_bytes: u64,
    ) -> PersistResult<Opened> {
        manifest.footer_key = self.folder.allow_footers(&self.files);

        // Sync even if the manifest is unchanged: the last process may have died between renaming it and syncing the
        // directory.
        let mut listed = self.folder.sync_names();
        if listed.is_ok() && manifest != *self.folder.manifest() {
            listed = self.folder.commit(manifest).and_then(|new| new.synced);
        }
        listed.inspect_err(|_| self.files.close(increment.file))?;

        Ok(Opened {
            files: self.files.clone(),
            folder: self.folder.clone(),
            increment,
            is_listed: true,
            earlier_bytes,
            base_bytes: earlier_bytes,
        })
    }

    /// Creates a new AOF. Its base is a copy of the loaded snapshot, or an empty dataset.
    fn create_aof(
        mut self,
        snapshot: Option<&StoredFile>,
        empty_snapshot: &[u8],
    ) -> PersistResult<Opened> {
        self.folder.make()?;
        self.folder.ensure_manifest()?;
        self.folder.remove_leftovers();
        // The sequence numbers begin again, so files that an earlier AOF has kept for replicas must go.
        self.folder.trim_kept_files();

        let format = snapshot.map_or(self.settings.base_format, |_| Format::Rdb);
        let base = self.folder.next_base(format)?;
        let path = self.folder.at(&base.name);
        let make = |bytes: &[u8]| self.files.make(&path, bytes).map(|()| bytes.len() as u64);
        let base_len = match (snapshot, format) {
            (Some(part), _) => copy_snapshot(&self.files, part, &path)?,
            (None, Format::Rdb | Format::Checkpoint) => make(empty_snapshot)?,
            (None, Format::Commands) => make(&[])?,
        };

        let mut manifest = Manifest {
            base: Some(base),
            is_own: true,
            ..Manifest::default()
        };
        let increment = self.add_increment(&mut manifest)?;
        self.list(manifest, increment, base_len)
    }

    /// Starts an AOF while the server runs. The old files stay until the first rewrite has finished.
    pub(super) fn start_live(mut self) -> PersistResult<Opened> {
        self.folder.make()?;
        self.folder.load()?;
        let footer_key = self.folder.allow_footers(&self.files);
        self.folder.set_footer_key(footer_key);
        Ok(Opened {
            increment: create_temporary_increment(&self.files, &self.folder)?,
            files: self.files,
            folder: self.folder,
            is_listed: false,
            earlier_bytes: 0,
            base_bytes: 0,
        })
    }

    /// Starts an AOF while the server runs, and moves the synced RDB file `snapshot` in as its base.
    pub(super) fn start_with_base(self, snapshot: &Path) -> PersistResult<Opened> {
        let save = Save {
            format: Format::Rdb,
            target: snapshot.to_path_buf(),
            ..self.folder.base_save(self.settings)
        };
        let mut opened = self.start_live()?;

        let installed = opened.folder.install_base(&save, KeptIncrement::Temporary);
        let synced = installed.and_then(|base| {
            base.manifest.synced.clone()?;
            Ok(base)
        });
        let base = synced.inspect_err(|_| opened.files.close(opened.increment.file))?;

        if let Some(path) = base.renamed_increment {
            opened.increment.path = path;
        }
        Ok(Opened {
            is_listed: true,
            earlier_bytes: base.len,
            base_bytes: base.len,
            ..opened
        })
    }
}

/// Fails if the stored files differ from the loaded ones. The length of an AOF's last file is not compared: its
/// torn end may have been cut off after loading.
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
    if stored.len() == loaded.len() {
        Ok(())
    } else {
        Err(PersistError::Changed(folder.dir.clone()))
    }
}

/// Returns the checksum state with which to continue a file whose end is described by `end`.
fn checksum_writer(end: AofEnd) -> ChecksumWriter {
    if end.len == 0 {
        ChecksumWriter::new()
    } else if end.ends_with_checksum {
        ChecksumWriter::following(end.checksum)
    } else {
        ChecksumWriter::resumed(end.checksum)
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
