//! The zeroed space behind the data of a file, which ends with a [footer](dovetail_aof::footer).

use crate::sys::aligned::{ALIGNMENT, AlignedBytes};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

const SMALL_SECTOR: usize = 512;

/// Converts a distance within the zeroed space, or within the bytes that wait for it.
pub(super) fn in_memory(len: u64) -> usize {
    usize::try_from(len).unwrap_or(usize::MAX)
}

/// Prepares an ordinary file with `len` bytes of data for its first footer, which says that they are durable.
pub(super) fn make_durable(file: &File, len: u64) -> io::Result<()> {
    // A trim that has failed may have left more bytes. Any other truncation would only free the reserved blocks.
    if file.metadata()?.len() != len {
        file.set_len(len)?;
    }
    file.sync_all()
}

/// What the next write must know about the end of the file.
#[derive(Debug)]
pub(super) struct Space {
    pub(super) footer_at: u64,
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

    /// Zeroes the blocks `zeros` of a file with `len` bytes of data, and puts the encoded `footer` behind them. `file` has
    /// `O_DIRECT` and `O_DSYNC`. It waits for the disk.
    pub(super) fn grow(
        file: &File,
        len: u64,
        zeros: Range<u64>,
        footer: &[u8],
    ) -> io::Result<Self> {
        // The footer goes first, so that the file ends with one at every moment. The gap before it reads as zeros already.
        // They are written nevertheless, because a write into a gap has to change the file system's metadata too.
        let mut block = AlignedBytes::zeroed(ALIGNMENT);
        block[..footer.len()].copy_from_slice(footer);
        file.write_all_at(&block, zeros.end)?;
        let all_zeros = AlignedBytes::zeroed(in_memory(zeros.end - zeros.start));
        file.write_all_at(&all_zeros, zeros.start)?;

        let sector = match file.read_exact_at(&mut block[..SMALL_SECTOR], 0) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => ALIGNMENT,
            read => read.map(|()| SMALL_SECTOR)?,
        };
        let partial = len % sector as u64;
        file.read_exact_at(&mut block[..sector], len - partial)?;
        Ok(Self {
            footer_at: zeros.end,
            sector,
            partial_sector: block[..in_memory(partial)].to_vec(),
        })
    }
}
