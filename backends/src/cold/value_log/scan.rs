//! A scan: a walk over all files, which fails if it does not find each of their values.

use super::device::Device;
use super::io::{BlockIo, Operation};
use super::reads::{Contents, EndedRead};
use super::walk::{Walk, WalkEvent};
use crate::disk::disk_call;
use dovetail_seam::cold::{ColdError, ColdResult, Handle, Scanned};
use std::collections::VecDeque;

/// The bytes that one step passes.
const STEP_BYTES: usize = 60 << 10;

/// A running scan.
#[derive(Debug)]
pub(super) struct Scan {
    pub(super) walk: Walk,
    /// The number of values that each remaining file had when the scan began.
    expected: VecDeque<u32>,
    /// Why a value was not found. The scan reports this only at its end, because the caller may not need that value.
    failure: Option<ColdError>,
    /// The reader of a forked child, once the child has asked for one.
    child_reader: Option<Option<Box<dyn BlockIo>>>,
}

impl Scan {
    /// Begins a scan. It starts no read yet, because a forked child may run the scan.
    pub(super) fn begin(token: u64, ahead_bytes: usize, contents: &mut Contents) -> Self {
        contents.appender.seal_all(&mut contents.files);
        let files = || contents.files.iter().filter(|(_, file)| file.values > 0);
        Self {
            walk: Walk::new(
                token,
                files().map(|(id, file)| (id, file.end())),
                ahead_bytes,
            ),
            expected: files().map(|(_, file)| file.values).collect(),
            failure: None,
            child_reader: None,
        }
    }

    /// Reads ahead in a forked child, which cannot use the parent's requests, and waits for the next chunk.
    pub(super) fn read_in_child(&mut self, contents: &Contents, device: &mut Device) {
        let reader = self
            .child_reader
            .get_or_insert_with(|| device.io.reader_for_child());
        while let Some(mut request) = self.walk.next_read(contents, device) {
            if let Some(reader) = reader {
                reader.start(request);
            } else if let Operation::Read(offset, buffer) = &mut request.operation {
                let result = device.io.read_now(request.file, *offset, buffer);
                if let Some(read) = EndedRead::of(request, result) {
                    self.walk.on_read(read, device);
                }
            }
        }

        let Some(reader) = reader else { return };
        reader.submit();
        while self.walk.is_waiting() {
            let done = disk_call(|| reader.wait());
            if let Some(read) = EndedRead::of(done.request, done.result) {
                self.walk.on_read(read, device);
            }
        }
    }

    /// Calls `visit` with the next values, as far as they are read from the disk.
    pub(super) fn step(
        &mut self,
        contents: &Contents,
        device: &mut Device,
        visit: &mut dyn FnMut(Handle, &[u8]),
    ) -> ColdResult<Scanned> {
        if self.walk.is_waiting() {
            return Ok(Scanned::Waiting);
        }

        let end = self.walk.walked() + STEP_BYTES;
        while self.walk.walked() < end {
            match self.walk.step(contents, device) {
                WalkEvent::Live(record, _) => visit(record.handle, record.value()),
                WalkEvent::Skipped => {}
                WalkEvent::FileEnd(file, found) => {
                    // Values that were removed since the scan began do not count as missing.
                    let expected = self.expected.pop_front().unwrap_or(0);
                    let expected = expected.min(contents.files[file].values);
                    let checked =
                        self.walk
                            .check_file(file, expected.saturating_sub(found), device);
                    // The scan goes on after damage, and reports the first failure at its end.
                    self.failure = self.failure.take().or(checked.err());
                }
                WalkEvent::Waiting => break,
                WalkEvent::End => return self.failure.take().map_or(Ok(Scanned::End), Err),
            }
        }
        Ok(Scanned::More)
    }
}
