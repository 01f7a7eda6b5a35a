//! The bytes of a seed: the files of the cold store, then the checkpoint, a checksum, and a mark.
//!
//! Format: a file is `[length of the name, 1 B] [name] [length, 8 B] [bytes]`. The checkpoint has an empty name. The CRC-64
//! of all files and the mark follow it, as after a diskless snapshot. `docs/internals/formats/checkpoint.md` has the whole exchange.

use crate::persistence::{ReceivedSeed, Seed, with_file};
use crate::replication::stream::history::ReplicationId;
use dovetail_base::crc64::Crc64;
use dovetail_seam::backup::{BackupFile, Contents};
use dovetail_seam::disk::{Access, DiskResult, FileId, Open, Sync};
use dovetail_seam::error::SeamError;
use dovetail_seam::persistence::SharedDisk;
use std::ops::Range;
use std::path::Path;

/// The bytes of a file that are read at a time.
const PIECE_BYTES: u64 = 256 << 10;
/// A received file is written back each time it has grown by this many bytes, so that its sync is short.
const WRITE_BACK_BYTES: u64 = 4 << 20;
const CHECKSUM_BYTES: usize = 8;

/// A file that is being written. Dropping it closes it.
#[derive(Debug)]
struct OpenFile {
    disk: SharedDisk,
    id: FileId,
    /// The bytes that have been written, and their final number.
    at: u64,
    len: u64,
}

impl OpenFile {
    fn create(disk: &SharedDisk, path: &Path, access: Access<'_>, len: u64) -> DiskResult<Self> {
        let id = disk.borrow_mut().open_with(path, Open::CreateNew, access)?;
        Ok(Self {
            disk: disk.clone(),
            id,
            at: 0,
            len,
        })
    }

    /// How many of the next `available` bytes belong to the file.
    fn share_of(&self, available: u64) -> usize {
        usize::try_from(available.min(self.len - self.at)).unwrap_or(0)
    }

    /// Appends `bytes`, and syncs the file if they are its last ones.
    fn append(&mut self, mut bytes: &[u8]) -> DiskResult<()> {
        let disk = &mut *self.disk.borrow_mut();
        let before = self.at;
        self.at += bytes.len() as u64;
        while !bytes.is_empty() {
            bytes = &bytes[disk.write(self.id, bytes)?..];
        }

        if self.at == self.len {
            disk.sync(self.id, Sync::Data)
        } else if self.at / WRITE_BACK_BYTES > before / WRITE_BACK_BYTES {
            disk.write_back(self.id)
        } else {
            Ok(())
        }
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        self.disk.borrow_mut().close(self.id);
    }
}

/// Reads any piece of a seed, for any number of replicas.
#[derive(Debug)]
pub(super) struct Packer {
    disk: SharedDisk,
    /// The headers and the contents of the files, each with the range of the seed that it fills.
    parts: Vec<(Range<u64>, Contents)>,
    /// The checksum of the first `summed` bytes, which is as far as any replica has read.
    checksum: Crc64,
    summed: u64,
    /// The 40 random digits that end the seed, and identify it.
    mark: ReplicationId,
}

impl Packer {
    /// # Errors
    /// When a file is missing, or its name is too long.
    pub(super) fn new(
        disk: SharedDisk,
        seed: Seed,
        mark: ReplicationId,
    ) -> Result<Self, SeamError> {
        let mut files = seed.cold_files;
        files.push(BackupFile {
            name: String::new(),
            contents: Contents::Immutable(seed.checkpoint),
        });

        let mut parts = Vec::new();
        let mut end = 0;
        for BackupFile { name, contents } in files {
            let len = match &contents {
                Contents::Bytes(bytes) => bytes.len() as u64,
                Contents::Prefix { len, .. } => *len,
                Contents::Immutable(path) => {
                    with_file(&mut *disk.borrow_mut(), path, Open::Read, |disk, file| {
                        disk.len(file)
                    })?
                }
            };
            let name_len = u8::try_from(name.len());
            let name_len =
                name_len.map_err(|_| SeamError::invalid(format!("{name} is too long")))?;
            let header = [&[name_len], name.as_bytes(), &len.to_le_bytes()].concat();

            let start = end + header.len() as u64;
            parts.push((end..start, Contents::Bytes(header)));
            end = start + len;
            parts.push((start..end, contents));
        }

        Ok(Self {
            disk,
            parts,
            checksum: Crc64::new(),
            summed: 0,
            mark,
        })
    }

    pub(super) const fn mark(&self) -> ReplicationId {
        self.mark
    }

    /// The length of the seed in bytes.
    pub(super) fn len(&self) -> u64 {
        self.files_len() + (CHECKSUM_BYTES + self.mark.as_bytes().len()) as u64
    }

    fn files_len(&self) -> u64 {
        self.parts.last().map_or(0, |(range, _)| range.end)
    }

