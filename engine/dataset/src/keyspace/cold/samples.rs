//! Many random elements of a paged collection, as it was at one moment. Its pages are read in slices, and stay cold.
//!
//! Not here: a few random elements, whose pages are paged in (`value::draw`).

use super::slices::{ElementSource, FrozenElements, PAGES_AHEAD_MAX, Pause, Slices};
use crate::value::pieces::{Element, Piece};
use crate::value::sampling::{SelectionSampler, random_index};
use crate::value::{Item, with_text};
use dovetail_base::rng::Rng;
use dovetail_seam::cold::ColdResult;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The elements of a batch take about this much memory. A larger batch would need fewer reads.
const BATCH_BYTES: usize = 8 << 20;
/// About the memory that a batch needs for an element, apart from its bytes.
const DRAW_BYTES: usize = 128;

/// Distinct random elements, in the order of the collection. Each subset has the same chance.
///
/// This is selection sampling (Knuth, The Art of Computer Programming, volume 2, algorithm 3.4.2 S).
#[derive(Debug)]
pub struct DistinctSample {
    elements: FrozenElements,
    /// A sampler for each piece, or a single one for all pieces.
    samplers: VecDeque<SelectionSampler>,
    left: usize,
    rng: Rng,
}

impl DistinctSample {
    /// Chooses `count` of the `elements`, or all if there are fewer.
    #[must_use]
    pub fn new(mut elements: FrozenElements, count: usize, mut rng: Rng) -> Self {
        let count = count.min(elements.left());
        let mut all = SelectionSampler::new(count, elements.left());
        let mut samplers = VecDeque::new();

        if elements.has_hidden() {
            // Only a page can tell how many of its elements have expired.
            samplers.push_back(all);
        } else {
            // Decide now how many elements each piece gives, so that pages without any are never read.
            elements.retain_pieces(|len| {
                let share = (0..len).filter(|_| all.selects(&mut || rng.bits())).count();
                if share > 0 {
                    samplers.push_back(SelectionSampler::new(share, len));
                }
                share > 0
            });
        }

        Self {
            elements,
            samplers,
            left: count,
            rng,
        }
    }
}

impl ElementSource for DistinctSample {
    fn left(&self) -> usize {
        self.left
    }

    fn memory(&self) -> usize {
        self.elements.memory() + self.samplers.capacity() * size_of::<SelectionSampler>()
    }

    fn visit_some(
        &mut self,
        slices: &mut Slices,
        visit: &mut dyn FnMut(Element<'_>),
    ) -> ColdResult<Option<Pause>> {
        let Some(sampler) = self.samplers.front_mut() else {
            return Ok(None);
        };
        let pause = self.elements.visit_piece(slices, &mut |element| {
            if sampler.selects(&mut || self.rng.bits()) {
                self.left -= 1;
                visit(element);
            }
        })?;

        if pause.is_none() && self.samplers.len() > 1 {
            self.samplers.pop_front();
        }
        Ok(pause)
    }
}

/// A copy of an element.
#[derive(Debug)]
struct Drawn {
    name: Box<[u8]>,
    value: Box<[u8]>,
    score: f64,
}

/// One draw of a batch.
#[derive(Clone, Copy, Debug)]
struct Ticket {
    /// The index of the element in its piece.
    index: usize,
    /// The place of the draw in its batch.
    place: usize,
}

/// Random elements that are drawn independently, so they can repeat and come in random order.
///
/// They are drawn in batches. A batch reads each of its pages once, and then visits its elements in the order of their draws.
#[derive(Debug)]
pub struct RepeatingSample {
    pieces: VecDeque<Piece>,
    /// For each piece, the number of elements in it and in all pieces before it, including expired ones.
    ends: Vec<usize>,
    expired: BTreeSet<Box<[u8]>>,
    batch_len_max: usize,
    /// The draws of the batch whose elements have not been copied, by the index of their piece.
    tickets: BTreeMap<usize, Vec<Ticket>>,
    /// The elements of the batch. `None` if one has not been copied yet, or has expired.
    batch: VecDeque<Option<Drawn>>,
    left: usize,
    memory: usize,
    rng: Rng,
}

impl RepeatingSample {
    /// Prepares `count` draws from `elements`. There are none if `elements` is empty.
    #[must_use]
    pub fn new(elements: FrozenElements, count: usize, rng: Rng) -> Self {
        let left = if elements.left() == 0 { 0 } else { count };
        let frozen_memory = elements.memory();
        let (pieces, expired) = elements.into_pieces();

        let mut len = 0;
        let mut bytes = 0;
        let mut ends = Vec::with_capacity(pieces.len());
        for piece in &pieces {
            len += piece.len();
            bytes += piece.content.bytes();
            ends.push(len);
        }

        let draw_bytes = bytes / len.max(1) + DRAW_BYTES;
        let batch_len_max = (BATCH_BYTES / draw_bytes).min(count).max(1);
        Self {
            memory: frozen_memory + size_of_val(&ends[..]) + batch_len_max * draw_bytes,
            pieces,
            ends,
            expired,
            batch_len_max,
            tickets: BTreeMap::new(),
            batch: VecDeque::new(),
            left,
            rng,
        }
    }

