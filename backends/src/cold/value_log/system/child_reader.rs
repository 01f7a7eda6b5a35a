//! Reads ahead in a forked child, with a ring of its own. It needs no thread and no lock.

use super::super::buffer::{Buffer, Pool};
use super::super::io::{BlockIo, Completion, FileId, IoResult, Operation, Request};
use super::workers::Job;
use super::{OpenFiles, read_now};
use crate::sys::file_ring::FileRing;
use dovetail_seam::cold::ColdResult;
use dovetail_seam::poller::SystemError;

/// The number of reads in the ring. A scan has fewer in flight.
const RING_ENTRIES: u32 = 16;
/// The error of the reads that were running when the ring broke.
const BROKEN: SystemError = SystemError::described("io_uring does not work any more");

/// Reads the files that the child has inherited.
#[derive(Debug)]
pub(super) struct ChildReader {
    ring: FileRing<Job>,
    files: OpenFiles,
    /// The reads that the ring has not taken.
    refused: Vec<Job>,
    /// The token, the file and the offset of each read that has not ended.
    running: Vec<(u64, FileId, u64)>,
}

impl ChildReader {
    pub(super) fn new(files: OpenFiles) -> Result<Self, SystemError> {
        Ok(Self {
            ring: FileRing::open(RING_ENTRIES)?,
            files,
            refused: Vec::new(),
            running: Vec::new(),
        })
    }

    /// Ends a running read with an error. It gets another buffer, because the kernel may still use the first one.
    fn give_up_read(&mut self) -> Completion {
        let (token, file, offset) = self.running.pop().expect("the caller waits for a read");
        let operation = Operation::Read(offset, Pool::new(0).empty(1));
        Completion {
            request: Request {
                token,
                file,
                operation,
            },
            result: Err(BROKEN),
        }
    }
}

impl BlockIo for ChildReader {
    fn open(&mut self) -> ColdResult<Vec<(FileId, u64)>> {
        Ok(Vec::new())
    }

    fn start(&mut self, request: Request) {
        if let Operation::Read(offset, _) = request.operation {
            self.running.push((request.token, request.file, offset));
        }
        let file = self.files.get(&request.file).cloned();
        self.refused
            .extend(self.ring.push(Job { request, file }).err());
    }

    fn submit(&mut self) {
        self.ring.submit();
    }

    fn poll(&mut self) -> Option<Completion> {
        let refused = self.refused.pop().map(|job| (job, false));
        let ended = || self.ring.pop().map(|(job, result)| (job, result.is_ok()));
        let (Job { mut request, .. }, is_complete) = refused.or_else(ended)?;
        if let Operation::Read(offset, _) = request.operation {
            let read = (request.token, request.file, offset);
            // A read that was given up has ended already.
            let index = self.running.iter().position(|running| *running == read)?;
            self.running.swap_remove(index);
        }

        // Repeat a read that the ring has refused or not completed, with a plain system call.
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
            if !self.ring.wait() {
                return self.give_up_read();
            }
        }
    }

    fn read_now(&mut self, file: FileId, offset: u64, into: &mut Buffer) -> IoResult {
        read_now(&self.files, file, offset, into)
    }
}

#[cfg(all(test, not(portable)))]
mod tests {
    use super::*;
    use crate::sys::direct::DirectFile;
    use std::sync::Arc;

    #[test]
    #[ignore = "needs io_uring"]
    fn reads_end_with_an_error_when_the_ring_breaks() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("values");
        let files = [(
            FileId(0),
            Arc::new(DirectFile::create(&path, crate::sys::direct::IoMode::Direct).unwrap()),
        )];
        let mut reader = ChildReader::new(files.into()).unwrap();
        let no_ring = std::fs::File::open("/dev/null").unwrap();
        let ring = reader.ring.redirect_for_test(no_ring);
        for token in [1, 2] {
            let file = FileId(0);
            let operation = Operation::Read(0, Pool::new(0).of_len(512));
            reader.start(Request {
                token,
                file,
                operation,
            });
        }
        reader.submit();
        let ended = [reader.wait(), reader.wait()].map(|done| (done.request.token, done.result));
        assert_eq!(ended, [(2, Err(BROKEN)), (1, Err(BROKEN))]);
        // A ring that stays broken never frees the buffers of its reads, which the sanitizer reports.
        reader.ring.redirect_for_test(ring);
    }
}
