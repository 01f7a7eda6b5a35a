//! Lists: LRANGE, and the search for an element, in a list that has cold pages.

use dovetail_command::cold::unreadable;
use dovetail_command::collections::{range_of, reply_item};
use dovetail_command::module::{keep, may_suspend, resume};
use dovetail_command::paged::{
    Replied, await_pages, is_most_of, page_out_first, pause, reply_elements, value_of,
};
use dovetail_command::{CmdError, Ctx};
use dovetail_dataset::keyspace::Key;
use dovetail_dataset::keyspace::cold::{FrozenElements, ListQuery, ListSearch, Slices};
use dovetail_dataset::value::Value;
use dovetail_resp::{Args, Reply};
use dovetail_seam::value_type::PageReader;

/// Replies to LRANGE if the range has cold elements.
#[inline]
pub(super) fn reply_range(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    start: i64,
    stop: i64,
) -> Result<Replied, CmdError> {
    page_out_first(ctx, args, |value| {
        let Value::List(list) = value else {
            return false;
        };
        let range = range_of(start, stop, list.len());
        is_most_of(range.len(), list.len()) && list.has_cold_elements(range)
    })?;

    let select = |value: &Value| {
        let Value::List(list) = value else {
            return None;
        };
        let range = range_of(start, stop, list.len());
        let is_cold = list.has_cold_elements(range.clone());
        is_cold.then(|| FrozenElements::new(list.pieces(range)))
    };
    let head = |reply: &mut Reply<'_>, len| reply.array(len);
    reply_elements(ctx, args, &select, &head, &|reply, element| {
        reply_item(reply, element.name)
    })
}

/// Whether a command only counts the elements that it finds, or changes them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Count,
    /// Their nodes must be in memory.
    Change,
}

/// Searches the list at `key` in slices, and returns the indexes of the matches in the order of the
/// search. `None` if the key is not a list with cold pages.
#[inline]
pub(super) fn search(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    query: &ListQuery<'_>,
    purpose: Purpose,
) -> Result<Option<Vec<usize>>, CmdError> {
    let Some(tier) = ctx.keyspace.tier() else {
        return Ok(None);
    };
    let slices = Slices::new(tier);
    search_in_slices(ctx, key, query, purpose, slices)
}

/// Returns the indexes of the elements that match `query` in a list with cold pages (on disk), or
/// `None` if the key has no such list. The request may pause between slices of the search; it then
/// runs again, and resumes from its saved progress.
#[cold]
fn search_in_slices(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    query: &ListQuery<'_>,
    purpose: Purpose,
    slices: Slices,
) -> Result<Option<Vec<usize>>, CmdError> {
    let (resumed, may_pause) = (resume::<ListSearch>(ctx), may_suspend(ctx));
    let Some(Value::List(list)) = value_of(ctx, key) else {
        return Ok(None);
    };

    let mut search = resumed.unwrap_or_else(|| ListSearch::new(slices));
    let failed = |error| unreadable(key.bytes, &error);
    if let Some(reason) = search.advance(list, query, may_pause).map_err(failed)? {
        return Err(pause(ctx, reason, search).into());
    }
    let matches = search.matches(list, query).map_err(failed)?;

    // A command that changes the matches needs their nodes in memory. If it has to wait for them,
    // `keep` saves the finished search for its next run.
    let page_in_matches = |value: &mut Value, from: &mut dyn PageReader| {
        if let Value::List(list) = value {
            for same_node in matches.chunk_by(|one, other| one.node == other.node) {
                let node = same_node[0].node;
                list.page_in_nodes(node..node + 1, from);
            }
        }
    };
    if purpose == Purpose::Change
        && let Err(error) = await_pages(ctx, key, &page_in_matches)
    {
        if error.is_waiting() {
            keep(ctx, search);
        }
        return Err(error);
    }

    Ok(Some(matches.iter().map(|found| found.index).collect()))
}
