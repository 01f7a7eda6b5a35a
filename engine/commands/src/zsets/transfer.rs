//! Sorted sets: ZMOVE, BZMOVE and ZMOVEMEMBER, which move members from one sorted set to another.

use super::bounds::ScoreRange;
use super::{ranks_at_end, row};
use crate::common::{PopEnd as _, propagate_zadd};
use dovetail_command::cold::unreadable;
use dovetail_command::collections::{
    has_elements, non_negative, propagate_list, remove_emptied, wait_deadline,
};
use dovetail_command::ctx::{NullReply, WakeOn};
use dovetail_command::options::parse_positive;
use dovetail_command::paged::await_pages;
use dovetail_command::rows::{BLOCKING_GROW, GROW, TAKE, UPDATE};
use dovetail_command::sorted_sets::{AddOptions, add_members, zset_of};
use dovetail_command::{CmdError, Ctx, Flags, Keys, Options, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::cold::{PageFetch, ReadMode, TieredKeyspace};
use dovetail_dataset::keyspace::{EventClasses, Key};
use dovetail_dataset::value::zset::{self, Direction, ZsetRef};
use dovetail_dataset::value::{Kind, Value, with_text};
use dovetail_resp::Args;
use dovetail_seam::value_type::{PageReader, Pageable as _};
use std::ops::Range;

const COST: &str =
    "O(M*log(N)) where N is the size of the larger sorted set and M the number of members moved";

const MOVED_MEMBERS: &[Keys] = &[Keys::first(TAKE), Keys::at(2, UPDATE)];

pub(crate) const SPECS: &[Spec] = &[
    row("zmove", -4, "8.12.0", GROW, zmove)
        .pages(|args, key, value, from| page_in_source(key, Move::of_zmove(args), value, from))
        .cost(COST)
        .keys(MOVED_MEMBERS)
        .doc(
            "src dst <MIN|MAX|BYSCORE min max> [COUNT count]",
            "Moves the members with the lowest, the highest or some scores to another sorted set.",
        ),
    row("bzmove", -5, "8.12.0", BLOCKING_GROW, bzmove)
        .pages(|args, key, value, from| page_in_source(key, Move::of_bzmove(args), value, from))
        .cost(COST)
        .keys(MOVED_MEMBERS)
        .doc(
            "src dst <MIN|MAX> timeout [COUNT count]",
            "Moves the members with the lowest or highest scores to another sorted set; blocks \
             until there is one.",
        ),
    row("zmovemember", -6, "8.12.0", GROW, zmovemember)
        .pages(page_in_named)
        .cost(COST)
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

/// The options of ZMOVE or BZMOVE.
#[derive(Clone, Copy, Debug)]
struct Move {
    selection: Selection,
    count_max: usize,
}

impl Move {
    fn of_zmove(args: &Args<'_>) -> Result<Self, CmdError> {
        let mut options = Options::from(args, 3);
        let (selection, usual_count) = if options.take("byscore") {
            let min = options.value()?;
            let max = options.value()?;
            (Selection::Scores(ScoreRange::read(min, max)?), usize::MAX)
        } else {
            (Selection::End(Direction::named(options.value()?)?), 1)
        };
        let count_max = read_count(&mut options)?.unwrap_or(usual_count);
        Ok(Self {
            selection,
            count_max,
        })
    }

    fn of_bzmove(args: &Args<'_>) -> Result<Self, CmdError> {
        let selection = Selection::End(Direction::named(args.get(3))?);
        let count_max = read_count(&mut Options::from(args, 5))?.unwrap_or(1);
        if count_max == 0 {
            return refuse("ERR count should be greater than 0");
        }
        Ok(Self {
            selection,
            count_max,
        })
    }

    /// The ranks of the members that move, and their order in the reply.
    fn ranks(self, source: ZsetRef<'_>) -> (Range<usize>, Direction) {
        match self.selection {
            Selection::End(end) => (ranks_at_end(end, self.count_max, source.len()), end),
            Selection::Scores(range) => {
                let found = range.ranks(source);
                let end = found.start + self.count_max.min(found.len());
                (found.start..end, Direction::Ascending)
            }
        }
    }
}

/// The pages of ZMOVE and BZMOVE in the key with the index `key`. Those of the destination depend on the members of the source,
/// so the handler asks for them.
fn page_in_source(
    key: usize,
    request: Result<Move, CmdError>,
    value: &mut Value,
    from: &mut dyn PageReader,
) {
    let (1, Ok(request), Value::Zset(zset)) = (key, request, value) else {
        return;
    };
    if let Selection::Scores(range) = request.selection
        && !range.page_in_bounds(zset, from)
    {
        return;
    }
    let (ranks, _) = request.ranks(ZsetRef::Large(zset));
    zset.page_in_ranks(ranks, from);
}

/// The pages of ZMOVEMEMBER: those of its members, in both keys. An option can be mistaken for a member, which rarely costs a read.
fn page_in_named(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let Value::Zset(zset) = value {
        for name in args.iter_from(5) {
            zset.page_in_member(name, from);
        }
    }
}

/// Pages in the places of the `moved` members in the destination `to`. Call it before any change.
fn page_in_target(ctx: &mut Ctx<'_>, to: &Key<'_>, moved: &[(&[u8], f64)]) -> Outcome {
    let Some(tier) = ctx.keyspace.tier().cloned() else {
        return Ok(());
    };
    let plan = |value: &mut Value, from: &mut dyn PageReader| {
        if let Value::Zset(zset) = value {
            for (name, score) in moved {
                zset.page_in_insertion(name, *score, moved.len(), from);
            }
        }
    };
    let flags = ctx.commands.row(ctx.command).flags;
    if !flags.intersects(Flags::BLOCKING) {
        return await_pages(ctx, to, &plan);
    }

    // The command of a client that was blocked cannot wait for the store as well.
    let mut fetch = PageFetch::new(&tier, ReadMode::Blocking);
    if let Some(mut tiering) = TieredKeyspace::of(ctx.keyspace)
        && let Some(value) = tiering.paged_value(ctx.db, to)
    {
        plan(value, &mut fetch);
    }
    match fetch.failure {
        Some(error) => Err(unreadable(to.bytes, &error)),
        None => Ok(()),
    }
}

fn zmove(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = Move::of_zmove(args)?;
    if let Selection::Scores(range) = request.selection {
        range.check_for_write(ctx)?;
    }
    if !move_selected(ctx, args, request)? {
        ctx.reply.null_array();
    }
    Ok(())
}

fn bzmove(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = Move::of_bzmove(args)?;
    let deadline = wait_deadline(ctx, args.get(4))?;
    if !move_selected(ctx, args, request)? {
        let wake = WakeOn::Value(Kind::SortedSet);
        return ctx.block_on_keys(1..2, wake, NullReply::NullArray, deadline);
    }
    Ok(())
}

/// Reads `[COUNT count]`, after which nothing may follow.
fn read_count(options: &mut Options<'_>) -> Result<Option<usize>, CmdError> {
    let count = if options.take("count") {
        Some(non_negative(options.value()?)?)
    } else {
        None
    };
    options.end()?;
    Ok(count)
}

/// Moves the members that `request` selects. Returns false, and writes no reply, if the source key does not exist.
///
/// Replies: an array of member-score pairs; null when nothing has moved.
fn move_selected(ctx: &mut Ctx<'_>, args: &Args<'_>, request: Move) -> Result<bool, CmdError> {
    let from = ctx.key(args.get(1));
    let to = ctx.key(args.get(2));
    let Some((source, _)) = source_and_target(ctx, &from, &to)? else {
        return Ok(false);
    };

    let len = source.len();
    let (ranks, direction) = request.ranks(source);
    if from.bytes == to.bytes || ranks.is_empty() {
        ctx.reply.null_array();
        return Ok(true);
    }

    let mut copies: Vec<(Box<[u8]>, f64)> = Vec::with_capacity(ranks.len());
    source.range(ranks.clone(), direction, |member, score| {
        copies.push((with_text(member, |name| name.into()), score));
    });
    let moved: Vec<_> = copies
        .iter()
        .map(|(name, score)| (&**name, *score))
        .collect();
    page_in_target(ctx, &to, &moved)?;

    // Remove members one by one only if some remain; otherwise the whole key is removed.
    if copies.len() < len
        && let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(&from)
    {
        zset::remove_range(&mut entry, ranks);
    }

    finish_move(ctx, &from, &to, &moved, len - moved.len())?;
    Ok(true)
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

/// `ZMOVEMEMBER source destination [NX | XX] MEMBERS nummembers member [member ...]`.
/// Replies: an array of member-score pairs; null when nothing has moved.
fn zmovemember<'a>(ctx: &mut Ctx<'_>, args: &Args<'a>) -> Outcome {
    let mut options = Options::from(args, 3);
    let must_be_in_target = if options.take("nx") {
        Some(false)
    } else if options.take("xx") {
        Some(true)
    } else {
        None
    };

    if !options.take("members") {
        return Err(CmdError::Syntax);
    }
    let count = parse_positive(options.value()?);
    if count.ok_or("ERR Number of members must be a positive integer")? != options.left() {
        return refuse("ERR The `nummembers` parameter must match the number of arguments");
    }
    let names = args.iter_from(options.position());

    let from = ctx.key(args.get(1));
    let to = ctx.key(args.get(2));
    let found = source_and_target(ctx, &from, &to)?;
    let Some((source, target)) = found else {
        ctx.reply.null_array();
        return Ok(());
    };
    if from.bytes == to.bytes {
        ctx.reply.null_array();
        return Ok(());
    }

    let is_in_target = |name: &[u8]| target.is_some_and(|target| target.score(name).is_some());
    let is_wanted = |name: &&[u8]| must_be_in_target.is_none_or(|must| must == is_in_target(name));
    let wanted: Vec<&[u8]> = names.filter(is_wanted).collect();

    let len = source.len();
    if matches!(target, Some(ZsetRef::Large(target)) if target.has_cold_pages()) {
        let scored = |name: &&'a [u8]| Some((*name, source.score(name)?));
        let found: Vec<_> = wanted.iter().filter_map(scored).collect();
        page_in_target(ctx, &to, &found)?;
    }

    let mut moved = Vec::with_capacity(wanted.len());
    if let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(&from) {
        for name in wanted {
            // A member that the request names twice moves only once: the second removal finds nothing.
            if let Some(score) = zset::remove(&mut entry, name) {
                moved.push((name, score));
            }
            if moved.len() == len {
                break;
            }
        }
    }

    if moved.is_empty() {
        ctx.reply.null_array();
        return Ok(());
    }
    finish_move(ctx, &from, &to, &moved, len - moved.len())
}

/// Adds the members that were removed from `from` to the sorted set at `to`. `left` members remain in the source.
/// Then adds the notifications, propagates the result, and replies.
fn finish_move(
    ctx: &mut Ctx<'_>,
    from: &Key<'_>,
    to: &Key<'_>,
    moved: &[(&[u8], f64)],
    left: usize,
) -> Outcome {
    let db = ctx.keyspace.db(ctx.db);
    db.changed(from.bytes);
    db.describe_change(from, |edits, _| {
        edits.removed(moved.iter().map(|(name, _)| name))
    });

    let tally = add_members(
        ctx,
        to,
        moved.len(),
        |index| moved[index],
        AddOptions::default(),
    )?;
    if tally.added + tally.changed == 0 {
        // Unlike ZADD, a move counts as a change even if the destination had all members with the same scores.
        ctx.keyspace.db(ctx.db).changed(to.bytes);
        ctx.notify(EventClasses::ZSET, "zadd", to.bytes);
    }

    ctx.notify(EventClasses::ZSET, "zrem", from.bytes);
    if left == 0 {
        remove_emptied(ctx, from);
    }
    debug_assert!(
        has_elements(ctx, from, left),
        "the source has lost other members than those that have moved"
    );

    let names = moved.iter().map(|(name, _)| *name);
    propagate_list(ctx, &[b"ZREM", from.bytes], names);
    propagate_zadd(ctx, to.bytes, None, moved);

    ctx.reply.array(moved.len());
    for (name, score) in moved {
        ctx.reply.array(2);
        ctx.reply.bulk(name);
        ctx.reply.double(*score);
    }
    Ok(())
}
