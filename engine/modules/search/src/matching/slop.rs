//! Slop and phrase matching: how near the terms of a query are to each other in a document.
//!
//! Each of the `lists` is a range of `positions` that is sorted and not empty: where one part of the query occurs.

use crate::query::Proximity;
use std::ops::Range;

/// Whether one position can be chosen from each list such that they are as near as `proximity` demands. Changes
/// `lists`.
pub(super) fn are_near(
    positions: &[u32],
    lists: &mut [Range<usize>],
    proximity: Proximity,
) -> bool {
    let slop = proximity.slop.map_or(i64::MAX, i64::from);
    match lists {
        [] | [_] => true,
        [first, rest @ ..] if proximity.is_in_order => {
            // Outside of a phrase, one term of the document can stand for two of the query, as in Redis.
            let gap = i64::from(proximity.is_phrase);
            let mut starts = positions[first.clone()].iter();
            starts.any(|start| follow(positions, rest, i64::from(*start), gap, slop))
        }
        _ => fit_window(positions, lists, slop),
    }
}

/// Whether the lists follow `last` in their order: each at least `gap` further, and with at most `slop` terms between
/// all.
fn follow(
    positions: &[u32],
    lists: &mut [Range<usize>],
    mut last: i64,
    gap: i64,
    slop: i64,
) -> bool {
    let mut between = 0;
    for list in lists {
        let Some(next) = list.find(|index| i64::from(positions[*index]) >= last + gap) else {
            return false;
        };
        list.start = next;
        between += i64::from(positions[next]) - last - 1;
        last = i64::from(positions[next]);
        if between > slop {
            return false;
        }
    }
    true
}

/// Whether a stretch of the document has a position of each list, and at most `slop` other terms.
fn fit_window(positions: &[u32], lists: &mut [Range<usize>], slop: i64) -> bool {
    let others = i64::try_from(lists.len() - 1).unwrap_or(i64::MAX);
    let firsts = lists.iter().map(|list| positions[list.start]);
    let mut end = firsts.max().unwrap_or(0);

    // Slide the window: always advance the list that has the lowest position.
    while let Some(first) = lists.iter_mut().min_by_key(|list| positions[list.start]) {
        let width = i64::from(end - positions[first.start]);
        if width > 0 && width - others <= slop {
            return true;
        }
        first.start += 1;
        if first.start == first.end {
            break;
        }
        end = end.max(positions[first.start]);
    }
    false
}

/// The stretches of a document that a word takes, by its `plain` positions and its pairs as a [joined word](crate::text::JOINED_MARK).
pub(super) fn stretches(plain: &[u32], joined: &[u32]) -> Vec<Range<u32>> {
    let single = plain.iter().map(|&at| at..at.saturating_add(1));
    let pairs = joined.as_chunks().0.iter().map(|&[start, end]| start..end);
    single.chain(pairs).collect()
}

/// Whether a stretch can be chosen for each word such that it begins where that of the word before ends.
pub(super) fn are_adjacent(words: impl Iterator<Item = Vec<Range<u32>>>) -> bool {
    let continuing = |mut earlier: Vec<Range<u32>>, mut later: Vec<Range<u32>>| {
        earlier.sort_unstable_by_key(|stretch| stretch.end);
        later.retain(|next| {
            earlier
                .binary_search_by_key(&next.start, |stretch| stretch.end)
                .is_ok()
        });
        later
    };
    words
        .reduce(continuing)
        .is_some_and(|last| !last.is_empty())
}

/// The number by which some scorers divide the score of a group of `parts` parts: the square root of the sum of the
/// squared distances between successive lists.
pub(super) fn slop(positions: &[u32], lists: &[Range<usize>], parts: usize) -> u32 {
    let positions_of = |list: &Range<usize>| &positions[list.clone()];
    let square = |pair: &[Range<usize>]| {
        u64::from(distance(positions_of(&pair[0]), positions_of(&pair[1]))).pow(2)
    };
    let squares = lists.windows(2).map(square);
    let slop = match squares.fold(0, u64::saturating_add) {
        0 => parts.max(2) as u64 - 1,
        sum => sum.isqrt(),
    };
    u32::try_from(slop).unwrap_or(u32::MAX)
}

/// The smallest difference between a position in `a` and one in `b`.
fn distance(mut a: &[u32], mut b: &[u32]) -> u32 {
    let mut least = u32::MAX;
    while let ([x, after_x @ ..], [y, after_y @ ..]) = (a, b)
        && least > 1
    {
        least = least.min(x.abs_diff(*y));
        (a, b) = if y > x { (after_x, b) } else { (a, after_y) };
    }
    least
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The positions and lists of the letters of `query` in `text`.
    fn lists(text: &str, query: &str) -> (Vec<u32>, Vec<Range<usize>>) {
        let mut positions = Vec::new();
        let mut lists = Vec::new();
        for wanted in query.chars() {
            let start = positions.len();
            positions.extend(
                (1..)
                    .zip(text.chars())
                    .filter(|pair| pair.1 == wanted)
                    .map(|pair| pair.0),
            );
            lists.push(start..positions.len());
        }
        (positions, lists)
    }

    fn near(text: &str, query: &str, slop: Option<u32>, is_in_order: bool) -> bool {
        let (positions, mut lists) = lists(text, query);
        let is_phrase = is_in_order && slop == Some(0);
        are_near(
            &positions,
            &mut lists,
            Proximity {
                slop,
                is_in_order,
                is_phrase,
            },
        )
    }

    #[test]
    fn a_phrase_needs_each_of_its_words_in_turn() {
        assert!(near("axabxabc", "abc", Some(0), true));
        assert!(!near("abxcba", "abc", Some(0), true));
        assert!(near("axaa", "aa", Some(0), true));
        assert!(!near("axa", "aa", Some(0), true));
    }

    #[test]
    fn the_slop_counts_all_words_in_between() {
        assert!(near("cxbxxa", "abc", Some(3), false));
        assert!(!near("cxbxxa", "abc", Some(2), false));
        assert!(!near("cxbxxa", "abc", None, true));
        assert!(near("bxxxxaxxxxb", "ab", None, true));
    }

    #[test]
    fn the_slop_of_a_score_is_the_root_of_the_squared_distances() {
        let (positions, lists) = lists("axbxxcxxxd", "cdba");
        assert_eq!(slop(&positions, &lists, 4), 8);
        assert_eq!(slop(&positions, &lists[..1], 1), 1);
        assert_eq!(slop(&positions, &lists[..1], 3), 2);
    }
}
