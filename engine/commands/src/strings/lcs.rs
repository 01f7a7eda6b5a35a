//! LCS: the longest subsequence that two strings have in common.
//!
//! Shape: dynamic programming over all pairs of prefixes. Only the last row of lengths is kept, and one
//! bit for each pair that says which string to shorten when walking back.
//! Cost: O(n m) time, and one bit of memory for each pair; no bits if only the length is needed.

use super::row;
use bytes::Bytes;
use dovetail_command::collections::notify_key_miss;
use dovetail_command::paged_strings::{PAGES_OF_SHORT_STRING, is_too_long_to_join};
use dovetail_command::rows::READ;
use dovetail_command::{CmdError, Ctx, Flags, Keys, Options, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::value::string::StringRef;
use dovetail_resp::Args;

pub(crate) const SPECS: &[Spec] = &[row("lcs", -3, "7.0.0", Flags::READONLY, lcs)
    .pages(PAGES_OF_SHORT_STRING)
    .cost("O(N*M) where N and M are the lengths of the strings")
    .keys(&[Keys::range(1, 1, 1, READ)])
    .doc(
        "key1 key2 [LEN] [IDX] [MINMATCHLEN min-match-len] [WITHMATCHLEN]",
        "Finds the longest subsequence that two strings have in common.",
    )];

/// The bytes per cell of the LCS table in Redis. The memory limit is checked with this size, so that this server
/// refuses the same requests as Redis.
const PAIR_BYTES: u64 = 4;
/// A row of the table has one bit for each cell, packed into `u64` words.
const WORD_BITS: usize = u64::BITS as usize;
/// How many words of the table can be computed for one step of the work budget.
const WORDS_PER_STEP: u64 = 4;
/// The number of different bytes.
const BYTE_VALUES: usize = 256;

#[derive(Clone, Copy, Debug, Default)]
struct LcsRequest {
    /// LEN: reply with the length only.
    length: bool,
    /// IDX: reply with the positions of the runs.
    positions: bool,
    /// WITHMATCHLEN: add the length of each run.
    with_lengths: bool,
    /// MINMATCHLEN: leave out shorter runs.
    length_min: i64,
}

/// A run of equal bytes: where it ends in each string, and its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Run {
    a_end: usize,
    b_end: usize,
    len: usize,
}

/// `LCS key1 key2 [LEN] [IDX] [MINMATCHLEN min-match-len] [WITHMATCHLEN]`.
/// Replies: the subsequence; with LEN its length; with IDX the length and the positions of the runs,
/// last run first.
fn lcs(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let keys = [ctx.key(args.get(1)), ctx.key(args.get(2))];
    let db = ctx.keyspace.peek_db(ctx.db);
    let entries = [db.read(&keys[0]), db.read(&keys[1])];
    let is_missing = entries.map(|entry| entry.is_none());

    let answer = compute(ctx, args, entries);
    for (key, is_missing) in keys.iter().zip(is_missing) {
        if is_missing {
            notify_key_miss(ctx, key);
        }
    }

    let (request, subsequence) = answer?;
    if request.length {
        ctx.reply.count(subsequence.len);
    } else if request.positions {
        reply_runs(ctx, request, &subsequence);
    } else {
        ctx.reply.bulk(&subsequence.bytes);
    }
    Ok(())
}

/// Checks keys, options and memory, and computes the result.
fn compute(
    ctx: &Ctx<'_>,
    args: &Args<'_>,
    entries: [Option<Entry<'_>>; 2],
) -> Result<(LcsRequest, Subsequence), CmdError> {
    if entries.into_iter().flatten().any(is_too_long_to_join) {
        return refuse(
            "OOM LCS needs its strings in memory, and one of them has more than 8 MB in pages. Compare parts of them instead",
        );
    }

    let text = |entry: Option<Entry<'_>>| match entry {
        None => Some(Bytes::new()),
        Some(entry) => StringRef::of(entry).map(|text| text.to_bytes()),
    };
    let [Some(a), Some(b)] = entries.map(text) else {
        return refuse("ERR The specified keys must contain string values");
    };

    let request = read_options(args)?;

    let detail = if request.length {
        Detail::Length
    } else {
        Detail::Runs
    };
    check_cost(ctx, args, a.len(), b.len(), detail)?;
    Ok((request, longest_subsequence(&a, &b, detail)))
}

