//! The mode `rdb`: snapshots without an AOF. The other modes use its functions for their snapshots.
//!
//! It chooses the names of the files. The engine writes the snapshots (`persistence::write_dataset`).

use super::files::{self, Files};
use super::folder::{Folder, KeptIncrement};
use dovetail_aof::Manifest;
use dovetail_base::Now;
use dovetail_seam::disk::Access;
use dovetail_seam::persistence::{
    FileRole, Format, PersistResult, Persistence, Save, SaveKind, Settings, StoredFile,
    StoredFiles, unfinished_stem,
};
use std::path::PathBuf;
use std::task::Poll;

/// Looks for the snapshot file (`dbfilename` in `dir`). `None` if it does not exist.
pub(super) fn find(files: &Files, settings: &Settings) -> PersistResult<Option<StoredFile>> {
    let path = settings.dir.join(&settings.snapshot);
    let len = files.len_of(&path)?;
    Ok(len.map(|len| StoredFile {
        path,
        name: settings.snapshot.clone(),
        role: FileRole::Snapshot,
        len,
    }))
}

/// Begins a snapshot: returns its file names and settings.
pub(super) fn begin_save(files: &Files, settings: &Settings) -> Save {
    // The child of a killed server may still be writing an older snapshot, which must not replace this one.
    for path in snapshots_of_killed_servers(files, settings) {
        files.start_removal(&path);
    }
    Save {
        purpose: SaveKind::Snapshot,
        format: Format::Rdb,
        temporary: settings.dir.join(temporary_name(settings)),
        target: settings.dir.join(&settings.snapshot),
        sync_bytes: settings.snapshot_sync_bytes,
        is_private: false,
    }
}

/// Removes the files of an aborted save, without delay, because the next save uses the same names.
pub(super) fn remove_aborted(files: &Files, save: &Save) {
    files.start_removal(&save.temporary);
    if save.purpose == SaveKind::Base {
        files.start_removal(&save.target);
    }
}

/// The name of a snapshot while it is being written. It contains `dbfilename`, because servers in different
/// containers may share a directory and have the same process id.
fn temporary_name(settings: &Settings) -> String {
    let stem = unfinished_stem(&settings.snapshot);
    format!("temp-{stem}.{}.rdb", settings.pid)
}

/// Removes the unfinished snapshots that ended processes were saving or receiving from a primary.
pub(super) fn remove_leftovers(files: &Files, settings: &Settings) {
    let writer = |name: &str| own_writer(settings, name).or_else(|| old_writer(name));
    files.remove_leftovers(&settings.dir, settings.pid, &writer);
}

/// Parses the process id from the name of an unfinished snapshot. `None` unless the name has this server's
/// `dbfilename`.
fn own_writer(settings: &Settings, name: &str) -> Option<u32> {
    let rest = name
        .strip_prefix("temp-")?
        .strip_prefix(unfinished_stem(&settings.snapshot))?;
    let words = rest.strip_prefix('.')?.strip_suffix(".rdb")?;
    files::pid(words.rsplit('.').next()?)
}

/// Parses the process id from the name of an unfinished snapshot that Redis has left. That name has no `dbfilename`.
fn old_writer(name: &str) -> Option<u32> {
    let words = name.strip_prefix("temp-")?.strip_suffix(".rdb")?;
    let mut numbers = words.split('.').map(files::pid);
    let first = numbers.next()?;
    numbers.fold(first, |before, next| before.and(next))
}

/// The unfinished snapshots that children of killed servers still write.
fn snapshots_of_killed_servers(files: &Files, settings: &Settings) -> Vec<PathBuf> {
    let writer = |name: &str| own_writer(settings, name);
    let mut unfinished = files.unfinished(&settings.dir, settings.pid, &writer);
    unfinished.retain(|(path, pid)| *pid != settings.pid && files.is_being_written(path));
    unfinished.into_iter().map(|(path, _)| path).collect()
}

/// Stores snapshots only.
#[derive(Debug)]
pub(super) struct Rdb {
    files: Files,
    settings: Settings,
}

impl Rdb {
    pub(super) fn new(files: Files, settings: &Settings) -> Self {
        Self {
            files,
            settings: settings.clone(),
        }
    }

