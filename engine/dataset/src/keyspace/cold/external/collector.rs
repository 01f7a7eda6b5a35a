//! The last stage: it counts the elements of the result, or collects them.
//!
//! A small result stays in memory, so that the command stores it in the usual encoding. A larger one arrives in the order of its
//! pages, so each page is written once and never read.

use super::scratch::{Scratch, Stop, Stoppable};
use crate::keyspace::cold::FrozenElements;
use crate::value::hyperloglog::{self, Union};
use crate::value::list::{self, List};
use crate::value::pieces::Piece;
use crate::value::table::Table;
use crate::value::zset::{self, Zset, page_of_members};
use crate::value::{TAG_LIST, TAG_SET, TAG_ZSET, Value, set};
use dovetail_memory::NewBody;

/// The memory that an element takes in [`Members`] besides its bytes, roughly.
const ELEMENT_BYTES: usize = 32;
/// The length of the longest integer in an intset, as text.
const INTEGER_BYTES_MAX: usize = 20;
/// A leaf with long members ends at this size, even if it is not full.
const LEAF_BYTES_MAX: usize = 64 << 10;

/// Elements with their scores.
pub type Members = Vec<(Box<[u8]>, f64)>;

/// The form of a result.
#[derive(Debug)]
pub enum Target {
    /// The number of elements, but no more than this.
    Count(u64),
    /// The number of distinct elements, as a HyperLogLog estimates it.
    Estimate,
    /// A set. The plan must have a combination and no order.
    Set(set::Limits),
    /// A sorted set. The members must arrive in its order.
    SortedSet(zset::Limits),
    /// A list.
    List(list::Limits),
    /// The elements of a reply.
    Reply,
    /// All elements in memory, if they take no more than this many bytes.
    Memory(u64),
}

/// The result of an external operation.
#[derive(Debug)]
pub enum Output {
    /// For [`Target::Count`] and [`Target::Estimate`].
    Count(u64),
    /// For any other target, if the result is small. Always for [`Target::Memory`].
    Few(Members),
    /// A set, a sorted set or a list whose pages are cold.
    Paged(PagedResult),
    /// The elements of a large reply, in temporary pages.
    Listed(FrozenElements),
}

impl Output {
    /// The elements of a small result.
    ///
    /// # Panics
    /// If it is not [`Self::Few`].
    #[must_use]
    pub fn into_members(self) -> Members {
        match self {
            Self::Few(members) => members,
            _ => panic!("the target has another output, which the handler must expect"),
        }
    }
}

/// A new value that no key has yet.
#[derive(Debug)]
pub struct PagedResult {
    tag: u8,
    value: Value,
}

impl PagedResult {
    /// The number of its elements, which is not 0.
    #[must_use]
    pub fn elements(&self) -> usize {
        self.value.elements().unwrap_or(0)
    }

    /// Calls `store` with the tag and the body of the record that stores the value.
    pub fn store<R>(self, store: impl FnOnce(u8, NewBody<'_, Value>) -> R) -> R {
        store(self.tag, self.value.into_body())
    }
}

/// The part of a large result that is in the store.
#[derive(Debug)]
enum Written {
    Set(Box<Table>),
    SortedSet {
        zset: Box<Zset>,
        last: Option<(Box<[u8]>, f64)>,
    },
    List(Box<List>, list::Limits),
    Reply(Vec<Piece>),
}

impl Written {
    /// How many of `members` belong into the next page. `None` if that depends on those that follow.
    fn page_len(&self, members: &[(Box<[u8]>, f64)], scratch: &Scratch) -> Option<usize> {
        let (bytes_max, len_max) = match self {
            Self::Set(_) | Self::List(..) => (scratch.page_bytes(), usize::MAX),
            Self::SortedSet { .. } => (LEAF_BYTES_MAX, Zset::LEAF_MEMBERS_MAX),
            Self::Reply(_) => (scratch.block_bytes, usize::MAX),
        };
        // Members of a set that have the same position must be in the same page.
        let may_end_between = |last: &[u8], next: &[u8]| match self {
            Self::Set(table) => table.position_of(last) != table.position_of(next),
            _ => true,
        };

        let mut bytes = 0;
        (1..members.len()).find(|&len| {
            let (last, next) = (&members[len - 1].0, &members[len].0);
            bytes += last.len() + 2;
            (bytes >= bytes_max || len == len_max) && may_end_between(last, next)
        })
    }

    /// Adds `members` after all others, and moves them to the store.
    fn append(&mut self, members: &[(Box<[u8]>, f64)], scratch: &mut Scratch) -> Stoppable<()> {
        let names = members.iter().map(|(name, _)| &**name);
        let bytes = weight_of(members);
        let is_stored = match self {
            Self::Set(table) => table.append_cold(names, &mut scratch.writer(bytes)?),
            Self::List(list, limits) => {
                list.append_cold(names, *limits, &mut scratch.writer(bytes)?)
            }
            Self::SortedSet { zset, last } => {
                let is_stored =
                    zset.append_cold(last.as_ref(), members, &mut scratch.writer(bytes)?);
                *last = members.last().cloned();
                is_stored
            }
            Self::Reply(pieces) => {
                let page = scratch.write(&page_of_members(members))?;
                pieces.push(Piece::of_members(page, members.len()));
                true
            }
        };
        if is_stored { Ok(()) } else { Err(Stop::NoRoom) }
    }

