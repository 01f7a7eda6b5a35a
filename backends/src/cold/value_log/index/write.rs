//! Writes an index in parts, without a copy of the location table.
//!
//! No value is removed or moved meanwhile, so the table changes only by puts. Their records lie beyond the noted ends of the files.

use super::super::buffer::Buffer;
use super::super::files::DataFile;
use super::super::io::{BLOCK_BYTES, FileId};
use super::super::places::Place;
use super::super::reads::Contents;
use super::super::record::Identity;
use super::MAGIC;
use crate::cold::checksum::Checksum;
use dovetail_seam::cold::Handle;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// A part ends with the item that gives it this length.
const PART_BYTES: usize = 60 << 10;

/// A data file as it was when the checkpoint began.
#[derive(Debug)]
pub(in super::super) struct NotedFile {
    id: FileId,
    identity: Identity,
    record_bytes: u64,
    rounded_bytes: u64,
    /// The end of its records.
    end: usize,
    /// The length that the checkpoint needs on the disk. The index carries the bytes from there to `end`.
    stored: usize,
}

impl NotedFile {
    pub(in super::super) fn new(id: FileId, file: &DataFile, stored: usize) -> Self {
        Self {
            id,
            identity: file.identity,
            record_bytes: file.record_bytes,
            rounded_bytes: file.rounded_bytes,
            end: file.end(),
            stored,
        }
    }

    /// Appends the file's entry in the index: its id, identity and sizes, and the ends of its chunks.
    fn write(&self, contents: &Contents, out: &mut Vec<u8>) {
        let written = contents.files[self.id].chunk_ends.iter().copied();
        let sealed = contents
            .appender
            .sealed()
            .filter(|(file, ..)| *file == self.id);
        let ends = written.chain(sealed.map(|(_, offset, buffer)| offset + buffer.len()));
        let ends = ends.filter(|&end| end < self.stored);
        let ends = ends.chain((self.stored > 0).then_some(self.stored));
        let ends: Vec<u64> = ends.map(|end| end as u64).collect();

        push(out, &[self.id.0.into(), self.identity.0]);
        push(out, &[self.record_bytes, self.rounded_bytes]);
        push(out, &[ends.len() as u64]);
        push(out, &ends);
    }
}

fn push(out: &mut Vec<u8>, numbers: &[u64]) {
    out.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
}

/// The parts of an index that are not written yet.
#[derive(Debug)]
pub(in super::super) struct IndexWriter {
    has_begun: bool,
    files: VecDeque<NotedFile>,
    /// The unwritten buffers that the index carries, and how many bytes of the first one it has already.
    carried: VecDeque<(FileId, Arc<Buffer>)>,
    carried_at: usize,
    handles: Range<u32>,
    /// The noted end of each file, by its id.
    ends: Vec<usize>,
    checksum: Checksum,
}

impl IndexWriter {
    /// `files` are in the order of their ids. `handles` is the length of the location table.
    pub(in super::super) fn new(
        files: Vec<NotedFile>,
        carried: VecDeque<(FileId, Arc<Buffer>)>,
        handles: u32,
    ) -> Self {
        let mut ends = Vec::new();
        for file in &files {
            ends.resize(file.id.0.into(), 0);
            ends.push(file.end);
        }

        Self {
            has_begun: false,
            files: files.into(),
            carried,
            carried_at: 0,
            handles: 0..handles,
            ends,
            checksum: Checksum::default(),
        }
    }

    /// Appends the next part to `out`. Returns whether more follows.
    pub(in super::super) fn write(&mut self, contents: &Contents, out: &mut Vec<u8>) -> bool {
        let start = out.len();
        if !std::mem::replace(&mut self.has_begun, true) {
            out.extend(MAGIC);
            push(out, &[self.files.len() as u64, self.carried.len() as u64]);
            push(out, &[self.handles.end.into()]);
        }
        let mut has_more = true;
        while has_more && out.len() - start < PART_BYTES {
            has_more = self.write_item(contents, out);
        }
        self.checksum.add(&out[start..]);
        if !has_more {
            out.extend(self.checksum.bytes());
        }
        has_more
    }

    /// Appends the next item: the entry of a file, a block of a carried buffer, or the places of some
    /// handles. That is a few kilobytes at most. Returns false if nothing is left.
    fn write_item(&mut self, contents: &Contents, out: &mut Vec<u8>) -> bool {
        if let Some(file) = self.files.pop_front() {
            file.write(contents, out);
        } else if let Some((id, buffer)) = self.carried.front() {
            if self.carried_at == 0 {
                push(out, &[id.0.into(), buffer.len() as u64]);
            }
            out.extend_from_slice(&buffer[self.carried_at..][..BLOCK_BYTES]);
            self.carried_at += BLOCK_BYTES;
            if self.carried_at == buffer.len() {
                self.carried_at = 0;
                self.carried.pop_front();
            }
        } else if self.handles.is_empty() {
            return false;
        } else {
            // 512 entries of 6 bytes make 3 KiB. An entry of zeros is a free handle.
            for handle in self.handles.by_ref().take(512) {
                // A value that was put after the checkpoint began is not a part of it.
                let place = contents.places.get(Handle(handle)).filter(|place| {
                    let end = self.ends.get(usize::from(place.file().0));
                    end.is_some_and(|&end| place.offset() < end)
                });
                out.extend(place.map_or([0; 6], Place::entry));
            }
        }
        true
    }
}
