//! Sorted sets: popping members with the lowest or highest scores, including the blocking commands.

use super::{Scores, reply_head, reply_member, zset_of};
use crate::rows::{FAST_WRITE, TAKE};
use dovetail_base::number::Digits;
use dovetail_context::collections::{
    MultiPop, first_existing, has_elements, non_negative, remove_emptied, reply_item, wait_deadline,
};
use dovetail_context::ctx::{NullReply, WakeOn};
use dovetail_context::options::is;
use dovetail_context::{CmdError, Ctx, Flags, Group, Keys, Outcome, Spec};
use dovetail_dataset::keyspace::{EventClasses, Key};
use dovetail_dataset::value::Kind;
use dovetail_dataset::value::zset::{self, Direction, ZsetRef};
use dovetail_resp::Args;

const COST: &str =
    "O(M*log(N)) where N is the size of the sorted set and M the number of members taken";
const MPOP_COST: &str = "O(K)+O(M*log(N)) where K is the number of keys, N the size of the sorted \
                         set and M the number of members taken";
const BPOP_COST: &str = "O(log(N)) where N is the size of the sorted set";
const ONE: &[Keys] = &[Keys::first(TAKE)];
const SEVERAL: &[Keys] = &[Keys::range(1, -2, 1, TAKE)];

pub(crate) const SPECS: &[Spec] = &[
    Spec::new("zpopmin", -2, zpopmin)
        .of(Group::SortedSet, "5.0.0", COST)
        .flags(FAST_WRITE)
        .keys(ONE)
        .doc(
            "key [count]",
            "Removes and returns the members with the lowest scores.",
        ),
    Spec::new("zpopmax", -2, zpopmax)
        .of(Group::SortedSet, "5.0.0", COST)
        .flags(FAST_WRITE)
        .keys(ONE)
        .doc(
            "key [count]",
            "Removes and returns the members with the highest scores.",
        ),
    Spec::new("bzpopmin", -3, bzpopmin)
        .of(Group::SortedSet, "5.0.0", BPOP_COST)
        .flags(FAST_WRITE.union(Flags::BLOCKING))
        .keys(SEVERAL)
        .doc(
            "key [key ...] timeout",
            "Pops the member with the lowest score from the first sorted set that is not empty; \
             blocks until there is one.",
        )
        .history(&[("6.0.0", "The timeout may be a fraction.")]),
    Spec::new("bzpopmax", -3, bzpopmax)
        .of(Group::SortedSet, "5.0.0", BPOP_COST)
        .flags(FAST_WRITE.union(Flags::BLOCKING))
        .keys(SEVERAL)
        .doc(
            "key [key ...] timeout",
            "Pops the member with the highest score from the first sorted set that is not empty; \
             blocks until there is one.",
        )
        .history(&[("6.0.0", "The timeout may be a fraction.")]),
    Spec::new("zmpop", -4, zmpop)
        .of(Group::SortedSet, "7.0.0", MPOP_COST)
        .flags(Flags::WRITE)
        .keys(&[Keys::counted(1, TAKE)])
        .doc(
            "numkeys key [key ...] <MIN|MAX> [COUNT count]",
            "Pops members from the first sorted set that is not empty.",
        ),
    Spec::new("bzmpop", -5, bzmpop)
        .of(Group::SortedSet, "7.0.0", MPOP_COST)
        .flags(Flags::WRITE.union(Flags::BLOCKING))
        .keys(&[Keys::counted(2, TAKE)])
        .doc(
            "timeout numkeys key [key ...] <MIN|MAX> [COUNT count]",
            "Pops members from the first sorted set that is not empty; blocks until there is one.",
        ),
];

fn zpopmin(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    pop(ctx, args, Direction::Ascending)
}

fn zpopmax(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    pop(ctx, args, Direction::Descending)
}

/// Replies: an array of members with scores; in RESP3 with a count, an array of pairs.
fn pop(ctx: &mut Ctx<'_>, args: &Args<'_>, end: Direction) -> Outcome {
    if args.len() > 3 {
        return Err(CmdError::Syntax);
    }
    let count = args.try_get(2).map(non_negative).transpose()?;
    let key = ctx.key(args.get(1));
    let Some(entry) = ctx.keyspace.peek_db(ctx.db).find(&key) else {
        ctx.reply.array(0);
        return Ok(());
    };
    let len = zset_of(entry)?.len();
    let taken = count.unwrap_or(1);
    let taken = len.min(usize::try_from(taken).unwrap_or(usize::MAX));
    debug_assert!(
        count.is_some() || taken == 1,
        "the reply announces a member, but there is none"
    );
    let shape = match count {
        Some(_) => {
            reply_head(&mut ctx.reply, taken, Scores::Shown);
            Shape::AsReplied
        }
        None => {
            ctx.reply.array(2);
            Shape::Flat
        }
    };
    pop_members(ctx, &key, end, taken, shape);
    Ok(())
}

