//! The commands of count-min sketches: CMS.INITBYDIM, INITBYPROB, INCRBY, QUERY, MERGE and INFO.

use super::{CountMin, Sum};
use crate::counters::reserved::{
    Reserved, depth, edit, free_key, peek, positive, read, source, store,
};
use crate::reply_fields;
use crate::table::Limit;
use dovetail_base::double::parse_score;
use dovetail_base::number::parse_i64;
use dovetail_command::module::rows::{CHANGES, CREATES, Family, READS, READS_FAST};
use dovetail_command::options::is;
use dovetail_command::rows::{GROW, READ, UPDATE};
use dovetail_command::{CmdError, Ctx, Group, Keys, Outcome, Spec};
use dovetail_resp::Args;

const EXISTS: CmdError = CmdError::Conflict("CMS: key already exists");
const SINCE: &str = "2.0.0";
const PER_ITEM: &str = "O(D) for each item, where D is the depth";

impl Reserved for CountMin {
    const MISSING: CmdError = CmdError::Conflict("CMS: key does not exist");
}

const CMS: Family = Family(Group::CountMin, SINCE);

pub(crate) const SPECS: &[Spec] = &[
    CMS.row("cms.initbydim", 4, init_by_dimensions, CREATES, "O(1)")
        .doc(
            "key width depth",
            "Creates a count-min sketch of the given size.",
        ),
    CMS.row("cms.initbyprob", 4, init_by_probability, CREATES, "O(1)")
        .doc(
            "key error probability",
            "Creates a count-min sketch whose estimates exceed the error only with the given probability.",
        ),
    CMS.row("cms.incrby", -4, increment, CHANGES, PER_ITEM)
        .doc(
            "key item increment [item increment ...]",
            "Increases the counts of items in a count-min sketch, and returns their new estimates.",
        ),
    CMS.row("cms.query", -3, query, READS, PER_ITEM)
        .doc(
            "key item [item ...]",
            "Estimates the counts of items in a count-min sketch.",
        ),
    Spec::new("cms.merge", -4, merge)
        .of(
            Group::CountMin,
            SINCE,
            "O(N*M) for N sources of M counters",
        )
        .flags(GROW)
        .keys(&[Keys::first(UPDATE), Keys::counted(2, READ)])
        .doc(
            "destination numkeys source [source ...] [WEIGHTS weight [weight ...]]",
            "Replaces the counts of a count-min sketch by the weighted sum of several sketches.",
        ),
    CMS.row("cms.info", 2, info, READS_FAST, "O(1)")
        .doc(
            "key",
            "Returns the width, the depth and the total count of a count-min sketch.",
        ),
];

fn init_by_dimensions(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = free_key(ctx, args, EXISTS)?;
    let width = positive(args.get(2), "CMS: invalid width")?;
    let depth = depth(ctx, args.get(3), "CMS: invalid depth")?;
    let sketch = CountMin::new(width, depth, Limit::of_new_table(ctx))?;
    store(ctx, &key, Box::new(sketch), "cms.init");
    Ok(())
}

/// `CMS.INITBYPROB key error probability`.
fn init_by_probability(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = free_key(ctx, args, EXISTS)?;
    let fraction = |index, invalid| {
        let number = parse_score(args.get(index)).filter(|number| *number > 0.0 && *number < 1.0);
        number.ok_or(CmdError::fixed(invalid))
    };
    let error = fraction(2, "CMS: invalid overestimation value")?;
    let probability = fraction(3, "CMS: invalid prob value")?;

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "both numbers are positive, and the cast saturates"
    )]
    let [width, depth] =
        [2.0 / error, probability.log10() / 0.5_f64.log10()].map(|size| size.ceil() as u64);
    let sketch = CountMin::new(width, depth, Limit::of_new_table(ctx))?;
    store(ctx, &key, Box::new(sketch), "cms.init");
    Ok(())
}

