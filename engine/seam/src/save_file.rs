//! Writes the file of a snapshot: in pieces, with syncs, under a temporary name until it is complete.
//!
//! This runs in a child process, in the server itself or on a background thread. An older file stays intact until
//! the new one replaces it.

use super::disk::{Access, Disk, DiskError, DiskResult, FileId, Open, Sync, create_replacement};
use super::persistence::Save;
use bytes::Bytes;
use std::collections::VecDeque;
use std::fmt;

/// The file of a [`Save`] that is being written.
#[derive(Debug)]
pub struct SaveFile {
    file: FileId,
    sync_bytes: u64,
    unsynced: u64,
    written: u64,
}

impl SaveFile {
    /// Creates the temporary file.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn create(disk: &mut dyn Disk, save: &Save) -> DiskResult<Self> {
        debug_assert_ne!(
            save.temporary, save.target,
            "an incomplete file would replace the last complete one"
        );
        let file = if save.is_private {
            disk.open_with(&save.temporary, Open::Create, Access::Private)?
        } else {
            create_replacement(disk, &save.temporary, Open::Create, &save.target)?
        };
        Ok(Self {
            file,
            sync_bytes: save.sync_bytes.unwrap_or(u64::MAX),
            unsynced: 0,
            written: 0,
        })
    }

    /// Appends all of `bytes`, and starts to write the file back to the disk if that is due.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn write(&mut self, disk: &mut dyn Disk, mut bytes: &[u8]) -> DiskResult<()> {
        while !bytes.is_empty() {
            let taken = disk.write(self.file, bytes)?;
            debug_assert!(taken > 0, "the disk writes nothing and reports no error");
            bytes = &bytes[taken..];
            self.unsynced += taken as u64;
            self.written += taken as u64;
        }
        if self.unsynced >= self.sync_bytes {
            self.unsynced = 0;
            disk.write_back(self.file)?;
        }
        Ok(())
    }

    /// Closes the incomplete file, which the caller removes.
    pub fn abandon(self, disk: &mut dyn Disk) {
        disk.close(self.file);
    }

    /// Syncs and closes the file, renames it to its target, and returns its length. `written` is the result of the
    /// writes.
    ///
    /// # Errors
    /// The error in `written`, or those of the disk. The temporary file is removed then, and an older target stays
    /// as it was.
    pub fn complete<E: From<DiskError>>(
        self,
        disk: &mut dyn Disk,
        save: &Save,
        written: Result<(), E>,
    ) -> Result<u64, E> {
        let done = written.and_then(|()| Ok(disk.sync(self.file, Sync::All)?));
        disk.close(self.file);
        let done = done.and_then(|()| Ok(disk.rename(&save.temporary, &save.target)?));
        if done.is_err() {
            // Remove the incomplete file. If that fails as well, the first error is still the one to report.
            drop(disk.remove(&save.temporary));
        }
        done?;
        if let Some(folder) = save.target.parent() {
            disk.sync_folder(folder)?;
        }
        Ok(self.written)
    }
}

/// The usual size of one buffer in `Pieces`, in bytes.
const PIECE_BYTES: usize = 256 << 10;
/// [`Pieces::append_all`] copies pieces shorter than this, so that they do not each hold the memory of a full piece.
const COPIED_BYTES: usize = PIECE_BYTES / 4;

/// Encoded data of a snapshot that wait for the disk or for replicas. They are split into several buffers (pieces),
/// because one growing buffer would be copied again and again while clients wait.
#[derive(Debug, Default)]
pub struct Pieces {
    pieces: VecDeque<Vec<u8>>,
    len: usize,
    /// The capacity of all pieces but the last, which may still grow.
    closed_capacity: usize,
}

impl Pieces {
    fn push(&mut self, piece: Vec<u8>) {
        self.closed_capacity = self.memory();
        self.len += piece.len();
        self.pieces.push_back(piece);
    }

    /// Appends `bytes` to the last piece, or to a new one if they do not fit.
    pub fn append(&mut self, bytes: &[u8]) {
        let has_room = |piece: &Vec<u8>| piece.len() + bytes.len() <= piece.capacity();
        if !self.pieces.back().is_some_and(has_room) {
            self.push(Vec::with_capacity(PIECE_BYTES.max(bytes.len())));
        }
        if let Some(piece) = self.pieces.back_mut() {
            piece.extend_from_slice(bytes);
            self.len += bytes.len();
        }
    }

    /// Makes room for `len` more bytes in the last piece, so that a string that is appended in parts stays in one piece.
    pub fn reserve_in_last(&mut self, len: usize) {
        if let Some(piece) = self.pieces.back_mut() {
            piece.reserve_exact(len);
        }
    }

    /// Appends all bytes of `others`. Long pieces are not copied.
    pub fn append_all(&mut self, others: Self) {
        for piece in others.pieces {
            if piece.len() < COPIED_BYTES {
                self.append(&piece);
            } else {
                self.push(piece);
            }
        }
    }

    /// Takes the first piece.
    pub fn pop(&mut self) -> Option<Vec<u8>> {
        let piece = self.pieces.pop_front()?;
        self.len -= piece.len();
        if !self.pieces.is_empty() {
            self.closed_capacity -= piece.capacity();
        }
        Some(piece)
    }

    /// Takes the first pieces, until they have at least `len` bytes or none is left.
    #[must_use]
    pub fn take_front(&mut self, len: usize) -> Self {
        let mut front = Self::default();
        while front.len < len
            && let Some(piece) = self.pop()
        {
            front.push(piece);
        }
        front
    }

