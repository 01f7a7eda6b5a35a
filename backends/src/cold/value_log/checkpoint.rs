//! A checkpoint that is being made: it waits for the writes of its files, and syncs them one after the other.
//!
//! If writes are failing when it begins, it waits for none: its index carries the unwritten buffers. Otherwise a full disk could
//! stay full for ever, because only a checkpoint frees the files that the last one holds.

use super::device::Device;
use super::files::Creation;
use super::index::{IndexWriter, NotedFile};
use super::io::{FileId, Operation};
use super::reads::Contents;
use dovetail_seam::cold::ColdResult;
use std::collections::VecDeque;

/// A checkpoint that has begun and not ended.
#[derive(Debug)]
pub(super) struct Checkpoint {
    /// `None` once the whole index is written. Until then no record may move.
    pub(super) index: Option<IndexWriter>,
    /// The files that are not durable yet, each with the length that must be.
    unsynced: Vec<(FileId, usize)>,
    /// Whether the values are durable; `None` until that is known.
    pub(super) outcome: Option<ColdResult<()>>,
}

impl Checkpoint {
    /// Begins a checkpoint: queues the open write buffers, and records the length of each file that
    /// has values. It also holds these files, so that they are not removed while it needs them.
    pub(super) fn begin(contents: &mut Contents) -> Self {
        let Contents {
            places,
            files,
            appender,
        } = contents;
        appender.seal_all(files);
        files.change_holds(|file| file.holds.by_running = file.values > 0);

        // While writes fail, the checkpoint cannot wait for them. Its index then carries the buffers
        // that are not written.
        let is_failing = appender.failure().is_some();
        let mut noted = Vec::new();
        let mut unsynced = Vec::new();
        for (id, file) in files.iter().filter(|(_, file)| file.values > 0) {
            let stored = if is_failing {
                file.written()
            } else {
                file.end()
            };
            if stored > 0 && !file.is_durable(stored) {
                unsynced.push((id, stored));
            }
            noted.push(NotedFile::new(id, file, stored));
        }
        // Syncs are taken from the end of the list, so the files that are written already come first.
        unsynced.sort_by_key(|&(id, stored)| files[id].written() >= stored);

        let mut carried = VecDeque::new();
        if is_failing {
            let needed = appender.sealed().filter(|(id, ..)| files[*id].values > 0);
            carried.extend(needed.map(|(id, _, buffer)| (id, buffer.clone())));
        }
        for (id, _) in &carried {
            files[*id].has_carried = true;
        }
        Self {
            index: Some(IndexWriter::new(noted, carried, places.len())),
            unsynced,
            outcome: None,
        }
    }

    /// Starts the next sync, or sets the outcome. No other sync may be in flight.
    pub(super) fn advance(&mut self, contents: &mut Contents, device: &mut Device) {
        while let Some(&(id, stored)) = self.unsynced.last() {
            let file = &contents.files[id];
            if file.is_durable(stored) {
                self.unsynced.pop();
                continue;
            }

            if let Some(failure) = &file.failed_sync {
                self.outcome = Some(Err(failure.clone()));
            } else if file.written() < stored {
                self.outcome = contents.appender.failure().cloned().map(Err);
            } else if file.creation == Creation::Durable {
                contents.files.start_sync(id, Operation::Sync, device);
            } else {
                contents.files.start_sync(id, Operation::SyncFolder, device);
            }
            return;
        }
        self.outcome = Some(Ok(()));
    }
}