/// Refuses strings of these lengths if their table would take too much memory or time.
fn check_cost(
    ctx: &Ctx<'_>,
    args: &Args<'_>,
    a_len: usize,
    b_len: usize,
    detail: Detail,
) -> Outcome {
    let pairs = (a_len as u64 + 1).saturating_mul(b_len as u64 + 1);
    if pairs.saturating_mul(PAIR_BYTES) > ctx.config.limits.proto_max_bulk_len {
        return refuse(
            "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len",
        );
    }

    // The table has one row for each byte of `a`, and one column for each byte of `b`.
    let row_words = b_len.div_ceil(WORD_BITS) as u64;
    let steps = a_len as u64 * row_words / WORDS_PER_STEP;

    // Each distinct byte of `a` has a mask that is as long as a row.
    let mask_rows = a_len.min(BYTE_VALUES);
    let rows_in_memory = (mask_rows + detail.kept_rows(a_len)) as u64;
    let memory = rows_in_memory * row_words * size_of::<u64>() as u64;
    ctx.check_budget(args, steps, memory)
}

/// Reads the options of LCS, which follow the two keys.
fn read_options(args: &Args<'_>) -> Result<LcsRequest, CmdError> {
    let mut request = LcsRequest::default();
    let mut options = Options::from(args, 3);
    while options.left() > 0 {
        if options.take("idx") {
            request.positions = true;
        } else if options.take("len") {
            request.length = true;
        } else if options.take("withmatchlen") {
            request.with_lengths = true;
        } else if options.take("minmatchlen") {
            request.length_min = options.integer()?.max(0);
        } else {
            return Err(CmdError::Syntax);
        }
    }

    if request.positions && request.length {
        return refuse("ERR If you want both the length and indexes, please just use IDX.");
    }
    Ok(request)
}

/// Writes the reply for IDX: the positions of each long enough run in both strings, and the total
/// length.
fn reply_runs(ctx: &mut Ctx<'_>, request: LcsRequest, subsequence: &Subsequence) {
    let is_long = |run: &&Run| i64::try_from(run.len).is_ok_and(|len| len >= request.length_min);
    let reply = &mut ctx.reply;

    reply.map(2);
    reply
        .field("matches")
        .array(subsequence.runs.iter().filter(is_long).count());
    for run in subsequence.runs.iter().filter(is_long) {
        reply.array(if request.with_lengths { 3 } else { 2 });
        for end in [run.a_end, run.b_end] {
            reply.array(2);
            reply.count(end - run.len);
            reply.count(end - 1);
        }
        if request.with_lengths {
            reply.count(run.len);
        }
    }
    reply.field("len").count(subsequence.len);
}

/// Selects how much LCS computes: only the length, or also the subsequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Detail {
    /// Only the length.
    Length,
    /// The subsequence itself, and the positions of its matching ranges.
    Runs,
}

impl Detail {
    /// How many of the table's `rows` stay in memory, for the walk back through it.
    const fn kept_rows(self, rows: usize) -> usize {
        match self {
            Self::Length => 0,
            Self::Runs => rows,
        }
    }
}

/// A longest common subsequence. With [`Detail::Length`], only `len` is set.
#[derive(Debug, Default)]
struct Subsequence {
    len: usize,
    bytes: Vec<u8>,
    /// The runs of equal bytes, last run first.
    runs: Vec<Run>,
}

/// Finds a longest common subsequence of `a` and `b`.
///
/// The table has a row for each byte of `a` and a column for each byte of `b`. A row is a bit
/// vector: a bit is clear in each column where the LCS of the two prefixes gets one byte longer.
/// So the number of clear bits in the last row is the length of the result.
fn longest_subsequence(a: &[u8], b: &[u8], detail: Detail) -> Subsequence {
    let row_words = b.len().div_ceil(WORD_BITS);
    let masks = masks_of(a, b);

    // The inverted rows, one after the other: a set bit tells `walk_back` to go back in `a`.
    let mut directions = Vec::with_capacity(row_words * detail.kept_rows(a.len()));
    let mut row = vec![u64::MAX; row_words];
    for byte in a {
        advance_row(&mut row, &masks[usize::from(*byte)]);
        if detail == Detail::Runs {
            directions.extend(row.iter().map(|word| !word));
        }
    }

    let len: usize = row.iter().map(|word| word.count_zeros() as usize).sum();
    debug_assert!(
        len <= a.len().min(b.len()),
        "a common subsequence is longer than a string"
    );
    let mut found = Subsequence {
        len,
        ..Subsequence::default()
    };
    if detail == Detail::Runs {
        walk_back(a, b, &directions, &mut found);
    }
    found
}

/// Turns `row` into the next row of the table. `matches` has a bit for each column whose byte of
/// `b` equals the next byte of `a`.
///
/// In each run of set bits, the addition clears the first bit that has a match, and its carry sets
/// the clear bit that ends the run: the LCS now reaches that length in an earlier column. Source:
/// Crochemore and others, "A fast and practical bit-vector algorithm for the longest common
/// subsequence problem" (2001).
#[inline]
fn advance_row(row: &mut [u64], matches: &[u64]) {
    let mut carry = false;
    for (word, mask) in row.iter_mut().zip(matches) {
        let (sum, next_carry) = word.carrying_add(*word & mask, carry);
        *word = sum | (*word & !mask);
        carry = next_carry;
    }
}

