//! The leaf of [`RankTree`](super::RankTree): members with their scores, packed into one block.
//!
//! The block has four sections: one byte of each member's hash (the tags), the sizes, the scores, and the
//! members one after another. The first three sections have room for a multiple of [`STEP`] members, and the
//! block has the size of an allocator class. So most changes need no new block and do not move the sections.
//! A member longer than [`INLINE_MAX`] is stored as the index of a long string.
//! Invariant: the members are in the order of (score, bytes).

use std::cmp::Ordering;
use std::ops::Range;

use super::tree::LEAF_MAX;
use crate::arena::NONE;
use crate::chunked_vec::heap_bytes;
use crate::long_strings::LongStrings;
use crate::mover::Mover;
use crate::prefetch;

/// The largest member that is stored in the block, in bytes.
const INLINE_MAX: usize = 128;
/// The marker that is stored instead of a size if the member is a long string.
const LONG: u8 = 0xff;
/// Bytes of the index of a long string.
const INDEX_BYTES: u8 = 4;
const SCORE: usize = size_of::<f64>();
const LINE: usize = 64;
/// How many cache lines are prefetched at most: enough for a leaf with short members.
const LINES: usize = 20;
/// Bytes that each member needs besides its text: tag, size and score.
const HEAD: usize = 2 + SCORE;
/// The arrays of tags, sizes and scores grow and shrink by this many members.
const STEP: usize = 8;
/// The lowest bit of each byte of a word.
const LOWEST_BITS: u64 = u64::from_ne_bytes([1; 8]);

const _: () = assert!(
    LEAF_MAX <= u64::BITS as usize && LEAF_MAX <= HEAD * STEP,
    "a scan reads `LEAF_MAX` tags of any leaf that has a member"
);

/// A leaf with its links to other nodes.
#[derive(Clone, Debug)]
pub(super) struct Leaf {
    block: Box<[u8]>,
    len: u8,
    /// The last known position of this leaf in its parent. Only a hint: it may be outdated.
    pub(super) position_hint: u8,
    /// Bytes of the block that are in use.
    used: u16,
    pub(super) parent: u32,
    pub(super) prev: u32,
    pub(super) next: u32,
}

/// How many bytes a member takes in the block, given its size byte. A long member takes only its index.
#[inline]
fn stored_len(size: u8) -> u8 {
    if size == LONG { INDEX_BYTES } else { size }
}

/// Adds up the [`stored_len`] of eight size bytes in pairs. The four sums have 16 bits each.
#[inline(always)]
const fn pair_sums(sizes: u64) -> u64 {
    const EVEN_BYTES: u64 = 0x00ff_00ff_00ff_00ff;
    const _: () = assert!(INLINE_MAX <= 0x80, "only LONG has both its end bits set");

    let longs = sizes & (sizes >> 7) & LOWEST_BITS;
    // The unused sizes after the last member can be anything, but a borrow never reaches an earlier one.
    let lens = sizes.wrapping_sub(longs * (LONG - INDEX_BYTES) as u64);
    (lens & EVEN_BYTES) + ((lens >> 8) & EVEN_BYTES)
}

/// Keeps the `count` lowest bytes of `word`, which must be fewer than eight.
#[inline(always)]
const fn first_bytes(word: u64, count: usize) -> u64 {
    word & !(u64::MAX << (8 * count))
}

/// The total of four sums of 16 bits.
#[inline(always)]
const fn total(sums: u64) -> usize {
    (sums.wrapping_mul(0x0001_0001_0001_0001) >> 48) as usize
}

/// Compares by score, then by bytes. Positive and negative zero are equal.
#[inline]
pub(super) fn compare(a: (f64, &[u8]), b: (f64, &[u8])) -> Ordering {
    match a.0.partial_cmp(&b.0) {
        Some(Ordering::Equal) | None => a.1.cmp(b.1),
        Some(order) => order,
    }
}

