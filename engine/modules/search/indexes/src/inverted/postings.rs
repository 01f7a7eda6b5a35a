//! The posting list of one term: its documents, in the encoding that is smallest for their number.

use crate::search::add_all;
use dovetail_memory::prefetch;
use dovetail_seam::index::{DocId, DocSet, Steps};

/// The most documents in a list.
const LISTED: usize = 1024;
/// A compressed set with at most so many documents consists of arrays.
const ARRAY_MAX: u64 = 4096;
/// How many documents of a compressed set are copied in one step.
const COPIED: u64 = 8;

/// A set of documents. Only `None` is empty.
#[derive(Debug, Default)]
pub(super) enum Postings {
    #[default]
    None,
    One(DocId),
    /// In rising order.
    List(Vec<DocId>),
    Set(Box<DocSet>),
}

impl Postings {
    pub(super) fn len(&self) -> u64 {
        match self {
            Self::None => 0,
            Self::One(_) => 1,
            Self::List(docs) => docs.len() as u64,
            Self::Set(docs) => docs.len(),
        }
    }

    pub(super) fn contains(&self, doc: DocId) -> bool {
        match self {
            Self::None => false,
            Self::One(one) => *one == doc,
            Self::List(docs) => docs.binary_search(&doc).is_ok(),
            Self::Set(docs) => docs.contains(doc),
        }
    }

    /// Loads the place to which a new document will probably go into the CPU cache.
    #[inline]
    pub(super) fn prefetch(&self) {
        match self {
            Self::List(docs) => docs.last().into_iter().for_each(prefetch),
            Self::Set(docs) => prefetch(&**docs),
            Self::None | Self::One(_) => {}
        }
    }

    /// Adds a document that it does not have.
    pub(super) fn add(&mut self, doc: DocId) {
        match self {
            Self::None => *self = Self::One(doc),
            Self::One(one) => *self = Self::List(vec![doc.min(*one), doc.max(*one)]),
            Self::List(docs) if docs.len() == LISTED => {
                *self = Self::Set(Box::new(docs.iter().copied().chain([doc]).collect()));
            }
            Self::List(docs) => {
                if docs.len() == docs.capacity() {
                    docs.reserve_exact(docs.len() / 2 + 2);
                }
                // New documents mostly have the highest number.
                if docs.last() < Some(&doc) {
                    docs.push(doc);
                } else {
                    docs.insert(docs.partition_point(|&other| other < doc), doc);
                }
            }
            Self::Set(docs) => {
                // Appending saves the search in an array, but in a bitmap it has to search for the highest bit.
                if docs.len() > ARRAY_MAX || docs.try_push(doc).is_err() {
                    docs.insert(doc);
                }
            }
        }
    }

    /// Removes a document that it has.
    pub(super) fn remove(&mut self, doc: DocId) {
        match self {
            Self::List(docs) if docs.len() > 1 => {
                docs.remove(docs.partition_point(|&other| other < doc));
                if docs.len() < docs.capacity() / 4 {
                    docs.shrink_to(2 * docs.len());
                }
            }
            Self::Set(docs) => {
                docs.remove(doc);
                if docs.len() <= LISTED as u64 / 4 {
                    *self = Self::List(docs.iter().collect());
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
            Self::List(docs) => &docs[..],
            Self::Set(docs) => return add_part(docs, found, first, steps),
        };
        add_all(found, docs);
        steps.spend(docs.len() as u64);
        None
    }
}

/// [`Postings::add_to`] for a compressed set.
fn add_part(docs: &DocSet, found: &mut DocSet, first: DocId, steps: &mut Steps) -> Option<DocId> {
    let before = docs.range_cardinality(..first);
    let taken = (docs.len() - before).min(steps.0.max(1).saturating_mul(COPIED));
    steps.spend(taken.div_ceil(COPIED));
    let next = docs.select(u32::try_from(before + taken).unwrap_or(u32::MAX));
    if before == 0 && next.is_none() {
        *found |= docs;
    } else {
        let mut part = DocSet::new();
        part.insert_range(first..=next.or(docs.max())?);
        *found |= docs & &part;
    }
    next
}
