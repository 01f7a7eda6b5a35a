//! The layout of a file while it is written directly, and how its end is found after a crash.
//!
//! ```text
//! | data | zeros, at least one | footer (4096 bytes) |
//! ```
//!
//! A write only replaces zeros, so a byte that is not zero is data, however the write was torn. The data therefore end at the
//! first zero. If a write has zeros of its own, the footer gets its range and its checksum, and the search begins behind it.
//!
//! A crash can also leave a file that ends in the middle of a client's value. So that no value can pass for a footer, the footer's
//! own checksum depends on a random key, which the file keeps in an extended attribute.

use crate::sys::aligned::{ALIGNMENT, AlignedBytes};
use crate::sys::entropy;
use crate::sys::file::{ensure_number_attribute, number_attribute};
use dovetail_seam::disk::{Disk, DiskResult, FileId};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const BLOCK: u64 = ALIGNMENT as u64;
const SMALL_SECTOR: usize = 512;
const MAGIC: u64 = u64::from_le_bytes(*b"DVTLEND1");
pub(super) const KEY_ATTRIBUTE: &str = "user.dovetail.footer-key";

/// The last write that had zeros in its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Footer {
    /// All bytes before this offset were durable when the footer was written.
    start: u64,
    len: u64,
    checksum: u64,
}

impl Footer {
    const BYTES: usize = 5 * size_of::<u64>();

    pub(super) fn of_write(start: u64, bytes: &[u8]) -> Self {
        Self {
            start,
            len: bytes.len() as u64,
            checksum: xxh3_64(bytes),
        }
    }

    pub(super) fn to_bytes(self, key: u64) -> [u8; Self::BYTES] {
        let fields = [MAGIC, self.start, self.len, self.checksum].map(u64::to_le_bytes);
        let fields = fields.as_flattened();

        let mut bytes = [0; Self::BYTES];
        bytes[..fields.len()].copy_from_slice(fields);
        bytes[fields.len()..].copy_from_slice(&xxh3_64_with_seed(fields, key).to_le_bytes());
        bytes
    }

    /// `None` if `block` is no intact footer.
    fn parse(block: &[u8; ALIGNMENT], key: u64) -> Option<Self> {
        let (bytes, padding) = block.split_at(Self::BYTES);
        let field = |index: usize| u64::from_le_bytes(bytes.as_chunks().0[index]);
        let footer = Self {
            start: field(1),
            len: field(2),
            checksum: field(3),
        };
        let is_intact = footer.to_bytes(key) == bytes && padding.iter().all(|&byte| byte == 0);
        is_intact.then_some(footer)
    }
}

/// The length of the data in a file that a crash has left with a footer. `None` for an ordinary file.
pub(super) fn find_end(disk: &mut dyn Disk, file: FileId, path: &Path) -> DiskResult<Option<u64>> {
    let size = disk.len(file)?;
    if size <= BLOCK || !size.is_multiple_of(BLOCK) {
        return Ok(None);
    }
    let Some(key) = number_attribute(path, KEY_ATTRIBUTE) else {
        return Ok(None);
    };

    let footer_at = size - BLOCK;
    let mut block = [0; ALIGNMENT];
    disk.read(file, footer_at, &mut block)?;
    let Some(footer) = Footer::parse(&block, key).filter(|footer| footer.start < footer_at) else {
        return Ok(None);
    };

    let mut rest = vec![0; in_memory(footer_at - footer.start)];
    disk.read(file, footer.start, &mut rest)?;
    let last_write = rest.get(..in_memory(footer.len));
    let complete = last_write.filter(|bytes| xxh3_64(bytes) == footer.checksum);
    let skipped = complete.map_or(0, <[u8]>::len);
    let later = rest[skipped..].iter().take_while(|&&byte| byte != 0);
    Ok(Some(footer.start + (skipped + later.count()) as u64))
}

/// Converts a distance within the zeroed space, or within the bytes that wait for it.
pub(super) fn in_memory(len: u64) -> usize {
    usize::try_from(len).unwrap_or(usize::MAX)
}

/// The zeroed space behind the data.
#[derive(Debug)]
pub(super) struct Space {
    pub(super) footer_at: u64,
    /// The key for the checksum of the footer.
    pub(super) key: u64,
    /// The unit of direct writes on this device, in bytes.
    pub(super) sector: usize,
    /// The data in the last sector, if that is not full. The next write repeats them.
    pub(super) partial_sector: Vec<u8>,
}

impl Space {
    /// How many bytes fit behind `len` bytes of data.
    pub(super) fn room(&self, len: u64) -> usize {
        in_memory(self.footer_at - len - 1)
    }

    /// Adds `ahead` zeros to a file with `len` bytes of data, whose footer is at `old_footer` if it has one. `file` has
    /// `O_DIRECT` and `O_DSYNC`. It waits for the disk.
    pub(super) fn grow(
        file: &File,
        len: u64,
        old_footer: Option<u64>,
        ahead: usize,
    ) -> io::Result<Self> {
        let new_key = entropy::seed().map_err(io::Error::other)?;
        let key = ensure_number_attribute(file, KEY_ATTRIBUTE, new_key)?;
        if old_footer.is_none() {
            // A trim that has failed may have left more bytes.
            file.set_len(len)?;
            // The footer says that the data are durable, and so far they have gone through the page cache. The key must be durable too.
            file.sync_all()?;
        }
        let zeros = AlignedBytes::zeroed(ahead);
        let zeros_at = old_footer.unwrap_or(len.next_multiple_of(BLOCK));
        let footer_at = zeros_at + zeros.len() as u64;

        // The footer goes first, so that the file ends with one at every moment. The gap before it reads as zeros already.
        // They are written nevertheless, because a write into a gap has to change the file system's metadata too.
        let mut block = AlignedBytes::zeroed(ALIGNMENT);
        block[..Footer::BYTES].copy_from_slice(&Footer::of_write(len, &[]).to_bytes(key));
        file.write_all_at(&block, footer_at)?;
        file.write_all_at(&zeros, zeros_at)?;

        let sector = match file.read_exact_at(&mut block[..SMALL_SECTOR], 0) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => ALIGNMENT,
            read => read.map(|()| SMALL_SECTOR)?,
        };
        let partial = len % sector as u64;
        file.read_exact_at(&mut block[..sector], len - partial)?;
        Ok(Self {
            footer_at,
            key,
            sector,
            partial_sector: block[..in_memory(partial)].to_vec(),
        })
    }
}
