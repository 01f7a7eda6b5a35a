//! The posting list of one term: its documents, in the encoding that is smallest for their number.
//!
//! A change in the middle of a long list misses the CPU cache many times. So such a list collects its changes in a write
//! buffer, and merges them together. Readers apply the buffer to what they read.

use crate::search::add_all;
use dovetail_memory::prefetch;
use dovetail_seam::index::{DocId, DocSet, Steps};

/// The most documents in a list without a buffer. At a quarter, the encoding changes back.
const SHORT: usize = 128;
/// The same for a list with a buffer. More documents go into a compressed set.
const LISTED: usize = 1024;
/// The most changes in a buffer. With these, [`Long`] fills two cache lines.
const BUFFERED: usize = 22;
/// How many documents of a compressed set are copied in one step.
const COPIED: u64 = 8;
/// The documents in a cache line.
const LINE: usize = 16;

/// A set of documents. Only `None` is empty.
#[derive(Debug, Default)]
pub(super) enum Postings {
    #[default]
    None,
    One(DocId),
    /// In rising order.
    Short(Vec<DocId>),
    Long(Box<Long>),
}

/// Its documents are the symmetric difference of `merged` and the buffer: a document in both was removed.
#[derive(Debug)]
#[repr(C, align(64))]
pub(super) struct Long {
    merged: Merged,
    buffer: [DocId; BUFFERED],
    buffered: u8,
    len: u32,
}

#[derive(Debug)]
enum Merged {
    /// In rising order.
    List(Vec<DocId>),
    Set(DocSet),
}

impl Postings {
    pub(super) fn len(&self) -> u64 {
        match self {
            Self::None => 0,
            Self::One(_) => 1,
            Self::Short(docs) => docs.len() as u64,
            Self::Long(long) => long.len.into(),
        }
    }

    pub(super) fn contains(&self, doc: DocId) -> bool {
        match self {
            Self::None => false,
            Self::One(one) => *one == doc,
            Self::Short(docs) => docs.binary_search(&doc).is_ok(),
            Self::Long(long) => long.merged.contains(doc) != long.changes().contains(&doc),
        }
    }

    /// Loads what a change reads into the CPU cache.
    #[inline]
    pub(super) fn prefetch(&self) {
        match self {
            Self::Short(docs) => prefetch_list(docs),
            Self::Long(long) => {
                prefetch(&long.merged);
                prefetch(&long.len);
            }
            Self::None | Self::One(_) => {}
        }
    }

    /// Adds a document that it does not have.
    pub(super) fn add(&mut self, doc: DocId) {
        match self {
            Self::None => *self = Self::One(doc),
            Self::One(one) => *self = Self::Short(vec![doc.min(*one), doc.max(*one)]),
            Self::Short(docs) => {
                toggle_in_list(docs, doc);
                if let Ok(len) = u32::try_from(docs.len())
                    && docs.len() > SHORT
                {
                    *self = Self::Long(Box::new(Long {
                        merged: Merged::List(std::mem::take(docs)),
                        len,
                        buffered: 0,
                        buffer: [0; BUFFERED],
                    }));
                }
            }
            Self::Long(long) => {
                long.len += 1;
                long.toggle(doc);
            }
        }
    }

    /// Removes a document that it has.
    pub(super) fn remove(&mut self, doc: DocId) {
        match self {
            Self::Short(docs) if docs.len() > 1 => toggle_in_list(docs, doc),
            Self::Long(long) => {
                long.len -= 1;
                long.toggle(doc);
                if long.len as usize <= SHORT / 4 {
                    long.merge();
                    *self = Self::Short(long.merged.to_vec());
                }
            }
            _ => *self = Self::None,
        }
    }

    /// Adds at least the documents from `first` on to `found`. Returns the document before which it has paused.
    pub(super) fn add_to(
        &self,
        found: &mut DocSet,
        first: DocId,
        steps: &mut Steps,
    ) -> Option<DocId> {
        let docs = match self {
            Self::None => &[],
            Self::One(doc) => std::slice::from_ref(doc),
            Self::Short(docs) => &docs[..],
            Self::Long(long) => return long.add_to(found, first, steps),
        };
        add_all(found, docs);
        steps.spend(docs.len() as u64);
        None
    }
}

impl Long {
    fn changes(&self) -> &[DocId] {
        &self.buffer[..self.buffered.into()]
    }

    /// Adds a document, or removes it if it has it.
    fn toggle(&mut self, doc: DocId) {
        if let Some(position) = self.changes().iter().position(|changed| *changed == doc) {
            self.buffered -= 1;
            self.buffer[position] = self.buffer[usize::from(self.buffered)];
            return;
        }
        self.buffer[usize::from(self.buffered)] = doc;
        self.buffered += 1;
        if usize::from(self.buffered) == BUFFERED {
            self.merge();
        }
    }