    /// Whether a replica can have been sent the first `len` bytes, and lacks the others.
    pub(super) fn can_continue_at(&self, len: u64) -> bool {
        len.min(self.files_len()) <= self.summed && len < self.len()
    }

    /// The piece of the seed that begins at the byte `at`, for which [`Self::can_continue_at`] must hold.
    ///
    /// # Errors
    /// When a file cannot be read, or is too short.
    pub(super) fn read(&mut self, at: u64) -> Result<Vec<u8>, SeamError> {
        let as_index = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let part = self.parts.partition_point(|(range, _)| range.end <= at);
        let Some((range, contents)) = self.parts.get(part) else {
            let trailer = [&self.checksum.value().to_le_bytes(), self.mark.as_bytes()].concat();
            return Ok(trailer[as_index(at - self.files_len())..].to_vec());
        };

        let piece = match contents {
            Contents::Bytes(bytes) => bytes[as_index(at - range.start)..].to_vec(),
            Contents::Immutable(path) | Contents::Prefix { path, .. } => {
                let mut piece = vec![0; as_index(PIECE_BYTES.min(range.end - at))];
                let read = with_file(
                    &mut *self.disk.borrow_mut(),
                    path,
                    Open::Read,
                    |disk, file| disk.read(file, at - range.start, &mut piece),
                );
                if read? < piece.len() {
                    let why = format!("{} has become shorter", path.display());
                    return Err(SeamError::damaged(why));
                }
                piece
            }
        };

        if let Some(unsummed) = piece.get(as_index(self.summed - at)..) {
            self.checksum.update(unsummed);
            self.summed += unsummed.len() as u64;
        }
        Ok(piece)
    }
}

/// What the next byte of a seed belongs to.
#[derive(Debug)]
enum Expected {
    /// The header of a file, of which these bytes have arrived.
    Header(Vec<u8>),
    File(OpenFile),
    /// The checksum, of which this many bytes are missing. `SnapshotReceiver` verifies it.
    Checksum(usize),
}

/// Writes the files of a seed as its bytes arrive, which are not trusted. Dropping it removes the files.
#[derive(Debug)]
pub(crate) struct Unpacker {
    disk: SharedDisk,
    expected: Expected,
    seed: ReceivedSeed,
}

impl Unpacker {
    /// Adds the files to `seed`, which has none yet.
    pub(super) const fn new(disk: SharedDisk, seed: ReceivedSeed) -> Self {
        Self {
            disk,
            expected: Expected::Header(Vec::new()),
            seed,
        }
    }

    /// Takes the next `bytes` of the seed.
    ///
    /// # Errors
    /// When they are malformed, or cannot be written.
    pub(super) fn push(&mut self, mut bytes: &[u8]) -> Result<(), SeamError> {
        while let Some(&first) = bytes.first() {
            let taken = match &mut self.expected {
                Expected::Header(header) => {
                    header.push(first);
                    1
                }
                Expected::File(file) => {
                    let len = file.share_of(bytes.len() as u64);
                    file.append(&bytes[..len])?;
                    len
                }
                Expected::Checksum(missing) => {
                    let rest = missing.checked_sub(bytes.len());
                    *missing = rest.ok_or_else(|| SeamError::damaged("data follows its end"))?;
                    bytes.len()
                }
            };
            bytes = &bytes[taken..];
            self.advance()?;
        }
        Ok(())
    }

    /// Goes on to the next part if the present one is complete.
    fn advance(&mut self) -> Result<(), SeamError> {
        if let Expected::Header(header) = &self.expected
            && let Some((name, len)) = parse_header(header)
        {
            // The cold files become the store of this server, so they get the mode of its other files.
            let (path, access) = match name {
                [] => (self.seed.add_checkpoint(len), Access::Private),
                name => (self.seed.add_cold_file(name, len)?, Access::Umask),
            };
            let file = OpenFile::create(&self.disk, &path, access, len)?;
            self.expected = Expected::File(file);
        }

        if let Expected::File(file) = &self.expected
            && file.at == file.len
        {
            self.expected = if self.seed.has_checkpoint() {
                Expected::Checksum(CHECKSUM_BYTES)
            } else {
                Expected::Header(Vec::new())
            };
        }
        Ok(())
    }

    /// The files, if all of them have arrived.
    pub(super) fn finish(self) -> Option<ReceivedSeed> {
        matches!(self.expected, Expected::Checksum(0)).then_some(self.seed)
    }
}

/// The name and the length of a file. `None` while its `header` is incomplete.
fn parse_header(header: &[u8]) -> Option<(&[u8], u64)> {
    let (&name_len, rest) = header.split_first()?;
    let (name, len) = rest.split_at_checked(name_len.into())?;
    Some((name, u64::from_le_bytes(len.try_into().ok()?)))
}
