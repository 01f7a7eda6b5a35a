//! Which pages of a sorted set each command needs. A command with wrong arguments needs none: it fails before it looks at members.

use super::bounds::{LexRange, ScoreRange};
use super::change::AddRequest;
use super::ranges::{By, RangeCommand, RangeRequest};
use super::{ranks_at_end, score_at};
use dovetail_base::number::parse_i64;
use dovetail_command::collections::range_of;
use dovetail_command::options::is;
use dovetail_dataset::keyspace::cold::page_in_if_few;
use dovetail_dataset::value::Value;
use dovetail_dataset::value::zset::{Direction, Zset, ZsetRef};
use dovetail_resp::Args;
use dovetail_seam::value_type::PageReader;
use std::ops::Range;

fn add(args: &Args<'_>, request: AddRequest, value: &mut Value, from: &mut dyn PageReader) {
    let Value::Zset(zset) = value else { return };
    let first = 2 + request.option_count;
    let count = (args.len() - first) / 2;
    for at in (first..args.len()).step_by(2) {
        let (Ok(mut score), member) = (score_at(args.get(at)), args.get(at + 1)) else {
            return;
        };
        if request.options.is_increment {
            if !zset.page_in_member(member, from) {
                return;
            }
            score += zset.score(member).unwrap_or(0.0);
        }
        if !score.is_nan() {
            zset.page_in_insertion(member, score, count, from);
        }
    }
}

/// ZADD.
pub(super) fn added(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let Ok(request) = AddRequest::read(args) {
        add(args, request, value, from);
    }
}

/// ZINCRBY.
pub(super) fn incremented(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    add(args, AddRequest::increment(), value, from);
}

/// The commands that return or store a range, which read a long one in slices.
pub(super) fn listed(
    args: &Args<'_>,
    command: RangeCommand,
    value: &mut Value,
    from: &mut dyn PageReader,
) {
    if let (Value::Zset(zset), Ok(request)) = (value, RangeRequest::read(args, command))
        && request.page_in_bounds(zset, from)
    {
        let ranks = request.ranks(ZsetRef::Large(zset));
        page_in_if_few(from, |from| zset.page_in_ranks(ranks.clone(), from));
    }
}

/// Pages in what the removal of these `ranks` needs.
fn page_in_removal(zset: &mut Zset, ranks: Range<usize>, from: &mut dyn PageReader) {
    // Removing all members removes the key.
    if ranks.len() < zset.len() {
        zset.page_in_removal(ranks, from);
    }
}

/// The commands that remove a range.
fn range(args: &Args<'_>, command: RangeCommand, value: &mut Value, from: &mut dyn PageReader) {
    if let (Value::Zset(zset), Ok(request)) = (value, RangeRequest::read(args, command))
        && request.page_in_bounds(zset, from)
    {
        let ranks = request.ranks(ZsetRef::Large(zset));
        page_in_removal(zset, ranks, from);
    }
}

/// ZREMRANGEBYSCORE.
pub(super) fn scores(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    range(
        args,
        RangeCommand::Fixed(By::Score, Direction::Ascending),
        value,
        from,
    );
}

/// ZREMRANGEBYLEX.
pub(super) fn names(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    range(
        args,
        RangeCommand::Fixed(By::Lex, Direction::Ascending),
        value,
        from,
    );
}

/// ZCOUNT.
pub(super) fn score_bounds(
    args: &Args<'_>,
    _: usize,
    value: &mut Value,
    from: &mut dyn PageReader,
) {
    if let (Value::Zset(zset), Ok(range)) = (value, ScoreRange::read(args.get(2), args.get(3))) {
        range.page_in_bounds(zset, from);
    }
}

/// ZLEXCOUNT.
pub(super) fn lex_bounds(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let (Value::Zset(zset), Ok(range)) = (value, LexRange::read(args.get(2), args.get(3))) {
        range.page_in_bounds(zset, from);
    }
}

/// ZREMRANGEBYRANK.
pub(super) fn ranks(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let (Value::Zset(zset), Some(start), Some(stop)) =
        (value, parse_i64(args.get(2)), parse_i64(args.get(3)))
    {
        let ranks = range_of(start, stop, zset.len());
        page_in_removal(zset, ranks, from);
    }
}

/// The commands that pop at one `end`, as many members as the argument `count` says. The reply reads a long range itself.
pub(super) fn popped(
    end: Direction,
    count: Option<&[u8]>,
    value: &mut Value,
    from: &mut dyn PageReader,
) {
    if let (Value::Zset(zset), Some(count)) = (value, count.map_or(Some(1), parse_i64)) {
        let count = usize::try_from(count).unwrap_or(0);
        zset.page_in_removal(ranks_at_end(end, count, zset.len()), from);
    }
}

/// ZMPOP and BZMPOP, which end with `MIN` or `MAX`, and maybe with a count.
pub(super) fn multi_popped(
    args: &Args<'_>,
    _: usize,
    value: &mut Value,
    from: &mut dyn PageReader,
) {
    let last = args.len() - 1;
    let (end, count) = match args.get(last) {
        end if is(end, "min") || is(end, "max") => (end, None),
        count => (args.get(last - 2), Some(count)),
    };
    let end = if is(end, "min") {
        Direction::Ascending
    } else {
        Direction::Descending
    };
    popped(end, count, value, from);
}