    /// Draws the next batch. Draws that hit an expired element yield nothing, so a later batch makes up for them.
    fn draw_batch(&mut self) {
        let len = self.ends.last().copied().unwrap_or(0);
        // A full batch has a chance even if nearly all elements have expired.
        let draws = match self.expired.len() {
            0 => self.batch_len_max.min(self.left),
            _ => self.batch_len_max,
        };
        self.batch.resize_with(draws, || None);

        for place in 0..draws {
            let drawn = random_index(len, &mut || self.rng.bits()).unwrap_or(0);
            let piece = self.ends.partition_point(|end| *end <= drawn);
            let index = drawn - (self.ends[piece] - self.pieces[piece].len());
            let tickets = self.tickets.entry(piece).or_default();
            tickets.push(Ticket { index, place });
        }
    }

    /// Copies the drawn elements of the next piece into the batch.
    fn copy_from_piece(&mut self, slices: &mut Slices) -> ColdResult<Option<Pause>> {
        let Some(&next) = self.tickets.keys().next() else {
            return Ok(None);
        };
        let piece = &self.pieces[next];
        let Some(bytes) = slices.take(&piece.content)? else {
            let near = self.tickets.keys().take(PAGES_AHEAD_MAX);
            let pause = slices.pause(near.filter_map(|piece| self.pieces[*piece].page()));
            return Ok(Some(pause));
        };

        let mut tickets = self.tickets.remove(&next).unwrap_or_default();
        tickets.sort_by_key(|ticket| ticket.index);
        let mut tickets = tickets.into_iter().peekable();
        let mut index = 0;
        piece.visit(&bytes, &mut |element| {
            while let Some(ticket) = tickets.next_if(|ticket| ticket.index == index) {
                let name: Box<[u8]> = with_text(element.name, |name| name.into());
                if !self.expired.contains(&name) {
                    self.batch[ticket.place] = Some(Drawn {
                        name,
                        value: element.value.into(),
                        score: element.score,
                    });
                }
            }
            index += 1;
        });
        Ok(None)
    }
}

impl ElementSource for RepeatingSample {
    fn left(&self) -> usize {
        self.left
    }

    fn memory(&self) -> usize {
        self.memory
    }

    fn visit_some(
        &mut self,
        slices: &mut Slices,
        visit: &mut dyn FnMut(Element<'_>),
    ) -> ColdResult<Option<Pause>> {
        if self.left == 0 {
            return Ok(None);
        }
        if !self.tickets.is_empty() {
            return self.copy_from_piece(slices);
        }

        match self.batch.pop_front() {
            None => self.draw_batch(),
            Some(None) => {}
            Some(Some(drawn)) => {
                self.left -= 1;
                visit(Element {
                    name: Item::Bytes(&drawn.name),
                    value: &drawn.value,
                    score: drawn.score,
                });
            }
        }
        Ok(None)
    }
}
