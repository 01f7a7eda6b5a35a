//! The contents of a block device, in memory.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

/// XFS needs at least 300 MiB.
pub(crate) const DEVICE_BYTES: usize = 320 << 20;
pub(crate) const PAGE_BYTES: usize = 4096;

type Page = [u8; PAGE_BYTES];
static ZEROS: Page = [0; PAGE_BYTES];

/// A clone is cheap, because it shares the pages. Pages that never had anything but zeros are left out.
#[derive(Clone, Default)]
pub(crate) struct Image {
    pages: BTreeMap<usize, Arc<Page>>,
}

impl Image {
    pub(crate) fn read(&self, offset: usize, length: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(length);
        for (number, part) in parts_of_pages(offset, length) {
            let page = self.pages.get(&number).map_or(&ZEROS, Arc::as_ref);
            bytes.extend_from_slice(&page[part]);
        }
        bytes
    }

    pub(crate) fn write(&mut self, offset: usize, mut bytes: &[u8]) {
        for (number, part) in parts_of_pages(offset, bytes.len()) {
            let new;
            (new, bytes) = bytes.split_at(part.len());
            if self.pages.contains_key(&number) || !ZEROS.starts_with(new) {
                let page = self.pages.entry(number).or_insert_with(|| Arc::new(ZEROS));
                Arc::make_mut(page)[part].copy_from_slice(new);
            }
        }
    }

    /// Writes a sparse file that `mount -o loop` accepts.
    pub(crate) fn save(&self, file: &File) -> io::Result<()> {
        file.set_len(DEVICE_BYTES as u64)?;
        for (number, page) in &self.pages {
            file.write_all_at(page.as_ref(), (number * PAGE_BYTES) as u64)?;
        }
        Ok(())
    }
}

/// The number of each page that a range of the device touches, and the range within that page.
fn parts_of_pages(offset: usize, length: usize) -> impl Iterator<Item = (usize, Range<usize>)> {
    let end = offset + length;
    (offset / PAGE_BYTES..end.div_ceil(PAGE_BYTES)).map(move |number| {
        let start = number * PAGE_BYTES;
        let part = offset.saturating_sub(start)..PAGE_BYTES.min(end - start);
        (number, part)
    })
}

#[cfg(test)]
mod tests {
    use super::{Image, PAGE_BYTES};

    #[test]
    fn a_write_across_pages_changes_neither_its_neighbours_nor_a_clone() {
        let mut image = Image::default();
        image.write(PAGE_BYTES - 2, b"abcd");
        let clone = image.clone();
        image.write(PAGE_BYTES - 1, b"\0\0");

        assert_eq!(image.read(PAGE_BYTES - 3, 6), b"\0a\0\0d\0");
        assert_eq!(clone.read(PAGE_BYTES - 3, 6), b"\0abcd\0");
    }
}
