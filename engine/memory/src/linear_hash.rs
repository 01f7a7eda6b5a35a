//! Linear hashing: incremental rehashing, which adds or removes one bucket at a time.
//!
//! Of N = 2^L + s buckets, the first s and the last s use L + 1 low bits of the hash, the others use L. To
//! grow, the table splits bucket s into s and N; to shrink, it joins them again. The table does not know what
//! a bucket contains, only how many elements. Its user moves the elements when a bucket is split or joined.
//! Invariants: 1. there is at least one bucket. 2. An element is in the bucket that belongs to its hash.
//! 3. No bucket has more elements than `bound`.
//! Scan: a cursor is a bit-reversed hash. A bucket then covers one interval of cursors, and a split gives the
//! second half of the interval to the new bucket. So everything below the cursor has been visited, no matter
//! which buckets are split or joined between two calls.

use crate::chunked_vec::ChunkedVec;
use crate::hash::scaled;
use crate::mover::Mover;

/// The table grows when its buckets have more elements than this on average.
pub(crate) const GROW: usize = 9;
/// The table shrinks when its buckets have fewer elements than this on average.
const SHRINK: usize = 5;

/// Random sampling tries this many positions at once, so that their cache misses overlap.
const DRAWN: usize = 4;

/// A hash table that grows and shrinks by one bucket at a time.
#[derive(Clone, Debug)]
pub(crate) struct LinearHash<B> {
    buckets: ChunkedVec<B>,
    /// The mask for the hash bits that select a bucket: 2^(L+1) - 1 in a table of 2^L + s buckets.
    mask: usize,
    elements: usize,
    /// An upper bound on the number of elements in any bucket. Random sampling needs it to be uniform.
    bound: usize,
    /// The bucket at which the step-by-step recomputation of `bound` continues. `swept` is the size of the largest
    /// bucket that it has seen so far.
    sweep: usize,
    swept: usize,
}

/// The two buckets involved in a split or a join.
pub(crate) struct Siblings<'a, B> {
    /// The bucket that exists both before and after the split or join.
    pub(crate) low: &'a mut B,
    /// The bucket that is added or removed.
    pub(crate) high: &'a mut B,
    /// The bit of the hash that is set for elements of `high`.
    pub(crate) bit: u64,
}

impl<B: Default> LinearHash<B> {
    pub(crate) fn new() -> Self {
        let mut buckets = ChunkedVec::new();
        buckets.push(B::default());
        Self {
            buckets,
            mask: 1,
            elements: 0,
            bound: 0,
            sweep: 0,
            swept: 0,
        }
    }

    /// Number of elements.
    #[inline]
    pub(crate) const fn len(&self) -> usize {
        self.elements
    }

    /// Number of buckets.
    #[inline]
    pub(crate) const fn buckets(&self) -> usize {
        self.buckets.len()
    }

    /// Heap bytes of the table, not counting memory that the buckets own.
    pub(crate) const fn bytes(&self) -> usize {
        self.buckets.bytes()
    }

    /// The number of the bucket of `hash`.
    #[inline]
    #[expect(clippy::cast_possible_truncation, reason = "only low bits are wanted")]
    pub(crate) const fn address(&self, hash: u64) -> usize {
        let address = hash as usize & self.mask;
        if address < self.buckets.len() {
            address
        } else {
            address & (self.mask >> 1)
        }
    }

    #[inline]
    pub(crate) fn at(&self, address: usize) -> &B {
        self.buckets.at(address)
    }

    #[inline]
    pub(crate) fn at_mut(&mut self, address: usize) -> &mut B {
        self.buckets.at_mut(address)
    }

