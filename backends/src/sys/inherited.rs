//! Descriptors that stay open in forked children, which close all others.
//!
//! A child that has a file open can read it even if the parent, or the next server, removes or replaces the file.

use dovetail_seam::poller::SystemError;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

/// Only descriptors below this number can be inherited.
pub(crate) const DESCRIPTORS_MAX: usize = 1 << 20;

/// A bit for each descriptor. There is no lock, because a child could not take one that another thread held.
static MARKS: [AtomicU32; DESCRIPTORS_MAX / 32] = [const { AtomicU32::new(0) }; _];
/// The number of words of `MARKS` that may have a bit set.
static WORDS_USED: AtomicUsize = AtomicUsize::new(0);

/// A descriptor that [`super::process::close_all_except`] leaves open.
#[derive(Debug)]
pub(crate) struct Inherited(File);

/// The word and the bit of `file` in `MARKS`.
fn mark_of(file: &File) -> (usize, u32) {
    let number = file.as_raw_fd().unsigned_abs();
    (number as usize / 32, 1 << (number % 32))
}

impl Inherited {
    /// Marks `file` until the result is dropped.
    ///
    /// # Errors
    /// `EMFILE` if the descriptor is not below [`DESCRIPTORS_MAX`].
    pub(crate) fn new(file: File) -> Result<Self, SystemError> {
        let (word, bit) = mark_of(&file);
        let marks = MARKS
            .get(word)
            .ok_or(SystemError::new("open", libc::EMFILE))?;
        marks.fetch_or(bit, Ordering::SeqCst);
        WORDS_USED.fetch_max(word + 1, Ordering::SeqCst);
        Ok(Self(file))
    }

    pub(super) const fn file(&self) -> &File {
        &self.0
    }
}

impl Drop for Inherited {
    fn drop(&mut self) {
        let (word, bit) = mark_of(&self.0);
        MARKS[word].fetch_and(!bit, Ordering::SeqCst);
    }
}

/// The numbers of all marked descriptors.
pub(super) fn all() -> impl Iterator<Item = u32> {
    let words = MARKS[..WORDS_USED.load(Ordering::SeqCst)].iter().zip(0..);
    words.flat_map(|(word, index)| {
        let bits = word.load(Ordering::SeqCst);
        (0..32).filter_map(move |bit| (bits >> bit & 1 == 1).then_some(index * 32 + bit))
    })
}