impl Leaf {
    pub(super) fn new(parent: u32) -> Self {
        Self {
            block: Box::default(),
            len: 0,
            position_hint: 0,
            used: 0,
            parent,
            prev: NONE,
            next: NONE,
        }
    }

    #[inline]
    pub(super) const fn len(&self) -> usize {
        self.len as usize
    }

    /// Whether the members are kept elsewhere; see the module `cold`.
    #[inline]
    pub(super) const fn is_cold(&self) -> bool {
        self.len > 0 && self.used == 0
    }

    /// Makes this leaf cold. The caller must free its long strings.
    pub(super) fn free_block(&mut self) {
        (self.block, self.used) = (Box::default(), 0);
    }

    /// Makes this empty leaf a cold one with `len` members.
    pub(super) fn set_cold_len(&mut self, len: u8) {
        debug_assert_eq!(self.len, 0, "the leaf is empty");
        self.len = len;
    }

    /// Makes this cold leaf an empty one. Returns how many members it had.
    pub(super) fn clear_cold(&mut self) -> usize {
        assert!(self.is_cold(), "the block would be left");
        std::mem::take(&mut self.len).into()
    }

    /// Heap bytes of the block.
    pub(super) const fn bytes(&self) -> usize {
        self.block.len()
    }

    /// Prefetches the block.
    #[inline]
    pub(super) fn prefetch(&self) {
        let block = self.block.as_ptr();
        let end = usize::from(self.used).min(LINES * LINE);
        for offset in (0..end).step_by(LINE) {
            prefetch::line(block.wrapping_add(offset));
        }
    }

    #[inline]
    fn used(&self) -> &[u8] {
        &self.block[..usize::from(self.used)]
    }

    /// Reallocates the block if `used` bytes need a different size class.
    #[inline]
    fn fit(&mut self, used: usize) {
        let room = heap_bytes(used);
        if room != self.block.len() {
            self.move_to(room);
        }
        self.used = u16::try_from(used).expect("leaves are small");
    }

    #[cold]
    fn move_to(&mut self, room: usize) {
        let mut block = std::mem::take(&mut self.block).into_vec();
        block.reserve_exact(room.saturating_sub(block.len()));
        block.resize(room, 0);
        self.block = block.into_boxed_slice();
    }

    /// The capacity of the arrays of tags, sizes and scores, in members.
    #[inline]
    const fn room(&self) -> usize {
        self.len().next_multiple_of(STEP)
    }

    #[inline]
    fn tags(&self) -> &[u8] {
        &self.block[..self.len()]
    }

    #[inline]
    fn sizes(&self) -> &[u8] {
        &self.block[self.room()..][..self.len()]
    }

    #[inline]
    fn scores(&self) -> &[[u8; SCORE]] {
        self.block[2 * self.room()..][..SCORE * self.len()]
            .as_chunks()
            .0
    }

    #[inline]
    pub(super) fn score(&self, at: usize) -> f64 {
        f64::from_le_bytes(self.scores()[at])
    }

    /// The offset of member `at` in the block. `at` may be the number of members; then this is the end.
    #[inline]
    pub(super) fn offset(&self, at: usize) -> usize {
        debug_assert!(at <= self.len(), "the leaf has no member {at}");
        let (sizes, _) = self.block[self.room()..].as_chunks::<STEP>();
        let mut passed = 0;
        for group in &sizes[..at / STEP] {
            passed += pair_sums(u64::from_le_bytes(*group));
        }
        if let Some(group) = sizes.get(at / STEP) {
            passed += pair_sums(first_bytes(u64::from_le_bytes(*group), at % STEP));
        }
        HEAD * self.room() + total(passed)
    }

    /// How many bytes member `at` takes in the block, not counting its tag, size and score.
    #[inline]
    pub(super) fn stored_len(&self, at: usize) -> usize {
        usize::from(stored_len(self.sizes()[at]))
    }

