//! Reads ahead in a forked child, with a ring of its own. It needs no thread and no lock.

use super::super::buffer::Buffer;
use super::super::io::{BlockIo, Completion, FileId, IoResult, Operation, Request};
use super::OpenFiles;
use super::folder::NOT_OPEN;
use super::workers::Job;
use crate::sys::file_ring::FileRing;
use dovetail_seam::cold::ColdResult;
use dovetail_seam::poller::SystemError;

/// The number of reads in the ring. A scan has fewer in flight.
const RING_ENTRIES: u32 = 16;

/// Reads the files that the child has inherited.
#[derive(Debug)]
pub(super) struct ChildReader {
    ring: FileRing<Job>,
    files: OpenFiles,
    /// The reads that the ring has not taken.
    refused: Vec<Job>,
}

impl ChildReader {
    pub(super) fn new(files: OpenFiles) -> Result<Self, SystemError> {
        Ok(Self {
            ring: FileRing::open(RING_ENTRIES)?,
            files,
            refused: Vec::new(),
        })
    }
}

impl BlockIo for ChildReader {
    fn open(&mut self) -> ColdResult<Vec<(FileId, u64)>> {
        Ok(Vec::new())
    }

    fn start(&mut self, request: Request) {
        let file = self.files.get(&request.file).cloned();
        self.refused
            .extend(self.ring.push(Job { request, file }).err());
    }

    fn submit(&mut self) {
        self.ring.submit();
    }

    fn poll(&mut self) -> Option<Completion> {
        let refused = self.refused.pop().map(|job| (job, false));
        let (Job { mut request, .. }, is_complete) = refused.or_else(|| self.ring.pop())?;
        let result = match &mut request.operation {
            _ if is_complete => Ok(()),
            Operation::Read(offset, buffer) => self.read_now(request.file, *offset, buffer),
            _ => Err(SystemError::described("a child process may only read")),
        };
        Some(Completion { request, result })
    }

    fn wait(&mut self) -> Completion {
        loop {
            if let Some(completion) = self.poll() {
                return completion;
            }
            self.ring.wait();
        }
    }

    fn read_now(&mut self, file: FileId, offset: u64, into: &mut Buffer) -> IoResult {
        self.files
            .get(&file)
            .ok_or(NOT_OPEN)?
            .read_all_at(offset, into)
    }
}
