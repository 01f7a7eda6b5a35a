//! A complete persistence backend, which stores snapshots and has no AOF.

use dovetail_base::Now;
use dovetail_seam::disk::Open;
use dovetail_seam::persistence::{
    FileRole, Format, PersistError, PersistResult, Persistence, PersistenceEntry, Save, SaveKind,
    Settings, SharedDisk, StoredFile, StoredFiles,
};

pub(crate) const ENTRY: PersistenceEntry = PersistenceEntry::new("snapshots", |disk, settings| {
    let settings = settings.clone();
    Box::new(Snapshots { disk, settings })
});

#[derive(Debug)]
struct Snapshots {
    disk: SharedDisk,
    settings: Settings,
}

impl Persistence for Snapshots {
    fn apply(&mut self, settings: &Settings) {
        self.settings = settings.clone();
    }

    fn find_files(&mut self) -> PersistResult<StoredFiles> {
        let Settings { dir, snapshot, .. } = &self.settings;
        let mut disk = self.disk.borrow_mut();
        let mut stored = StoredFiles::default();
        if !disk.file_names(dir)?.contains(snapshot) {
            return Ok(stored);
        }

        let path = dir.join(snapshot);
        let file = disk.open(&path, Open::Read)?;
        let len = disk.len(file);
        disk.close(file);

        stored.files.push(StoredFile {
            path,
            name: snapshot.clone(),
            role: FileRole::Snapshot,
            len: len?,
        });
        Ok(stored)
    }

    fn begin_save(&mut self, _now: Now, purpose: SaveKind) -> PersistResult<Save> {
        if purpose == SaveKind::Base {
            return Err(PersistError::NoLog);
        }

        let Settings { dir, pid, .. } = &self.settings;
        Ok(Save {
            purpose,
            format: Format::Rdb,
            temporary: dir.join(format!("temp-{pid}.rdb")),
            target: dir.join(&self.settings.snapshot),
            sync_bytes: self.settings.snapshot_sync_bytes,
            is_private: false,
        })
    }

    fn abort_save(&mut self, _now: Now, save: Save) {
        self.disk.borrow_mut().start_removal(&save.temporary);
    }
}
