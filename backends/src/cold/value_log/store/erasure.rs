//! Erasure: compacts every file that has dead records, however few.
//!
//! Shape: the files are marked once. Before each is compacted, the reserve tests whether the disk has room for the copies, so
//! that an erasure does not fill the disk. Only a poll begins that test, so the engine can pause or abandon an erasure.

use super::super::reserve::Probe;
use super::LogStore;
use dovetail_base::Micros;
use dovetail_seam::cold::{ColdError, ColdResult, Erasing};

/// An erasure fails when the records of a file could not be read this often.
const ATTEMPTS_MAX: u32 = 3;

impl LogStore {
    pub(super) fn mark_files_to_erase(&mut self) {
        let files = &mut self.contents.files;
        let has_dead = files.iter().filter(|(_, file)| file.has_dead_records());
        for id in Vec::from_iter(has_dead.map(|(id, _)| id)) {
            self.contents.appender.close(id, files);
            let file = &mut files[id];
            file.must_be_erased = true;
            file.failed_compactions = 0;
            file.compact_from = Micros(0);
        }
        self.reserve.forget_probe();
        self.has_asked_for_checkpoint = false;
    }

    pub(super) fn continue_erasure(&mut self) -> ColdResult<Erasing> {
        let files = &self.contents.files;
        let (mut marked_bytes, mut has_values) = (None, false);
        for (id, file) in files.iter().filter(|(_, file)| file.must_be_erased) {
            if file.values > 0 && file.failed_compactions >= ATTEMPTS_MAX {
                return Err(ColdError::damaged(format!(
                    "{} has {} values that cannot be read. Delete their keys, which dovetail-check names",
                    self.device.io.name(id),
                    file.values
                )));
            }
            *marked_bytes.get_or_insert(0) += file.len as u64;
            has_values |= file.values > 0;
        }
        if !has_values {
            return Ok(marked_bytes.map_or(Erasing::Done, Erasing::Removing));
        }
        if let Some(failure) = self.contents.appender.failure().or(self.reserve.shortage()) {
            return Err(failure.clone());
        }

        let is_copying = self
            .compaction
            .file()
            .is_some_and(|id| files[id].must_be_erased);
        match self.reserve.probe().clone() {
            // Ask for room for the copies of one file, and for as many new values.
            Probe::None if !is_copying && !files.has_removals(self.device.now) => {
                self.reserve.begin_probe(2 * self.file_bytes());
                self.start_requests();
            }
            Probe::Failed(error) => {
                self.reserve.forget_probe();
                let has_asked = std::mem::replace(&mut self.has_asked_for_checkpoint, true);
                let may_help = files.checkpoint_bytes() > 0 && !has_asked;
                return may_help.then_some(Erasing::NeedsCheckpoint).ok_or(error);
            }
            _ => {}
        }
        Ok(Erasing::Copying)
    }

    /// Begins to compact a marked file if the disk has room for that. Returns whether it has.
    pub(super) fn begin_erasing_file(&mut self) -> bool {
        if *self.reserve.probe() != Probe::Passed {
            return false;
        }
        let files = &mut self.contents.files;
        let ready = files.iter().find(|(_, file)| {
            file.must_be_erased && file.values > 0 && file.compact_from <= self.device.now
        });
        let Some((id, _)) = ready else {
            return false;
        };

        self.next_token += 1;
        self.compaction.begin_file(self.next_token, id, files);
        self.reserve.forget_probe();
        self.has_asked_for_checkpoint = false;
        true
    }
}
