//! Small sorted sets: a listpack in which the score follows each member.
//!
//! Invariants: 1. Members are sorted by score, then by their bytes. 2. A score is stored as an integer if it
//! has no fraction and is in the exact range of a double, else as its shortest decimal text.
//! Cost: all operations are O(number of members). Parsing a fractional score costs as much as skipping ten members, so
//! searches read few scores.

use crate::value::sampling::{Random, distinct_positions};
use crate::value::{item_of, pairs_in, with_text};
use dovetail_base::double::{DoubleText, integral, parse_written};
use dovetail_memory::Splice;
use dovetail_memory::listpack::{self, Encoded, Finder, Item, Listpack};
use std::cmp::Ordering;
use std::ops::Range;

/// A search by score first reads only one of this many members.
const STRIDE: usize = 8;

/// A read-only view of a small sorted set. Its methods address members by their byte offset in the listpack.
#[derive(Clone, Copy, Debug)]
pub struct Pairs<'a>(Listpack<'a>);

/// Encodes `score` as an element of a listpack, and passes it to `with`.
fn with_score<R>(score: f64, with: impl FnOnce(Item<'_>) -> R) -> R {
    match integral(score) {
        Some(whole) => with(Item::Int(whole)),
        None => with(item_of(DoubleText::of(score).as_bytes())),
    }
}

/// The score in an element of the listpack.
#[inline]
fn score_of(item: Item<'_>) -> f64 {
    match item {
        #[expect(
            clippy::cast_precision_loss,
            reason = "the integer was converted from a double, so the conversion back is exact"
        )]
        Item::Int(whole) => whole as f64,
        Item::Bytes(text) => parse_written(text),
    }
}

