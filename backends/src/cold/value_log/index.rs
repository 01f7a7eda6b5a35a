//! The index file, from which the next process gets all values back without reading the data files.
//!
//! `docs/formats/cold-log.md` has the format. The file is not trusted: a count never decides how much memory is
//! allocated, and each location is checked against its data file.

use super::buffer::Buffer;
use super::device::Device;
use super::files::{Creation, DataFile, Files};
use super::io::{BLOCK_BYTES, FileId, Operation};
use super::places::{Place, Places};
use super::record;
use super::sizes::LogSizes;
use dovetail_seam::cold::{ColdResult, VALUE_BYTES_MAX};
use std::collections::BTreeMap;
use std::sync::Arc;
use xxhash_rust::xxh3::Xxh3Default;

/// The first bytes of the file. The last one is the version of the format, also that of the data files.
const MAGIC: [u8; 8] = *b"DVTCOLD1";

/// Writes the index of `places` and of those `files` that have values, and makes it durable.
pub(super) fn write(
    stamp: u64,
    places: &Places,
    files: &Files,
    buffer_bytes: usize,
    device: &mut Device,
) -> ColdResult<()> {
    device.run(FileId::INDEX, Operation::Create)?;
    let mut out = Output {
        buffer: device.pool.empty(buffer_bytes),
        device,
        offset: 0,
        checksum: Xxh3Default::new(),
    };
    let kept = || files.iter().filter(|(_, file)| file.values > 0);
    out.write(&MAGIC)?;
    out.write_numbers([stamp, kept().count() as u64, places.len().into()])?;
    for (id, file) in kept() {
        let chunks = file.chunk_ends.len() as u64;
        out.write_numbers([id.0.into(), file.record_bytes, file.rounded_bytes, chunks])?;
        out.write_numbers(file.chunk_ends.iter().map(|&end| end as u64))?;
    }
    for entries in places.entries() {
        out.write(entries.as_flattened())?;
    }
    out.write_numbers([out.checksum.digest()])?;
    out.flush()?;
    device.run(FileId::INDEX, Operation::Sync)?;
    device.run(FileId::INDEX, Operation::SyncFolder)
}

struct Output<'d> {
    device: &'d mut Device,
    buffer: Buffer,
    offset: u64,
    checksum: Xxh3Default,
}

impl Output<'_> {
    fn write_numbers(&mut self, numbers: impl IntoIterator<Item = u64>) -> ColdResult<()> {
        numbers
            .into_iter()
            .try_for_each(|number| self.write(&number.to_le_bytes()))
    }

    fn write(&mut self, mut bytes: &[u8]) -> ColdResult<()> {
        self.checksum.update(bytes);
        while let Some((part, rest)) =
            bytes.split_at_checked(self.buffer.capacity() - self.buffer.len())
            && !rest.is_empty()
        {
            self.buffer.push(part);
            self.flush()?;
            bytes = rest;
        }
        self.buffer.push(bytes);
        Ok(())
    }

    fn flush(&mut self) -> ColdResult<()> {
        let next = self.device.pool.empty(self.buffer.capacity());
        let mut full = std::mem::replace(&mut self.buffer, next);
        full.pad_to(BLOCK_BYTES);
        let offset = self.offset;
        self.offset += full.len() as u64;
        self.device
            .run(FileId::INDEX, Operation::Write(offset, Arc::new(full)))
    }
}

