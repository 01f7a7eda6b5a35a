//! A file without contents that occupies space, so that compaction has room when the disk is full.
//!
//! When a write finds the disk full, the file is removed, and the store refuses values until it has the file again.

use super::device::{Device, is_out_of_space};
use super::io::{FileId, IoResult, Operation};
use dovetail_base::Micros;
use dovetail_seam::cold::ColdError;

/// The pause after a request for the file has failed.
const PAUSE: Micros = Micros::from_secs(1);

/// A test of whether the disk has some more room. The file grows by that much, and shrinks again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Probe {
    #[default]
    None,
    /// The next request asks for this many more bytes.
    Wanted(u64),
    Growing,
    Shrinking,
    Passed,
    /// The disk lacks the room. Unlike a shortage, this refuses no values.
    Failed(ColdError),
}

/// The state of the reserve file.
#[derive(Debug, Default)]
pub(super) struct Reserve {
    /// The space that the file occupies.
    bytes: u64,
    has_request: bool,
    /// The error that has shown that the disk is full.
    shortage: Option<ColdError>,
    /// The earliest time for the next request.
    ask_from: Micros,
    probe: Probe,
}

impl Reserve {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Why the store must take no values, if the disk is full.
    pub(super) fn shortage(&self) -> Option<&ColdError> {
        self.shortage.as_ref()
    }

    /// Notes that a write has found the disk full.
    pub(super) fn on_full_disk(&mut self, error: ColdError) {
        self.shortage = Some(error);
    }

    pub(super) fn probe(&self) -> &Probe {
        &self.probe
    }

    /// Begins to test whether the disk has room for `bytes` besides the reserve.
    pub(super) fn begin_probe(&mut self, bytes: u64) {
        self.probe = Probe::Wanted(bytes);
    }

    /// Forgets the result of the probe, if it has one.
    pub(super) fn forget_probe(&mut self) {
        if matches!(self.probe, Probe::Passed | Probe::Failed(_)) {
            self.probe = Probe::None;
        }
    }

    /// Lets the next request start at once, because space was freed.
    pub(super) fn end_pause(&mut self) {
        self.ask_from = Micros(0);
    }

    /// Starts a request that resizes the file to `wanted` bytes, unless it has about that size. On a full disk, the
    /// request removes the file instead. Returns when to call this again if no request ends before;
    /// `Micros::NEVER` if no timer is needed.
    pub(super) fn adjust(
        &mut self,
        wanted: u64,
        are_writes_failing: bool,
        device: &mut Device,
    ) -> Micros {
        if self.has_request {
            return Micros::NEVER;
        }

        // `shortage` is the error that has shown that the disk is full.
        let must_remove = wanted == 0 || self.shortage.is_some();
        let has_wanted_size = (wanted - wanted / 4..=wanted * 2).contains(&self.bytes);
        let operation = if must_remove && (self.bytes > 0 || self.probe == Probe::Shrinking) {
            Operation::Remove
        } else if self.probe == Probe::Shrinking {
            Operation::Allocate(wanted)
        } else if are_writes_failing {
            return Micros::NEVER;
        } else if has_wanted_size {
            self.shortage = None;
            let Probe::Wanted(more) = self.probe else {
                return Micros::NEVER;
            };
            self.probe = Probe::Growing;
            self.end_pause();
            Operation::Allocate(wanted + more)
        } else {
            Operation::Allocate(wanted)
        };

        if device.now < self.ask_from {
            return self.ask_from;
        }
        self.has_request = true;
        device.start(FileId::RESERVE, operation);
        Micros::NEVER
    }

    pub(super) fn on_ended(&mut self, operation: &Operation, result: IoResult, device: &Device) {
        self.has_request = false;
        match self.probe {
            Probe::Growing => return self.on_grown(result, device),
            Probe::Shrinking => self.probe = Probe::Passed,
            _ => {}
        }

        if result.is_err() {
            self.ask_from = device.now.plus(PAUSE);
        }
        if let Operation::Allocate(bytes) = *operation {
            self.bytes = result.map_or(0, |()| bytes);
            let fault = result.err().filter(|&fault| is_out_of_space(fault));
            self.shortage = fault.map(|fault| device.error(FileId::RESERVE, fault));
        } else if result.is_ok() {
            self.bytes = 0;
        }
    }

    fn on_grown(&mut self, result: IoResult, device: &Device) {
        self.probe = match result {
            Ok(()) => Probe::Shrinking,
            Err(fault) if is_out_of_space(fault) => {
                Probe::Failed(device.error(FileId::RESERVE, fault))
            }
            // The file system cannot tell, so the copies must find out.
            Err(_) => Probe::Passed,
        };
        if result.is_err() {
            self.bytes = 0;
        }
    }
}
