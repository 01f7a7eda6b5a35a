//! The stage that goes through the inputs, piece by piece.
//!
//! It reads the live values instead of copies, so an input that is mostly in memory costs no more memory. Pages can come and go
//! between two slices, because its place in an input is a position or an index. Any change of an input makes that place useless.

use super::scratch::{Scratch, Stoppable};
use crate::keyspace::{Entry, Keyspace};
use crate::value::list::ListRef;
use crate::value::pieces::{Content, Element, Piece};
use crate::value::scored_members::{PLAIN, ScoredMembers};
use crate::value::zset::Direction;
use crate::value::{Value, elements_of, object_in_memory, with_text};
use dovetail_base::DbIndex;
use std::collections::VecDeque;
use std::ops::Range;

/// The queue of pieces is filled up to this length when it is half empty. That is enough to read ahead for two slices.
const QUEUED_MAX: usize = 256;
/// The queue gets no further pieces while it has copies of so many bytes.
const COPIED_BYTES_MAX: usize = 256 << 10;
/// The work on an element in a compact encoding counts as this many bytes.
const COMPACT_ELEMENT_BYTES: usize = 32;

/// Receives the index of an input, an element of it, and its score.
type Visitor<'v> = dyn FnMut(usize, &[u8], f64) + 'v;

/// A list, a set or a sorted set that an operation reads.
#[derive(Clone, Debug)]
pub struct Input {
    /// The name of its key.
    pub key: Box<[u8]>,
    /// Selects members of a sorted set that has cold pages. `None` for all elements.
    pub ranks: Option<Range<usize>>,
}

impl Input {
    /// All elements of `key`.
    #[must_use]
    pub fn whole(key: &[u8]) -> Self {
        Self {
            key: key.into(),
            ranks: None,
        }
    }

    fn entry<'k>(&self, keyspace: &'k Keyspace, db: DbIndex) -> Option<Entry<'k>> {
        keyspace.peek_db(db).peek(&keyspace.key(&self.key))
    }

    /// The number of elements of the key that have not expired.
    fn len(&self, keyspace: &Keyspace, db: DbIndex) -> usize {
        self.entry(keyspace, db).and_then(elements_of).unwrap_or(0)
    }
}

/// The first element of an input that is not in the queue yet.
#[derive(Clone, Debug)]
enum Place {
    /// In a set. The position is `None` after the last element, and is only valid for the hasher with this seed.
    Position { next: Option<u64>, seed: u64 },
    /// In a list or a sorted set: the indexes that are left.
    Indexes(Range<usize>),
}

#[derive(Debug)]
struct Queued {
    piece: Piece,
    /// The members of a set before this position have been read. A page that was written after that can have some of them.
    first_position: u64,
}

#[derive(Debug)]
pub(super) struct Reader {
    db: DbIndex,
    /// Each input, with its length at the start.
    inputs: Vec<(Input, usize)>,
    /// The index of the input that is being read.
    current: usize,
    /// `None` until the first piece of that input is queued.
    place: Option<Place>,
    queue: VecDeque<Queued>,
}

impl Reader {
    pub(super) fn new(keyspace: &Keyspace, db: DbIndex, inputs: Vec<Input>) -> Self {
        let with_len = |input: Input| {
            let len = input.len(keyspace, db);
            (input, len)
        };
        Self {
            db,
            inputs: inputs.into_iter().map(with_len).collect(),
            current: 0,
            place: None,
            queue: VecDeque::new(),
        }
    }

    pub(super) fn inputs(&self) -> impl Iterator<Item = (&Input, usize)> {
        self.inputs.iter().map(|(input, len)| (input, *len))
    }

    pub(super) const fn is_done(&self) -> bool {
        self.current == self.inputs.len()
    }

    /// Whether nothing in the inputs has expired, and the place in the current one still has its meaning.
    pub(super) fn is_current(&self, keyspace: &Keyspace) -> bool {
        let has_expired = |(input, len): &(Input, usize)| input.len(keyspace, self.db) != *len;
        if self.inputs.iter().any(has_expired) {
            return false;
        }
        let Some(place) = &self.place else {
            return true;
        };

        // A value that has been in the store as a whole can come back with another hasher or encoding.
        let entry = self.inputs[self.current].0.entry(keyspace, self.db);
        match (place, entry.and_then(object_in_memory)) {
            (Place::Position { seed, .. }, Some(Value::Set(table))) => table.seed() == *seed,
            (Place::Indexes(_), Some(_)) => true,
            _ => false,
        }
    }

