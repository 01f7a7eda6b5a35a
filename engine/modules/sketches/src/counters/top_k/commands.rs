//! The commands of top-k sketches: TOPK.RESERVE, ADD, INCRBY, QUERY, COUNT, LIST and INFO.

use super::{Slot, TopK};
use crate::counters::reserved::{Reserved, depth, edit, free_key, positive, read, store};
use crate::reply_fields;
use crate::table::Limit;
use dovetail_base::double::parse_score;
use dovetail_base::number::parse_i64;
use dovetail_command::budget::BYTES_PER_STEP;
use dovetail_command::module::rows::{CHANGES, CREATES, Family, READS, READS_FAST};
use dovetail_command::options::is;
use dovetail_command::{CmdError, Ctx, Group, Outcome, Spec};
use dovetail_resp::Args;

const PER_ITEM: &str = "O(K+D) for each item, where K is the number of top items and D the depth";
const INCREMENT_MAX: u32 = 100_000;
/// The error for a wrong increment. Redis has the same run of spaces in it.
const BAD_INCREMENT: &[u8] =
    b"TopK: increment must be an integer greater or equal to 0                            \
    and smaller or equal to 100,000";

impl Reserved for TopK {
    const MISSING: CmdError = CmdError::Conflict("TopK: key does not exist");
}

const TOPK: Family = Family(Group::TopK, "2.0.0");

pub(crate) const SPECS: &[Spec] = &[
    TOPK.row("topk.reserve", -3, reserve, CREATES, "O(K) for K top items")
        .doc("key topk [width depth decay]", "Creates a top-k sketch."),
    TOPK.row("topk.add", -3, add, CHANGES, PER_ITEM)
        .doc(
            "key item [item ...]",
            "Counts items in a top-k sketch, and returns the items that they expel from the top.",
        ),
    TOPK.row("topk.incrby", -4, increment, CHANGES, PER_ITEM)
        .doc(
            "key item increment [item increment ...]",
            "Increases the counts of items in a top-k sketch, and returns the items that they expel from the top.",
        ),
    TOPK.row("topk.query", -3, query, READS, "O(K) for each item, where K is the number of top items")
        .doc(
            "key item [item ...]",
            "Returns whether items are among the top items of a top-k sketch.",
        ),
    TOPK.row("topk.count", -3, count, READS, PER_ITEM)
        .doc(
            "key item [item ...]",
            "Estimates the counts of items in a top-k sketch.",
        ),
    TOPK.row("topk.list", -2, list, READS, "O(K*log(K)) for K top items")
        .doc(
            "key [WITHCOUNT]",
            "Returns the top items of a top-k sketch, the most frequent first.",
        ),
    TOPK.row("topk.info", 2, info, READS_FAST, "O(1)")
        .doc("key", "Returns the parameters of a top-k sketch."),
];

/// `TOPK.RESERVE key k [width depth decay]`.
fn reserve(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if !matches!(args.len(), 3 | 6) {
        return Err(ctx.arity_error());
    }
    let key = free_key(ctx, args, CmdError::Conflict("TopK: key already exists"))?;

    let k = positive(args.get(2), "TopK: invalid k")?;
    let width = positive(args.try_get(3).unwrap_or(b"8"), "TopK: invalid width")?;
    let depth = depth(ctx, args.try_get(4).unwrap_or(b"7"), "TopK: invalid depth")?;
    let decay = args.try_get(5).map_or(Some(0.9), parse_score);
    let decay = decay.filter(|decay| *decay > 0.0 && *decay <= 1.0);
    let decay = decay.ok_or(CmdError::fixed(
        "TopK: invalid decay value. must be '<= 1' & '> 0'",
    ))?;

    let limit = Limit::of_new_table(ctx);
    // Unlike the table, the heap is written at once.
    let heap_bytes = limit.check(k.saturating_mul(size_of::<Slot>() as u64))?;
    ctx.check_budget(args, heap_bytes as u64 / BYTES_PER_STEP, 0)?;
    let sketch = TopK::new(k, width, depth, decay, limit)?;
    store(ctx, &key, Box::new(sketch), "topk.reserve");
    Ok(())
}

