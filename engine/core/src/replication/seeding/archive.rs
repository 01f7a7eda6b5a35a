//! The bytes of a seed: the files of the cold store, then the checkpoint, and a checksum.
//!
//! Format: a file is `[length of the name, 1 B] [name] [length, 8 B] [bytes]`. The checkpoint has an empty name. The CRC-64
//! of all files follows it, as at the end of an RDB snapshot. `docs/formats/checkpoint.md` has the whole exchange.

use crate::persistence::{ReceivedSeed, Seed};
use dovetail_base::crc64::Crc64;
use dovetail_seam::backup::{BackupFile, Contents};
use dovetail_seam::disk::{DiskResult, FileId, Open, Sync};
use dovetail_seam::error::SeamError;
use dovetail_seam::persistence::SharedDisk;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};

/// The bytes of a file that are read at a time.
const PIECE_BYTES: u64 = 256 << 10;
/// A received file is written back each time it has grown by this many bytes, so that its sync is short.
const WRITE_BACK_BYTES: u64 = 4 << 20;
const CHECKSUM_BYTES: usize = 8;

/// A file that is being read or written. Dropping it closes it.
#[derive(Debug)]
struct OpenFile {
    disk: SharedDisk,
    id: FileId,
    /// The bytes that have been read or written, and their final number.
    at: u64,
    len: u64,
}

impl OpenFile {
    fn open(disk: &SharedDisk, path: &Path, how: Open, len: u64) -> DiskResult<Self> {
        let id = disk.borrow_mut().open(path, how)?;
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

/// Reads the files of a seed, one piece at a time. It keeps one file open.
#[derive(Debug)]
pub(super) struct Packer {
    disk: SharedDisk,
    /// The files that have not been opened yet.
    files: VecDeque<BackupFile>,
    reading: Option<(OpenFile, PathBuf)>,
    checksum: Crc64,
}

impl Packer {
    pub(super) fn new(disk: SharedDisk, seed: Seed) -> Self {
        let mut files = VecDeque::from(seed.cold_files);
        files.push_back(BackupFile {
            name: String::new(),
            contents: Contents::Immutable(seed.checkpoint),
        });
        Self {
            disk,
            files,
            reading: None,
            checksum: Crc64::new(),
        }
    }

    /// Whether [`Self::next_piece`] has returned all bytes.
    pub(super) fn is_finished(&self) -> bool {
        self.reading.is_none() && self.files.is_empty()
    }

    /// The next bytes of the seed.
    ///
    /// # Errors
    /// When a file cannot be read, or is too short.
    pub(super) fn next_piece(&mut self) -> Result<Vec<u8>, SeamError> {
        let mut piece = match self.reading.take() {
            Some((file, path)) => self.continue_file(file, path)?,
            None => self.begin_file()?,
        };

        self.checksum.update(&piece);
        if self.is_finished() {
            piece.extend(self.checksum.value().to_le_bytes());
        }
        Ok(piece)
    }

    /// Opens the next file, and returns its header.
    fn begin_file(&mut self) -> Result<Vec<u8>, SeamError> {
        let Some(BackupFile { name, contents }) = self.files.pop_front() else {
            return Err(SeamError::invalid("the seed has ended"));
        };
        let name_len = u8::try_from(name.len());
        let name_len = name_len.map_err(|_| SeamError::invalid(format!("{name} is too long")))?;
        let header = |len: u64| [&[name_len], name.as_bytes(), &len.to_le_bytes()].concat();

        let (path, prefix_len) = match contents {
            Contents::Bytes(bytes) => return Ok([header(bytes.len() as u64), bytes].concat()),
            Contents::Immutable(path) => (path, None),
            Contents::Prefix { path, len } => (path, Some(len)),
        };
        let mut file = OpenFile::open(&self.disk, &path, Open::Read, 0)?;
        file.len = match prefix_len {
            Some(len) => len,
            None => self.disk.borrow_mut().len(file.id)?,
        };

        let header = header(file.len);
        self.reading = Some((file, path));
        Ok(header)
    }

    /// Reads the next bytes of `file`, and keeps it open if it has more.
    fn continue_file(&mut self, mut file: OpenFile, path: PathBuf) -> Result<Vec<u8>, SeamError> {
        let mut piece = vec![0; file.share_of(PIECE_BYTES)];
        let read = self.disk.borrow_mut().read(file.id, file.at, &mut piece);
        if read? < piece.len() {
            let why = format!("{} has fewer than {} bytes", path.display(), file.len);
            return Err(SeamError::damaged(why));
        }

        file.at += piece.len() as u64;
        if file.at < file.len {
            self.reading = Some((file, path));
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
            let path = match name {
                [] => self.seed.add_checkpoint(len),
                name => self.seed.add_cold_file(name, len)?,
            };
            let file = OpenFile::open(&self.disk, &path, Open::CreateNew, len)?;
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
