//! BITOP: combines the bits of several strings.
//!
//! Shape: the result is computed in blocks that fit into the CPU's first-level cache. Each block is computed from
//! the same byte range of every source, so the sources are read once and never copied. For long sources,
//! `compute` spreads the work over several steps. With tiering, `paged` combines strings that can be larger than memory.

mod paged;

use super::row;
use bytes::Bytes;
use dovetail_base::DbIndex;
use dovetail_command::collections::{notify_key_miss, notify_write, remove_if_exists};
use dovetail_command::computation::{STEP_BYTES, Steps, compute, continue_computation};
use dovetail_command::options::is;
use dovetail_command::rows::{GROW, OVERWRITE, READ};
use dovetail_command::string_edits::{text_len, text_of};
use dovetail_command::{CmdError, Ctx, Keys, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::{EventClasses, ExpireTime, Keyspace};
use dovetail_dataset::value::string::{
    INLINE_BYTES_MAX, PagedString, StringRef, TAG_STRING_COMPRESSED, TAG_STRING_EDITED,
    body_of_paged, body_of_shared, len_of,
};
use dovetail_memory::NewBody;
use dovetail_memory::bits::{Merge, merge, tally};
use dovetail_resp::Args;
use std::collections::BTreeMap;

/// BITOP computes its result in blocks of this size. Two blocks and a part of a source fit into the first-level
/// cache.
const BLOCK_BYTES: usize = 4096;

/// When BITOP runs in several steps, each step reads a multiple of this many bytes of each source, so that they stay aligned.
const PART_BYTES: usize = 256;

/// BITOP combines sources of up to this size in total at once. Letting the request wait would cost about as much as the work.
const AT_ONCE_BYTES: usize = 1 << 20;

const _: () = assert!(
    INLINE_BYTES_MAX <= BLOCK_BYTES,
    "a result that is stored in the record is one block"
);

pub(crate) const SPECS: &[Spec] = &[row("bitop", -4, "2.6.0", GROW, bitop)
    .pages(paged::pages_of_source)
    .cost("O(N) where N is the length of all strings")
    .keys(&[Keys::at(2, OVERWRITE), Keys::range(3, -1, 1, READ)])
    .doc(
        "<AND | OR | XOR | NOT | DIFF | DIFF1 | ANDOR | ONE> destkey key [key ...]",
        "Combines the bits of several strings, and stores the result.",
    )
    .history(&[("8.2.0", "`DIFF`, `DIFF1`, `ANDOR` and `ONE`.")])];

/// The operator of BITOP: it decides which bits of the result are set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    /// The bits that are set in all sources.
    And,
    /// The bits that are set in any source.
    Or,
    /// The bits that are set in an odd number of sources.
    Xor,
    /// The bits that are not set in the single source.
    Not,
    /// The bits that are set in the first source and in no other.
    Diff,
    /// The bits that are not set in the first source, but in at least one other.
    Diff1,
    /// The bits that are set in the first source and in at least one other.
    AndOr,
    /// The bits that are set in exactly one source.
    One,
}

const OPERATORS: &[(&str, Operator)] = &[
    ("and", Operator::And),
    ("or", Operator::Or),
    ("xor", Operator::Xor),
    ("not", Operator::Not),
    ("diff", Operator::Diff),
    ("diff1", Operator::Diff1),
    ("andor", Operator::AndOr),
    ("one", Operator::One),
];

impl Operator {
    /// Reads the operator at argument 1, and checks the number of sources.
    fn read(args: &Args<'_>) -> Result<Self, CmdError> {
        let mut known = OPERATORS.iter();
        let found = known.find(|(name, _)| is(args.get(1), name));
        let (name, operator) = found.ok_or(CmdError::Syntax)?;
        let sources = args.len() - 3;
        match operator {
            Self::Not if sources != 1 => {
                refuse("ERR BITOP NOT must be called with a single source key.")
            }
            Self::Diff | Self::Diff1 | Self::AndOr if sources < 2 => {
                let name = name.to_uppercase();
                Err(CmdError::text(format!(
                    "ERR BITOP {name} must be called with at least two source keys."
                )))
            }
            _ => Ok(*operator),
        }
    }

    /// Whether this operator is unknown to Valkey and to Redis before 8.2.
    const fn is_new(self) -> bool {
        matches!(self, Self::Diff | Self::Diff1 | Self::AndOr | Self::One)
    }
}

#[derive(Debug)]
enum Combined {
    /// A short result of this length, stored at the beginning of the caller's buffer.
    Short(usize),
    Long(Vec<u8>),
    Paged(Box<PagedString>),
}