    /// Empties the buffer.
    #[inline(never)]
    fn merge(&mut self) {
        let changes = &self.buffer[..std::mem::take(&mut self.buffered).into()];
        match &mut self.merged {
            Merged::List(docs) => {
                prefetch_list(docs);
                changes.iter().for_each(|doc| toggle_in_list(docs, *doc));
                if docs.len() > LISTED {
                    self.merged = Merged::Set(docs.iter().collect());
                }
            }
            Merged::Set(docs) => {
                changes.iter().for_each(|doc| toggle_in_set(docs, *doc));
                if self.len as usize <= LISTED / 4 {
                    self.merged = Merged::List(self.merged.to_vec());
                }
            }
        }
    }

    /// See [`Postings::add_to`].
    fn add_to(&self, found: &mut DocSet, first: DocId, steps: &mut Steps) -> Option<DocId> {
        let (mut part, first, next) = match &self.merged {
            Merged::List(docs) => {
                let mut all = DocSet::new();
                add_all(&mut all, docs);
                steps.spend(docs.len() as u64);
                (all, 0, None)
            }
            Merged::Set(docs) => {
                let (part, next) = part_of(docs, first, steps);
                (part, first, next)
            }
        };

        // Apply the buffered changes that fall into this part.
        for &doc in self.changes() {
            if first <= doc && next.is_none_or(|next| doc < next) {
                toggle_in_set(&mut part, doc);
            }
        }
        *found |= part;
        next
    }
}

impl Merged {
    fn contains(&self, doc: DocId) -> bool {
        match self {
            Self::List(docs) => docs.binary_search(&doc).is_ok(),
            Self::Set(docs) => docs.contains(doc),
        }
    }

    fn to_vec(&self) -> Vec<DocId> {
        match self {
            Self::List(docs) => docs.clone(),
            Self::Set(docs) => docs.iter().collect(),
        }
    }
}

#[inline]
fn prefetch_list(docs: &[DocId]) {
    docs.rchunks(LINE)
        .filter_map(<[_]>::last)
        .for_each(prefetch);
}

fn toggle_in_set(docs: &mut DocSet, doc: DocId) {
    if !docs.insert(doc) {
        docs.remove(doc);
    }
}

/// Removes `doc` from a sorted list if it is there, and inserts it otherwise.
fn toggle_in_list(docs: &mut Vec<DocId>, doc: DocId) {
    // New documents mostly have the highest number.
    let found = if docs.last() < Some(&doc) {
        Err(docs.len())
    } else {
        docs.binary_search(&doc)
    };

    match found {
        Ok(position) => {
            docs.remove(position);
            if docs.len() < docs.capacity() / 4 {
                docs.shrink_to(2 * docs.len());
            }
        }
        Err(position) => {
            if docs.len() == docs.capacity() {
                docs.reserve_exact(docs.len() / 4 + 4);
            }
            docs.insert(position, doc);
        }
    }
}

/// As many `docs` from `first` on as `steps` allow, and the next one.
fn part_of(docs: &DocSet, first: DocId, steps: &mut Steps) -> (DocSet, Option<DocId>) {
    let before = docs.range_cardinality(..first);
    let taken = (docs.len() - before).min(steps.0.max(1).saturating_mul(COPIED));
    steps.spend(taken.div_ceil(COPIED));
    let next = docs.select(u32::try_from(before + taken).unwrap_or(u32::MAX));
    if before == 0 && next.is_none() {
        return (docs.clone(), None);
    }

    let mut range = DocSet::new();
    range.insert_range(first..=next.map(|next| next - 1).or(docs.max()).unwrap_or(0));
    (docs & &range, next)
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_base::rng::Rng;

    #[test]
    fn readers_see_each_change_while_the_list_grows_and_shrinks_through_all_encodings() {
        let mut rng = Rng::new(1);
        let mut postings = Postings::None;
        let mut model = DocSet::new();
        for (target, additions) in [(2 * LISTED as u64, 4), (0, 1)] {
            while model.len() != target {
                let doc = if model.is_empty() || rng.below(5) < additions {
                    DocId::try_from(rng.below(150_000)).ok()
                } else {
                    model.select(u32::try_from(rng.below(model.len())).unwrap())
                };
                let doc = doc.unwrap();
                if model.insert(doc) {
                    postings.add(doc);
                } else {
                    model.remove(doc);
                    postings.remove(doc);
                }
                assert_eq!(postings.len(), model.len());
                assert_eq!(postings.contains(doc), model.contains(doc));
                if rng.below(40) == 0 {
                    // A reader adds to what others have found, also a document that has just left this list.
                    let mut found = DocSet::from([doc]);
                    let mut next = Some(0);
                    while let Some(first) = next {
                        next = postings.add_to(&mut found, first, &mut Steps(rng.below(100)));
                    }
                    assert_eq!(found, &model | DocSet::from([doc]));
                }
            }
        }
        assert!(matches!(postings, Postings::None));
    }
}
