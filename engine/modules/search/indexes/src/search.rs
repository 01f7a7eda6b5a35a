//! Helpers for the searches of all backends: pausing, resuming, and adding documents to a set.

use dovetail_seam::index::{DocId, DocSet, Progress, Resume};

/// Up to this many documents are added to a set one by one.
const FEW: usize = 8;
/// If more than one in `DENSE` documents is found, setting bits is quicker than sorting.
const DENSE: usize = 256;

/// The state that [`pause`] has kept, or the default for a new search.
pub(crate) fn resume<T: Default + 'static>(from: &mut Resume) -> T {
    let kept = from.take().and_then(|kept| kept.downcast().ok());
    match kept {
        Some(kept) => *kept,
        None => T::default(),
    }
}

/// Keeps the position at which the search continues.
pub(crate) fn pause<T: 'static>(from: &mut Resume, position: T) -> Progress {
    *from = Some(Box::new(position));
    Progress::More
}

/// Adds `docs` to `found`. They may have any order, and repeat.
pub(crate) fn add_all(found: &mut DocSet, docs: &[DocId]) {
    if docs.len() <= FEW {
        return found.extend(docs);
    }
    let last = docs.iter().copied().fold(0, DocId::max) as usize;
    if last / DENSE < docs.len() {
        let mut bits = vec![0_u8; last / 8 + 1];
        for &doc in docs {
            bits[doc as usize / 8] |= 1 << (doc % 8);
        }
        *found |= DocSet::from_lsb0_bytes(0, &bits);
    } else {
        let mut docs = docs.to_vec();
        docs.sort_unstable();
        docs.dedup();
        *found |= DocSet::from_sorted_iter(docs).expect("they are sorted");
    }
}