/// For each byte that `a` has, a bit for each position at which `b` has it. Empty for other bytes.
fn masks_of(a: &[u8], b: &[u8]) -> Vec<Vec<u64>> {
    let mut masks = vec![Vec::new(); BYTE_VALUES];
    for byte in a {
        masks[usize::from(*byte)].resize(b.len().div_ceil(WORD_BITS), 0);
    }
    for (column, byte) in b.iter().enumerate() {
        if let Some(word) = masks[usize::from(*byte)].get_mut(column / WORD_BITS) {
            *word |= 1 << (column % WORD_BITS);
        }
    }
    masks
}

/// Collects the `found.len` bytes of the subsequence and their runs, starting at the end of both
/// strings. Where their bytes differ, the bit in `directions` says which string to shorten.
fn walk_back(a: &[u8], b: &[u8], directions: &[u64], found: &mut Subsequence) {
    let row_words = b.len().div_ceil(WORD_BITS);
    let goes_back_in_a = |row: usize, column: usize| {
        let word = directions[row * row_words + column / WORD_BITS];
        word & (1 << (column % WORD_BITS)) != 0
    };

    let len = found.len;
    found.bytes.reserve_exact(len);
    let mut a_end = a.len();
    let mut b_end = b.len();
    let mut run: Option<Run> = None;
    while found.bytes.len() < len {
        if a[a_end - 1] == b[b_end - 1] {
            found.bytes.push(a[a_end - 1]);
            let open_run = run.get_or_insert(Run {
                a_end,
                b_end,
                len: 0,
            });
            open_run.len += 1;
            a_end -= 1;
            b_end -= 1;
            continue;
        }

        if let Some(ended_run) = run.take() {
            found.runs.push(ended_run);
        }
        if goes_back_in_a(a_end - 1, b_end - 1) {
            a_end -= 1;
        } else {
            b_end -= 1;
        }
    }

    found.runs.extend(run);
    debug_assert_eq!(
        found.runs.iter().map(|run| run.len).sum::<usize>(),
        len,
        "the runs are all of the subsequence"
    );
    found.bytes.reverse();
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The textbook algorithm with the full table, as a reference.
    fn naive(a: &[u8], b: &[u8]) -> usize {
        let mut table = vec![vec![0; b.len() + 1]; a.len() + 1];
        for i in 1..=a.len() {
            for j in 1..=b.len() {
                table[i][j] = if a[i - 1] == b[j - 1] {
                    table[i - 1][j - 1] + 1
                } else {
                    table[i - 1][j].max(table[i][j - 1])
                };
            }
        }
        table[a.len()][b.len()]
    }

    fn is_subsequence(part: &[u8], whole: &[u8]) -> bool {
        let mut rest = whole.iter();
        part.iter().all(|byte| rest.any(|other| other == byte))
    }

    #[test]
    fn runs_are_returned_last_first() {
        let found = longest_subsequence(b"ohmytext", b"mynewtext", Detail::Runs);
        assert_eq!(found.bytes, b"mytext");
        let runs = [
            Run {
                a_end: 8,
                b_end: 9,
                len: 4,
            },
            Run {
                a_end: 4,
                b_end: 2,
                len: 2,
            },
        ];
        assert_eq!(found.runs, runs);
    }

    #[test]
    fn empty_strings_have_nothing_in_common() {
        for (a, b) in [("", ""), ("a", ""), ("", "a")] {
            let found = longest_subsequence(a.as_bytes(), b.as_bytes(), Detail::Runs);
            assert_eq!((found.len, found.runs.len()), (0, 0));
        }
    }

    proptest! {
        #[test]
        fn the_result_is_common_to_both_strings_and_has_the_greatest_length(
            a in prop::collection::vec(b'a'..b'e', 0..150),
            b in prop::collection::vec(b'a'..b'e', 0..150),
        ) {
            let found = longest_subsequence(&a, &b, Detail::Runs);
            prop_assert_eq!(found.len, naive(&a, &b));
            prop_assert_eq!(found.len, longest_subsequence(&a, &b, Detail::Length).len);
            prop_assert_eq!(found.len, found.bytes.len());
            prop_assert!(is_subsequence(&found.bytes, &a) && is_subsequence(&found.bytes, &b));
            let mut together = Vec::new();
            for run in found.runs.iter().rev() {
                let in_a = &a[run.a_end - run.len..run.a_end];
                prop_assert_eq!(in_a, &b[run.b_end - run.len..run.b_end]);
                together.extend_from_slice(in_a);
            }
            prop_assert_eq!(together, found.bytes);
        }
    }
}
