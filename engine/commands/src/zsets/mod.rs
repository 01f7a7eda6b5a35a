//! Sorted sets: code that their commands share. Code that the geo commands need too is in
//! `dovetail_command::sorted_sets`.
//!
//! Not here: adding and removing (`change`); scores, ranks and counts (`read`); ranges (`ranges`) and
//! their bounds (`bounds`); set operations (`algebra`); popping, including blocking commands (`pops`); moving
//! members to another sorted set (`transfer`); ZSCAN and random members (`scan`).

pub(crate) mod algebra;
mod bounds;
pub(crate) mod change;
mod pages;
pub(crate) mod pops;
pub(crate) mod ranges;
pub(crate) mod read;
pub(crate) mod scan;
pub(crate) mod transfer;

use dovetail_base::double::parse_score;
use dovetail_command::collections::reply_item;
use dovetail_command::spec::Handler;
use dovetail_command::{CmdError, Flags, Group, Spec};
use dovetail_dataset::keyspace::journal::EDITS_MAX;
use dovetail_dataset::value::zset::{Direction, ZsetRef};
use dovetail_dataset::value::{Item, with_text};
use dovetail_resp::Reply;
use std::borrow::Cow;
use std::ops::Range;

/// The row of a command of this family. Its cost is O(1) unless [`Spec::cost()`] sets another.
const fn row(
    name: &'static str,
    arity: i16,
    since: &'static str,
    flags: Flags,
    run: Handler,
) -> Spec {
    let spec = Spec::new(name, arity, run).flags(flags);
    spec.of(Group::SortedSet, since, "O(1)")
}

#[inline]
fn score_at(arg: &[u8]) -> Result<f64, CmdError> {
    parse_score(arg).ok_or(CmdError::NotFloat)
}

/// The text of a member. Only an integer of a compact encoding is copied.
fn text_of(member: Item<'_>) -> Cow<'_, [u8]> {
    match member {
        Item::Bytes(text) => text.into(),
        Item::Int(_) => with_text(member, <[u8]>::to_vec).into(),
    }
}

/// The ranks of up to `count` members at one `end` of a sorted set with `len` members.
fn ranks_at_end(end: Direction, count: usize, len: usize) -> Range<usize> {
    match end {
        Direction::Ascending => 0..count.min(len),
        Direction::Descending => len.saturating_sub(count)..len,
    }
}

/// Writes an array of the members with these `ranks`, in the order `direction`.
fn reply_ranks(
    reply: &mut Reply<'_>,
    zset: ZsetRef<'_>,
    ranks: Range<usize>,
    direction: Direction,
    with_scores: bool,
) {
    let count = ranks.len();
    let mut written = 0;
    let is_flat = with_scores && !reply.is_resp3();
    reply.array(if is_flat { 2 * count } else { count });
    zset.range(ranks, direction, |member, score| {
        reply_member(reply, member, score, with_scores);
        written += 1;
    });
    debug_assert_eq!(written, count, "the members in the reply");
}

/// Writes a member to the reply. In RESP3 a member with its score is an array of two.
#[inline]
fn reply_member(reply: &mut Reply<'_>, member: Item<'_>, score: f64, with_scores: bool) {
    if with_scores && reply.is_resp3() {
        reply.array(2);
    }
    reply_item(reply, member);
    if with_scores {
        reply.double(score);
    }
}

/// The members at `ranks`, for change data capture before they are removed. `None` if there are too many to list.
#[cold]
fn members_at(zset: ZsetRef<'_>, ranks: Range<usize>) -> Option<Vec<Vec<u8>>> {
    if ranks.len() > EDITS_MAX {
        return None;
    }
    let mut members = Vec::with_capacity(ranks.len());
    zset.range(ranks, Direction::Ascending, |member, _| {
        members.push(with_text(member, <[u8]>::to_vec))
    });
    Some(members)
}
