//! Lists: LRANGE, and the search for an element, in a list that has cold pages.

use dovetail_command::cold::unreadable;
use dovetail_command::collections::{range_of, reply_item};
use dovetail_command::module::{keep, may_suspend, resume};
use dovetail_command::paged::{await_pages, pause, reply_elements, value_of};
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_dataset::keyspace::Key;
use dovetail_dataset::keyspace::cold::{FrozenElements, ListQuery, ListSearch, Slices};
use dovetail_dataset::value::Value;
use dovetail_resp::{Args, Reply};
use dovetail_seam::value_type::PageReader;

/// Replies to LRANGE if the range has cold elements; otherwise it returns `None`.
#[cold]
pub(super) fn reply_range(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    start: i64,
    stop: i64,
) -> Option<Outcome> {
    let select = |value: &Value| {
        let Value::List(list) = value else {
            return None;
        };
        let range = range_of(start, stop, list.len());
        let is_cold = list.has_cold_elements(range.clone());
        is_cold.then(|| FrozenElements::new(list.pieces(range)))
    };
    let head = |reply: &mut Reply<'_>, len| reply.array(len);
    reply_elements(ctx, args, &select, &head, &|reply, it| {
        reply_item(reply, it.name)
    })
}

/// The result of [`search`].
pub(super) enum Searched {
    /// The key is no list with cold pages. The handler goes on as usual.
    NotPaged,
    /// The handler must return `Ok` without a reply.
    Waits,
    /// The indexes of the matches, in the order of the search.
    Found(Vec<usize>),
}

/// What a command does with the elements that it finds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Count,
    /// Their nodes must be in memory.
    Change,
}

/// Searches the list at `key`, if that has cold pages.
#[inline]
pub(super) fn search(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    query: &ListQuery<'_>,
    purpose: Purpose,
) -> Result<Searched, CmdError> {
    match ctx.keyspace.tier() {
        None => Ok(Searched::NotPaged),
        Some(tier) => {
            let slices = Slices::new(tier);
            search_in_slices(ctx, key, (query, purpose), slices)
        }
    }
}

#[cold]
fn search_in_slices(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    (query, purpose): (&ListQuery<'_>, Purpose),
    slices: Slices,
) -> Result<Searched, CmdError> {
    let (kept, may_pause) = (resume::<ListSearch>(ctx), may_suspend(ctx));
    let Some(Value::List(list)) = value_of(ctx, key) else {
        return Ok(Searched::NotPaged);
    };
    let mut search = kept.unwrap_or_else(|| ListSearch::new(slices));
    let failed = |error| unreadable(key.bytes, &error);
    if let Some(reason) = search.advance(list, query, may_pause).map_err(failed)? {
        pause(ctx, reason, search);
        return Ok(Searched::Waits);
    }
    let found = search.matches(list, query).map_err(failed)?;
    let plan = |value: &mut Value, from: &mut dyn PageReader| {
        if let Value::List(list) = value {
            for same in found.chunk_by(|one, other| one.node == other.node) {
                list.page_in_nodes(same[0].node..same[0].node + 1, from);
            }
        }
    };
    if purpose == Purpose::Change && await_pages(ctx, key, &plan)? {
        keep(ctx, search);
        return Ok(Searched::Waits);
    }
    Ok(Searched::Found(found.iter().map(|it| it.index).collect()))
}
