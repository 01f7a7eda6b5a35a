//! Sorted sets: union, intersection and difference. The inputs may also be sets.

use super::{reply_member, row, score_at, text_of};
use crate::common::propagate_zadd;
use dovetail_base::DbIndex;
use dovetail_base::map::Map;
use dovetail_command::collections::{count_limit, notify_key_miss};
use dovetail_command::external::{self, Membership, Order, Output, Plan, Target};
use dovetail_command::options::{integer, is};
use dovetail_command::rows::{GROW, OVERWRITE, READ};
use dovetail_command::sorted_sets::{rules, store_result};
use dovetail_command::spec::Traits;
use dovetail_command::{CmdError, Ctx, Flags, Keys, Options, Outcome, Spec};
use dovetail_dataset::keyspace::{Entry, EventClasses, Keyspace};
use dovetail_dataset::value::Item;
use dovetail_dataset::value::lookups::Batch;
use dovetail_dataset::value::pieces::Element;
use dovetail_dataset::value::scored_members::ScoredMembers;
use dovetail_dataset::value::zset::{self, Zset};
use dovetail_resp::{Args, Reply};
use std::borrow::Cow;
use std::cmp::Reverse;
use std::ops::Range;

const COST: &str =
    "O(N)+O(M*log(M)) where N is the number of members of all inputs and M that of the result";
const INTER_COST: &str = "O(N*K)+O(M*log(M)) where N is the size of the smallest input, K the \
                          number of inputs and M the size of the result";
const STORED: &[Keys] = &[Keys::first(OVERWRITE), Keys::counted(2, READ)];

pub(crate) const SPECS: &[Spec] = &[
    row("zunion", -3, "6.2.0", Flags::READONLY, |ctx, args| {
        reply_combined(ctx, args, Op::Union)
    })
    .traits(Traits::UNITES)
    .cost(COST)
    .keys(&[Keys::counted(1, READ)])
    .doc(
        "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM|MIN|MAX|COUNT>] \
         [WITHSCORES]",
        "Returns the union of several sorted sets.",
    ),
    row("zinter", -3, "6.2.0", Flags::READONLY, |ctx, args| {
        reply_combined(ctx, args, Op::Inter)
    })
    .traits(Traits::INTERSECTS)
    .cost(INTER_COST)
    .keys(&[Keys::counted(1, READ)])
    .doc(
        "numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE <SUM|MIN|MAX|COUNT>] \
         [WITHSCORES]",
        "Returns the intersection of several sorted sets.",
    ),
    row("zdiff", -3, "6.2.0", Flags::READONLY, |ctx, args| {
        reply_combined(ctx, args, Op::Diff)
    })
    .traits(Traits::SUBTRACTS)
    .cost(COST)
    .keys(&[Keys::counted(1, READ)])
    .doc(
        "numkeys key [key ...] [WITHSCORES]",
        "Returns the members of the first sorted set that are in no other.",
    ),
    row("zunionstore", -4, "2.0.0", GROW, |ctx, args| {
        store_combined(ctx, args, Op::Union)
    })
    .traits(Traits::UNITES)
    .cost(COST)
    .keys(STORED)
    .doc(
        "destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE \
         <SUM|MIN|MAX|COUNT>]",
        "Stores the union of several sorted sets.",
    ),
    row("zinterstore", -4, "2.0.0", GROW, |ctx, args| {
        store_combined(ctx, args, Op::Inter)
    })
    .traits(Traits::INTERSECTS)
    .cost(INTER_COST)
    .keys(STORED)
    .doc(
        "destination numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE \
         <SUM|MIN|MAX|COUNT>]",
        "Stores the intersection of several sorted sets.",
    ),
    row("zdiffstore", -4, "6.2.0", GROW, |ctx, args| {
        store_combined(ctx, args, Op::Diff)
    })
    .traits(Traits::SUBTRACTS)
    .cost(COST)
    .keys(STORED)
    .doc(
        "destination numkeys key [key ...]",
        "Stores the members of the first sorted set that are in no other.",
    ),
    row("zintercard", -3, "7.0.0", Flags::READONLY, zintercard)
        .traits(Traits::INTERSECTS)
        .cost("O(N*K) where N is the size of the smallest input and K the number of inputs")
        .keys(&[Keys::counted(1, READ)])
        .doc(
            "numkeys key [key ...] [LIMIT limit]",
            "Returns the size of the intersection of several sorted sets.",
        ),
];

