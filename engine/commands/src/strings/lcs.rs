//! LCS: the longest subsequence that two strings have in common.
//!
//! Shape: dynamic programming over all pairs of prefixes. Only the last row of lengths is kept, and one
//! bit for each pair that says which string to shorten when walking back.
//! Cost: O(n m) time, and one bit of memory for each pair; no bits if only the length is needed.

use super::row;
use bytes::Bytes;
use dovetail_command::collections::notify_key_miss;
use dovetail_command::rows::READ;
use dovetail_command::{CmdError, Ctx, Flags, Keys, Options, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::value::string::StringRef;
use dovetail_resp::Args;

pub(crate) const SPECS: &[Spec] = &[row("lcs", -3, "7.0.0", Flags::READONLY, lcs)
    .cost("O(N*M) where N and M are the lengths of the strings")
    .keys(&[Keys::range(1, 1, 1, READ)])
    .doc(
        "key1 key2 [LEN] [IDX] [MINMATCHLEN min-match-len] [WITHMATCHLEN]",
        "Finds the longest subsequence that two strings have in common.",
    )];

/// The bytes per cell of the LCS table in Redis. The memory limit is checked with this size, so that this server
/// refuses the same requests as Redis.
const PAIR_BYTES: u64 = 4;

#[derive(Clone, Copy, Debug, Default)]
struct LcsRequest {
    length: bool,
    positions: bool,
    with_lengths: bool,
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

    let (request, common) = answer?;
    if request.length {
        ctx.reply.count(common.len);
    } else if request.positions {
        reply_runs(ctx, request, &common);
    } else {
        ctx.reply.bulk(&common.bytes);
    }
    Ok(())
}

/// Checks keys, options and memory, and computes the result.
fn compute(
    ctx: &Ctx<'_>,
    args: &Args<'_>,
    entries: [Option<Entry<'_>>; 2],
) -> Result<(LcsRequest, Common), CmdError> {
    let text = |entry: Option<Entry<'_>>| match entry {
        None => Some(Bytes::new()),
        Some(entry) => StringRef::of(entry).map(|text| text.to_bytes()),
    };
    let [Some(a), Some(b)] = entries.map(text) else {
        return refuse("ERR The specified keys must contain string values");
    };

    let request = read_options(args)?;
    let pairs = (a.len() as u64 + 1).saturating_mul(b.len() as u64 + 1);
    if pairs.saturating_mul(PAIR_BYTES) > ctx.config.limits.proto_max_bulk_len {
        return refuse(
            "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len",
        );
    }

    let detail = if request.length {
        Detail::Length
    } else {
        Detail::Runs
    };
    // A word has 64 cells of the table. Each different byte of `a` has a row of masks.
    let words = a.len() as u64 * b.len().div_ceil(64) as u64;
    let rows = a.len().min(256) + if detail == Detail::Runs { a.len() } else { 0 };
    // Check the command's budget: one step for every four words computed, and 8 bytes of memory for
    // each word of the rows that are kept.
    ctx.afford(
        args,
        words / 4,
        8 * rows as u64 * b.len().div_ceil(64) as u64,
    )?;
    Ok((request, common(&a, &b, detail)))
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
fn reply_runs(ctx: &mut Ctx<'_>, request: LcsRequest, common: &Common) {
    let is_long = |run: &&Run| i64::try_from(run.len).is_ok_and(|len| len >= request.length_min);
    let reply = &mut ctx.reply;

    reply.map(2);
    reply
        .field("matches")
        .array(common.runs.iter().filter(is_long).count());
    for run in common.runs.iter().filter(is_long) {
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
    reply.field("len").count(common.len);
}

/// Selects how much LCS computes: only the length, or also the subsequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Detail {
    /// Only the length.
    Length,
    /// The subsequence itself, and the positions of its matching ranges.
    Runs,
}

#[derive(Debug, Default)]
struct Common {
    len: usize,
    bytes: Vec<u8>,
    /// The runs of equal bytes, last run first.
    runs: Vec<Run>,
}

/// Computes 64 cells of the table at a time, as in Crochemore and others, "A fast and practical bit-vector algorithm for the
/// longest common subsequence problem" (2001).
fn common(a: &[u8], b: &[u8], detail: Detail) -> Common {
    let row_words = b.len().div_ceil(64);
    let kept_rows = if detail == Detail::Runs { a.len() } else { 0 };
    // One bit for each cell of the table. Where the bytes differ, a set bit means: walk back in `a`, not in `b`.
    let mut directions = Vec::with_capacity(row_words * kept_rows);
    let masks = masks_of(a, b);

    // A bit is clear where the LCS length of the bytes of `a` so far grows with that byte of `b`.
    let mut row = vec![u64::MAX; row_words];
    for byte in a {
        let mut carry = false;
        for (word, mask) in row.iter_mut().zip(&masks[usize::from(*byte)]) {
            let sum;
            (sum, carry) = word.carrying_add(*word & mask, carry);
            *word = sum | (*word & !mask);
        }
        if detail == Detail::Runs {
            directions.extend(row.iter().map(|word| !word));
        }
    }

    let len: usize = row.iter().map(|word| word.count_zeros() as usize).sum();
    debug_assert!(
        len <= a.len().min(b.len()),
        "a common subsequence is longer than a string"
    );
    let mut found = Common {
        len,
        ..Common::default()
    };
    if detail == Detail::Runs {
        walk_back(a, b, &directions, &mut found);
    }
    found
}

/// For each byte that `a` has, a bit for each position at which `b` has it. Empty for other bytes.
fn masks_of(a: &[u8], b: &[u8]) -> Vec<Vec<u64>> {
    let mut masks = vec![Vec::new(); 256];
    for byte in a {
        masks[usize::from(*byte)].resize(b.len().div_ceil(64), 0);
    }
    for (column, byte) in b.iter().enumerate() {
        if let Some(word) = masks[usize::from(*byte)].get_mut(column / 64) {
            *word |= 1 << (column % 64);
        }
    }
    masks
}

/// Collects the `found.len` bytes of the subsequence and their runs, starting at the end.
fn walk_back(a: &[u8], b: &[u8], directions: &[u64], found: &mut Common) {
    let len = found.len;
    let row_words = b.len().div_ceil(64);
    found.bytes.reserve_exact(len);
    let mut i = a.len();
    let mut j = b.len();
    let mut run: Option<Run> = None;

    while found.bytes.len() < len {
        if a[i - 1] == b[j - 1] {
            found.bytes.push(a[i - 1]);
            let open = run.get_or_insert(Run {
                a_end: i,
                b_end: j,
                len: 0,
            });
            open.len += 1;
            i -= 1;
            j -= 1;
            continue;
        }

        found.runs.extend(run.take());
        if directions[(i - 1) * row_words + (j - 1) / 64] >> ((j - 1) % 64) & 1 == 1 {
            i -= 1;
        } else {
            j -= 1;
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
        let found = common(b"ohmytext", b"mynewtext", Detail::Runs);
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
            let found = common(a.as_bytes(), b.as_bytes(), Detail::Runs);
            assert_eq!((found.len, found.runs.len()), (0, 0));
        }
    }

    proptest! {
        #[test]
        fn the_result_is_common_to_both_strings_and_has_the_greatest_length(
            a in prop::collection::vec(b'a'..b'e', 0..150),
            b in prop::collection::vec(b'a'..b'e', 0..150),
        ) {
            let found = common(&a, &b, Detail::Runs);
            prop_assert_eq!(found.len, naive(&a, &b));
            prop_assert_eq!(found.len, common(&a, &b, Detail::Length).len);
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