    /// The index in `LongStrings`, if member `at` is stored outside the block.
    pub(super) fn long_string(&self, at: usize) -> Option<u32> {
        (self.sizes()[at] == LONG).then(|| self.long_string_at(self.offset(at)))
    }

    fn long_string_at(&self, offset: usize) -> u32 {
        let bytes = self.block[offset..offset + LongStrings::INDEX_BYTES].try_into();
        u32::from_le_bytes(bytes.expect("an index has four bytes"))
    }

    /// The bytes of member `at`, for a caller that already knows its offset in the block.
    #[inline(always)]
    pub(super) fn member_at<'a>(
        &'a self,
        at: usize,
        offset: usize,
        longs: &'a LongStrings,
    ) -> &'a [u8] {
        match self.sizes()[at] {
            LONG => longs.get(self.long_string_at(offset)),
            size => &self.block[offset..offset + usize::from(size)],
        }
    }

    #[inline]
    pub(super) fn member<'a>(&'a self, at: usize, longs: &'a LongStrings) -> &'a [u8] {
        self.member_at(at, self.offset(at), longs)
    }

    /// Calls `visit` for a range of members with their scores, in order.
    #[inline]
    pub(super) fn visit<'a>(
        &'a self,
        range: Range<usize>,
        longs: &'a LongStrings,
        visit: &mut impl FnMut(&'a [u8], f64),
    ) {
        let mut offset = self.offset(range.start);
        let sizes = self.sizes()[range.clone()].iter();
        for (&size, &score) in sizes.zip(&self.scores()[range]) {
            let end = offset + usize::from(stored_len(size));
            let member = match size {
                LONG => longs.get(self.long_string_at(offset)),
                _ => &self.block[offset..end],
            };
            offset = end;
            visit(member, f64::from_le_bytes(score));
        }
    }

    /// Member `at` with its score.
    pub(super) fn pair<'a>(&'a self, at: usize, longs: &'a LongStrings) -> (f64, &'a [u8]) {
        (self.score(at), self.member(at, longs))
    }

    /// A bit for each member, which is set if its stored hash byte is `tag`. Compares eight bytes at a time, without
    /// a branch.
    #[inline]
    fn tag_bits(&self, tag: u8) -> u64 {
        const LOW_BITS: u64 = u64::from_ne_bytes([0x7f; 8]);
        /// A multiplication by this moves the lowest bits of all bytes into the highest byte.
        const GATHER: u64 = 0x0102_0408_1020_4080;
        let Some(tags) = self.block.first_chunk::<LEAF_MAX>() else {
            assert!(!self.is_cold(), "this leaf is cold");
            return 0;
        };
        let mut bits = 0;
        for (nth, word) in tags.as_chunks().0.iter().enumerate() {
            let differences = u64::from_le_bytes(*word) ^ u64::from_ne_bytes([tag; 8]);
            let equal = !(((differences & LOW_BITS) + LOW_BITS) | differences | LOW_BITS);
            bits |= ((equal >> 7).wrapping_mul(GATHER) >> 56) << (8 * nth);
        }
        bits & !u64::MAX.unbounded_shl(self.len.into())
    }

    /// The positions of all members whose stored hash byte is `tag`: the candidates of a lookup.
    #[inline]
    pub(super) fn tagged(&self, tag: u8) -> impl Iterator<Item = usize> {
        let mut bits = self.tag_bits(tag);
        std::iter::from_fn(move || {
            let at = (bits != 0).then(|| bits.trailing_zeros() as usize);
            bits &= bits.wrapping_sub(1);
            at
        })
    }

    /// Whether `member` is at position `at`, which may be after the last member.
    #[inline]
    pub(super) fn has_at(&self, at: usize, tag: u8, member: &[u8], longs: &LongStrings) -> bool {
        self.tags().get(at) == Some(&tag) && self.member(at, longs) == member
    }

    /// The position of `member`. Compares eight tags at a time, and adds up the sizes of the members that it passes.
    #[inline]
    pub(super) fn find(&self, tag: u8, member: &[u8], longs: &LongStrings) -> Option<usize> {
        assert!(!self.is_cold(), "this leaf is cold");
        let room = self.room();
        let (tags, _) = self.block[..room].as_chunks::<STEP>();
        let (sizes, _) = self.block[room..2 * room].as_chunks::<STEP>();

        let mut passed = 0;
        for group in 0..room / STEP {
            let sizes = u64::from_le_bytes(sizes[group]);
            let differences = u64::from_le_bytes(tags[group]) ^ (u64::from(tag) * LOWEST_BITS);
            // The highest bit of each byte that is zero. A byte after such a byte can be a false positive.
            let mut candidates =
                differences.wrapping_sub(LOWEST_BITS) & !differences & (LOWEST_BITS << 7);

            while candidates != 0 {
                let nth = candidates.trailing_zeros() as usize / 8;
                let at = group * STEP + nth;
                let earlier = first_bytes(sizes, nth);
                let offset = HEAD * room + total(passed + pair_sums(earlier));
                if at < self.len() && self.member_at(at, offset, longs) == member {
                    return Some(at);
                }
                candidates &= candidates - 1;
            }
            passed += pair_sums(sizes);
        }
        None
    }

    /// The number of members before `(score, member)`.
    pub(super) fn before(&self, score: f64, member: &[u8], longs: &LongStrings) -> usize {
        let scores = self.scores();
        let low = scores.partition_point(|&other| f64::from_le_bytes(other) < score);
        if scores
            .get(low)
            .is_none_or(|&other| f64::from_le_bytes(other) != score)
        {
            return low;
        }
        let ties = scores[low..].partition_point(|&other| f64::from_le_bytes(other) == score);
        low + first_false(ties, |at| self.member(low + at, longs) < member)
    }

    /// The number of leading members for which the predicate `holds` is true.
    pub(super) fn partition(
        &self,
        holds: &dyn Fn(f64, &[u8]) -> bool,
        longs: &LongStrings,
    ) -> usize {
        first_false(self.len(), |at| {
            holds(self.score(at), self.member(at, longs))
        })
    }

    /// Inserts a member before member `at`. `tag` is one byte of its hash. A long member is stored
    /// in `longs`, and the leaf has only its index.
    #[expect(clippy::cast_possible_truncation, reason = "inline lengths fit a byte")]
    pub(super) fn insert(
        &mut self,
        at: usize,
        tag: u8,
        score: f64,
        member: &[u8],
        longs: &mut LongStrings,
    ) {
        let index;
        let (size, stored): (u8, &[u8]) = if member.len() <= INLINE_MAX {
            (member.len() as u8, member)
        } else {
            index = longs.add(member).to_le_bytes();
            (LONG, &index)
        };

        let len = self.len();
        let mut room = self.room();
        let mut used = self.used().len();
        let mut offset = self.offset(at);
        // The sections for tags, sizes and scores grow by `STEP` members at a time.
        let step = if len == room { STEP } else { 0 };
        self.fit(used + HEAD * step + stored.len());

        let block = &mut self.block;
        if step > 0 {
            // Move the last section first, so that nothing is overwritten before it has moved.
            block.copy_within(HEAD * room..used, HEAD * (room + step));
            block.copy_within(2 * room..HEAD * room, 2 * (room + step));
            block.copy_within(room..2 * room, room + step);
            room += step;
            used += HEAD * step;
            offset += HEAD * step;
        }

        // Open a gap in each section: members, scores, sizes and tags.
        block.copy_within(offset..used, offset + stored.len());
        let scores = 2 * room + SCORE * at;
        block.copy_within(scores..2 * room + SCORE * len, scores + SCORE);
        block.copy_within(room + at..room + len, room + at + 1);
        block.copy_within(at..len, at + 1);

        block[at] = tag;
        block[room + at] = size;
        block[scores..scores + SCORE].copy_from_slice(&score.to_le_bytes());
        block[offset..][..stored.len()].copy_from_slice(stored);
        self.len += 1;
    }

    /// Gives an empty or cold leaf its `members`, which are in order, and their `tags`.
    #[expect(
        clippy::cast_possible_truncation,
        reason = "inline lengths and the number of members fit a byte"
    )]
    pub(super) fn fill(
        &mut self,
        members: &[(impl AsRef<[u8]>, f64)],
        tags: impl Iterator<Item = u8>,
        longs: &mut LongStrings,
    ) {
        debug_assert!(
            self.used == 0 && members.len() <= LEAF_MAX,
            "the leaf has room"
        );

        let size_of = |member: &[u8]| {
            if member.len() <= INLINE_MAX {
                member.len() as u8
            } else {
                LONG
            }
        };
        let sizes = members.iter().map(|(member, _)| size_of(member.as_ref()));

        self.len = members.len() as u8;
        let room = self.room();
        let mut offset = HEAD * room;
        self.fit(offset + sizes.map(stored_len).map(usize::from).sum::<usize>());

        // The block has four sections: `room` tags (a byte of each hash), `room` sizes, `room`
        // scores, and the members.
        for (at, ((member, score), tag)) in members.iter().zip(tags).enumerate() {
            let member = member.as_ref();
            let size = size_of(member);
            self.block[at] = tag;
            self.block[room + at] = size;
            self.block[2 * room + SCORE * at..][..SCORE].copy_from_slice(&score.to_le_bytes());
            let body = &mut self.block[offset..][..usize::from(stored_len(size))];
            match size {
                LONG => body.copy_from_slice(&longs.add(member).to_le_bytes()),
                _ => body.copy_from_slice(member),
            }
            offset += body.len();
        }
    }

    /// Removes member `at`. The caller must free its long string.
    pub(super) fn remove(&mut self, at: usize) {
        let len = self.len();
        let room = self.room();
        let mut used = self.used().len();
        let offset = self.offset(at);
        let stored_len = self.stored_len(at);

        // Close the gap in each section: tags, sizes, scores and members.
        let block = &mut self.block;
        let scores = 2 * room + SCORE * at;
        block.copy_within(at + 1..len, at);
        block.copy_within(room + at + 1..room + len, room + at);
        block.copy_within(scores + SCORE..2 * room + SCORE * len, scores);
        block.copy_within(offset + stored_len..used, offset);
        used -= stored_len;

        // A whole `STEP` is unused now, so the sections move closer together.
        if len + STEP == room + 1 {
            let less = room - STEP;
            block.copy_within(room..room + less, less);
            block.copy_within(2 * room..2 * room + SCORE * less, 2 * less);
            block.copy_within(HEAD * room..used, HEAD * less);
            used -= HEAD * STEP;
        }

        self.fit(used);
        self.len -= 1;
    }

    /// Changes the score of member `from` and moves it, so that it ends up at position `to`.
    pub(super) fn shift(&mut self, from: usize, to: usize, score: f64) {
        let room = self.room();
        let low = from.min(to);
        let high = from.max(to);
        let stored_len = self.stored_len(from);
        let start = self.offset(low);
        let end = self.offset(high + 1);

        let rotate = |part: &mut [u8], step| {
            if from < to {
                part.rotate_left(step);
            } else {
                part.rotate_right(step);
            }
        };

        // Rotate each section of the block: tags, sizes, scores and members.
        rotate(&mut self.block[low..=high], 1);
        rotate(&mut self.block[room + low..=room + high], 1);
        rotate(
            &mut self.block[2 * room + SCORE * low..2 * room + SCORE * (high + 1)],
            SCORE,
        );
        rotate(&mut self.block[start..end], stored_len);
        self.block[2 * room + SCORE * to..][..SCORE].copy_from_slice(&score.to_le_bytes());
    }

    /// Builds one block from the given ranges of members. Returns the block, its number of members, and its used
    /// bytes.
    fn gather(parts: &[(&Self, Range<usize>)]) -> (Box<[u8]>, u8, u16) {
        let len: usize = parts.iter().map(|(_, range)| range.len()).sum();
        let body = |leaf: &Self, range: &Range<usize>| {
            let start = leaf.offset(range.start);
            start..leaf.offset(range.end)
        };
        let bodies = parts.iter().map(|(leaf, range)| body(leaf, range).len());
        let room = len.next_multiple_of(STEP);
        let used = HEAD * room + bodies.sum::<usize>();

        // Copy each of the four sections: tags, sizes and scores with `room` places each, and
        // members.
        let mut block = vec![0; heap_bytes(used)].into_boxed_slice();
        let mut at = 0;
        let mut offset = HEAD * room;
        for (leaf, range) in parts {
            let mut put = |to: usize, bytes: &[u8]| {
                block[to..to + bytes.len()].copy_from_slice(bytes);
            };
            let body = body(leaf, range);
            put(at, &leaf.tags()[range.clone()]);
            put(room + at, &leaf.sizes()[range.clone()]);
            put(
                2 * room + SCORE * at,
                leaf.scores()[range.clone()].as_flattened(),
            );
            put(offset, &leaf.block[body.clone()]);
            at += range.len();
            offset += body.len();
        }

        debug_assert_eq!((at, offset), (len, used), "the parts fill the block");
        let len = u8::try_from(len).expect("leaves are small");
        let used = u16::try_from(used).expect("leaves are small");
        (block, len, used)
    }

    /// Removes the members of `range`. The caller must free their long strings.
    pub(super) fn cut(&mut self, range: Range<usize>) {
        let parts = [(&*self, 0..range.start), (&*self, range.end..self.len())];
        (self.block, self.len, self.used) = Self::gather(&parts);
    }

    /// Moves the members at position `at` and later to the beginning of `right`.
    pub(super) fn give_right(&mut self, at: usize, right: &mut Self) {
        let parts = [(&*self, at..self.len()), (&*right, 0..right.len())];
        (right.block, right.len, right.used) = Self::gather(&parts);
        self.cut(at..self.len());
    }

    /// Moves the members before `at` to the end of `left`.
    pub(super) fn give_left(&mut self, at: usize, left: &mut Self) {
        let parts = [(&*left, 0..left.len()), (&*self, 0..at)];
        (left.block, left.len, left.used) = Self::gather(&parts);
        self.cut(0..at);
    }

    /// For assertions: whether member `at` sorts strictly between its neighbours.
    pub(super) fn is_in_order(&self, at: usize, longs: &LongStrings) -> bool {
        let is_less = |at: usize| compare(self.pair(at, longs), self.pair(at + 1, longs)).is_lt();
        (at == 0 || is_less(at - 1)) && (at + 1 == self.len() || is_less(at))
    }

    /// Asserts that the members are in order, and that the block has the correct size.
    pub(super) fn check(&self, longs: &LongStrings) {
        assert_eq!(self.offset(self.len()), self.used().len(), "bytes in use");
        let class = heap_bytes(self.used().len());
        assert_eq!(
            self.block.len(),
            class,
            "the block has the smallest size class"
        );
        for at in 1..self.len() {
            let order = compare(self.pair(at - 1, longs), self.pair(at, longs));
            assert_eq!(order, Ordering::Less, "members are in order");
        }
    }

    /// The hash byte that the leaf stores for member `at`.
    pub(super) fn tag(&self, at: usize) -> u8 {
        self.tags()[at]
    }

    /// Shows the heap blocks to active defrag.
    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        mover.slice(&mut self.block);
    }
}

/// Binary search: the first number of `0..end` for which `holds` is false, or `end`.
#[inline]
pub(super) fn first_false(end: usize, holds: impl Fn(usize) -> bool) -> usize {
    let mut low = 0;
    let mut high = end;
    while low < high {
        let middle = usize::midpoint(low, high);
        if holds(middle) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    low
}