/// Replies: an array of members in the order of their scores, with the scores if WITHSCORES is given.
fn reply_combined(ctx: &mut Ctx<'_>, args: &Args<'_>, op: Op) -> Outcome {
    if let Some((request, output)) = Combination::run_external(ctx, args, op, ResultMode::Reply)? {
        let with_scores = request.with_scores;
        let head = |reply: &mut Reply<'_>, len: usize| {
            let is_flat = with_scores && !reply.is_resp3();
            reply.array(if is_flat { 2 * len } else { len });
        };
        let write_element = move |reply: &mut Reply<'_>, element: Element<'_>| {
            reply_member(reply, element.name, element.score, with_scores);
        };
        return external::reply(ctx, args.get(2), output, &head, &write_element);
    }

    let request = Combination::read(ctx, args, op, ResultMode::Reply)?;
    let result = request.combine(ctx.keyspace, ctx.db, args);
    let is_flat = request.with_scores && !ctx.reply.is_resp3();
    ctx.reply.array(result.len() * if is_flat { 2 } else { 1 });
    for (member, score) in &result {
        reply_member(
            &mut ctx.reply,
            Item::Bytes(member),
            *score,
            request.with_scores,
        );
    }
    Ok(())
}

/// Runs ZUNIONSTORE, ZINTERSTORE or ZDIFFSTORE: `destination numkeys key [key ...] [option ...]`.
/// Replies: how many members the destination has. An empty result removes the destination.
fn store_combined(ctx: &mut Ctx<'_>, args: &Args<'_>, op: Op) -> Outcome {
    let event = match op {
        Op::Union => "zunionstore",
        Op::Inter => "zinterstore",
        Op::Diff => "zdiffstore",
    };
    let hasher = ctx.keyspace.hasher().clone();
    let target = ctx.key(args.get(1));
    let (request, result) = match Combination::run_external(ctx, args, op, ResultMode::Store)? {
        Some((_, Output::Paged(result))) => {
            external::store(ctx, &target, result, EventClasses::ZSET, event);
            return Ok(());
        }
        Some((request, output)) => (request, Zset::from_sorted(&output.into_members(), hasher)),
        None => {
            let request = Combination::read(ctx, args, op, ResultMode::Store)?;
            let result = Zset::from_sorted(&request.combine(ctx.keyspace, ctx.db, args), hasher);
            (request, result)
        }
    };

    let mut sources = request.keys.clone().map(|index| ctx.key(args.get(index)));
    // Propagate the result if a source set has expired members: the AOF and the replicas still have them.
    let skips_expired = sources.any(|source| ctx.keyspace.hides_elements(ctx.db, &source));
    // Older servers do not know AGGREGATE COUNT.
    let is_unknown = request.aggregate == Aggregate::Count;
    if (is_unknown || skips_expired) && ctx.propagation.is_recording() {
        ctx.propagate_as(&[b"DEL", target.bytes]);
        let members: Vec<(&[u8], f64)> = result.iter_from(0).collect();
        if !members.is_empty() {
            propagate_zadd(ctx, target.bytes, None, &members);
        }
    }

    store_result(ctx, &target, result, event);
    Ok(())
}

/// Replies: how many members are in all inputs, at most the limit.
fn zintercard(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if let Some((_, Output::Count(count))) =
        Combination::run_external(ctx, args, Op::Inter, ResultMode::Count)?
    {
        ctx.reply.unsigned(count);
        return Ok(());
    }

    let request = Combination::read(ctx, args, Op::Inter, ResultMode::Count)?;
    let inputs = request.inputs(ctx.keyspace, ctx.db, args);
    let mut count = 0;
    intersect(&inputs, Aggregate::Sum, &mut |_, _| {
        count += 1;
        count != request.limit
    });
    debug_assert!(
        request.limit == 0 || count <= request.limit,
        "{count} members were counted, at most {} were wanted",
        request.limit
    );
    ctx.reply.unsigned(count);
    Ok(())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Op {
    Union,
    Inter,
    Diff,
}

impl Op {
    const fn membership(self) -> Membership {
        match self {
            Self::Union => Membership::Any,
            Self::Inter => Membership::All,
            Self::Diff => Membership::OnlyFirst,
        }
    }
}

/// The variant of a command: it returns its result (ZINTER), stores it (ZINTERSTORE) or counts it (ZINTERCARD).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ResultMode {
    Reply,
    Store,
    Count,
}

