//! The commands that read the elements, the sizes or the cursor of an array.

use super::{
    IN_RANGE, PER_INDEX, bounds, index, indexes, limit, read, reply_index, reply_pair, row,
};
use dovetail_base::number::parse_i64;
use dovetail_command::options::is;
use dovetail_command::rows::{FAST_READ, READ};
use dovetail_command::{CmdError, Ctx, Flags, Keys, Outcome, Spec, refuse};
use dovetail_dataset::value::array::{Array, SliceCounts, SliceForms, index_before};
use dovetail_resp::{Args, Reply};

const KEY: &[Keys] = &[Keys::first(READ)];
/// The largest number of indexes in the range of ARGETRANGE.
const RANGE_MAX: usize = 1_000_000;

pub(crate) const SPECS: &[Spec] = &[
    row("arget", 3, FAST_READ, arget)
        .keys(KEY)
        .doc("key index", "Returns an element of an array."),
    row("armget", -3, FAST_READ, armget)
        .cost(PER_INDEX)
        .keys(KEY)
        .doc(
            "key index [index ...]",
            "Returns the elements at some indexes of an array.",
        ),
    row("argetrange", 4, Flags::READONLY, argetrange)
        .cost("O(N) where N is the length of the range")
        .keys(KEY)
        .doc(
            "key start end",
            "Returns a range of an array, with null for its holes.",
        ),
    row("arscan", -4, Flags::READONLY, arscan)
        .cost(IN_RANGE)
        .keys(KEY)
        .doc(
            "key start end [LIMIT limit]",
            "Returns the elements in a range of an array, with their indexes.",
        ),
    row("arlastitems", -3, Flags::READONLY, arlastitems)
        .cost("O(N) where N is the count")
        .keys(KEY)
        .doc(
            "key count [REV]",
            "Returns the elements before the cursor of an array.",
        ),
    row("arlen", 2, FAST_READ, |ctx, args| {
        number(ctx, args, Array::end)
    })
    .keys(KEY)
    .doc("key", "Returns the highest index of an array, plus 1."),
    row("arcount", 2, FAST_READ, |ctx, args| {
        number(ctx, args, |array| array.count() as u64)
    })
    .keys(KEY)
    .doc("key", "Returns the number of elements of an array."),
    row("arnext", 2, FAST_READ, arnext).keys(KEY).doc(
        "key",
        "Returns the cursor of an array: where ARINSERT writes next.",
    ),
    row("arinfo", -2, Flags::READONLY, arinfo)
        .cost("O(N) where N is the number of slices")
        .keys(KEY)
        .doc("key [FULL]", "Describes an array and its slices."),
];

/// Writes the element at `index`, or null for a hole.
#[inline]
fn reply_element(reply: &mut Reply<'_>, array: Option<&Array>, index: u64) {
    match array.and_then(|array| array.get(index)) {
        Some(text) => reply.bulk(text.as_bytes()),
        None => reply.null(),
    }
}

fn arget(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, |array, reply| {
        reply_element(reply, array, index(args.get(2))?);
        Ok(())
    })
}

fn armget(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, |array, reply| {
        let indexes = indexes(args, 1)?;
        reply.array(args.len() - 2);
        indexes.for_each(|index| reply_element(reply, array, index));
        Ok(())
    })
}

fn argetrange(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let (from, to) = bounds(args)?;
    read(ctx, args, |array, reply| {
        let len = from.abs_diff(to) + 1;
        match usize::try_from(len) {
            Ok(len @ ..=RANGE_MAX) => reply.array(len),
            _ => return refuse("ERR range exceeds maximum of 1000000 items"),
        }
        for step in 0..len {
            let index = if from <= to { from + step } else { from - step };
            reply_element(reply, array, index);
        }
        Ok(())
    })
}

