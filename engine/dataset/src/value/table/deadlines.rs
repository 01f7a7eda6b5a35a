//! The expire times of elements in a hash table: a tree of the elements that have one, ordered by time.

use super::Table;
use dovetail_memory::Shape;

/// The tree stores expire times as `f64` scores, which represent integers exactly up to this number.
const EXACT_MAX: u64 = 1 << f64::MANTISSA_DIGITS;

#[expect(clippy::cast_precision_loss, reason = "deadlines are below 2^53")]
fn score_of(deadline: u64) -> f64 {
    debug_assert!(deadline <= EXACT_MAX, "the deadline would be rounded");
    deadline as f64
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "it was made from a deadline"
)]
fn deadline_of(score: f64) -> u64 {
    score as u64
}

impl Table {
    #[inline]
    pub(in crate::value) fn has_deadlines(&self) -> bool {
        self.deadlines.is_some()
    }

    /// The value of `element`, which is empty for a member of a set; `None` if there is no such element.
    pub(in crate::value) fn value_of(&self, element: &[u8]) -> Option<&[u8]> {
        match self.fields.shape() {
            Shape::Pairs => self.get(element),
            Shape::Members => self.contains(element).then_some(&[]),
        }
    }

    pub(in crate::value) fn deadline(&self, element: &[u8]) -> Option<u64> {
        let deadlines = self.deadlines.as_ref()?;
        let score = deadlines.score(self.hash(element), element);
        score.map(deadline_of)
    }

    /// Sets or removes the TTL of `element`, which must exist.
    pub(in crate::value) fn set_deadline(&mut self, element: &[u8], deadline: Option<u64>) {
        debug_assert!(
            deadline.is_none() || self.contains(element),
            "a deadline without an element would never pass"
        );
        let Some(at) = deadline else {
            return self.forget_deadline(element);
        };
        let hasher = &self.hasher;
        let rehash = |element: &[u8]| hasher.hash_one(element);
        let deadlines = self.deadlines.get_or_insert_default();
        deadlines.insert(rehash(element), element, score_of(at), &rehash);
    }

    pub(super) fn forget_deadline(&mut self, element: &[u8]) {
        let Some(deadlines) = &mut self.deadlines else {
            return;
        };
        let hasher = &self.hasher;
        let rehash = |element: &[u8]| hasher.hash_one(element);
        deadlines.remove(rehash(element), element, &rehash);
        if deadlines.is_empty() {
            self.deadlines = None;
        }
    }

    /// The expire time at position `rank` in the order of time. Rank 0 is the earliest expire time.
    pub(in crate::value) fn deadline_at(&self, rank: usize) -> Option<u64> {
        let (_, score) = self.deadlines.as_ref()?.at(rank)?;
        Some(deadline_of(score))
    }

    /// How many elements have an expire time of `now_ms` or earlier.
    pub(in crate::value) fn due_len(&self, now_ms: u64) -> usize {
        let due = score_of(now_ms.min(EXACT_MAX));
        let deadlines = self.deadlines.as_ref();
        deadlines.map_or(0, |tree| tree.partition_point(&|score, _| score <= due))
    }

    /// Removes up to `most` elements whose expire time is `now_ms` or earlier, the earliest first, after calling `seen`
    /// with each.
    pub(in crate::value) fn take_due(
        &mut self,
        now_ms: u64,
        most: usize,
        seen: &mut dyn FnMut(&[u8]),
    ) {
        let due = self.due_len(now_ms).min(most);
        let Some(deadlines) = &mut self.deadlines else {
            return;
        };
        let (hasher, fields) = (&self.hasher, &mut self.fields);
        let rehash = |element: &[u8]| hasher.hash_one(element);
        deadlines.remove_range(0..due, &rehash, &mut |element, _| {
            seen(element);
            let was_there = fields.remove(rehash(element), element);
            debug_assert!(was_there, "a deadline is left without its element");
        });
        if deadlines.is_empty() {
            self.deadlines = None;
        }
    }

    /// Asserts that each expire time belongs to an element.
    pub(super) fn check_deadlines(&self) {
        let Some(deadlines) = &self.deadlines else {
            return;
        };
        deadlines.check(&|element| self.hash(element));
        assert!(
            !deadlines.is_empty(),
            "a tree without deadlines takes memory"
        );
        let mut elements = deadlines.iter_from(0);
        assert!(
            elements.all(|(element, _)| self.contains(element)),
            "a deadline is left without its element"
        );
    }
}
