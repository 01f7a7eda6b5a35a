//! Sorted sets: code that their commands share. Code that the geo commands need too is in
//! `context::sorted_sets`.
//!
//! Not here: adding and removing (`change`); scores, ranks and counts (`read`); ranges (`ranges`) and
//! their bounds (`bounds`); set operations (`algebra`); popping, including blocking commands (`pops`); moving
//! members to another sorted set (`transfer`); ZSCAN and random members (`scan`).

pub(crate) mod algebra;
mod bounds;
pub(crate) mod change;
pub(crate) mod pops;
pub(crate) mod ranges;
pub(crate) mod read;
pub(crate) mod scan;
pub(crate) mod transfer;

use dovetail_base::double::parse_score;
use dovetail_context::CmdError;
use dovetail_context::collections::reply_item;
use dovetail_context::sorted_sets::{rules, store_result, zset_of};
use dovetail_dataset::value::Item;
use dovetail_resp::Reply;

/// Parses `word` as a score.
#[inline]
fn score_at(word: &[u8]) -> Result<f64, CmdError> {
    parse_score(word).ok_or(CmdError::NotFloat)
}

/// Selects whether a reply has a score after each member, as with WITHSCORES.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scores {
    Shown,
    Hidden,
}

/// Writes the array header for `count` members.
#[inline]
fn reply_head(reply: &mut Reply<'_>, count: usize, scores: Scores) {
    let is_flat = scores == Scores::Shown && !reply.is_resp3();
    reply.array(if is_flat { 2 * count } else { count });
}

/// Writes a member to the reply. In RESP3 a member with its score is an array of two.
#[inline]
fn reply_member(reply: &mut Reply<'_>, member: Item<'_>, score: f64, scores: Scores) {
    if scores == Scores::Shown && reply.is_resp3() {
        reply.array(2);
    }
    reply_item(reply, member);
    if scores == Scores::Shown {
        reply.double(score);
    }
}
