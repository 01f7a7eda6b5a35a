//! Random elements of a hash, a set or a sorted set that has cold pages.
//!
//! The places of the elements are drawn first, from the directory alone, and their pages are read afterwards. So all elements have
//! the same chance, whichever are in memory.
//! Expired elements cannot be told from their places. They are skipped once they are read, and if too few others are left, the caller
//! draws again, and more.
//! Cost: for a hash or a set, one pass over the directory.

use super::pieces::Element;
use super::sampling::{Random, random_index};
use super::table::{DRAWS_PER_PASS, Place};
use super::{Value, with_text};
use dovetail_seam::value_type::PageReader;
use std::collections::BTreeSet;

/// A command that draws more elements needs all pages.
const DRAWS_MAX: usize = 16_384;

/// The places of some random elements.
#[derive(Debug)]
pub struct Draw {
    places: Places,
    /// How many of the drawn elements the command gets.
    wanted: usize,
}

#[derive(Debug)]
enum Places {
    Table(Vec<Place>),
    Ranks(Vec<usize>),
}

impl Draw {
    /// Whether `count` elements are few enough to be drawn from `value`. Otherwise a command goes through all its pages.
    #[must_use]
    pub fn suits(value: &Value, count: usize) -> bool {
        let len = match value {
            Value::Hash(table) | Value::Set(table) => table.len(),
            Value::Zset(zset) => zset.len(),
            _ => 0,
        };
        count <= DRAWS_MAX && count * DRAWS_PER_PASS < len
    }

    /// Draws `count` elements, of which the command gets the first `wanted` that have not expired. `None` unless `count`
    /// [suits](Self::suits) the value.
    pub fn new(
        value: &Value,
        wanted: usize,
        count: usize,
        is_distinct: bool,
        random: Random<'_>,
    ) -> Option<Self> {
        let places = match value {
            _ if !Self::suits(value, count) => return None,
            Value::Hash(table) | Value::Set(table) => {
                Places::Table(table.places(several(count, is_distinct, || table.draw(random))))
            }
            Value::Zset(zset) => Places::Ranks(several(count, is_distinct, || {
                random_index(zset.len(), random)
            })),
            _ => return None,
        };
        Some(Self { places, wanted })
    }

    /// How many elements were drawn.
    #[must_use]
    pub const fn count(&self) -> usize {
        match &self.places {
            Places::Table(places) => places.len(),
            Places::Ranks(ranks) => ranks.len(),
        }
    }

    /// Keeps the wanted number of elements that have not expired at `now_ms`. Returns false if there are too few. The draw must be
    /// [valid](Self::is_valid).
    pub fn skip_expired(&mut self, value: &Value, now_ms: u64) -> bool {
        if let (Places::Table(places), Value::Hash(table) | Value::Set(table)) =
            (&mut self.places, value)
            && table.has_ttls()
        {
            places.retain(|place| {
                let mut is_due = false;
                table.visit_place(place, &mut |element| {
                    is_due = with_text(element.name, |name| table.is_due(name, now_ms));
                });
                !is_due
            });
        }

        match &mut self.places {
            Places::Table(places) => places.truncate(self.wanted),
            Places::Ranks(ranks) => ranks.truncate(self.wanted),
        }
        self.count() == self.wanted
    }

    /// Pages in the drawn elements, in the order of their pages.
    pub fn page_in(&self, value: &mut Value, from: &mut dyn PageReader) {
        match (&self.places, value) {
            (Places::Table(places), Value::Hash(table) | Value::Set(table)) => {
                for place in BTreeSet::from_iter(places) {
                    table.page_in_place(place, from);
                }
            }
            (Places::Ranks(ranks), Value::Zset(zset)) => {
                let len = zset.len();
                let existing: BTreeSet<_> = ranks.iter().filter(|rank| **rank < len).collect();
                for rank in existing {
                    zset.page_in_ranks(*rank..rank + 1, from);
                }
            }
            _ => {}
        }
    }

    /// Whether each place still has an element, after [`Self::page_in`]. Other clients may have changed the value meanwhile.
    #[must_use]
    pub fn is_valid(&self, value: &Value) -> bool {
        match (&self.places, value) {
            (Places::Table(places), Value::Hash(table) | Value::Set(table)) => places
                .iter()
                .all(|place| table.visit_place(place, &mut |_| {})),
            (Places::Ranks(ranks), Value::Zset(zset)) => {
                ranks.iter().all(|rank| *rank < zset.len())
            }
            _ => false,
        }
    }

    /// Visits the drawn elements. The draw must be [valid](Self::is_valid).
    pub fn visit(&self, value: &Value, visit: &mut dyn FnMut(Element<'_>)) {
        match (&self.places, value) {
            (Places::Table(places), Value::Hash(table) | Value::Set(table)) => {
                for place in places {
                    table.visit_place(place, visit);
                }
            }
            (Places::Ranks(ranks), Value::Zset(zset)) => {
                let members = ranks.iter().filter_map(|rank| zset.iter_from(*rank).next());
                members.map(Element::scored).for_each(visit);
            }
            _ => debug_assert!(false, "the draw is not valid"),
        }
    }
}

fn several<T: Copy + Ord>(
    count: usize,
    is_distinct: bool,
    one: impl FnMut() -> Option<T>,
) -> Vec<T> {
    let mut seen = BTreeSet::new();
    let drawn = std::iter::from_fn(one).filter(|place| !is_distinct || seen.insert(*place));
    drawn.take(count).collect()
}
