//! Shows a collection without its expired elements.

use super::{Packed, Source};
use crate::value::sampling::{self, Random, SelectionSampler};
use crate::value::table::{DRAWS_PER_PASS, Table};
use crate::value::{ElementHasher, Item, item_of};
use dovetail_memory::listpack::{Encoded, Finder};
use std::collections::BTreeSet;
use std::ops::Range;

/// The number of random picks to try for each wanted element of a hash table. If all picks hit expired elements,
/// sampling goes through the whole table instead.
const DRAWS: u32 = 32;

/// A view of a collection that hides the elements which have expired but are still stored.
#[derive(Clone, Copy, Debug)]
pub struct LiveView<'a> {
    source: Source<'a>,
    now_ms: u64,
}

impl<'a> LiveView<'a> {
    pub(super) fn new(source: Source<'a>, now_ms: u64) -> Self {
        Self { source, now_ms }
    }

    /// The number of elements that have not expired.
    #[must_use]
    pub fn len(self) -> usize {
        self.source.stored_len() - self.source.due_len(self.now_ms)
    }

    /// Whether no unexpired element is left.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The value of `element`, which is empty for a member of a set.
    #[must_use]
    pub fn get(self, element: &[u8]) -> Option<Item<'a>> {
        self.look_up(element).map(|(value, _)| value)
    }

    /// The value and the expire time of `element`; `None` if it does not exist or has expired.
    pub(super) fn look_up(self, element: &[u8]) -> Option<(Item<'a>, Option<u64>)> {
        self.look_up_next(&mut Finder::default(), element)
    }

    /// Like [`Self::look_up`], for one of several elements.
    pub(in crate::value) fn look_up_next(
        self,
        finder: &mut Finder,
        element: &[u8],
    ) -> Option<(Item<'a>, Option<u64>)> {
        let (value, expire_time) = match self.source {
            Source::Packed(bytes, width) => {
                let packed = Packed::new(bytes);
                let wanted = Encoded::new(item_of(element));
                let (index, at) = finder.find(packed.pack, &wanted, width.into())?;
                let value = match width {
                    2 => packed.pack.item(packed.pack.next(at)),
                    _ => Item::Bytes(&[]),
                };
                (value, packed.expire_time(index))
            }
            Source::Table(table) => (
                Item::Bytes(table.value_of(element)?),
                table.expire_time(element),
            ),
        };
        self.is_live(expire_time).then_some((value, expire_time))
    }

    fn is_live(self, expire_time: Option<u64>) -> bool {
        expire_time.is_none_or(|at| at > self.now_ms)
    }

    /// Visits all elements with their values, until `visit` returns false.
    pub fn visit(self, mut visit: impl FnMut(Item<'a>, Item<'a>) -> bool) {
        if let Source::Table(table) = self.source {
            table.expect_whole();
        }
        let buckets = 0..self.source.buckets();
        self.each_with_ttl(buckets, &mut |element, value, _| visit(element, value));
    }

    /// Visits the unexpired elements in `buckets` with their values and expire times (0: none), until `visit` returns
    /// false. A listpack counts as one bucket. The elements of cold pages are left out.
    pub(super) fn each_with_ttl(
        self,
        buckets: Range<usize>,
        visit: &mut dyn FnMut(Item<'a>, Item<'a>, u64) -> bool,
    ) {
        let is_live = |at: u64| at == 0 || at > self.now_ms;
        match self.source {
            Source::Packed(bytes, width) => {
                let packed = Packed::new(bytes);
                let mut expire_times = packed.expire_times().peekable();
                let mut at = packed.pack.begin();
                let mut index = 0;
                while at < packed.pack.end() {
                    let (element, mut next) = packed.pack.step(at);
                    let mut value = Item::Bytes(&[]);
                    // A width of 2 means a hash, whose value follows the field.
                    if width == 2 {
                        (value, next) = packed.pack.step(next);
                    }
                    let expire_time = expire_times.next_if(|(own, _)| *own == index);
                    let expire_time = expire_time.map_or(0, |(_, at)| at);
                    if is_live(expire_time) && !visit(element, value, expire_time) {
                        return;
                    }
                    at = next;
                    index += 1;
                }
            }
            Source::Table(table) => {
                for (element, value) in table.hot_part(buckets) {
                    let expire_time = table.expire_time(element).unwrap_or(0);
                    if is_live(expire_time)
                        && !visit(Item::Bytes(element), Item::Bytes(value), expire_time)
                    {
                        return;
                    }
                }
            }
        }
    }

    /// The hasher, which decides the order of a scan; `None` for a listpack.
    #[must_use]
    pub const fn hasher(self) -> Option<&'a ElementHasher> {
        match self.source {
            Source::Packed(..) => None,
            Source::Table(table) => Some(table.hasher()),
        }
    }

    /// Does one step of HSCAN or SSCAN and returns the next cursor, 0 at the end. `seen` counts all scanned
    /// elements, but `visit` gets only the unexpired ones. A listpack is visited in one step.
    pub fn scan(
        self,
        cursor: u64,
        seen: &mut u64,
        visit: &mut dyn FnMut(Item<'_>, Item<'_>),
    ) -> u64 {
        let Source::Table(table) = self.source else {
            self.visit(|element, value| {
                visit(element, value);
                true
            });
            return 0;
        };

        table.scan(cursor, &mut |element, value| {
            *seen += 1;
            if self.is_live(table.expire_time(element)) {
                visit(Item::Bytes(element), Item::Bytes(value));
            }
        })
    }

    /// A random element with its value. All elements have the same chance.
    ///
    /// `all` is a cache that must be empty at the first call. If most elements have expired, this function collects
    /// the live ones there once and reuses them in later calls.
    pub fn sample(
        self,
        all: &mut Vec<(Item<'a>, Item<'a>)>,
        random: Random<'_>,
    ) -> Option<(Item<'a>, Item<'a>)> {
        if all.is_empty() {
            if let Source::Table(table) = self.source
                && let Some((element, value)) = (0..DRAWS).find_map(|_| self.draw(table, random))
            {
                return Some((Item::Bytes(element), Item::Bytes(value)));
            }
            self.visit(|element, value| {
                all.push((element, value));
                true
            });
        }

        debug_assert_eq!(all.len(), self.len(), "some elements would never be drawn");
        let index = sampling::random_index(all.len(), random)?;
        all.get(index).copied()
    }

    /// Draws a random element of a table. Returns `None` if it has expired.
    fn draw(self, table: &'a Table, random: Random<'_>) -> Option<(&'a [u8], &'a [u8])> {
        let (element, value) = table.sample(random)?;
        self.is_live(table.expire_time(element))
            .then_some((element, value))
    }

    /// Visits `wanted` different random elements with their values. All elements have the same chance.
    ///
    /// # Cost
    /// O(`wanted`) for a few elements of a table, unless most have expired.
    pub(in crate::value) fn sample_distinct(
        self,
        wanted: usize,
        random: Random<'_>,
        visit: &mut dyn FnMut(Item<'_>, Item<'_>),
    ) {
        // For a small share of a table, draw at random. The draws are limited, because they may
        // keep hitting expired elements.
        let mut seen = BTreeSet::new();
        if let Source::Table(table) = self.source
            && wanted.saturating_mul(DRAWS_PER_PASS) < self.len()
        {
            let mut draws = wanted.saturating_mul(DRAWS as usize);
            while seen.len() < wanted && draws > 0 {
                draws -= 1;
                if let Some((element, value)) = self.draw(table, random)
                    && seen.insert(element)
                {
                    visit(Item::Bytes(element), Item::Bytes(value));
                }
            }
        }

        // Choose the remaining elements in one pass over those not chosen yet.
        let mut left = wanted - seen.len();
        let mut sampler = SelectionSampler::new(left, self.len() - seen.len());
        if left == 0 {
            return;
        }
        self.visit(|element, value| {
            let is_seen = matches!(element, Item::Bytes(text) if seen.contains(text));
            if !is_seen && sampler.selects(random) {
                visit(element, value);
                left -= 1;
            }
            left > 0
        });
    }
}