    fn folder(&self) -> Folder {
        Folder::new(self.files.clone(), &self.settings)
    }

    fn loaded_folder(&self) -> PersistResult<Folder> {
        let mut folder = self.folder();
        folder.load()?;
        Ok(folder)
    }

    /// Makes a finished base file the only file of the AOF. A later start with `appendonly yes` loads it.
    fn install_base(&self, save: &Save) -> PersistResult<()> {
        let mut folder = self.folder();
        let installed = folder
            .make()
            .inspect_err(|_| folder.discard_base(save))
            .and_then(|()| folder.load())
            .and_then(|()| folder.install_base(save, KeptIncrement::None));
        folder.release();
        Ok(installed?.manifest.synced?)
    }
}

impl Persistence for Rdb {
    fn apply(&mut self, settings: &Settings) {
        let kept_files = self.settings.keeps_replaced_files;
        self.settings = settings.clone();
        if kept_files && !settings.keeps_replaced_files {
            let mut folder = self.folder();
            // Only the manifest says which files were replaced, so remove nothing if it is unreadable.
            if folder.claim().and_then(|()| folder.load()).is_ok() {
                folder.remove_replaced_files();
            }
            folder.release();
        }
    }

    fn find_files(&mut self) -> PersistResult<StoredFiles> {
        let snapshot = find(&self.files, &self.settings)?;
        let mut notes = Vec::new();
        for path in snapshots_of_killed_servers(&self.files, &self.settings) {
            notes.push(format!(
                "A child of the last server process is still writing the snapshot {}, which is newer than \
                 the data that this server loads. To load it, wait until it has replaced {}, and restart this \
                 server with SHUTDOWN NOSAVE",
                path.display(),
                self.settings.snapshot
            ));
        }

        let files = Vec::from_iter(snapshot);
        Ok(StoredFiles { files, notes })
    }

    fn find_ignored(&mut self) -> PersistResult<Vec<StoredFile>> {
        let folder = self.loaded_folder()?;
        match folder.single_file_aof()? {
            Some(single) => Ok(vec![single]),
            None => folder.remaining_files(),
        }
    }

    fn keep_ignored(&mut self, suffix: &str) -> PersistResult<()> {
        let folder = self.loaded_folder()?;
        let Settings {
            dir, aof_folder, ..
        } = &self.settings;

        if let Some(single) = folder.single_file_aof()? {
            let kept = dir.join(format!("{}{suffix}", single.name));
            self.files.keep_as(&single.path, &kept)?;
        } else {
            let from = dir.join(aof_folder);
            let to = dir.join(format!("{aof_folder}{suffix}"));
            self.files
                .disk()
                .make_folder_with(&to, Access::Like(&from))?;
            for name in folder.names_to_keep()? {
                self.files.keep_as(&from.join(&name), &to.join(&name))?;
            }
            self.files.sync_folder(&to)?;
        }
        Ok(self.files.sync_folder(dir)?)
    }

    fn discard_ignored(&mut self) -> PersistResult<()> {
        let mut folder = self.loaded_folder()?;
        folder.claim()?;
        match folder.single_file_aof()? {
            Some(single) => {
                self.files.remove_if_present(&single.path)?;
                Ok(self.files.sync_folder(&self.settings.dir)?)
            }
            // The next AOF removes the files as leftovers.
            None => Ok(folder.commit(Manifest::default())?.synced?),
        }
    }

    fn begin_save(&mut self, _now: Now, purpose: SaveKind) -> PersistResult<Save> {
        match purpose {
            SaveKind::Snapshot => Ok(begin_save(&self.files, &self.settings)),
            // BGREWRITEAOF without an AOF: write a base file for a later start with `appendonly yes`.
            SaveKind::Base => Ok(self.folder().base_save(&self.settings)),
        }
    }

    fn finish_save(&mut self, _now: Now, save: Save) -> Poll<PersistResult<()>> {
        Poll::Ready(match save.purpose {
            SaveKind::Snapshot => Ok(()),
            SaveKind::Base => self.install_base(&save),
        })
    }

    fn abort_save(&mut self, _now: Now, save: Save) {
        remove_aborted(&self.files, &save);
    }

    fn remove_leftovers(&mut self) {
        remove_leftovers(&self.files, &self.settings);
    }
}