    /// The bytes of memory, which include the free room of each piece. Cost: O(1).
    #[must_use]
    pub fn memory(&self) -> usize {
        self.closed_capacity + self.pieces.back().map_or(0, Vec::capacity)
    }

    /// The length of the longest piece.
    #[must_use]
    pub fn longest(&self) -> usize {
        self.pieces.iter().map(Vec::len).max().unwrap_or(0)
    }

    /// The number of bytes.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no bytes.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }
}

/// The location of a string that may be compressed. The string and its encoded length are in the same piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LongText {
    /// The position of the string's encoded length, counted from the beginning of the first piece.
    pub at: u64,
    /// The length of the string.
    pub len: usize,
}

/// Encoded data of a snapshot, before compression.
#[derive(Debug, Default)]
pub struct RawData {
    /// The data.
    pub pieces: Pieces,
    /// The strings in these or later pieces that may be compressed, in their order.
    pub long_texts: Vec<LongText>,
}

impl RawData {
    /// The bytes of memory.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.pieces.memory() + self.long_texts.capacity() * size_of::<LongText>()
    }

    /// Returns the finished bytes that `packer` makes of these data, as for [`BackgroundSave::pack`].
    pub fn pack_with(mut self, packer: &mut dyn Packer, part: Part) -> Vec<Bytes> {
        packer.announce(&self.long_texts);
        let mut packed = Vec::new();
        while let Some(piece) = self.pieces.pop() {
            packed.push(Bytes::copy_from_slice(packer.pack(&piece)));
        }
        if part == Part::Last {
            packed.push(Bytes::copy_from_slice(packer.end()));
        }
        packed
    }
}

/// The last step in encoding a file: compression and the checksum. The thread that writes the file does this.
///
/// ```
/// use dovetail_seam::save_file::{LongText, Packer, RawData};
///
/// /// Does not compress, and ends the file with the checksum 0, which RDB readers do not verify.
/// #[derive(Debug)]
/// struct Plain;
///
/// impl Packer for Plain {
///     fn announce(&mut self, _: &[LongText]) {}
///     fn pack<'a>(&'a mut self, piece: &'a [u8]) -> &'a [u8] {
///         piece
///     }
///     fn end(&mut self) -> &[u8] {
///         &[0; 8]
///     }
///     fn memory_for(&self, _: &RawData) -> usize {
///         0
///     }
/// }
///
/// let mut packer = Plain;
/// let mut file = packer.pack(b"REDIS0009\xff").to_vec();
/// file.extend_from_slice(packer.end());
/// assert_eq!(file, b"REDIS0009\xff\0\0\0\0\0\0\0\0");
/// ```
pub trait Packer: fmt::Debug + Send {
    /// Tells the packer which strings in the next pieces may be compressed.
    fn announce(&mut self, long_texts: &[LongText]);
    /// Compresses the next piece, and returns the bytes to write to the file. They may be `piece` itself.
    fn pack<'a>(&'a mut self, piece: &'a [u8]) -> &'a [u8];
    /// Returns the bytes that end the file, after the last piece.
    fn end(&mut self) -> &[u8];
    /// The most memory that the packer has from now until it has packed `raw`, in bytes. The engine asks in advance,
    /// because another thread owns the packer while it packs.
    fn memory_for(&self, raw: &RawData) -> usize;
}

/// Tells a background save whether a write is the last one, which completes the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// More data follow.
    Some,
    /// The last data: afterwards the file is completed.
    Last,
}

/// Writes the file of a [`Save`] in the background, so that the event loop never waits for the disk. The first write creates
/// the file. A snapshot for replicas is only packed as long as they keep up, so its file has the remainder, or never exists.
///
/// ```
/// use dovetail_seam::disk::DiskResult;
/// use dovetail_seam::save_file::{BackgroundSave, Part, RawData};
///
/// /// Passes on what was encoded so far, unless the disk is busy. Returns whether it has done so.
/// fn flush(save: &mut dyn BackgroundSave, encoded: &mut RawData, part: Part) -> DiskResult<bool> {
///     let is_ready = save.is_ready()?;
///     if is_ready {
///         save.write(std::mem::take(encoded), part);
///     }
///     Ok(is_ready)
/// }
/// ```
pub trait BackgroundSave: fmt::Debug {
    /// Whether the previous data have been written, so that `write` may be called again. The event loop is woken
    /// when that changes.
    ///
    /// # Errors
    /// Why the data could not be written. The file is removed then.
    fn is_ready(&mut self) -> DiskResult<bool>;
    /// Compresses and writes `raw`. Call it only when [`Self::is_ready`].
    fn write(&mut self, raw: RawData, part: Part);
    /// Compresses `raw` like [`Self::write`], but keeps the result for [`Self::take_packed`] and does not touch the disk.
    fn pack(&mut self, raw: RawData, part: Part);
    /// Takes the result of the last [`Self::pack`], if it is still there. Call it only when [`Self::is_ready`].
    fn take_packed(&mut self) -> Vec<Bytes>;
    /// Like [`Self::write`], for bytes from [`Self::take_packed`].
    fn write_packed(&mut self, packed: Vec<Bytes>, part: Part);
    /// Bytes of memory of the data that are being written, and of the packer. It may be too high, but not too low.
    fn memory(&self) -> usize;
    /// Stops writing, and waits until the background thread no longer uses the file. The caller must remove the
    /// file.
    fn cancel(&mut self);
}
