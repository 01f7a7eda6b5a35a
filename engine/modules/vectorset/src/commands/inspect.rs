//! The commands that show a vector set or its elements, without a search.

use super::{empty, read, score, set_of};
use crate::projection::Projection;
use crate::set::VectorSet;
use crate::vector::Quantization;
use dovetail_base::number::parse_i64;
use dovetail_base::rng::Rng;
use dovetail_command::collections::{notify_key_miss, read_number};
use dovetail_command::options::is;
use dovetail_command::sample::SampleRequest;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_indexes::vectors::hnsw::Node;
use dovetail_resp::{Args, Reply};
use std::collections::BTreeMap;
use std::ops::Bound;

/// Calls `found` to reply about the element at argument 2. Replies null if it or the key does not exist.
fn read_element(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    found: impl FnOnce(&VectorSet, Node, &mut Reply<'_>),
) -> Outcome {
    read(ctx, args, Reply::null, |set, reply| {
        match set.find(args.get(2)) {
            Some(node) => found(set, node, reply),
            None => reply.null(),
        }
        Ok(())
    })
}

/// Whether the request ends with `keyword` as its argument 3; `None` if it has any other argument after the element.
fn ends_with(args: &Args<'_>, keyword: &str) -> Option<bool> {
    match args.len() {
        3 => Some(false),
        4 if is(args.get(3), keyword) => Some(true),
        _ => None,
    }
}

/// The name of `quantization` in replies.
fn name_of(quantization: Quantization) -> &'static str {
    match quantization {
        Quantization::None => "f32",
        Quantization::Q8 => "int8",
        Quantization::Binary => "bin",
    }
}

/// `VEMB key element [RAW]`. Replies: the components; with RAW the quantization, the stored bytes,
/// the length, and for Q8 the range.
pub(super) fn embedding(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let is_raw = ends_with(args, "raw").ok_or(CmdError::fixed("ERR invalid option"))?;
    read_element(ctx, args, |set, node, reply| {
        let format = set.format();
        let vector = set.vector(node);
        if !is_raw {
            reply.array(format.dimension);
            for component in format.decode(vector) {
                reply.double(component.into());
            }
            return;
        }

        let has_range = format.quantization == Quantization::Q8;
        reply.array(3 + usize::from(has_range));
        reply.simple(name_of(format.quantization));
        reply.bulk(vector.stored());
        reply.double(vector.length().into());
        if has_range {
            reply.double(vector.range().into());
        }
    })
}

/// Replies: the number of elements.
pub(super) fn cardinality(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_number(ctx, args, |entry| Ok(set_of(entry)?.len()))
}

/// Replies: the number of stored components, which is that after a projection.
pub(super) fn dimension(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let Some(entry) = ctx.keyspace.peek_db(ctx.db).read(&key) else {
        notify_key_miss(ctx, &key);
        return Err(CmdError::fixed("ERR key does not exist"));
    };
    ctx.reply.count(set_of(entry)?.format().dimension);
    Ok(())
}

/// Replies: whether the element exists.
pub(super) fn is_member(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let missing = |reply: &mut Reply<'_>| reply.boolean(false);
    read(ctx, args, missing, |set, reply| {
        reply.boolean(set.find(args.get(2)).is_some());
        Ok(())
    })
}

/// Replies: the attributes, or null.
pub(super) fn attributes(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read_element(ctx, args, |set, node, reply| {
        reply.bulk_or_null(set.attributes(node))
    })
}

/// `VLINKS key element [WITHSCORES]`. Replies: the neighbours on each level of the element, the
/// highest level first.
pub(super) fn links(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let with_scores = ends_with(args, "withscores").ok_or_else(|| ctx.arity_error())?;
    read_element(ctx, args, |set, node, reply| {
        let top = set.graph().level(node);
        reply.array(top + 1);

        for level in (0..=top).rev() {
            let neighbours = set.graph().neighbours(node, level);
            if with_scores {
                reply.map(neighbours.len())
            } else {
                reply.array(neighbours.len())
            }
            for near in neighbours {
                reply.bulk(set.name(near.node()));
                if with_scores {
                    reply.double(score(near));
                }
            }
        }
    })
}

