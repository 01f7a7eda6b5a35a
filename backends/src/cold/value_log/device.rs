//! Access to the disk for the other modules of the log: counts their requests, and provides buffers and error texts.

use super::buffer::Pool;
use super::io::{BlockIo, Completion, FileId, Operation, Request};
use crate::disk::disk_call;
use dovetail_base::Micros;
use dovetail_seam::cold::{ColdError, ColdResult};
use dovetail_seam::poller::SystemError;

/// The pause before a failed write, creation or removal is tried again.
pub(super) const RETRY_AFTER: Micros = Micros::from_millis(250);

/// Whether the disk, or the user's share of it, is full.
pub(super) fn is_out_of_space(fault: SystemError) -> bool {
    matches!(fault.errno, libc::ENOSPC | libc::EDQUOT)
}

/// The disk, with the buffers for it.
#[derive(Debug)]
pub(super) struct Device {
    pub(super) io: Box<dyn BlockIo>,
    pub(super) pool: Pool,
    /// The time of the last iteration of the event loop.
    pub(super) now: Micros,
    in_flight: usize,
}

impl Device {
    pub(super) fn new(io: Box<dyn BlockIo>, buffer_bytes: usize) -> Self {
        Self {
            io,
            pool: Pool::new(buffer_bytes),
            now: Micros(0),
            in_flight: 0,
        }
    }

    pub(super) fn start_request(&mut self, request: Request) {
        self.in_flight += 1;
        self.io.start(request);
    }

    /// Starts an operation that needs no token, because its file and its kind identify it.
    pub(super) fn start(&mut self, file: FileId, operation: Operation) {
        self.start_request(Request {
            token: 0,
            file,
            operation,
        });
    }

    /// A request that has ended, if there is one.
    pub(super) fn poll(&mut self) -> Option<Completion> {
        if self.in_flight == 0 {
            return None;
        }
        self.io.poll().inspect(|_| self.in_flight -= 1)
    }

    /// Waits until a request has ended. Returns `None` if none is in flight.
    pub(super) fn wait(&mut self) -> Option<Completion> {
        self.in_flight = self.in_flight.checked_sub(1)?;
        Some(disk_call(|| self.io.wait()))
    }

    /// Waits for all requests in flight, and returns the first failure among them.
    pub(super) fn finish_all(&mut self) -> ColdResult<()> {
        let mut outcome = Ok(());
        while let Some(Completion { request, result }) = self.wait() {
            outcome = outcome.and(result.map_err(|fault| self.error(request.file, fault)));
        }
        outcome
    }

    /// Runs an operation and waits for it. No other request may be in flight.
    pub(super) fn run(&mut self, file: FileId, operation: Operation) -> ColdResult<()> {
        self.start(file, operation);
        self.finish_all()
    }

    /// The error for a system call that has failed on `file`.
    pub(super) fn error(&self, file: FileId, fault: SystemError) -> ColdError {
        ColdError::system(format!("{}: {fault}", self.io.name(file)), fault)
    }

    /// The error for a record whose header or checksum is wrong.
    pub(super) fn damage(&self, file: FileId, offset: usize) -> ColdError {
        let name = self.io.name(file);
        ColdError::damaged(format!("{name}: the record at offset {offset} is damaged"))
    }
}
