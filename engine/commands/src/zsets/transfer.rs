//! Sorted sets: ZMOVE, BZMOVE and ZMOVEMEMBER, which move members from one sorted set to another.

use super::bounds::ScoreRange;
use super::pops::end_of;
use super::{rules, zset_of};
use crate::common::propagate_zadd;
use crate::rows::{GROW, TAKE, UPDATE};
use dovetail_base::number::parse_i64;
use dovetail_context::collections::{
    has_elements, non_negative, notify_write, remove_emptied, wait_deadline,
};
use dovetail_context::ctx::{NullReply, WakeOn};
use dovetail_context::{CmdError, Ctx, Flags, Group, Keys, Options, Outcome, Spec};
use dovetail_dataset::keyspace::{EventClasses, Key, Stored};
use dovetail_dataset::value::zset::{self, Direction, ZsetRef};
use dovetail_dataset::value::{Kind, with_text};
use dovetail_memory::Lookup;
use dovetail_resp::Args;

const COST: &str =
    "O(M*log(N)) where N is the size of the larger sorted set and M the number of members moved";

const MOVED_MEMBERS: &[Keys] = &[Keys::first(TAKE), Keys::at(2, UPDATE)];

pub(crate) const SPECS: &[Spec] = &[
    Spec::new("zmove", -4, zmove)
        .of(Group::SortedSet, "8.12.0", COST)
        .flags(GROW)
        .keys(MOVED_MEMBERS)
        .doc(
            "src dst <MIN|MAX|BYSCORE min max> [COUNT count]",
            "Moves the members with the lowest, the highest or some scores to another sorted set.",
        ),
    Spec::new("bzmove", -5, bzmove)
        .of(Group::SortedSet, "8.12.0", COST)
        .flags(GROW.union(Flags::BLOCKING))
        .keys(MOVED_MEMBERS)
        .doc(
            "src dst <MIN|MAX> timeout [COUNT count]",
            "Moves the members with the lowest or highest scores to another sorted set; blocks \
             until there is one.",
        ),
    Spec::new("zmovemember", -6, zmovemember)
        .of(Group::SortedSet, "8.12.0", COST)
        .flags(GROW)
        .keys(MOVED_MEMBERS)
        .doc(
            "src dst [NX|XX] MEMBERS nummembers member [member ...]",
            "Moves members by their names from one sorted set to another.",
        ),
];

/// Selects the members that ZMOVE or BZMOVE moves.
#[derive(Clone, Copy, Debug)]
enum Selection {
    /// The members with the lowest or the highest scores.
    End(Direction),
    /// The members whose scores are within a range, lowest first.
    Scores(ScoreRange),
}

fn zmove(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let mut options = Options::from(args, 3);
    let (selection, usual_count) = if options.take("byscore") {
        let (min, max) = (options.value()?, options.value()?);
        (Selection::Scores(ScoreRange::read(min, max)?), u64::MAX)
    } else {
        (Selection::End(end_of(options.value()?)?), 1)
    };
    let count = read_count(&mut options)?.unwrap_or(usual_count);
    if move_selected(ctx, args, selection, count)? == Source::Missing {
        ctx.reply.null_array();
    }
    Ok(())
}

fn bzmove(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let selection = Selection::End(end_of(args.get(3))?);
    let count = read_count(&mut Options::from(args, 5))?.unwrap_or(1);
    if count == 0 {
        return Err(CmdError::fixed("ERR count should be greater than 0"));
    }
    let deadline = wait_deadline(ctx, args.get(4))?;
    if move_selected(ctx, args, selection, count)? == Source::Missing {
        let wake = WakeOn::Value(Kind::SortedSet);
        ctx.block_on_keys(1..2, wake, NullReply::NullArray, deadline);
    }
    Ok(())
}

/// Reads `[COUNT count]`, after which nothing may follow.
fn read_count(options: &mut Options<'_>) -> Result<Option<u64>, CmdError> {
    let count = match options.take("count") {
        true => Some(non_negative(options.value()?)?),
        false => None,
    };
    match options.left() {
        0 => Ok(count),
        _ => Err(CmdError::Syntax),
    }
}

/// Tells the caller of `move_selected` whether the source key existed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Exists,
    Missing,
}

/// Moves up to `count` members. If the source key is missing, it writes no reply and leaves that to the caller.
///
/// Replies: an array of member-score pairs; null when nothing has moved.
fn move_selected(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    selection: Selection,
    count: u64,
) -> Result<Source, CmdError> {
    let (from, to) = (ctx.key(args.get(1)), ctx.key(args.get(2)));
    let Some((source, _)) = source_and_target(ctx, &from, &to)? else {
        return Ok(Source::Missing);
    };
    let (len, most) = (source.len(), usize::try_from(count).unwrap_or(usize::MAX));
    let (ranks, direction) = match selection {
        Selection::End(Direction::Ascending) => (0..most.min(len), Direction::Ascending),
        Selection::End(Direction::Descending) => (len - most.min(len)..len, Direction::Descending),
        Selection::Scores(range) => {
            let found = range.ranks(source);
            let end = found.start + most.min(found.len());
            (found.start..end, Direction::Ascending)
        }
    };
    if from.bytes == to.bytes || ranks.is_empty() {
        ctx.reply.null_array();
        return Ok(Source::Exists);
    }
    let mut copies: Vec<(Box<[u8]>, f64)> = Vec::with_capacity(ranks.len());
    source.range(ranks.clone(), direction, |member, score| {
        copies.push((with_text(member, |name| name.into()), score));
    });
    // Remove members one by one only if some remain; otherwise the whole key is removed.
    if copies.len() < len
        && let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(&from)
    {
        zset::remove_range(&mut entry, ranks);
    }
    let moved: Vec<(&[u8], f64)> = copies
        .iter()
        .map(|(name, score)| (&**name, *score))
        .collect();
    finish_move(ctx, (&from, &to), &moved, len - moved.len())?;
    Ok(Source::Exists)
}