/// How a member and its score are written to the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    /// The member and its score are two elements of the enclosing array.
    Flat,
    /// The member and its score form an array of two.
    Nested,
    /// `Flat` in RESP2, `Nested` in RESP3.
    AsReplied,
}

const fn pop_event(end: Direction) -> &'static str {
    match end {
        Direction::Ascending => "zpopmin",
        Direction::Descending => "zpopmax",
    }
}

/// Pops `count` members from one end and writes them to the reply. The set must have that many.
fn pop_members(ctx: &mut Ctx<'_>, key: &Key<'_>, end: Direction, count: usize, shape: Shape) {
    if count == 0 {
        return;
    }
    let db = ctx.keyspace.db(ctx.db);
    let Some(mut entry) = db.edit(key) else {
        return;
    };
    let Some(zset) = ZsetRef::of(entry.as_ref()) else {
        return;
    };
    let len = zset.len();
    debug_assert!(count <= len, "the reply announces {count} of {len} members");
    let ranks = match end {
        Direction::Ascending => 0..count,
        Direction::Descending => len - count..len,
    };
    let (reply, mut shown) = (&mut ctx.reply, 0);
    zset.range(ranks.clone(), end, |member, score| {
        shown += 1;
        if shape == Shape::AsReplied {
            reply_member(reply, member, score, Scores::Shown);
            return;
        }
        if shape == Shape::Nested {
            reply.array(2);
        }
        reply_item(reply, member);
        reply.double(score);
    });
    debug_assert_eq!(shown, count, "the members in the reply");
    // Remove members one by one only if some remain; otherwise the whole key is removed.
    if count < len {
        zset::remove_range(&mut entry, ranks);
    }
    db.changed(key.bytes);
    ctx.notify(EventClasses::ZSET, pop_event(end), key.bytes);
    if count == len {
        remove_emptied(ctx, key);
    }
    debug_assert!(
        has_elements(ctx, key, len - count),
        "a sorted set of {len} members has lost another number than {count}"
    );
}

fn bzpopmin(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    pop_or_wait(ctx, args, Direction::Ascending)
}

fn bzpopmax(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    pop_or_wait(ctx, args, Direction::Descending)
}

/// Replies: the key, the member and its score; null after the timeout.
fn pop_or_wait(ctx: &mut Ctx<'_>, args: &Args<'_>, end: Direction) -> Outcome {
    let last = args.len() - 1;
    debug_assert!(last > 1, "the words have no key to wait for");
    let deadline = wait_deadline(ctx, args.get(last))?;
    let Some((key, entry)) = first_existing(ctx, args, 1..last) else {
        ctx.block_on_keys(
            1..last,
            WakeOn::Value(Kind::SortedSet),
            NullReply::NullArray,
            deadline,
        );
        return Ok(());
    };
    zset_of(entry)?;
    ctx.reply.array(3);
    ctx.reply.bulk(key.bytes);
    pop_members(ctx, &key, end, 1, Shape::Flat);
    ctx.propagate_as(&[pop_event(end).as_bytes(), key.bytes]);
    Ok(())
}

fn zmpop(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = MultiPop::read(args, 1, end_of)?;
    if !pop_first_existing(ctx, args, &request)? {
        ctx.reply.null_array();
    }
    Ok(())
}

fn bzmpop(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = MultiPop::read(args, 2, end_of)?;
    let deadline = wait_deadline(ctx, args.get(1))?;
    if !pop_first_existing(ctx, args, &request)? {
        ctx.block_on_keys(
            request.keys,
            WakeOn::Value(Kind::SortedSet),
            NullReply::NullArray,
            deadline,
        );
    }
    Ok(())
}

/// Parses MIN or MAX.
pub(super) fn end_of(word: &[u8]) -> Result<Direction, CmdError> {
    match word {
        _ if is(word, "min") => Ok(Direction::Ascending),
        _ if is(word, "max") => Ok(Direction::Descending),
        _ => Err(CmdError::Syntax),
    }
}

/// Pops from the first existing sorted set. Returns whether there was one.
///
/// Replies: its key and an array of member-score pairs.
fn pop_first_existing(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    request: &MultiPop<Direction>,
) -> Result<bool, CmdError> {
    let Some((key, entry)) = first_existing(ctx, args, request.keys.clone()) else {
        return Ok(false);
    };
    let count = zset_of(entry)?.len().min(request.count);
    debug_assert!(count > 0, "a sorted set that exists has a member to pop");
    ctx.reply.array(2);
    ctx.reply.bulk(key.bytes);
    ctx.reply.array(count);
    pop_members(ctx, &key, request.end, count, Shape::Nested);
    let taken = Digits::of_u64(count as u64);
    ctx.propagate_as(&[
        pop_event(request.end).as_bytes(),
        key.bytes,
        taken.as_bytes(),
    ]);
    Ok(true)
}