/// `BITOP operator destkey key [key ...]`.
/// Replies: the length of the result, which is that of the longest source. Shorter sources are padded with zeros.
/// Effects: an empty result removes the destination. Notifies `set` or `del`.
fn bitop(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    continue_computation(ctx)?;

    let operator = Operator::read(args)?;

    let mut short = [0; INLINE_BYTES_MAX];
    let combined = combine_all(ctx, args, operator, &mut short);
    // A request that waits runs again, and would notify its misses twice.
    if combined.as_ref().is_err_and(CmdError::is_waiting) {
        return Err(CmdError::Waits);
    }
    notify_key_misses(ctx, args);

    let combined = combined?;
    let len = match &combined {
        Combined::Short(len) => *len,
        Combined::Long(bytes) => bytes.len(),
        Combined::Paged(text) => text.len(),
    };

    let target = ctx.key(args.get(2));
    if len == 0 {
        remove_if_exists(ctx, &target);
        // Valkey, and Redis before 8.2, do not know the new operators.
        if operator.is_new() {
            ctx.propagate_as(&[b"DEL", target.bytes]);
        }
        ctx.reply.integer(0);
        return Ok(());
    }

    if operator.is_new() && !propagate_as_recomputation(ctx, operator, args, len) {
        match &combined {
            Combined::Short(_) => ctx.propagate_as(&[b"SET", target.bytes, &short[..len]]),
            Combined::Long(bytes) => ctx.propagate_as(&[b"SET", target.bytes, bytes]),
            Combined::Paged(text) => paged::propagate_as_set(ctx, target.bytes, text)?,
        }
    }

    let body = match combined {
        Combined::Short(_) => NewBody::Bytes(&short[..len]),
        Combined::Long(bytes) => body_of_shared(Bytes::from(bytes)),
        Combined::Paged(text) => body_of_paged(*text),
    };
    let db = ctx.keyspace.db(ctx.db);
    let stored = db.put(&target, TAG_STRING_EDITED, body, ExpireTime::Clear);
    notify_write(ctx, &target, stored, EventClasses::STRING, "set");
    ctx.reply.count(len);
    Ok(())
}

/// Propagates a BITOP whose operator is new in Redis 8.2 with old operators, if its result of `len` bytes is long. Returns false
/// if the caller must propagate a SET of the result instead.
fn propagate_as_recomputation(
    ctx: &mut Ctx<'_>,
    operator: Operator,
    args: &Args<'_>,
    len: usize,
) -> bool {
    // If expired keys are not being deleted, the replicas would still use them as sources.
    let may_recompute = len > INLINE_BYTES_MAX && !ctx.keyspace.keeps_expired;
    may_recompute && propagate_with_old_operators(ctx, operator, args)
}

/// Propagates a BITOP whose operator is new in Redis 8.2 as commands that older servers know. That avoids sending a
/// long result to the AOF and the replicas. Returns false if it is impossible.
fn propagate_with_old_operators(ctx: &mut Ctx<'_>, operator: Operator, args: &Args<'_>) -> bool {
    let target = args.get(2);
    let first = args.get(3);
    if operator == Operator::One {
        // With at most two sources, "set in exactly one" is the same as XOR.
        let is_xor = args.len() <= 5;
        if is_xor {
            propagate_bitop(ctx, b"XOR", target, args.iter_from(3));
        }
        return is_xor;
    }

    // With A as the first source and B as the union of the others: A without B is A XOR (A AND B), and B without A is
    // A XOR (A OR B).
    if target == first {
        // The destination is the first source: storing the union there would overwrite a value that is still needed.
        return false;
    }
    propagate_bitop(ctx, b"OR", target, args.iter_from(4));
    let step: &[u8] = match operator {
        Operator::Diff1 => b"OR",
        _ => b"AND",
    };
    propagate_bitop(ctx, step, target, [first, target].into_iter());
    if operator != Operator::AndOr {
        propagate_bitop(ctx, b"XOR", target, [first, target].into_iter());
    }
    true
}

fn propagate_bitop<'a>(
    ctx: &mut Ctx<'_>,
    operator: &'a [u8],
    target: &'a [u8],
    sources: impl Iterator<Item = &'a [u8]>,
) {
    let argv = [b"BITOP", operator, target].into_iter().chain(sources);
    ctx.propagate_as(&argv.collect::<Vec<_>>());
}

