//! Reads an index, and compares it with the files on the disk.
//!
//! The bytes are not trusted: a count never decides how much memory is allocated, and each location is checked against its file.

use super::super::buffer::{Buffer, Pool};
use super::super::device::Device;
use super::super::files::{Creation, DataFile, Holds};
use super::super::io::{BLOCK_BYTES, FileId};
use super::super::places::{Place, Places};
use super::super::reads::Contents;
use super::super::record::{self, Identity};
use super::super::sizes::LogSizes;
use super::MAGIC;
use crate::cold::checksum::{CheckedReader, index_error};
use dovetail_seam::cold::{ColdError, ColdResult, VALUE_BYTES_MAX};
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};

/// The number of locations that are read at once.
const BATCH_ENTRIES: u32 = 4096;

/// The contents of an index.
#[derive(Debug)]
pub(in super::super) struct Index {
    places: Places,
    /// The data files, by their ids.
    files: Vec<Option<DataFile>>,
    /// The buffers that are not in their files, each with its offset.
    carried: Vec<(FileId, usize, Buffer)>,
}

/// Why a store cannot start with a data file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileFault {
    /// It does not exist.
    Missing,
    /// It ends before the length in the index.
    Short,
    /// It has only the name of the file in the index.
    Foreign,
}

impl fmt::Display for FileFault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Missing => "is missing",
            Self::Short => "is too short",
            Self::Foreign => "belongs to another checkpoint",
        })
    }
}

fn ensure(is_valid: bool, what: &str) -> io::Result<()> {
    let invalid = || io::Error::other(format!("{what} is not valid"));
    is_valid.then_some(()).ok_or_else(invalid)
}

/// Checks that a file can have this length.
fn file_len(len: u64) -> io::Result<usize> {
    let most = LogSizes::DEFAULT.file_bytes + record::size_for(VALUE_BYTES_MAX) + 2 * BLOCK_BYTES;
    let len = usize::try_from(len).unwrap_or(usize::MAX);
    let is_valid = len <= most && len.is_multiple_of(BLOCK_BYTES);
    ensure(is_valid, "the length of a file").map(|()| len)
}

fn file_id(input: &mut CheckedReader<'_>) -> io::Result<FileId> {
    let id = FileId(u16::try_from(input.number()?).unwrap_or(u16::MAX));
    ensure(id < FileId::RESERVE, "the number of a file").map(|()| id)
}

impl Index {
    /// Reads an index, and no byte after it.
    pub(in super::super) fn read(from: &mut dyn Read, pool: &mut Pool) -> ColdResult<Self> {
        let mut index = Self {
            places: Places::default(),
            files: Vec::new(),
            carried: Vec::new(),
        };
        let read = index.read_parts(CheckedReader::new(from), pool);
        read.map(|()| index)
            .map_err(|why| index_error("cold values", why))
    }

    /// Reads and validates the parts of an index: its header, the files, the buffers that it carries,
    /// the place of each handle, and the checksum.
    fn read_parts(&mut self, mut input: CheckedReader<'_>, pool: &mut Pool) -> io::Result<()> {
        input.expect_magic(MAGIC)?;
        let [files, carried, handles] = [input.number()?, input.number()?, input.number()?];

        for _ in 0..files {
            self.read_file(&mut input)?;
        }
        for _ in 0..carried {
            self.read_carried(&mut input, pool)?;
        }

        for file in self.files.iter().flatten() {
            let len = file.len as u64;
            let fits = file.record_bytes <= len && file.rounded_bytes <= 2 * len;
            ensure(fits, "the size of the records of a file")?;
        }

        // The entry of a handle has 6 bytes: its packed place, or zeros if it is free.
        let mut left = u32::try_from(handles).map_err(io::Error::other)?;
        let mut batch = vec![[0; 6]; BATCH_ENTRIES as usize];
        while left > 0 {
            let count = left.min(BATCH_ENTRIES);
            let entries = &mut batch[..count as usize];
            input.read_exact(entries.as_flattened_mut())?;
            for entry in entries {
                self.add_place(Place::from_entry(*entry))?;
            }
            left -= count;
        }

        for file in self.files.iter().flatten() {
            ensure(file.values > 0, "a file without values")?;
        }
        input.finish()
    }

    /// Reads the entry of one file: its id, identity and sizes, and the ends of its chunks.
    fn read_file(&mut self, input: &mut CheckedReader<'_>) -> io::Result<()> {
        let id = usize::from(file_id(input)?.0);
        ensure(id >= self.files.len(), "the order of the files")?;
        let mut file = DataFile {
            identity: Identity(input.number()?),
            record_bytes: input.number()?,
            rounded_bytes: input.number()?,
            is_closed: true,
            // The index is that of a finished checkpoint, which keeps the file from being removed.
            holds: Holds {
                by_ended: true,
                by_running: false,
            },
            ..DataFile::default()
        };

        for _ in 0..input.number()? {
            let end = file_len(input.number()?)?;
            ensure(end > file.len, "the order of the chunks")?;
            file.chunk_ends.push(end);
            file.len = end;
            file.synced = end;
            file.creation = Creation::Durable;
        }

        self.files.resize_with(id, || None);
        self.files.push(Some(file));
        Ok(())
    }

