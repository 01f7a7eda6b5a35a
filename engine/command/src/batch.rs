//! Commands with many keys: the keys are hashed and prefetched in groups.

use super::Ctx;
use dovetail_dataset::keyspace::Key;
use dovetail_resp::Args;
use std::ops::Range;

/// How many keys are prefetched together.
const AHEAD: usize = 16;

/// Calls `each` with every key among the arguments at the indexes `indexes`, and with the key's index. Keys are `step`
/// arguments apart.
#[inline]
pub fn each_key<'a>(
    ctx: &mut Ctx<'_>,
    args: &Args<'a>,
    indexes: Range<usize>,
    step: usize,
    mut each: impl FnMut(&mut Ctx<'_>, &Key<'a>, usize),
) {
    debug_assert!(step > 0, "without a step the first key never ends");
    debug_assert!(
        !indexes.is_empty() && indexes.end <= args.len(),
        "the keys are not all words of the request"
    );

    let mut from = indexes.start;
    // A single key gains nothing from prefetching.
    if indexes.len() <= step {
        let key = ctx.key(args.get(from));
        each(ctx, &key, from);
        return;
    }

    while from < indexes.end {
        let mut group = [Key {
            bytes: &[],
            hash: 0,
        }; AHEAD];
        let count = (indexes.end - from).div_ceil(step).min(AHEAD);
        for (offset, slot) in group[..count].iter_mut().enumerate() {
            *slot = ctx.key(args.get(from + offset * step));
        }

        ctx.keyspace.peek_db(ctx.db).prefetch(&group[..count]);
        for (offset, key) in group[..count].iter().enumerate() {
            each(ctx, key, from + offset * step);
        }

        from += count * step;
    }
}