/// How the scores of one member are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Aggregate {
    Sum,
    Min,
    Max,
    /// COUNT: the score is the sum of the weights of the inputs that contain the member.
    Count,
}

impl Aggregate {
    fn read(arg: &[u8]) -> Result<Self, CmdError> {
        match arg {
            _ if is(arg, "sum") => Ok(Self::Sum),
            _ if is(arg, "min") => Ok(Self::Min),
            _ if is(arg, "max") => Ok(Self::Max),
            _ if is(arg, "count") => Ok(Self::Count),
            _ => Err(CmdError::Syntax),
        }
    }

    /// The contribution of a member with `score` to the result, for an input with this weight.
    fn weighted(self, score: f64, weight: f64) -> f64 {
        match self {
            Self::Count => weight,
            Self::Sum | Self::Min | Self::Max => score * weight,
        }
    }

    /// Combines two scores. The sum of opposite infinities is 0.
    fn of(self, held: f64, other: f64) -> f64 {
        debug_assert!(
            !held.is_nan(),
            "the result would depend on the order of the inputs"
        );
        match self {
            Self::Sum | Self::Count => number_or_0(held + other),
            Self::Min if other < held => other,
            Self::Max if other > held => other,
            Self::Min | Self::Max => held,
        }
    }
}

const fn number_or_0(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

/// The parsed arguments of ZUNION, ZINTER, ZDIFF and their variants.
struct Combination {
    op: Op,
    /// The indexes of the keys in the request.
    keys: Range<usize>,
    /// The index of the first weight in the request, if WEIGHTS is given.
    weights: Option<usize>,
    aggregate: Aggregate,
    with_scores: bool,
    /// How many members to count at most; 0 for all.
    limit: u64,
}

/// An input set, and the weight that its scores are multiplied by.
#[derive(Clone, Copy, Debug)]
struct Input<'a> {
    members: ScoredMembers<'a>,
    weight: f64,
}

impl Combination {
    /// Reads the number of keys. The options keep their defaults.
    fn read_keys(
        ctx: &Ctx<'_>,
        args: &Args<'_>,
        op: Op,
        mode: ResultMode,
    ) -> Result<Self, CmdError> {
        let numkeys_index = if mode == ResultMode::Store { 2 } else { 1 };
        let count = integer(args.get(numkeys_index))?;
        let Ok(count @ 1..) = usize::try_from(count) else {
            let name = ctx.command_name();
            return Err(CmdError::text(format!(
                "ERR at least 1 input key is needed for '{name}' command"
            )));
        };
        if count > args.len() - numkeys_index - 1 {
            return Err(CmdError::Syntax);
        }

        Ok(Self {
            op,
            keys: numkeys_index + 1..numkeys_index + 1 + count,
            weights: None,
            aggregate: Aggregate::Sum,
            with_scores: false,
            limit: 0,
        })
    }

    /// Reads all arguments. The types of the keys are checked before the options, as Redis does.
    fn read(
        ctx: &mut Ctx<'_>,
        args: &Args<'_>,
        op: Op,
        mode: ResultMode,
    ) -> Result<Self, CmdError> {
        let mut request = Self::read_keys(ctx, args, op, mode)?;
        for index in request.keys.clone() {
            let key = ctx.key(args.get(index));
            match ctx.keyspace.peek_db(ctx.db).read(&key) {
                Some(entry) if ScoredMembers::of(entry).is_none() => {
                    return Err(CmdError::WrongType);
                }
                Some(_) => {}
                None => notify_key_miss(ctx, &key),
            }
        }

        request.read_options(args, mode)?;
        // Refuse a request that repeats keys so often that it exceeds its work budget.
        ctx.check_repeated_keys(args, request.keys.clone().map(|index| args.get(index)))?;
        Ok(request)
    }