    /// All buckets, in the order of their numbers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &B> {
        self.buckets.iter()
    }

    /// A histogram: how many buckets have 0, 1, 2, ... elements. `fill` counts the elements of a bucket. Cost: a
    /// pass over all buckets.
    pub(crate) fn bucket_fill(&self, fill: impl Fn(&B) -> usize) -> Vec<usize> {
        let mut buckets = Vec::new();
        for elements in self.iter().map(fill) {
            if buckets.len() <= elements {
                buckets.resize(elements + 1, 0);
            }
            buckets[elements] += 1;
        }
        buckets
    }

    /// Counts a new element. Its bucket has `fill` elements now.
    pub(crate) fn added(&mut self, fill: usize) {
        self.elements += 1;
        debug_assert!(
            (1..=self.elements).contains(&fill),
            "the new element is in a bucket and in the table"
        );
        self.note(fill);
    }

    /// Replaces the empty bucket at `address` by one with `fill` elements.
    pub(crate) fn set_bucket(&mut self, address: usize, bucket: B, fill: usize) {
        *self.at_mut(address) = bucket;
        self.elements += fill;
        self.note(fill);
    }

    /// Counts a removed element.
    pub(crate) fn removed(&mut self, fill: impl Fn(&B) -> usize) {
        self.removed_several(1, fill);
    }

    /// Counts `count` elements that were removed from one bucket.
    #[inline]
    pub(crate) fn removed_several(&mut self, count: usize, fill: impl Fn(&B) -> usize) {
        self.elements -= count;
        if self.bound * self.buckets.len() > 8 * self.elements {
            self.sweep(fill);
        }
    }

    /// Whether the buckets are so full on average that the table should add one.
    #[inline]
    pub(crate) const fn is_full(&self) -> bool {
        self.is_full_with(self.elements)
    }

    #[inline]
    pub(crate) const fn is_full_with(&self, elements: usize) -> bool {
        elements > GROW * self.buckets.len()
    }

    /// Whether the buckets are so empty on average that the table should remove one.
    #[inline]
    pub(crate) const fn is_sparse(&self) -> bool {
        self.is_sparse_with(self.elements)
    }

    #[inline]
    pub(crate) const fn is_sparse_with(&self, elements: usize) -> bool {
        elements < SHRINK * self.buckets.len() && self.buckets.len() > 1
    }

    /// Adds a bucket. `split` moves elements into it.
    pub(crate) fn grow(&mut self, split: impl FnOnce(Siblings<'_, B>), fill: impl Fn(&B) -> usize) {
        let half = self.mask / 2 + 1;
        debug_assert!(
            (half..=self.mask).contains(&self.buckets.len()),
            "the mask fits the number of buckets"
        );
        let low = self.buckets.len() - half;
        let mut high = B::default();
        split(Siblings {
            low: self.buckets.at_mut(low),
            high: &mut high,
            bit: half as u64,
        });
        self.buckets.push(high);
        if self.buckets.len() > self.mask {
            self.mask = 2 * self.mask + 1;
        }
        self.sweep(fill);
    }

    /// Removes the last bucket. `join` moves its elements to the bucket that it was split from.
    pub(crate) fn shrink(
        &mut self,
        join: impl FnOnce(Siblings<'_, B>),
        fill: impl Fn(&B) -> usize,
    ) {
        let Some(mut high) = self.pop() else {
            return;
        };

        let half = self.mask / 2 + 1;
        let at = self.buckets.len() - half;
        let low = self.buckets.at_mut(at);
        join(Siblings {
            low,
            high: &mut high,
            bit: half as u64,
        });

        let filled = fill(low);
        self.note(filled);
        self.sweep(fill);
    }

    /// Removes the last bucket, unless it is the only one.
    fn pop(&mut self) -> Option<B> {
        if self.buckets.len() == 1 {
            return None;
        }
        let bucket = self.buckets.pop();
        if self.buckets.len() <= self.mask / 2 {
            self.mask /= 2;
        }
        debug_assert!(
            (self.mask / 2 + 1..=self.mask).contains(&self.buckets.len()),
            "the mask fits the number of buckets"
        );
        bucket
    }

    /// Removes and returns the last bucket with all its elements. `fill` counts the elements of a bucket.
    pub(crate) fn take_last(&mut self, fill: impl Fn(&B) -> usize) -> B {
        let bucket = self.pop().unwrap_or_else(|| std::mem::take(self.at_mut(0)));
        self.elements -= fill(&bucket);
        bucket
    }

    fn note(&mut self, fill: usize) {
        self.bound = self.bound.max(fill);
        self.swept = self.swept.max(fill);
    }

    /// Checks the size of one more bucket. When all buckets have been checked, the largest size becomes the new
    /// `bound`.
    fn sweep(&mut self, fill: impl Fn(&B) -> usize) {
        if self.sweep < self.buckets.len() {
            self.swept = self.swept.max(fill(self.at(self.sweep)));
            self.sweep += 1;
        }
        if self.sweep >= self.buckets.len() {
            self.bound = self.swept;
            self.sweep = 0;
            self.swept = 0;
        }
    }

    /// The bucket at `cursor` and the cursor after it, which is 0 at the end.
    pub(crate) fn scan(&self, cursor: u64) -> (&B, u64) {
        let address = self.address(cursor);
        let half = self.mask / 2 + 1;
        let is_deep = address >= half || address + half < self.buckets.len();
        let depth = half.ilog2() + u32::from(is_deep);
        // A single bucket covers all cursors. The shift then overflows, and 0 ends the scan.
        let span = 1_u64.checked_shl(u64::BITS - depth).unwrap_or(0);
        let next = (address as u64).reverse_bits().wrapping_add(span);
        (self.at(address), next.reverse_bits())
    }

    /// A uniformly random element; `None` only if there are no elements. `pick` returns the element with a
    /// given index in a bucket, if it exists. `prefetch` prefetches the memory that `pick` reads.
    pub(crate) fn sample<'a, T>(
        &'a self,
        random: &mut dyn FnMut() -> u64,
        prefetch: impl Fn(&B),
        pick: impl Fn(&'a B, usize) -> Option<T>,
    ) -> Option<T> {
        if self.elements == 0 {
            return None;
        }

        // Rejection sampling: no bucket has more than `bound` elements, so draw one of `bound`
        // positions per bucket until it has an element.
        let positions = self.bound * self.buckets.len();
        loop {
            // Draw several positions at once, so that their cache misses overlap. The first position that has
            // an element wins.
            let drawn = [(); DRAWN].map(|()| {
                let pos = scaled(random(), positions);
                (self.at(pos / self.bound), pos % self.bound)
            });
            for (bucket, _) in &drawn {
                prefetch(bucket);
            }

            let found = drawn
                .iter()
                .find_map(|&(bucket, number)| pick(bucket, number));
            if found.is_some() {
                return found;
            }
        }
    }

    /// Asserts all invariants that can be checked without hashes.
    pub(crate) fn check(&self, fill: impl Fn(&B) -> usize) {
        self.buckets.check();
        let half = self.mask / 2 + 1;
        assert!(half.is_power_of_two() && (half..2 * half).contains(&self.buckets.len()));
        assert_eq!(
            self.iter().map(&fill).sum::<usize>(),
            self.elements,
            "number of elements"
        );
        assert!(
            self.iter().all(|bucket| fill(bucket) <= self.bound),
            "no bucket is larger than the bound"
        );
        let seen = self.iter().take(self.sweep);
        assert!(
            seen.map(fill).all(|fill| fill <= self.swept),
            "the pass has seen all buckets before it"
        );
    }

    /// Shows the heap blocks to active defrag. `show` shows those of a bucket.
    pub(crate) fn defragment(&mut self, mover: &mut Mover, show: impl FnMut(&mut Mover, &mut B)) {
        self.buckets.defragment(mover, show);
    }
}
