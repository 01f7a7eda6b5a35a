//! An empty file that says that the directory has the only copy of a checkpoint's values.
//!
//! It keeps a server that was started with other directives from removing those values.

use super::device::{Device, RETRY_AFTER};
use super::io::{FileId, IoResult, Operation};
use dovetail_base::Micros;

/// The state of the marker file.
#[derive(Debug, Default)]
pub(super) struct Marker {
    is_wanted: bool,
    progress: Progress,
    has_request: bool,
    /// The earliest time for the next request, after one has failed.
    ask_from: Micros,
}

/// The known state of the marker file on disk. The flag says whether it exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Unknown,
    Changed(bool),
    Durable(bool),
}

impl Default for Progress {
    fn default() -> Self {
        Self::Durable(false)
    }
}

impl Marker {
    /// The marker that an earlier process has left. That process may not have synced the directory.
    pub(super) fn found() -> Self {
        Self {
            is_wanted: true,
            progress: Progress::Changed(true),
            ..Self::default()
        }
    }

    pub(super) fn want(&mut self, is_wanted: bool) {
        self.is_wanted = is_wanted;
    }

    pub(super) fn has_request(&self) -> bool {
        self.has_request
    }

    /// Whether the file must go, and may still be there. The files that it protects must stay until then.
    pub(super) fn is_leaving(&self) -> bool {
        !self.is_wanted && self.progress != Progress::Durable(false)
    }

    /// Lets a failed request be tried again at once.
    pub(super) fn end_pause(&mut self) {
        self.ask_from = Micros(0);
    }

    /// Starts the next request that creates or removes the file. Returns when to call this again if no request ends before.
    pub(super) fn adjust(&mut self, device: &mut Device) -> Micros {
        if self.has_request || self.progress == Progress::Durable(self.is_wanted) {
            return Micros::NEVER;
        }
        if device.now < self.ask_from {
            return self.ask_from;
        }
        let operation = match self.is_wanted {
            exists if self.progress == Progress::Changed(exists) => Operation::SyncFolder,
            true => Operation::Create,
            false => Operation::Remove,
        };
        if !matches!(operation, Operation::SyncFolder) {
            self.progress = Progress::Unknown;
        }
        self.has_request = true;
        device.start(FileId::MARKER, operation);
        Micros::NEVER
    }

    pub(super) fn on_ended(&mut self, operation: &Operation, result: IoResult, now: Micros) {
        self.has_request = false;
        self.progress = match (result, self.progress) {
            (Ok(()), Progress::Changed(exists)) => Progress::Durable(exists),
            (Ok(()), _) => Progress::Changed(matches!(operation, Operation::Create)),
            (Err(_), _) => {
                self.ask_from = now.plus(RETRY_AFTER);
                Progress::Unknown
            }
        };
    }
}