/// Looks up the source and the destination sorted set. `None` if the source does not exist; the destination is
/// optional.
fn source_and_target<'c>(
    ctx: &'c Ctx<'_>,
    from: &Key<'_>,
    to: &Key<'_>,
) -> Result<Option<(ZsetRef<'c>, Option<ZsetRef<'c>>)>, CmdError> {
    let db = ctx.keyspace.peek_db(ctx.db);
    let Some(source) = db.find(from) else {
        return Ok(None);
    };
    let source = zset_of(source)?;
    Ok(Some((source, db.find(to).map(zset_of).transpose()?)))
}

/// Replies: an array of member-score pairs; null when nothing has moved.
fn zmovemember(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let mut options = Options::from(args, 3);
    let must_be_there = match () {
        () if options.take("nx") => Some(false),
        () if options.take("xx") => Some(true),
        () => None,
    };
    if !options.take("members") {
        return Err(CmdError::Syntax);
    }
    let count = parse_i64(options.value()?).filter(|count| *count > 0);
    let count = count.ok_or(CmdError::fixed(
        "ERR Number of members must be a positive integer",
    ))?;
    if usize::try_from(count) != Ok(options.left()) {
        return Err(CmdError::fixed(
            "ERR The `nummembers` parameter must match the number of arguments",
        ));
    }
    let names = args.iter_from(options.position());
    let (from, to) = (ctx.key(args.get(1)), ctx.key(args.get(2)));
    let found = source_and_target(ctx, &from, &to)?;
    let Some((source, target)) = found.filter(|_| from.bytes != to.bytes) else {
        ctx.reply.null_array();
        return Ok(());
    };
    let is_there = |name: &[u8]| target.is_some_and(|target| target.score(name).is_some());
    let is_wanted = |name: &&[u8]| must_be_there.is_none_or(|must| must == is_there(name));
    let wanted: Vec<&[u8]> = names.filter(is_wanted).collect();
    let len = source.len();
    let mut moved = Vec::with_capacity(wanted.len());
    if let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(&from) {
        for name in wanted {
            // A member that the request names twice moves only once: the second removal finds nothing.
            moved.extend(zset::remove(&mut entry, name).map(|score| (name, score)));
            if moved.len() == len {
                break;
            }
        }
    }
    if moved.is_empty() {
        ctx.reply.null_array();
        return Ok(());
    }
    finish_move(ctx, (&from, &to), &moved, len - moved.len())
}

/// Adds the members that were removed from `from` to the sorted set at `to`. `left` members remain in the source.
/// Then adds the notifications, propagates the result, and replies.
fn finish_move(
    ctx: &mut Ctx<'_>,
    (from, to): (&Key<'_>, &Key<'_>),
    moved: &[(&[u8], f64)],
    left: usize,
) -> Outcome {
    ctx.keyspace.db(ctx.db).changed(from.bytes);
    add_members(ctx, to, moved)?;
    ctx.notify(EventClasses::ZSET, "zrem", from.bytes);
    if left == 0 {
        remove_emptied(ctx, from);
    }
    debug_assert!(
        has_elements(ctx, from, left),
        "the source has lost other members than those that have moved"
    );
    if ctx.propagation.is_recording() {
        let head = [b"ZREM".as_slice(), from.bytes];
        let names = moved.iter().map(|(name, _)| *name);
        let words: Vec<&[u8]> = head.into_iter().chain(names).collect();
        ctx.propagate_as(&words);
        propagate_zadd(ctx, to.bytes, None, moved);
    }
    ctx.reply.array(moved.len());
    for (name, score) in moved {
        ctx.reply.array(2);
        ctx.reply.bulk(name);
        ctx.reply.double(*score);
    }
    Ok(())
}

/// Sets the scores of members in the sorted set at `key`, which is created if necessary.
fn add_members(ctx: &mut Ctx<'_>, key: &Key<'_>, members: &[(&[u8], f64)]) -> Outcome {
    let Some((first, others)) = members.split_first() else {
        return Ok(());
    };
    let rules = rules(ctx);
    let expected = zset::NewMembers {
        count: members.len(),
        longest_bytes: members
            .iter()
            .map(|(name, _)| name.len())
            .max()
            .unwrap_or(0),
    };
    let db = ctx.keyspace.db(ctx.db);
    let (mut entry, stored) = match db.entry(key) {
        Lookup::Occupied(mut entry) => {
            zset_of(entry.as_ref())?;
            zset::expect_members(&mut entry, expected, &rules);
            zset::insert(&mut entry, first.0, first.1, &rules);
            (entry, Stored::Replaced)
        }
        Lookup::Vacant(place) => (
            zset::create(place, *first, expected, &rules),
            Stored::Created,
        ),
    };
    for (name, score) in others {
        zset::insert(&mut entry, name, *score, &rules);
    }
    db.changed(key.bytes);
    notify_write(ctx, key, stored, EventClasses::ZSET, "zadd");
    Ok(())
}