/// `CMS.INCRBY key item increment [item increment ...]`. Replies: for each item its new estimate, or
/// an error if the estimate has reached its maximum.
fn increment(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if !args.len().is_multiple_of(2) {
        return Err(ctx.arity_error());
    }

    let budget = ctx.budget(args);
    edit(ctx, args, "cms.incrby", |sketch: &mut CountMin, reply| {
        let pairs = (2..args.len()).step_by(2);
        let increment_of = |pair: usize| {
            let number = parse_i64(args.get(pair + 1));
            let number = number.ok_or(CmdError::fixed("CMS: Cannot parse number"))?;
            u64::try_from(number).map_err(|_| CmdError::fixed("CMS: Number cannot be negative"))
        };

        // All increments are checked and paid for before the first one is applied.
        budget.add_items(pairs.len());
        let mut has_changed = false;
        for pair in pairs.clone() {
            has_changed |= increment_of(pair)? > 0;
            budget.spend(sketch.counters.item_steps(args.get(pair)))?;
        }

        reply.array(pairs.len());
        for pair in pairs {
            match sketch.add(args.get(pair), increment_of(pair)?) {
                u32::MAX => reply.error(b"CMS: INCRBY overflow"),
                estimate => reply.integer(estimate.into()),
            }
        }
        Ok(has_changed)
    })
}

/// Replies: for each item its estimate, or an error if that has reached its maximum and so may be too low.
fn query(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let budget = ctx.budget(args);
    read(ctx, args, &|sketch: &CountMin, reply| {
        let items = args.iter_from(2);
        budget.add_items(args.len() - 2);
        budget.spend(items.map(|item| sketch.counters.item_steps(item)).sum())?;
        reply.array(args.len() - 2);
        for item in args.iter_from(2) {
            match sketch.estimate(item) {
                u32::MAX => reply.error(b"CMS: QUERY overflow"),
                estimate => reply.integer(estimate.into()),
            }
        }
        Ok(())
    })
}

/// `CMS.MERGE destination numkeys source [source ...] [WEIGHTS weight [weight ...]]`.
fn merge(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let destination = peek::<CountMin>(ctx, &ctx.key(args.get(1)))?;
    let (width, depth) = destination.ok_or(CountMin::MISSING)?.shape();
    let sources = source_count(args)?;
    let cells = width * depth;
    // Check the command's budget: one step for four cells of a source, and an `i64` for each sum.
    ctx.check_budget(args, sources as u64 * cells / 4, 8 * cells)?;

    let mut sum = Sum::new(cells)?;
    for index in 3..3 + sources {
        // The weights follow the sources and the keyword WEIGHTS. Without them, each weight is 1.
        let weight = args.try_get(index + sources + 1).map_or(Some(1), parse_i64);
        let weight = weight.ok_or(CmdError::fixed("CMS: invalid weight value"))?;
        let sketch: &CountMin = source(ctx, args.get(index))?;
        if sketch.shape() != (width, depth) {
            return Err(CmdError::Conflict("CMS: width/depth is not equal"));
        }
        sum.add(sketch, weight);
    }

    edit(ctx, args, "cms.merge", |sketch, reply| {
        let has_changed = sum.write_to(sketch);
        let has_changed = has_changed.ok_or(CmdError::Conflict("CMS: MERGE overflow"))?;
        reply.ok();
        Ok(has_changed)
    })
}

/// Reads `numkeys` of CMS.MERGE, and checks that so many sources follow, and as many weights or none.
fn source_count(args: &Args<'_>) -> Result<usize, CmdError> {
    let count = parse_i64(args.get(2)).ok_or(CmdError::fixed("CMS: invalid numkeys"))?;
    let count = usize::try_from(count).ok().filter(|count| *count > 0);
    let count = count.ok_or(CmdError::fixed("CMS: Number of keys must be positive"))?;
    let arg_count = args.len() - 3;
    match args.iter_from(3).position(|arg| is(arg, "weights")) {
        None if arg_count == count => Ok(count),
        None => Err(CmdError::fixed("CMS: wrong number of keys")),
        Some(keys) if keys == count && arg_count == 2 * count + 1 => Ok(count),
        Some(_) => Err(CmdError::fixed("CMS: wrong number of keys/weights")),
    }
}

fn info(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, &|sketch: &CountMin, reply| {
        let (width, depth) = sketch.shape();
        let fields = [("width", width), ("depth", depth), ("count", sketch.total)];
        reply.map(fields.len());
        reply_fields(reply, &fields);
        Ok(())
    })
}
