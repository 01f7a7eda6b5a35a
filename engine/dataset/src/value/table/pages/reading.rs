//! Reads a hash or a set that has cold pages: piece by piece, at random places, or only some fields.

use super::{Table, elements_of_page};
use crate::value::Kind;
use crate::value::pieces::{Content, Element, Layout, Piece};
use crate::value::sampling::{Random, random_index};
use dovetail_seam::value_type::PageReader;

/// The size of a piece with elements that are in memory.
const PIECE_BYTES: usize = 16 << 10;

/// A random element, before the directory was searched for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::value) enum Drawn {
    /// The element in memory that has this position.
    Hot(u64),
    /// The element with this index among all cold ones.
    Cold(usize),
}

/// The element with some `index` among the `elements` that have positions from `first` to `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::value) struct Place {
    first: u64,
    last: u64,
    elements: usize,
    index: usize,
}

impl Table {
    /// All elements from `position` on, in the order of a scan. Each piece comes with the position after it, if there is one.
    pub fn pieces(&self, position: u64) -> impl Iterator<Item = (Piece, Option<u64>)> {
        let ranges = self
            .pages
            .iter()
            .flat_map(move |pages| pages.from(position));
        let mut ranges = ranges.peekable();
        let mut next = Some(position);

        std::iter::from_fn(move || {
            let first = next?;
            // A piece is a cold page, a copy of a hot range, or a copy from the gap before the next
            // range.
            let (content, len, last) = match ranges.next_if(|(start, _)| *start <= first) {
                Some((_, range)) if range.is_cold => (
                    Content::Cold(range.page.clone()),
                    range.elements as usize,
                    range.last,
                ),
                Some((_, range)) => self.copy_of(first, range.last, usize::MAX),
                None => {
                    let limit = ranges.peek().map_or(u64::MAX, |(start, _)| start - 1);
                    self.copy_of(first, limit, PIECE_BYTES)
                }
            };
            next = last.checked_add(1);
            Some((
                Piece {
                    layout: Layout::Table,
                    content,
                    wanted: 0..len,
                },
                next,
            ))
        })
    }

    fn copy_of(&self, first: u64, limit: u64, most: usize) -> (Content, usize, u64) {
        let (bytes, last) = self.encode(first, limit, most);
        let len = elements_of_page(&bytes).count();
        (Content::Hot(bytes.as_slice().into()), len, last)
    }

    /// A hash with those of `fields` that this one has, and their TTLs. `None` if `from` lacks a page.
    pub(crate) fn excerpt(
        &self,
        fields: &[impl AsRef<[u8]>],
        from: &mut dyn PageReader,
    ) -> Option<Box<Self>> {
        let mut excerpt = Self::new(Kind::Hash, &self.hasher);
        for field in fields.iter().map(AsRef::as_ref) {
            // Pages cover ranges of positions. A position is the hash with its bits reversed.
            let position = self.hash(field).reverse_bits();
            let range = self
                .pages
                .as_ref()
                .and_then(|pages| pages.containing(position));
            let page;
            let value = match range.filter(|(_, range)| range.is_cold) {
                Some((_, range)) => {
                    page = from.read(&range.page)?;
                    elements_of_page(&page)
                        .find_map(|(name, value)| (name == field).then_some(value))
                }
                None => self.get(field),
            };

            if let Some(value) = value {
                excerpt.insert(field, value);
                excerpt.set_expire_time(field, self.expire_time(field));
            }
        }
        Some(excerpt)
    }

    /// A random element; all have the same chance.
    pub(in crate::value) fn draw(&self, random: Random<'_>) -> Option<Drawn> {
        let index = random_index(self.len(), random)?;
        if let Some(index) = index.checked_sub(self.fields.len()) {
            return Some(Drawn::Cold(index));
        }
        let (field, _) = self.fields.sample(random)?;
        Some(Drawn::Hot(self.hash(field).reverse_bits()))
    }

    /// Converts randomly drawn elements to their places, in the same order. A place is a range of
    /// hash positions and an index in it. `Drawn::Cold` has an index among all cold elements.
    pub(in crate::value) fn places(&self, drawn: Vec<Drawn>) -> Vec<Place> {
        let mut sorted: Vec<(Drawn, usize)> = drawn.into_iter().zip(0..).collect();
        sorted.sort();

        // In sorted order, one pass over the cold ranges finds all places.
        let ranges = self.pages.iter().flat_map(|pages| &pages.ranges);
        let mut ranges = ranges.filter(|(_, range)| range.is_cold).peekable();
        let mut before = 0;
        let mut place_of = |drawn| match drawn {
            Drawn::Hot(first) => Place {
                first,
                last: first,
                elements: 1,
                index: 0,
            },
            Drawn::Cold(index) => loop {
                let (first, range) = ranges.peek().expect("the ranges have all cold elements");
                let elements = range.elements as usize;
                if index < before + elements {
                    break Place {
                        first: **first,
                        last: range.last,
                        elements,
                        index: index - before,
                    };
                }
                before += elements;
                ranges.next();
            },
        };

        let mut places: Vec<_> = sorted
            .into_iter()
            .map(|(drawn, order)| (order, place_of(drawn)))
            .collect();
        places.sort_by_key(|(order, _)| *order);
        places.into_iter().map(|(_, place)| place).collect()
    }

    pub(in crate::value) fn page_in_place(&mut self, place: &Place, from: &mut dyn PageReader) {
        self.page_in_positions(place.first, place.last, from);
    }

    /// Visits the element at `place`, which must be in memory. Returns false if the number of elements there has changed.
    pub(in crate::value) fn visit_place(
        &self,
        place: &Place,
        visit: &mut dyn FnMut(Element<'_>),
    ) -> bool {
        let (mut position, mut elements) = (place.first, 0);
        loop {
            let last = self.visit_bucket(position, place.last, &mut |field, value| {
                if elements == place.index {
                    visit(Element::field((field, value)));
                }
                elements += 1;
            });
            if last == place.last {
                return elements == place.elements;
            }
            position = last + 1;
        }
    }
}
