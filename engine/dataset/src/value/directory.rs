//! Helpers that the value types share to load a paged value from its directory.
//! `docs/internals/formats/cold-values.md` has the formats.

use super::ElementHasher;
use dovetail_base::varint::try_take_text;
use dovetail_seam::value_type::{Damaged, Page, PageReader, PageWriter};

/// The means to rehash a value, if this program computes other hashes than the one that has saved
/// it. The value must then read its pages.
pub(crate) struct Rehashing<'a> {
    /// The new hasher of the value.
    pub(crate) hasher: &'a ElementHasher,
    pub(crate) from: &'a mut dyn PageReader,
    pub(crate) out: &'a mut dyn PageWriter,
    /// The elements in memory may take this many bytes.
    pub(crate) run_bytes: usize,
}

impl Rehashing<'_> {
    /// The bytes of `page`. Each of its elements must be a string, followed by what `skip_rest` takes: the directory is not
    /// trusted, so it may name the page of another type.
    pub(super) fn read(
        &mut self,
        page: &Page,
        skip_rest: fn(&mut &[u8]) -> bool,
    ) -> Result<Vec<u8>, Damaged> {
        let bytes = self
            .from
            .read(page)
            .ok_or(Damaged("a page cannot be read"))?;
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            ensure(try_take_text(&mut rest).is_some() && skip_rest(&mut rest))?;
        }
        Ok(bytes)
    }
}

pub(super) const IMPOSSIBLE: Damaged = Damaged("its directory contradicts itself");

pub(super) fn ensure(is_possible: bool) -> Result<(), Damaged> {
    if is_possible { Ok(()) } else { Err(IMPOSSIBLE) }
}