/// Checks that the command may hold uncompressed copies of all its compressed sources at once.
fn check_decompression_budget(ctx: &Ctx<'_>, args: &Args<'_>) -> Outcome {
    let db = ctx.keyspace.peek_db(ctx.db);
    let mut bytes = 0;
    for arg in args.iter_from(3) {
        if let Some(entry) = db.peek(&ctx.keyspace.key(arg))
            && entry.tag() == TAG_STRING_COMPRESSED
            && !entry.is_cold()
        {
            bytes += len_of(entry).unwrap_or(0) as u64;
        }
    }
    ctx.check_memory_budget(args, bytes)
}

/// Reads the source keys. A missing key counts as an empty string.
///
/// A compressed string is decompressed once, however often the request names it. No budget limits a replica, so it would
/// otherwise need much more memory than a primary that does not compress.
fn read_sources<'k>(
    keyspace: &'k Keyspace,
    db: DbIndex,
    args: &Args<'_>,
) -> Result<Vec<StringRef<'k>>, CmdError> {
    let db = keyspace.peek_db(db);
    let mut copies = BTreeMap::new();
    let mut sources = Vec::with_capacity(args.len());
    for key in args.iter_from(3) {
        let source = match (db.read(&keyspace.key(key)), copies.get(key)) {
            (None, _) => StringRef::Inline(b""),
            (Some(_), Some(copy)) => StringRef::Decompressed(Bytes::clone(copy)),
            (Some(entry), None) => text_of(entry)?,
        };
        if let StringRef::Decompressed(copy) = &source {
            copies.insert(key, copy.clone());
        }
        sources.push(source);
    }
    Ok(sources)
}

/// Computes the result of BITOP from its source keys.
/// The request waits while a long result is computed in steps.
fn combine_all(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    operator: Operator,
    short: &mut [u8; INLINE_BYTES_MAX],
) -> Result<Combined, CmdError> {
    if ctx.keyspace.uses_compression() {
        check_decompression_budget(ctx, args)?;
    }

    if ctx.keyspace.tier().is_some()
        && let Some(text) = paged::combine_if_large(ctx, args, operator)?
    {
        return Ok(Combined::Paged(Box::new(text)));
    }

    let sources = read_sources(ctx.keyspace, ctx.db, args)?;

    let lens = sources.iter().map(|source| source.as_bytes().len());
    let len = lens.max().unwrap_or(0);
    if len <= INLINE_BYTES_MAX {
        combine(operator, &sources, 0, &mut short[..len]);
        return Ok(Combined::Short(len));
    }

    // Refuse a request that repeats long sources so often that it exceeds its work budget.
    ctx.check_repeated_keys(args, args.iter_from(3))?;

    let strings = sources.iter().map(StringRef::to_bytes).collect();
    let steps = Combination {
        operator,
        len,
        result: Vec::new(),
    };
    // The source keys are the arguments from 3 on. If the work takes long, `compute` makes the
    // request wait, and returns the result when the command runs again.
    let done = compute(ctx, args, 3..args.len(), strings, steps)?;
    Ok(Combined::Long(done.result))
}

/// The state of a BITOP on long strings, which is computed in several steps.
#[derive(Debug)]
struct Combination {
    operator: Operator,
    len: usize,
    /// The bytes of the result that are computed so far.
    result: Vec<u8>,
}

impl Steps for Combination {
    fn advance(&mut self, strings: &[Bytes]) -> bool {
        self.result.reserve_exact(self.len - self.result.len());
        let step = (STEP_BYTES / strings.len())
            .max(1)
            .next_multiple_of(PART_BYTES);
        let end = self.len.min(self.result.len() + step);
        while self.result.len() < end {
            let at = self.result.len();
            self.result.resize(end.min(at + BLOCK_BYTES), 0);
            combine(self.operator, strings, at, &mut self.result[at..]);
        }
        end == self.len
    }

    fn at_once_bytes(&self) -> usize {
        AT_ONCE_BYTES
    }
}

/// Adds a `keymiss` notification for each missing source key. Stops at the first key of a wrong type.
fn notify_key_misses(ctx: &mut Ctx<'_>, args: &Args<'_>) {
    if !ctx.keyspace.notifies().contains(EventClasses::KEY_MISS) {
        return;
    }
    for arg in args.iter_from(3) {
        let key = ctx.key(arg);
        let found = ctx.keyspace.peek_db(ctx.db).find(&key);
        match found.map(|entry| text_len(entry).is_ok()) {
            None => notify_key_miss(ctx, &key),
            Some(true) => {}
            Some(false) => return,
        }
    }
}