/// How many times a command counts each of its items.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Increments {
    One,
    /// An argument after each item has the number.
    AfterEachItem,
}

/// Counts the items from argument 2 on.
///
/// Replies: for each item the one that it expels from the top. The array ends with an error at the first wrong increment.
/// The items before it are counted, as in Redis: a replica of Redis would differ otherwise.
fn add_items(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    increments: Increments,
    event: &'static str,
) -> Outcome {
    let increment_at = |item_index: usize| {
        if increments == Increments::One {
            return Some(1);
        }
        let increment = u32::try_from(parse_i64(args.get(item_index + 1))?).ok()?;
        (increment <= INCREMENT_MAX).then_some(increment)
    };

    let budget = ctx.budget(args);
    // An increment counts as an item too, because it repeats one.
    budget.add_items(args.len() - 2);
    let args_per_item = match increments {
        Increments::One => 1,
        Increments::AfterEachItem => 2,
    };
    let positions = (2..args.len()).step_by(args_per_item);

    edit(ctx, args, event, |sketch: &mut TopK, reply| {
        for item_index in positions.clone() {
            let Some(increment) = increment_at(item_index) else {
                break;
            };
            budget.spend(sketch.add_steps(args.get(item_index), increment))?;
        }

        let start = reply.position();
        let mut replies = 0;
        let mut has_changed = false;
        for item_index in positions {
            replies += 1;
            let Some(increment) = increment_at(item_index) else {
                reply.error(BAD_INCREMENT);
                break;
            };
            let added = sketch.add(args.get(item_index), increment);
            reply.bulk_or_null(added.expelled);
            has_changed |= added.has_changed;
        }
        reply.array_since(start, replies);
        Ok(has_changed)
    })
}

fn add(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    add_items(ctx, args, Increments::One, "topk.add")
}

fn increment(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if !args.len().is_multiple_of(2) {
        return Err(ctx.arity_error());
    }
    add_items(ctx, args, Increments::AfterEachItem, "topk.incrby")
}

fn query(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let budget = ctx.budget(args);
    read(ctx, args, &|sketch: &TopK, reply| {
        budget.add_items(args.len() - 2);
        budget.spend(sketch.heap_steps() * (args.len() - 2) as u64)?;
        reply.array(args.len() - 2);
        for item in args.iter_from(2) {
            reply.boolean(sketch.contains(item));
        }
        Ok(())
    })
}

fn count(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let budget = ctx.budget(args);
    read(ctx, args, &|sketch: &TopK, reply| {
        budget.add_items(args.len() - 2);
        let steps_of = |item| sketch.cells.item_steps(item) + sketch.heap_steps();
        budget.spend(args.iter_from(2).map(steps_of).sum())?;
        reply.array(args.len() - 2);
        for item in args.iter_from(2) {
            reply.integer(sketch.estimate(item).into());
        }
        Ok(())
    })
}

/// `TOPK.LIST key [WITHCOUNT]`.
fn list(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() > 3 {
        return Err(ctx.arity_error());
    }
    if args.try_get(2).is_some_and(|arg| !is(arg, "withcount")) {
        return Err(CmdError::fixed("WITHCOUNT keyword expected"));
    }

    read(ctx, args, &|sketch: &TopK, reply| {
        let slots = sketch.ranking();
        let with_count = args.len() == 3;
        reply.array(slots.len() * (1 + usize::from(with_count)));
        for slot in slots {
            reply.bulk(slot.item());
            if with_count {
                reply.integer(slot.tally.count.into());
            }
        }
        Ok(())
    })
}

fn info(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, &|sketch: &TopK, reply| {
        let k = sketch.heap.len() as u64;
        let cells = &sketch.cells;
        let width = cells.width();
        let depth = cells.depth();
        reply.map(4);
        reply_fields(reply, &[("k", k), ("width", width), ("depth", depth)]);
        reply.simple("decay");
        reply.double(sketch.decay.base);
        Ok(())
    })
}