/// Compares a pair of the listpack with a score and a member: by score, then by bytes.
#[inline]
fn compare(held: (Item<'_>, f64), score: f64, member: &[u8]) -> Ordering {
    let by_score = held.1.partial_cmp(&score).unwrap_or(Ordering::Equal);
    by_score.then_with(|| with_text(held.0, |text| text.cmp(member)))
}

impl<'a> Pairs<'a> {
    /// The sorted set in the bytes of a record.
    #[inline]
    pub(in crate::value) fn new(bytes: &'a [u8]) -> Self {
        Self(Listpack::new(bytes))
    }

    /// Asserts that the members are in order.
    pub(in crate::value) fn check(self) {
        let mut last: Option<(Item<'_>, f64)> = None;
        for (member, score) in self.iter() {
            assert!(!score.is_nan(), "a score is a number");
            let order = last.map(|last| with_text(member, |text| compare(last, score, text)));
            assert!(
                order.is_none_or(Ordering::is_lt),
                "a member is not after the one before it: {member:?}"
            );
            last = Some((member, score));
        }
    }

    #[inline]
    pub(super) fn len(self) -> usize {
        pairs_in(self.0)
    }

    /// The member at byte offset `at` with its score, and the offset of the next member.
    #[inline]
    fn pair(self, at: usize) -> ((Item<'a>, f64), usize) {
        let (member, at) = self.0.step(at);
        let (score, next) = self.0.step(at);
        ((member, score_of(score)), next)
    }

    /// The score of the member at `at`.
    fn score_at(self, at: usize) -> f64 {
        score_of(self.0.item(self.0.next(at)))
    }

    /// The member before byte offset `at` with its score, and the offset of that member.
    fn pair_before(self, at: usize) -> ((Item<'a>, f64), usize) {
        let score = self.0.before(at);
        let member = self.0.before(score);
        ((self.0.item(member), score_of(self.0.item(score))), member)
    }

    /// The position of `member`.
    #[inline]
    fn find(self, member: &[u8]) -> Option<usize> {
        let wanted = Encoded::new(item_of(member));
        self.0.find(self.0.begin(), &wanted, 2)
    }

    #[inline]
    pub(super) fn score(self, member: &[u8]) -> Option<f64> {
        self.find(member).map(|at| self.score_at(at))
    }

    /// Like [`Self::score`], as a function for several members.
    pub(super) fn scorer(self) -> impl FnMut(&[u8]) -> Option<f64> {
        let mut finder = Finder::default();
        move |member| {
            let (_, at) = finder.find(self.0, &Encoded::new(item_of(member)), 2)?;
            Some(self.score_at(at))
        }
    }

    pub(super) fn rank(self, member: &[u8]) -> Option<(usize, f64)> {
        let (rank, at) = Finder::default().find(self.0, &Encoded::new(item_of(member)), 2)?;
        Some((rank, self.score_at(at)))
    }

    /// See [`super::ZsetRef::partition_point`].
    pub(super) fn partition_point(self, holds: &dyn Fn(f64, &[u8]) -> bool) -> usize {
        let before =
            |(member, score): &(Item<'_>, f64)| with_text(*member, |text| holds(*score, text));
        self.iter().take_while(before).count()
    }

    /// The rank and the position of the first member for which `is_before` is false. It must be false for all later ones.
    #[inline]
    pub(super) fn search(self, is_before: impl Fn((Item<'a>, f64)) -> bool) -> (usize, usize) {
        let (len, end) = (self.len(), self.0.end());
        if len == 0 {
            return (0, end);
        }

        // A sliding window is trimmed at its front, where there is often nothing to remove.
        let (first, second) = self.pair(self.0.begin());
        if !is_before(first) {
            return (0, self.0.begin());
        }
        // Members are often added in ascending order, and ranges often end at infinity.
        if is_before(self.pair_before(end).0) {
            return (len, end);
        }

        let (mut rank, mut at) = (1, second);
        for stride in [STRIDE, 1] {
            while rank + stride < len {
                let last = (1..stride).fold(at, |at, _| self.0.next(self.0.next(at)));
                let (pair, next) = self.pair(last);
                if !is_before(pair) {
                    break;
                }
                (rank, at) = (rank + stride, next);
            }
        }
        (rank, at)
    }

    /// All members with the texts of their scores.
    pub fn texts(self) -> impl Iterator<Item = (Item<'a>, Item<'a>)> {
        let mut items = self.0.iter();
        std::iter::from_fn(move || Some((items.next()?, items.next()?)))
    }

    /// Visits `wanted` different random members with their scores. All members have the same chance.
    pub fn sample_distinct(
        self,
        wanted: usize,
        random: Random<'_>,
        mut visit: impl FnMut(Item<'a>, f64),
    ) {
        for at in distinct_positions(self.0, 2, wanted, random) {
            visit(self.0.item(at), self.score_at(at));
        }
    }

    pub(super) fn iter(self) -> impl Iterator<Item = (Item<'a>, f64)> {
        self.iter_from(0)
    }

    /// The members from rank `rank` to the last, with their scores.
    pub(super) fn iter_from(self, rank: usize) -> impl Iterator<Item = (Item<'a>, f64)> {
        let mut at = self.0.seek(2 * rank);
        std::iter::from_fn(move || {
            let pair;
            if at == self.0.end() {
                return None;
            }
            (pair, at) = self.pair(at);
            Some(pair)
        })
    }

    /// The members with a rank below `rank`, highest first, with their scores.
    pub(super) fn rev_iter_before(self, rank: usize) -> impl Iterator<Item = (Item<'a>, f64)> {
        let mut at = self.0.seek(2 * rank);
        std::iter::from_fn(move || {
            let pair;
            if at == self.0.begin() {
                return None;
            }
            (pair, at) = self.pair_before(at);
            Some(pair)
        })
    }

    /// The position at which a member with this score belongs.
    fn insert_position(self, score: f64, member: &[u8]) -> usize {
        let (_, at) = self.search(|held| compare(held, score, member).is_lt());
        at
    }

    /// For assertions: whether appending this member keeps the order. It may equal the last member, because a loaded
    /// sorted set is checked for duplicates only when it is complete.
    fn may_end_with(self, score: f64, member: &[u8]) -> bool {
        self.0.is_empty() || compare(self.pair_before(self.0.end()).0, score, member).is_le()
    }

    /// Whether the member at offset `at` can get the new `score` without moving. `end` is the offset of the next
    /// member.
    fn keeps_order(self, at: usize, end: usize, score: f64, member: &[u8]) -> bool {
        let is_behind_left = at == self.0.begin()
            || compare(self.pair_before(at).0, score, member) == Ordering::Less;
        is_behind_left
            && (end == self.0.end()
                || compare(self.pair(end).0, score, member) == Ordering::Greater)
    }
}

/// Sets the score of `member`, and adds it if it is new. Returns its previous score, if it had one.
#[inline]
pub(super) fn insert(buffer: &mut impl Splice, member: &[u8], score: f64) -> Option<f64> {
    let pairs = Pairs::new(buffer.bytes());
    let Some(at) = pairs.find(member) else {
        add(buffer, member, score);
        return None;
    };

    let ((_, before), end) = pairs.pair(at);
    if before == score {
        return Some(before);
    }

    if pairs.keeps_order(at, end, score, member) {
        let at = pairs.0.next(at);
        with_score(score, |item| {
            listpack::replace(buffer, at, &Encoded::new(item));
        });
    } else {
        listpack::remove(buffer, at, end, 2);
        add(buffer, member, score);
    }
    Some(before)
}

/// Adds a new member at its position.
#[inline]
fn add(buffer: &mut impl Splice, member: &[u8], score: f64) {
    let pairs = Pairs::new(buffer.bytes());
    let at = pairs.insert_position(score, member);
    debug_assert!(
        pairs.keeps_order(at, at, score, member),
        "a member is added at the wrong position, or twice"
    );
    insert_at(buffer, at, member, score);
}

#[inline]
fn insert_at(buffer: &mut impl Splice, at: usize, member: &[u8], score: f64) {
    with_score(score, |score| {
        let pair = [Encoded::new(item_of(member)), Encoded::new(score)];
        listpack::insert_all(buffer, at, &pair);
    });
}

/// Appends a member, which must sort after all existing members.
pub(in crate::value) fn push(buffer: &mut impl Splice, member: &[u8], score: f64) {
    let end = buffer.bytes().len();
    debug_assert!(
        Pairs::new(buffer.bytes()).may_end_with(score, member),
        "a member is appended that belongs before others"
    );
    insert_at(buffer, end, member, score);
}

/// Removes `member` and returns its score.
pub(super) fn remove(buffer: &mut impl Splice, member: &[u8]) -> Option<f64> {
    let pairs = Pairs::new(buffer.bytes());
    let at = pairs.find(member)?;
    let ((_, score), end) = pairs.pair(at);
    listpack::remove(buffer, at, end, 2);
    Some(score)
}

/// Removes the members with these ranks, which must exist.
pub(super) fn remove_range(buffer: &mut impl Splice, ranks: Range<usize>) {
    let pack = Pairs::new(buffer.bytes()).0;
    debug_assert!(ranks.end <= pairs_in(pack), "there are no ranks {ranks:?}");
    let from = pack.seek(2 * ranks.start);
    let to = pack.seek(2 * ranks.end);
    listpack::remove(buffer, from, to, 2 * ranks.len());
}
