//! The expire times of elements in a hash table: a tree of the elements that have one, ordered by time.
//!
//! The tree stays in memory while elements are in cold pages, so expired elements are counted and hidden without a read.

use super::Table;
use dovetail_memory::Shape;
use dovetail_seam::value_type::PageReader;

/// The tree stores expire times as `f64` scores, which represent integers exactly up to this number.
const EXACT_MAX: u64 = 1 << f64::MANTISSA_DIGITS;

#[expect(clippy::cast_precision_loss, reason = "deadlines are below 2^53")]
fn score_of(expire_time: u64) -> f64 {
    debug_assert!(expire_time <= EXACT_MAX, "the deadline would be rounded");
    expire_time as f64
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "it was made from a deadline"
)]
fn expire_time_of(score: f64) -> u64 {
    score as u64
}

impl Table {
    #[inline]
    pub(crate) fn has_ttls(&self) -> bool {
        self.expire_times.is_some()
    }

    /// The value of `element`, which is empty for a member of a set; `None` if there is no such element.
    pub(in crate::value) fn value_of(&self, element: &[u8]) -> Option<&[u8]> {
        match self.fields.shape() {
            Shape::Pairs => self.get(element),
            Shape::Members => self.contains(element).then_some(&[]),
        }
    }

    pub(crate) fn expire_time(&self, element: &[u8]) -> Option<u64> {
        let expire_times = self.expire_times.as_ref()?;
        let score = expire_times.score(self.hash(element), element);
        score.map(expire_time_of)
    }

    /// The expire time of `element`, even a past one. `None` if there is no such element, `Some(None)` if it has no TTL.
    pub(in crate::value) fn stored_expire_time(&self, element: &[u8]) -> Option<Option<u64>> {
        let expire_time = self.expire_time(element);
        (expire_time.is_some() || self.contains(element)).then_some(expire_time)
    }

    /// Sets or removes the TTL of `element`, which must exist.
    pub(in crate::value) fn set_expire_time(&mut self, element: &[u8], expire_time: Option<u64>) {
        debug_assert!(
            expire_time.is_none() || self.is_cold(element) || self.contains(element),
            "a deadline without an element would never pass"
        );
        let Some(at) = expire_time else {
            self.take_expire_time(element);
            return;
        };
        let hasher = &self.hasher;
        let rehash = |element: &[u8]| hasher.hash_one(element);
        let expire_times = self.expire_times.get_or_insert_default();
        expire_times.insert(rehash(element), element, score_of(at), &rehash);
    }

    /// Removes the TTL of `element`, and returns its expire time.
    pub(in crate::value) fn take_expire_time(&mut self, element: &[u8]) -> Option<u64> {
        let expire_times = self.expire_times.as_mut()?;
        let hasher = &self.hasher;
        let rehash = |element: &[u8]| hasher.hash_one(element);
        let score = expire_times.remove(rehash(element), element, &rehash);
        if expire_times.is_empty() {
            self.expire_times = None;
        }
        score.map(expire_time_of)
    }

    /// The earliest expire time. Each lookup of the key asks for it.
    #[inline]
    pub(in crate::value) fn first_expire_time(&self) -> Option<u64> {
        let score = self.expire_times.as_ref()?.first_score()?;
        Some(expire_time_of(score))
    }

    /// The expire time at position `rank` in the order of time. Rank 0 is the earliest expire time.
    pub(in crate::value) fn expire_time_at(&self, rank: usize) -> Option<u64> {
        let (_, score) = self.expire_times.as_ref()?.at(rank)?;
        Some(expire_time_of(score))
    }

    /// The elements that have a TTL with their expire times, the earliest first.
    pub(in crate::value) fn expire_times(&self) -> impl Iterator<Item = (&[u8], u64)> {
        let all = self.expire_times.iter().flat_map(|tree| tree.iter_from(0));
        all.map(|(element, score)| (element, expire_time_of(score)))
    }

    /// When the last element expires; `None` if one has no TTL.
    pub(in crate::value) fn last_expire_time(&self) -> Option<u64> {
        self.expire_time_at(self.len().checked_sub(1)?)
    }

    /// Whether `element` has expired at `now_ms`. Reads no page.
    pub(crate) fn is_due(&self, element: &[u8], now_ms: u64) -> bool {
        self.expire_time(element).is_some_and(|at| at <= now_ms)
    }

    /// The elements that have expired at `now_ms`, the earliest first.
    pub fn due_elements(&self, now_ms: u64) -> impl Iterator<Item = &[u8]> {
        let due = self.expire_times().take_while(move |(_, at)| *at <= now_ms);
        due.map(|(element, _)| element)
    }

    /// Pages in the first `most` elements that have expired at `now_ms`.
    pub(crate) fn page_in_due(&mut self, now_ms: u64, most: usize, from: &mut dyn PageReader) {
        let due = self.due_elements(now_ms).take(most);
        let cold = due.filter(|element| self.is_cold(element));
        let cold: Vec<Box<[u8]>> = cold.map(Box::from).collect();
        for element in &cold {
            self.page_in_field(element, from);
        }
    }

    /// How many elements have an expire time of `now_ms` or earlier.
    pub(in crate::value) fn due_len(&self, now_ms: u64) -> usize {
        let due = score_of(now_ms.min(EXACT_MAX));
        let expire_times = self.expire_times.as_ref();
        expire_times.map_or(0, |tree| tree.partition_point(&|score, _| score <= due))
    }

    /// Removes up to `most` elements whose expire time is `now_ms` or earlier, the earliest first, after calling `visit`
    /// with each. Stops at an element whose page is cold.
    pub(in crate::value) fn take_due(
        &mut self,
        now_ms: u64,
        most: usize,
        visit: &mut dyn FnMut(&[u8]),
    ) {
        if self.pages.is_some() {
            return self.take_due_paged(now_ms, most, visit);
        }

        let due = self.due_len(now_ms).min(most);
        let Some(expire_times) = &mut self.expire_times else {
            return;
        };
        let hasher = &self.hasher;
        let fields = &mut self.fields;
        let rehash = |element: &[u8]| hasher.hash_one(element);
        expire_times.remove_range(0..due, &rehash, &mut |element, _| {
            visit(element);
            let was_there = fields.remove(rehash(element), element);
            debug_assert!(was_there, "a deadline is left without its element");
        });
        if expire_times.is_empty() {
            self.expire_times = None;
        }
    }

    /// [`Self::take_due`] for a table with a directory, which must learn of each removal.
    #[cold]
    fn take_due_paged(&mut self, now_ms: u64, most: usize, seen: &mut dyn FnMut(&[u8])) {
        let due = self.due_elements(now_ms).take(most);
        let hot = due.take_while(|element| !self.is_cold(element));
        let hot: Vec<Box<[u8]>> = hot.map(Box::from).collect();
        for element in &hot {
            seen(element);
            let was_there = self.remove(element);
            debug_assert!(was_there, "a deadline is left without its element");
        }
    }

    /// Asserts that each expire time belongs to an element.
    pub(super) fn check_expire_times(&self) {
        let Some(expire_times) = &self.expire_times else {
            return;
        };
        expire_times.check(&|element| self.hash(element));
        assert!(
            !expire_times.is_empty(),
            "a tree without deadlines takes memory"
        );
        let mut elements = expire_times.iter_from(0);
        assert!(
            elements.all(|(element, _)| self.is_cold(element) || self.contains(element)),
            "a deadline is left without its element"
        );
    }
}