/// `ARSCAN key start end [LIMIT count]`. Replies: pairs of index and element, without the holes.
fn arscan(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let (from, to) = bounds(args)?;
    let count_max = match args.len() {
        4 => usize::MAX,
        6 if is(args.get(4), "limit") => limit(args.get(5))?,
        6 => return Err(CmdError::Syntax),
        _ => return Err(ctx.arity_error()),
    };

    read(ctx, args, |array, reply| {
        let start = reply.position();
        let mut count = 0;
        if let Some(array) = array {
            for (index, text) in array.between(from, to).take(count_max) {
                reply_pair(reply, index, text.as_bytes());
                count += 1;
            }
        }
        reply.array_since(start, count);
        Ok(())
    })
}

/// `ARLASTITEMS key count [REV]`. Replies: the elements at the indexes before the cursor, holes
/// included, but no more of them than the array has elements.
fn arlastitems(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let wanted = parse_i64(args.get(2)).ok_or("ERR invalid COUNT")?;
    let Ok(wanted @ 1..) = usize::try_from(wanted) else {
        ctx.reply.array(0);
        return Ok(());
    };

    let is_newest_first = match args.len() {
        3 => false,
        4 if is(args.get(3), "rev") => true,
        4 => return Err(CmdError::Syntax),
        _ => return Err(ctx.arity_error()),
    };

    read(ctx, args, |array, reply| {
        let count = array.map_or(0, Array::count).min(wanted);
        let (newest, end) = array.map_or((0, 0), |array| (array.newest(), array.end()));

        reply.array(count);
        for step in 0..count {
            let age = if is_newest_first {
                step
            } else {
                count - 1 - step
            };
            reply_element(reply, array, index_before(newest, age as u64, end));
        }
        Ok(())
    })
}

/// Replies with a number of the array; 0 if the key does not exist.
fn number(ctx: &mut Ctx<'_>, args: &Args<'_>, of: fn(&Array) -> u64) -> Outcome {
    read(ctx, args, |array, reply| {
        reply_index(reply, array.map_or(0, of));
        Ok(())
    })
}

/// The index at which ARINSERT writes next; `None` if the cursor is exhausted.
fn next_index(array: &Array) -> Option<u64> {
    (array.cursor != u64::MAX).then_some(array.cursor)
}

fn arnext(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, |array, reply| {
        match array.map_or(Some(0), next_index) {
            Some(index) => reply_index(reply, index),
            None => reply.null(),
        }
        Ok(())
    })
}

/// `ARINFO key [FULL]`. Replies: a map of the array's sizes; with FULL also those of its slices.
fn arinfo(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let is_full = match args.len() {
        2 => false,
        3 if is(args.get(2), "full") => true,
        _ => return Err(CmdError::Syntax),
    };

    read(ctx, args, |array, reply| {
        let array = array.ok_or(CmdError::NoSuchKey)?;
        let directory = array.directory_size();
        reply.map(if is_full { 12 } else { 7 });
        reply.field("count").count(array.count());
        reply_index(reply.field("len"), array.end());
        reply_index(
            reply.field("next-insert-index"),
            next_index(array).unwrap_or(0),
        );
        reply.field("slices").count(directory.slices);
        reply.field("directory-size").count(directory.capacity);

        // One chunk is a flat directory.
        let chunks = if directory.chunks > 1 {
            directory.chunks
        } else {
            0
        };
        reply.field("super-dir-entries").count(chunks);
        reply.field("slice-size").unsigned(array.slice_size());

        if is_full {
            let SliceForms { dense, sparse } = array.slice_forms();
            let mean = |sum: f64, counts: SliceCounts| sum / counts.slices.max(1) as f64;
            reply.field("dense-slices").count(dense.slices);
            reply.field("sparse-slices").count(sparse.slices);
            reply
                .field("avg-dense-size")
                .double(mean(dense.size as f64, dense));
            reply
                .field("avg-dense-fill")
                .double(mean(dense.fill, dense));
            reply
                .field("avg-sparse-size")
                .double(mean(sparse.size as f64, sparse));
        }
        Ok(())
    })
}