    fn into_output(self) -> Output {
        let paged = |tag, value| Output::Paged(PagedResult { tag, value });
        match self {
            Self::Set(table) => paged(TAG_SET, Value::Set(table)),
            Self::SortedSet { zset, .. } => paged(TAG_ZSET, Value::Zset(zset)),
            Self::List(list, _) => paged(TAG_LIST, Value::List(list)),
            Self::Reply(pieces) => Output::Listed(FrozenElements::of_result(pieces)),
        }
    }
}

/// About the memory of `members`.
fn weight_of(members: &[(Box<[u8]>, f64)]) -> usize {
    let weights = members.iter().map(|(name, _)| name.len() + ELEMENT_BYTES);
    weights.sum()
}

#[derive(Debug)]
pub(super) struct Collector {
    target: Target,
    count: u64,
    estimate: Option<Union>,
    /// The elements that are not in the store, and [their memory](weight_of).
    pending: Members,
    pending_bytes: usize,
    longest_name: usize,
    /// `None` while the result is small.
    written: Option<Written>,
}

impl Collector {
    pub(super) fn new(target: Target) -> Self {
        Self {
            estimate: matches!(target, Target::Estimate).then(Union::default),
            target,
            count: 0,
            pending: Members::new(),
            pending_bytes: 0,
            longest_name: 0,
            written: None,
        }
    }

    /// Whether further elements cannot change the result.
    pub(super) const fn is_complete(&self) -> bool {
        matches!(self.target, Target::Count(limit) if self.count >= limit)
    }

    pub(super) fn push(&mut self, name: &[u8], score: f64) {
        self.count += 1;
        if let Some(estimate) = &mut self.estimate {
            estimate.insert(hyperloglog::Element::of(name));
        } else if !matches!(self.target, Target::Count(_)) {
            self.pending.push((name.into(), score));
            self.pending_bytes += name.len() + ELEMENT_BYTES;
            self.longest_name = self.longest_name.max(name.len());
        }
    }

    /// Writes the complete pages of the result, if too many of its elements are in memory.
    pub(super) fn make_room(&mut self, scratch: &mut Scratch) -> Stoppable<()> {
        if self.pending_bytes <= scratch.buffer_bytes / 4 {
            return Ok(());
        }
        if self.written.is_none() {
            self.written = self.begin_writing()?;
        }
        self.write_pages(scratch)
    }

    /// The empty start of a large result. `None` while the result must stay in memory.
    fn begin_writing(&self) -> Stoppable<Option<Written>> {
        let (len, longest) = (self.pending.len(), self.longest_name);
        let written = match &self.target {
            Target::Memory(limit) if self.pending_bytes as u64 > *limit => {
                return Err(Stop::TooLarge);
            }
            Target::Memory(_) | Target::Count(_) | Target::Estimate => None,
            Target::Reply => Some(Written::Reply(Vec::new())),

            // A value that can still get a compact encoding stays in memory.
            Target::Set(limits) => {
                let is_compact = (len <= limits.ints && longest <= INTEGER_BYTES_MAX)
                    || (len <= limits.entries && longest <= limits.value_bytes);
                (!is_compact).then(|| Written::Set(Table::empty_set(&limits.hasher)))
            }
            Target::SortedSet(limits) => {
                let is_compact = len <= limits.entries && longest <= limits.value_bytes;
                (!is_compact).then(|| Written::SortedSet {
                    zset: Box::new(Zset::new(limits.hasher.clone())),
                    last: None,
                })
            }
            Target::List(limits) => {
                let is_compact = limits.allows(self.pending_bytes - len * ELEMENT_BYTES, len);
                (!is_compact).then(|| Written::List(Box::default(), *limits))
            }
        };
        Ok(written)
    }

    /// Writes all pages but the last, which can still grow.
    fn write_pages(&mut self, scratch: &mut Scratch) -> Stoppable<()> {
        let Some(written) = &mut self.written else {
            return Ok(());
        };

        let mut done = 0;
        let mut result = Ok(());
        while result.is_ok()
            && let Some(len) = written.page_len(&self.pending[done..], scratch)
        {
            let page = &self.pending[done..done + len];
            result = written.append(page, scratch).map(|()| done += len);
        }

        self.pending_bytes -= weight_of(&self.pending[..done]);
        self.pending.drain(..done);
        result
    }

    /// The result, after all its elements were pushed.
    pub(super) fn finish(&mut self, scratch: &mut Scratch) -> Stoppable<Output> {
        if let Some(estimate) = &self.estimate {
            return Ok(Output::Count(estimate.estimate()));
        }
        if let Target::Count(limit) = self.target {
            return Ok(Output::Count(self.count.min(limit)));
        }

        self.make_room(scratch)?;
        self.write_pages(scratch)?;
        if let Some(written) = &mut self.written {
            written.append(&self.pending, scratch)?;
        }
        Ok(match self.written.take() {
            Some(written) => written.into_output(),
            None => Output::Few(std::mem::take(&mut self.pending)),
        })
    }

    /// The memory of the buffers. The directory of a new value is not part of it: it counts towards `maxmemory` as it grows.
    pub(super) const fn memory(&self) -> usize {
        self.pending_bytes
    }
}