/// `VRANDMEMBER key [count]`. Replies: one name; with a count that many distinct names, or names
/// that may repeat if the count is negative.
pub(super) fn random_members(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    const NO_INTEGER: CmdError = CmdError::fixed("ERR COUNT value is not an integer");
    if args.len() > 3 {
        return Err(ctx.arity_error());
    }
    let count = args.try_get(2).map(|arg| parse_i64(arg).ok_or(NO_INTEGER));
    let count = count.transpose()?;
    if count == Some(0) {
        ctx.reply.array(0);
        return Ok(());
    }

    let is_paired = false;
    SampleRequest { count, is_paired }.sample(ctx, args, |entry, sampler| {
        let set = set_of(entry)?;
        sampler.answer(
            || set.len(),
            |reply, rng| reply.bulk(set.name(any_node_from(0, set, rng))),
            |count, reply, rng| {
                // This shuffles the beginning of the list of all nodes, and stores only the positions that have changed.
                let mut moved = BTreeMap::new();
                for next in (0..).take(count) {
                    let drawn = any_node_from(next, set, rng);
                    let displaced = moved.remove(&next).unwrap_or(next);
                    let node = if drawn == next {
                        displaced
                    } else {
                        moved.insert(drawn, displaced).unwrap_or(drawn)
                    };
                    reply.bulk(set.name(node));
                }
            },
        );
        Ok(())
    })
}

/// A random node of `set` that is not below `first`.
fn any_node_from(first: Node, set: &VectorSet, rng: &mut Rng) -> Node {
    let offset = rng.below(set.len() as u64 - u64::from(first));
    first + Node::try_from(offset).expect("a set has no more nodes")
}

/// `VINFO key`. Replies: a map. Sets have no ids here, and the ids of their elements have no gaps.
pub(super) fn info(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    read(ctx, args, Reply::null_array, |set, reply| {
        let input = set.projection().map_or(0, Projection::input);
        let numbers = [
            ("hnsw-m", set.m()),
            ("vector-dim", set.format().dimension),
            ("projection-input-dim", input),
            ("size", set.len()),
            ("max-level", set.graph().top_level()),
            ("attributes-count", set.with_attributes()),
            ("vset-uid", 0),
            ("hnsw-max-node-uid", set.len()),
        ];

        reply.map(1 + numbers.len());
        reply.simple("quant-type");
        reply.simple(name_of(set.format().quantization));
        for (name, number) in numbers {
            reply.simple(name);
            reply.count(number);
        }
        Ok(())
    })
}

/// An end of the range of VRANGE. `-` and `+` are both unbounded.
fn bound(arg: &[u8]) -> Option<Bound<&[u8]>> {
    match arg {
        b"-" | b"+" => Some(Bound::Unbounded),
        [b'[', name @ ..] if !name.is_empty() => Some(Bound::Included(name)),
        [b'(', name @ ..] if !name.is_empty() => Some(Bound::Excluded(name)),
        _ => None,
    }
}

/// `VRANGE key start end [count]`. Replies: the names in the order of their bytes; all of the range
/// if the count is negative or missing.
pub(super) fn range(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() > 5 {
        return Err(ctx.arity_error());
    }
    let count = args.try_get(4).map_or(Some(-1), parse_i64);
    let count = count.ok_or(CmdError::fixed("ERR invalid COUNT value"))?;
    let start = bound(args.get(2)).ok_or(CmdError::fixed("ERR invalid start range format"))?;
    let end = bound(args.get(3)).ok_or(CmdError::fixed("ERR invalid end range format"))?;
    if args.get(2) == b"+" || args.get(3) == b"-" {
        return Err(CmdError::fixed(
            "ERR '-' can only be used as first argument, '+' only as second",
        ));
    }

    read(ctx, args, empty, |set, reply| {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let nodes: Vec<Node> = set.range(start, end).take(count).collect();
        reply.array(nodes.len());
        for node in nodes {
            reply.bulk(set.name(node));
        }
        Ok(())
    })
}