    /// Reads the options after the keys. The operation and the `mode` of the command decide which
    /// ones it accepts.
    fn read_options(&mut self, args: &Args<'_>, mode: ResultMode) -> Outcome {
        let mut options = Options::from(args, self.keys.end);
        let has_weights = self.op != Op::Diff && mode != ResultMode::Count;
        while let Some(arg) = options.next() {
            if has_weights && is(arg, "weights") && options.left() >= self.keys.len() {
                self.weights = Some(options.position());
                for _ in self.keys.clone() {
                    let weight = score_at(options.value()?);
                    weight.map_err(|_| "ERR weight value is not a float")?;
                }
            } else if has_weights && is(arg, "aggregate") {
                self.aggregate = Aggregate::read(options.value()?)?;
            } else if mode == ResultMode::Reply && is(arg, "withscores") {
                self.with_scores = true;
            } else if mode == ResultMode::Count && is(arg, "limit") {
                self.limit = count_limit(&mut options)?;
            } else {
                return Err(CmdError::Syntax);
            }
        }
        Ok(())
    }

    /// Computes the result as an external operation. `None` if the command can run in memory, or will fail in [`Self::read`].
    #[inline]
    fn run_external(
        ctx: &mut Ctx<'_>,
        args: &Args<'_>,
        op: Op,
        mode: ResultMode,
    ) -> Result<Option<(Self, Output)>, CmdError> {
        if ctx.keyspace.tier().is_none() {
            return Ok(None);
        }
        let mut request = Self::read_keys(ctx, args, op, mode)?;
        if request.read_options(args, mode).is_err() {
            return Ok(None);
        }

        let output = external::run(ctx, &|ctx| request.plan(ctx, args, mode))?;
        Ok(output.map(|output| (request, output)))
    }

    /// Describes the external operation, if the command needs one.
    fn plan(&self, ctx: &mut Ctx<'_>, args: &Args<'_>, mode: ResultMode) -> Option<Plan> {
        let (op, aggregate) = (self.op, self.aggregate);
        let has_type = |entry: Entry<'_>| ScoredMembers::of(entry).is_some();
        let order =
            external::operand_order(ctx, args, self.keys.clone(), op.membership(), has_type)?;
        let inputs = external::inputs_at(args, &order);

        // Sums depend on the order of their terms. It is the same as in `Self::inputs`.
        let weights: Vec<f64> = order.iter().map(|&key| self.weight(args, key)).collect();
        let score_of = move |found: &[(usize, f64)]| {
            let weighted =
                |&(input, score): &(usize, f64)| aggregate.weighted(score, weights[input]);
            let first = number_or_0(weighted(&found[0]));
            let others = found[1..].iter().map(weighted);
            match op {
                Op::Union => others.fold(first, |total, score| {
                    aggregate.of(total, number_or_0(score))
                }),
                Op::Inter | Op::Diff => {
                    others.fold(first, |total, score| aggregate.of(total, score))
                }
            }
        };

        let propagates_result =
            aggregate == Aggregate::Count || external::has_expired_members(ctx, &inputs);
        let target = match mode {
            ResultMode::Count if self.limit == 0 => Target::Count(u64::MAX),
            ResultMode::Count => Target::Count(self.limit),
            ResultMode::Reply => Target::Reply,
            ResultMode::Store if propagates_result => external::in_memory(ctx),
            ResultMode::Store => Target::SortedSet(rules(ctx)),
        };
        Some(Plan {
            inputs,
            combination: Some(external::Combination::new(op.membership(), score_of)),
            order: (mode != ResultMode::Count).then_some(Order::BY_SCORE),
            target,
        })
    }

    /// The weight of the input whose key has this index in the request.
    fn weight(&self, args: &Args<'_>, key_index: usize) -> f64 {
        let nth = key_index - self.keys.start;
        let weight = self.weights.map(|first| score_at(args.get(first + nth)));
        debug_assert!(!matches!(weight, Some(Err(_))), "all weights were read");
        weight.and_then(Result::ok).unwrap_or(1.0)
    }

    /// The input sets, with `None` for a missing key. They are sorted by size, smallest first, except for a
    /// difference.
    fn inputs<'k>(
        &self,
        keyspace: &'k Keyspace,
        db: DbIndex,
        args: &Args<'_>,
    ) -> Vec<Option<Input<'k>>> {
        let input = |position| {
            let entry = keyspace
                .peek_db(db)
                .peek(&keyspace.key(args.get(position)))?;
            let members = ScoredMembers::of(entry);
            debug_assert!(members.is_some(), "the types of all keys were checked");
            Some(Input {
                members: members?,
                weight: self.weight(args, position),
            })
        };

        let mut inputs: Vec<_> = self.keys.clone().map(input).collect();
        if self.op != Op::Diff {
            inputs.sort_by_key(|input| input.map_or(0, |input| input.members.len()));
        }
        inputs
    }

    /// The members of the result, in order.
    fn combine<'k>(&self, keyspace: &'k Keyspace, db: DbIndex, args: &Args<'_>) -> Members<'k> {
        let inputs = self.inputs(keyspace, db, args);
        debug_assert_eq!(inputs.len(), self.keys.len(), "each key is an input");
        let positions = Positions::with_hasher(keyspace.hasher().state().clone());
        let mut result = Members::new();
        match self.op {
            Op::Union => result = unite(&inputs, self.aggregate, positions),
            Op::Inter => intersect(&inputs, self.aggregate, &mut |member, score| {
                result.push((text_of(member), score));
                true
            }),
            Op::Diff => result = subtract(&inputs, positions),
        }
        zset::sort(&mut result);
        result
    }
}