    /// Visits the elements of the next piece, or moves on to the next input.
    pub(super) fn read(
        &mut self,
        keyspace: &Keyspace,
        scratch: &mut Scratch,
        visit: &mut Visitor<'_>,
    ) -> Stoppable<()> {
        let index = self.current;
        let (input, len) = &self.inputs[index];
        let entry = input.entry(keyspace, self.db);

        if let Some(value) = entry.and_then(object_in_memory) {
            self.fill_queue(value);
            if !self.queue.is_empty() {
                let now_ms = keyspace.peek_db(self.db).now_ms();
                return self.read_piece(value, now_ms, scratch, visit);
            }
        } else if let Some(entry) = entry {
            scratch.spend(len * COMPACT_ELEMENT_BYTES)?;
            visit_compact(entry, &mut |name, score| visit(index, name, score));
        }

        self.current += 1;
        self.place = None;
        Ok(())
    }

    /// Queues the next pieces of `value`, which is the current input.
    fn fill_queue(&mut self, value: &Value) {
        if self.queue.len() >= QUEUED_MAX / 2 {
            return;
        }
        let mut copied = self.memory();
        if copied >= COPIED_BYTES_MAX {
            return;
        }

        let (input, len) = &self.inputs[self.current];
        let place = self.place.get_or_insert_with(|| match value {
            Value::Set(table) => Place::Position {
                next: Some(0),
                seed: table.seed(),
            },
            _ => Place::Indexes(input.ranks.clone().unwrap_or(0..*len)),
        });

        // Returns whether the queue has room for another piece.
        let queue = &mut self.queue;
        let mut enqueue = |piece: Piece, first_position| {
            copied += piece.memory();
            queue.push_back(Queued {
                piece,
                first_position,
            });
            queue.len() < QUEUED_MAX && copied < COPIED_BYTES_MAX
        };

        match (place, value) {
            (Place::Position { next, .. }, Value::Set(table)) => {
                let Some(mut first_position) = *next else {
                    return;
                };
                for (piece, after) in table.pieces(first_position) {
                    *next = after;
                    if !enqueue(piece, std::mem::take(&mut first_position)) {
                        break;
                    }
                }
            }
            (Place::Indexes(left), _) => {
                for piece in indexed_pieces(value, left.clone()) {
                    left.start += piece.len();
                    if !enqueue(piece, 0) {
                        break;
                    }
                }
            }
            _ => unreachable!("the operation starts again when an input changes"),
        }
    }

    /// Visits the elements of the first piece in the queue that have not expired at `now_ms`, and drops it.
    fn read_piece(
        &mut self,
        value: &Value,
        now_ms: u64,
        scratch: &mut Scratch,
        visit: &mut Visitor<'_>,
    ) -> Stoppable<()> {
        let Queued {
            piece,
            first_position,
        } = &self.queue[0];
        let index = self.current;

        let visit_element = &mut |element: Element<'_>| {
            with_text(element.name, |name| {
                let Value::Set(table) = value else {
                    return visit(index, name, element.score);
                };
                let was_read = *first_position > 0 && table.position_of(name) < *first_position;
                if !was_read && !table.is_due(name, now_ms) {
                    visit(index, name, PLAIN);
                }
            });
        };
        match &piece.content {
            Content::Hot(bytes) => {
                scratch.spend(bytes.len())?;
                piece.visit(bytes, visit_element);
            }
            Content::Cold(page) => {
                let upcoming = self.queue.iter().filter_map(|queued| queued.piece.page());
                piece.visit(&scratch.read(page, Some(index), upcoming)?, visit_element);
            }
        }

        self.queue.pop_front();
        Ok(())
    }

    pub(super) fn memory(&self) -> usize {
        self.queue.iter().map(|queued| queued.piece.memory()).sum()
    }
}

/// The elements of a list or a sorted set that have these indexes.
fn indexed_pieces(value: &Value, indexes: Range<usize>) -> Box<dyn Iterator<Item = Piece> + '_> {
    match value {
        Value::List(list) => Box::new(list.pieces(indexes)),
        Value::Zset(zset) => Box::new(zset.pieces(indexes, Direction::Ascending)),
        _ => unreachable!("the command has checked the types of its inputs"),
    }
}

/// Visits all elements of a value that is inside its record.
fn visit_compact(entry: Entry<'_>, visit: &mut dyn FnMut(&[u8], f64)) {
    if let Some(list) = ListRef::of(entry) {
        list.range(0..list.len(), |item| {
            with_text(item, |name| visit(name, 0.0))
        });
    } else if let Some(members) = ScoredMembers::of(entry) {
        members.visit(&mut |member, score| {
            with_text(member, |name| visit(name, score));
            true
        });
    }
}