/// Computes the part of the result that begins at byte `offset`.
fn combine<S: AsRef<[u8]>>(operator: Operator, sources: &[S], offset: usize, out: &mut [u8]) {
    let len = out.len();
    let part = |source| part_of(source, offset, len);
    let Some((first, others)) = sources.split_first() else {
        return;
    };

    match operator {
        Operator::And => {
            load(out, part(first));
            others.iter().for_each(|other| and(out, part(other)));
        }
        Operator::Or => unite(out, sources.iter().map(part)),
        Operator::Xor => fold(out, sources.iter().map(part), Merge::Xor),
        Operator::Not => {
            out.fill(u8::MAX);
            merge(out, part(first), Merge::Xor);
        }
        Operator::Diff => fold(out, sources.iter().map(part), Merge::AndNot),
        Operator::Diff1 => {
            unite(out, others.iter().map(part));
            merge(out, part(first), Merge::AndNot);
        }
        Operator::AndOr => {
            unite(out, others.iter().map(part));
            and(out, part(first));
        }
        Operator::One => {
            load(out, part(first));
            let mut repeated = [0; BLOCK_BYTES];
            for other in others {
                tally(out, &mut repeated, part(other));
            }
        }
    }
}

/// The bytes of `source` from `at` on, at most `len`.
fn part_of<S: AsRef<[u8]>>(source: &S, at: usize, len: usize) -> &[u8] {
    let rest = source.as_ref().get(at..).unwrap_or_default();
    &rest[..rest.len().min(len)]
}

/// Copies `part` to `out`, followed by zeros.
fn load(out: &mut [u8], part: &[u8]) {
    let (copied, behind) = out.split_at_mut(part.len());
    copied.copy_from_slice(part);
    behind.fill(0);
}

/// Sets the bits in `out` that are set in any of `parts`.
fn unite<'a>(out: &mut [u8], parts: impl Iterator<Item = &'a [u8]>) {
    fold(out, parts, Merge::Or);
}

/// Copies the first of `parts` to `out`, and then merges each further part into it.
fn fold<'a>(out: &mut [u8], mut parts: impl Iterator<Item = &'a [u8]>, how: Merge) {
    load(out, parts.next().unwrap_or_default());
    parts.for_each(|part| merge(out, part, how));
}

/// Clears the bits in `out` that are not set in `part`, and all bits after the end of `part`.
fn and(out: &mut [u8], part: &[u8]) {
    merge(out, part, Merge::And);
    out[part.len()..].fill(0);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a bit of the result is set, given the bits of the sources.
    fn expected(operator: Operator, bits: &[bool]) -> bool {
        let first = bits[0];
        let others = &bits[1..];
        let set = bits.iter().filter(|bit| **bit).count();
        let in_others = others.contains(&true);
        match operator {
            Operator::And => set == bits.len(),
            Operator::Or => set > 0,
            Operator::Xor => set % 2 == 1,
            Operator::Not => !first,
            Operator::Diff => first && !in_others,
            Operator::Diff1 => !first && in_others,
            Operator::AndOr => first && in_others,
            Operator::One => set == 1,
        }
    }

    /// Four sources whose bytes together have all combinations of bits. They have different lengths.
    #[test]
    fn every_operator_combines_all_bits_of_short_and_long_sources() {
        let source = |index: usize, len: usize| -> Vec<u8> {
            let bit = |at: usize| u8::from(at >> index & 1 == 1);
            let byte = |at: usize| (0..8).fold(0, |byte, low| byte << 1 | bit(at * 8 + low));
            (0..len).map(byte).collect()
        };
        for lens in [[9, 9, 9, 9], [9, 0, 5, 7], [3, 9, 8, 9], [0, 2, 0, 9]] {
            let bytes: Vec<Vec<u8>> = (0..4).map(|at| source(at, lens[at])).collect();
            for (name, operator) in OPERATORS {
                let count = if *operator == Operator::Not { 1 } else { 4 };
                let sources = bytes.iter().take(count);
                let sources: Vec<_> = sources.map(|bytes| StringRef::Inline(bytes)).collect();
                let mut out = [0x55; 9];
                // Two blocks.
                combine(*operator, &sources, 0, &mut out[..6]);
                combine(*operator, &sources, 6, &mut out[6..]);
                for at in 0..72 {
                    let is_set = |bytes: &[u8]| {
                        let byte = bytes.get(at / 8).copied().unwrap_or(0);
                        byte & (0x80 >> (at % 8)) != 0
                    };
                    let bits: Vec<bool> = sources.iter().map(|s| is_set(s.as_bytes())).collect();
                    assert_eq!(
                        is_set(&out),
                        expected(*operator, &bits),
                        "{name} {at} {bits:?}"
                    );
                }
            }
        }
    }
}