/// Distinct members with their scores.
type Members<'a> = Vec<(Cow<'a, [u8]>, f64)>;
/// The position of each member in a list of [`Members`].
type Positions<'a> = Map<Cow<'a, [u8]>, usize>;

/// The members of all inputs. `positions` is empty.
fn unite<'a>(
    inputs: &[Option<Input<'a>>],
    aggregate: Aggregate,
    mut positions: Positions<'a>,
) -> Members<'a> {
    let largest = inputs
        .iter()
        .flatten()
        .map(|input| input.members.len())
        .max();
    let mut result = Members::with_capacity(largest.unwrap_or(0));
    positions.reserve(result.capacity());

    for input in inputs.iter().flatten() {
        input.members.visit(&mut |member, score| {
            let score = number_or_0(aggregate.weighted(score, input.weight));
            let member = text_of(member);
            let position = *positions.entry(member.clone()).or_insert(result.len());
            match result.get_mut(position) {
                Some((_, total)) => *total = aggregate.of(*total, score),
                None => result.push((member, score)),
            }
            true
        });
    }
    result
}

/// Visits the members that are in all inputs, until `visit` returns false.
fn intersect<'a>(
    inputs: &[Option<Input<'a>>],
    aggregate: Aggregate,
    visit: &mut dyn FnMut(Item<'a>, f64) -> bool,
) {
    let present: Option<Vec<Input<'a>>> = inputs.iter().copied().collect();
    let Some(inputs) = present else { return };
    debug_assert!(
        inputs.is_sorted_by_key(|input| input.members.len()),
        "going over a larger input takes longer"
    );
    let Some((smallest, others)) = inputs.split_first() else {
        return;
    };

    Batch::each(smallest.members, &mut |batch| {
        batch.map_scores(|score| number_or_0(aggregate.weighted(score, smallest.weight)));
        for other in others {
            batch.intersect(other.members, |total, score| {
                aggregate.of(total, aggregate.weighted(score, other.weight))
            });
            if batch.is_empty() {
                break;
            }
        }
        batch.members().all(|(member, score)| visit(member, score))
    });
}

/// The members of the first input that are in no other input. `positions` is empty.
///
/// Either it looks up each member of the first input in the others, or it looks up the members of the
/// others in a copy of the first, whichever is less work.
fn subtract<'a>(inputs: &[Option<Input<'a>>], mut positions: Positions<'a>) -> Members<'a> {
    let mut result = Members::new();
    let Some((Some(first), others)) = inputs.split_first() else {
        return result;
    };

    let others = others.iter().flatten().map(|input| input.members);
    let mut others: Vec<ScoredMembers<'a>> = others.collect();
    if others
        .iter()
        .any(|other| other.is_same_table(first.members))
    {
        return result;
    }

    let others_len: usize = others.iter().map(|other| other.len()).sum();
    let first = first.members;
    if first.len().saturating_mul(others.len()) <= first.len() + others_len {
        // Probe the largest set first: it most likely has the member.
        others.sort_by_key(|other| Reverse(other.len()));
        Batch::each(first, &mut |batch| {
            batch.subtract_all(others.iter().copied());
            let kept = batch.members();
            result.extend(kept.map(|(member, score)| (text_of(member), score)));
            true
        });
        return result;
    }

    first.visit(&mut |member, score| {
        positions.insert(text_of(member), result.len());
        result.push((text_of(member), score));
        true
    });
    for other in others {
        other.visit(&mut |member, _| {
            positions.remove(&text_of(member));
            !positions.is_empty()
        });
    }
    result.retain(|(member, _)| positions.contains_key(member));
    result
}