/// Loads the index, if it is intact, has `stamp`, and matches the files on the disk. `found` has their lengths.
pub(super) fn load(
    stamp: u64,
    found: &BTreeMap<FileId, u64>,
    buffer_bytes: usize,
    device: &mut Device,
) -> Option<(Places, Files)> {
    let mut input = Input {
        len: *found.get(&FileId::INDEX)?,
        buffer: device.pool.empty(buffer_bytes),
        device,
        offset: 0,
        at: 0,
        checksum: Xxh3Default::new(),
    };
    if input.take()? != MAGIC || input.number()? != stamp {
        return None;
    }
    let file_count = input.number()?;
    let handles = u32::try_from(input.number()?).ok()?;
    let mut loaded: Vec<Option<DataFile>> = Vec::new();
    for _ in 0..file_count {
        let id = FileId(u16::try_from(input.number()?).ok()?);
        if id >= FileId::RESERVE || usize::from(id.0) < loaded.len() {
            return None;
        }
        loaded.resize_with(id.0.into(), || None);
        loaded.push(Some(load_file(&mut input, *found.get(&id)?)?));
    }
    let mut places = Places::default();
    for _ in 0..handles {
        let place = Place::from_entry(input.take()?);
        if let Some(place) = place {
            let file = loaded.get_mut(usize::from(place.file().0))?.as_mut()?;
            file.values += 1;
            file.rounded_live_bytes += place.rounded_size() as u64;
            if place.offset() >= file.len || file.rounded_live_bytes > file.rounded_bytes {
                return None;
            }
        }
        places.push(place);
    }
    if input.digest() != input.number()? {
        return None;
    }
    let mut files = Files::default();
    for (file, id) in loaded.into_iter().zip(0..=u16::MAX) {
        if let Some(file) = file.filter(|file| file.values > 0) {
            files.insert(FileId(id), file);
        }
    }
    Some((places, files))
}

/// Loads the description of a data file that has `len_on_disk` bytes.
fn load_file(input: &mut Input<'_>, len_on_disk: u64) -> Option<DataFile> {
    let len_max = LogSizes::DEFAULT.file_bytes + record::size_for(VALUE_BYTES_MAX) + BLOCK_BYTES;
    let mut file = DataFile {
        record_bytes: input.number()?,
        rounded_bytes: input.number()?,
        creation: Creation::Done,
        is_closed: true,
        ..DataFile::default()
    };
    for _ in 0..input.number()? {
        let end = usize::try_from(input.number()?).ok()?;
        if end <= file.len || end > len_max || !end.is_multiple_of(BLOCK_BYTES) {
            return None;
        }
        file.chunk_ends.push(end);
        file.len = end;
    }
    let len = file.len as u64;
    (len <= len_on_disk && file.record_bytes <= len && file.rounded_bytes <= 2 * len)
        .then_some(file)
}

struct Input<'d> {
    device: &'d mut Device,
    /// The length of the file.
    len: u64,
    /// The offset of the first byte after `buffer`.
    offset: u64,
    buffer: Buffer,
    /// The position in `buffer`.
    at: usize,
    /// The checksum of the bytes before `buffer`.
    checksum: Xxh3Default,
}

impl Input<'_> {
    fn number(&mut self) -> Option<u64> {
        self.take().map(u64::from_le_bytes)
    }

    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        if let Some(&bytes) = self.buffer[self.at..].first_chunk() {
            self.at += N;
            return Some(bytes);
        }
        let mut bytes = [0; N];
        for byte in &mut bytes {
            if self.at == self.buffer.len() {
                self.refill()?;
            }
            *byte = self.buffer[self.at];
            self.at += 1;
        }
        Some(bytes)
    }

    fn refill(&mut self) -> Option<()> {
        self.checksum.update(&self.buffer);
        let rest = usize::try_from(self.len - self.offset).unwrap_or(usize::MAX);
        let len = self.buffer.capacity().min(rest / BLOCK_BYTES * BLOCK_BYTES);
        if len == 0 {
            return None;
        }
        self.buffer.set_len(len);
        let read = self
            .device
            .io
            .read_now(FileId::INDEX, self.offset, &mut self.buffer);
        self.offset += len as u64;
        self.at = 0;
        read.ok()
    }

    /// The checksum of all bytes that were taken.
    fn digest(&self) -> u64 {
        let mut checksum = self.checksum.clone();
        checksum.update(&self.buffer[..self.at]);
        checksum.digest()
    }
}
