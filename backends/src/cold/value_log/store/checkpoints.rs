//! The start and the end of the store, and its checkpoints.

use super::super::checkpoint::Checkpoint;
use super::super::index::{Index, MAGIC};
use super::super::io::{FileId, Operation};
use super::super::marker::Marker;
use super::LogStore;
use dovetail_base::Micros;
use dovetail_seam::backup::{BackupFile, Contents};
use dovetail_seam::cold::{
    CheckpointEnd, Checkpoints, ColdError, ColdResult, FileLayout, Handle, ImportedFile, StartFrom,
};
use dovetail_seam::poller::SystemError;
use std::collections::BTreeMap;
use std::io::Read;
use std::path::PathBuf;
use std::task::Poll;

impl LogStore {
    /// Starts the store: takes over the files that `from` needs, and removes all others. `nonce` is
    /// a random number of this process, from which new files derive their identities.
    pub(super) fn start_from(&mut self, nonce: u64, from: StartFrom<'_>) -> ColdResult<()> {
        self.take_over_files(from)?;
        self.contents.files.set_nonce(nonce);
        self.is_started = true;
        Ok(())
    }

    /// Gives a store without data files those that `from` needs, and removes all others. No request may be in flight.
    fn take_over_files(&mut self, from: StartFrom<'_>) -> ColdResult<()> {
        let device = &mut self.device;
        let mut found = BTreeMap::from_iter(device.io.open()?);
        // The marker file says that a committed checkpoint needs the files in this directory.
        let has_marker = found.remove(&FileId::MARKER).is_some();

        let mut index = None;
        match from {
            StartFrom::Empty if has_marker => {
                return Err(ColdError::invalid(format!(
                    "{} says that its directory has the only copy of the values of a checkpoint. Start with `persistence-backend \
                     checkpoint` and the same `dir` as before, or remove that directory to lose these values",
                    device.io.name(FileId::MARKER)
                )));
            }
            // The engine has found newer data than any checkpoint, so the old files may go.
            StartFrom::Replaced if has_marker => {
                device.run(FileId::MARKER, Operation::Remove)?;
                device.run(FileId::MARKER, Operation::SyncFolder)?;
            }
            StartFrom::Empty | StartFrom::Replaced => {}
            StartFrom::Index(bytes) => {
                let read = index.insert(Index::read(bytes, &mut device.pool)?);
                read.compare(&found, has_marker, device)?;
            }
        }

        let needed = |id| index.as_ref().is_some_and(|index| index.needs(id));
        for &id in found.keys().filter(|&&id| !needed(id)) {
            device.start(id, Operation::Remove);
        }
        device.finish_all()?;

        if let Some(index) = index {
            index.install(&mut self.contents, &found);
            if has_marker {
                self.marker = Marker::found();
            }
        }
        self.adapt_file_bytes();
        Ok(())
    }

    /// Moves `files` into the directory, and takes them over as a start from `index` would. Adds the id of each to `adopted`.
    fn adopt_files(
        &mut self,
        files: &[ImportedFile],
        index: &mut dyn Read,
        adopted: &mut Vec<FileId>,
    ) -> ColdResult<()> {
        for file in files {
            adopted.extend(self.device.io.adopt(file)?);
        }
        // The files of an index count as durable, so no later checkpoint would sync their names.
        self.device.run(FileId::MARKER, Operation::SyncFolder)?;
        self.take_over_files(StartFrom::Index(index))
    }

    /// Starts the next request for the checkpoint or the marker. One runs at a time: of two syncs of the directory, only one
    /// might report a failure that concerns both. Returns when to call this again if no request ends before.
    pub(super) fn start_syncs(&mut self) -> Micros {
        if self.contents.files.is_syncing() {
            return Micros::NEVER;
        }
        let due = self.marker.adjust(&mut self.device);
        if let Some(checkpoint) = &mut self.checkpoint
            && checkpoint.outcome.is_none()
            && !self.marker.has_request()
        {
            checkpoint.advance(&mut self.contents, &mut self.device);
            self.has_news |= checkpoint.outcome.is_some();
        }
        due
    }

    /// Describes a file for a hot backup. `contents` is called with the file's path.
    fn backup_file(
        &self,
        id: FileId,
        contents: impl FnOnce(PathBuf) -> Contents,
    ) -> ColdResult<BackupFile> {
        let Some(path) = self.device.io.path(id) else {
            let why = "the cold values are not in files that can be linked. Use BGSAVE";
            return Err(ColdError::unsupported(why));
        };
        Ok(BackupFile {
            name: path.file_name().unwrap_or_default().display().to_string(),
            contents: contents(path),
        })
    }

    /// After a failed sync, the system may have dropped what it could not write, and the next sync would succeed. So the files
    /// that it concerns are closed, and compaction copies their records.
    pub(super) fn distrust(&mut self, file: FileId, operation: &Operation, fault: SystemError) {
        let files = &mut self.contents.files;
        let concerned = match operation {
            Operation::Sync => vec![file],
            _ => files.with_unsynced_names().collect(),
        };
        for id in concerned {
            let error = self.device.error(id, fault);
            let why = format!("{error}. Checkpoints fail until its values are copied or removed");
            self.contents.appender.close(id, files);
            files.on_failed_sync(id, error.wrap(why));
        }
        self.compaction.search_again();
    }
}