    fn file(&mut self, id: FileId) -> io::Result<&mut DataFile> {
        let file = self.files.get_mut(usize::from(id.0));
        let file = file.and_then(Option::as_mut);
        file.ok_or_else(|| io::Error::other("it names a file that it does not describe"))
    }

    fn read_carried(&mut self, input: &mut CheckedReader<'_>, pool: &mut Pool) -> io::Result<()> {
        let id = file_id(input)?;
        let len = file_len(input.number()?)?;
        let mut bytes = Vec::new();
        input.take(len as u64).read_to_end(&mut bytes)?;
        ensure(len > 0 && bytes.len() == len, "the length of a buffer")?;
        let file = self.file(id)?;
        file.has_carried = true;
        let offset = file.len;
        file.len = file_len((offset + len) as u64)?;
        let mut buffer = pool.empty(len);
        buffer.push(&bytes);
        self.carried.push((id, offset, buffer));
        Ok(())
    }

    fn add_place(&mut self, place: Option<Place>) -> io::Result<()> {
        if let Some(place) = place {
            let file = self.file(place.file())?;
            file.values += 1;
            file.rounded_live_bytes += place.rounded_size() as u64;
            let fits = place.offset() < file.len && file.rounded_live_bytes <= file.rounded_bytes;
            ensure(fits, "the location of a value")?;
        }
        self.places.push(place);
        Ok(())
    }

    /// The files that must be on the disk.
    fn stored(&self) -> impl Iterator<Item = (FileId, &DataFile)> {
        let files = self.files.iter().zip(0..=u16::MAX);
        let files = files.filter_map(|(file, id)| Some((FileId(id), file.as_ref()?)));
        files.filter(|(_, file)| file.written() > 0)
    }

    /// The files on the disk that are not those of the index. `found` has their lengths.
    pub(in super::super) fn faults(
        &self,
        found: &BTreeMap<FileId, u64>,
        device: &mut Device,
    ) -> Vec<(FileId, FileFault)> {
        let mut block = device.pool.of_len(BLOCK_BYTES);
        let mut faults = Vec::new();
        for (id, file) in self.stored() {
            let Some(&len) = found.get(&id) else {
                faults.push((id, FileFault::Missing));
                continue;
            };

            // A first record that cannot be read is only damage. The checksums of the others depend on
            // the identity, too.
            let identity = match device.io.read_now(id, 0, &mut block) {
                Ok(()) => Identity::in_first_record(&block),
                Err(_) => None,
            };
            if identity.is_some_and(|identity| identity != file.identity) {
                faults.push((id, FileFault::Foreign));
            } else if len < file.written() as u64 {
                faults.push((id, FileFault::Short));
            }
        }
        faults
    }

    /// Fails if there are [`Self::faults`].
    pub(in super::super) fn compare(
        &self,
        found: &BTreeMap<FileId, u64>,
        has_marker: bool,
        device: &mut Device,
    ) -> ColdResult<()> {
        let Some(&(id, fault)) = self.faults(found, device).first() else {
            return Ok(());
        };

        let file = self.files[usize::from(id.0)].as_ref();
        let advice = if has_marker {
            "If the file is lost, dovetail-check names its keys and can remove them"
        } else {
            "If the server has run with another persistence-backend since, the checkpoint is obsolete: start with that backend"
        };
        Err(ColdError::damaged(format!(
            "{} {fault}, and the checkpoint has {} values in it. Check that tiered-dir names the directory that belongs to \
             the checkpoint. {advice}",
            device.io.name(id),
            file.map_or(0, |file| file.values)
        )))
    }

    /// Whether the values need this file of the disk.
    pub(in super::super) fn needs(&self, id: FileId) -> bool {
        let file = self.files.get(usize::from(id.0)).and_then(Option::as_ref);
        file.is_some_and(|file| file.written() > 0)
    }

    /// Gives all values to an empty store. `found` has the lengths of the files.
    pub(in super::super) fn install(self, contents: &mut Contents, found: &BTreeMap<FileId, u64>) {
        contents.places = self.places;
        for (file, id) in self.files.into_iter().zip(0..=u16::MAX) {
            let Some(mut file) = file else { continue };
            if file.written() > 0 {
                let len = found.get(&FileId(id)).copied().unwrap_or(0);
                file.tail = usize::try_from(len).unwrap_or(0).saturating_sub(file.len);
                file.len += file.tail;
            }
            contents.files.insert(FileId(id), file);
        }
        for (id, offset, buffer) in self.carried {
            let files = &mut contents.files;
            contents.appender.resume(id, offset, buffer, files);
        }
    }
}