impl Checkpoints for LogStore {
    fn begin(&mut self) {
        self.end(CheckpointEnd::Discarded);
        self.checkpoint = Some(Checkpoint::begin(&mut self.contents));
        self.start_requests();
    }

    fn write_index(&mut self, out: &mut Vec<u8>) -> bool {
        let Some(Checkpoint { index, .. }) = &mut self.checkpoint else {
            return false;
        };
        index.take_if(|index| !index.write(&self.contents, out));
        index.is_some()
    }

    fn poll_durable(&mut self) -> Poll<ColdResult<()>> {
        self.take_completions();
        self.start_requests();
        let Some(checkpoint) = &self.checkpoint else {
            return Poll::Ready(Err(ColdError::invalid("no checkpoint has begun")));
        };
        let outcome = checkpoint.outcome.clone();
        outcome.map_or(Poll::Pending, Poll::Ready)
    }

    fn wait_until_durable(&mut self) -> ColdResult<()> {
        loop {
            if let Poll::Ready(outcome) = self.poll_durable() {
                return outcome;
            }
            if !self.wait_for_completion() {
                self.contents.appender.end_pause();
            }
        }
    }

    fn end(&mut self, end: CheckpointEnd) {
        let Some(checkpoint) = self.checkpoint.take() else {
            return;
        };
        debug_assert!(end == CheckpointEnd::Discarded || checkpoint.outcome == Some(Ok(())));
        self.contents.files.change_holds(|file| {
            let is_named = std::mem::take(&mut file.holds.by_running);
            match end {
                CheckpointEnd::Discarded => {}
                CheckpointEnd::Possible => file.holds.by_ended |= is_named,
                CheckpointEnd::Committed => file.holds.by_ended = is_named,
            }
        });
        if end == CheckpointEnd::Committed {
            self.marker.want(true);
        }
        self.start_requests();
    }

    fn release(&mut self) {
        let files = &mut self.contents.files;
        files.change_holds(|file| file.holds.by_ended = false);
        self.marker.want(false);
        self.start_requests();
    }

    fn held_files(&mut self) -> ColdResult<Vec<BackupFile>> {
        let marker = self.backup_file(FileId::MARKER, |_| Contents::Bytes(Vec::new()))?;
        let mut held = vec![marker];

        // A checkpoint needs only synced bytes of a file. Its index carries any others.
        for (id, file) in self.contents.files.iter() {
            if !file.holds.by_ended || file.synced == 0 {
                continue;
            }
            let len = file.synced as u64;
            held.push(if file.is_immutable() {
                self.backup_file(id, Contents::Immutable)?
            } else {
                self.backup_file(id, |path| Contents::Prefix { path, len })?
            });
        }
        Ok(held)
    }

    fn file_layout(&mut self) -> Option<FileLayout> {
        let marker = self.device.io.path(FileId::MARKER)?;
        Some(FileLayout {
            format: String::from_utf8_lossy(&MAGIC).into_owned(),
            folder: marker.parent()?.to_path_buf(),
        })
    }

    fn can_import(&mut self) -> bool {
        // The imported files keep their ids, so all ids must be free.
        self.is_started && self.contents.files.count() == 0 && self.reserve.bytes() == 0
    }

    fn import(&mut self, files: &[ImportedFile], index: &mut dyn Read) -> ColdResult<()> {
        while self.wait_for_completion() {}
        if !self.can_import() || self.checkpoint.is_some() || self.scan.is_some() {
            return Err(ColdError::invalid("the store is in use"));
        }

        let mut adopted = Vec::new();
        if let Err(error) = self.adopt_files(files, index, &mut adopted) {
            for id in adopted {
                self.device.start(id, Operation::Remove);
            }
            // The next start removes any file that is left.
            let _ignored = self.device.finish_all();
            return Err(error);
        }
        self.release();
        Ok(())
    }

    fn handles(&mut self, visit: &mut dyn FnMut(Handle)) {
        let places = &self.contents.places;
        let handles = (0..places.len()).map(Handle);
        handles
            .filter(|&handle| places.get(handle).is_some())
            .for_each(visit);
    }
}

impl Drop for LogStore {
    /// Finishes the marker, and removes the files that no checkpoint holds. After a failure, the next start removes them.
    fn drop(&mut self) {
        while self.wait_for_completion() {}
        if !self.is_started {
            return;
        }
        self.marker.end_pause();
        self.marker.adjust(&mut self.device);
        while self.wait_for_completion() {
            self.marker.adjust(&mut self.device);
        }
        self.device.start(FileId::RESERVE, Operation::Remove);
        for (id, file) in self.contents.files.iter() {
            if !file.is_held() && !self.marker.is_leaving() {
                self.device.start(id, Operation::Remove);
            }
        }
        let _ignored = self.device.finish_all();
    }
}
