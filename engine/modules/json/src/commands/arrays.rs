//! The commands that change arrays: `JSON.ARRAPPEND`, `JSON.ARRINSERT`, `JSON.ARRPOP` and `JSON.ARRTRIM`.

use super::access::{DEFAULT_PATH, ErrorCode, is_legacy, parse_index, parse_json, position_of};
use super::change::{Change, Match, Targets, check_edits};
use super::errors::{FORMAT_NEEDS_RESP3, NO_ARRAY, error};
use super::replies::{WriteValue, expanded_format, reply_json};
use crate::document::ValueRef;
use crate::document::edit::{self, Action, Edit};
use crate::document::packed::{self, Shape};
use crate::path::{Node, View};
use dovetail_base::number::parse_i64;
use dovetail_command::options::is;
use dovetail_command::{CmdError, Ctx, Options, Outcome};
use dovetail_resp::Args;
use std::ops::Range;

/// Returns the number of elements of a match, or `None` if it is no array.
fn array_len(found: &Match<'_>) -> Option<usize> {
    (found.value.view() == View::Array).then(|| found.value.child_count())
}

/// Replies: the new lengths.
pub(super) fn arrappend(ctx: &mut Ctx<'_>, args: &Args<'_>, change: &mut Change) -> Outcome {
    if args.len() < 4 {
        return Err(ctx.arity_error());
    }
    insert(ctx, args, change, None)
}

/// Replies: the new lengths.
pub(super) fn arrinsert(ctx: &mut Ctx<'_>, args: &Args<'_>, change: &mut Change) -> Outcome {
    insert(ctx, args, change, Some(parse_index(args.get(3))?))
}

/// Inserts the values of the request before `index`, or appends them if there is none.
fn insert(ctx: &mut Ctx<'_>, args: &Args<'_>, change: &mut Change, index: Option<i64>) -> Outcome {
    // `first` is the index of the first value among the arguments. The values are packed one after
    // the other.
    let (first, event) = match index {
        None => (3, "json.arrappend"),
        Some(_) => (4, "json.arrinsert"),
    };
    let mut elements = Vec::new();
    let mut depth = 0;
    for arg in args.iter_from(first) {
        let value = parse_json(ctx, arg, ErrorCode::Omitted)?;
        elements.extend_from_slice(&value.bytes);
        depth = depth.max(value.depth);
    }

    let key = ctx.key(args.get(1));
    let targets = Targets::find(ctx, args, change, &key, args.get(2))?;
    // Before any change, charge the budget for the bytes added at each match, and for scanning it.
    targets.check_growth(ctx, elements.len())?;
    targets.charge_lookups()?;

    // A path can match the same array twice. `previous` is then its length after the earlier match.
    let mut plan = targets.plan(|mut found, previous, edits| {
        let Some(len) = array_len(&found) else {
            return Ok(None);
        };
        found.check_depth(ctx, 1 + depth)?;
        let position = match index {
            None => len,
            Some(index) => position_of(index, len)
                .filter(|position| *position <= len)
                .ok_or(CmdError::Conflict("ERR index out of bounds"))?,
        };
        found.location.push(position);
        edits.push(found.edit(Action::Insert(elements.as_slice().into())));
        Ok(Some(*previous.unwrap_or(&len) + args.len() - first))
    })?;

    check_edits(ctx, &key, &mut plan.edits)?;
    plan.reply(&mut ctx.reply, NO_ARRAY, |reply, len| reply.count(*len))?;
    change.commit(ctx, &key, plan.edits, event);
    Ok(())
}

/// `JSON.ARRTRIM key path start stop`. Replies: the new lengths.
pub(super) fn arrtrim(ctx: &mut Ctx<'_>, args: &Args<'_>, change: &mut Change) -> Outcome {
    let start = parse_index(args.get(3))?;
    let stop = parse_index(args.get(4))?;

    let key = ctx.key(args.get(1));
    let targets = Targets::find(ctx, args, change, &key, args.get(2))?;
    // Charge the budget for scanning each match. If the path matches an array twice, `previous` is
    // the range that the earlier match has kept, and this match trims within it.
    targets.charge_lookups()?;
    let mut plan = targets.plan(|found, previous: Option<&Range<usize>>, edits| {
        let Some(len) = array_len(&found) else {
            return Ok(None);
        };
        let old = previous.cloned().unwrap_or(0..len);
        // Unlike in LTRIM, a `stop` before the first element keeps that element.
        let [first, last] = [start, stop].map(|index| position_of(index, old.len()).unwrap_or(0));
        let end = old.len().min(last.saturating_add(1));
        let kept = old.start + first.min(end)..old.start + end;
        for (from, count) in [(0, kept.start), (kept.end, len - kept.end)] {
            edits.push(Edit::below(&found.location, from, Action::Remove(count)));
        }
        Ok(Some(kept))
    })?;

    check_edits(ctx, &key, &mut plan.edits)?;
    plan.reply(&mut ctx.reply, NO_ARRAY, |reply, kept| {
        reply.count(kept.len())
    })?;
    change.commit(ctx, &key, plan.edits, "json.arrtrim");
    Ok(())
}

/// The result of `JSON.ARRPOP` for one array.
struct Popped<'a> {
    /// The positions that are removed from the array so far. A path such as `$[0,0]` pops from one array several times,
    /// always at the same index, so these positions are adjacent.
    gap: Range<usize>,
    /// The removed element; `None` if the array was empty.
    element: Option<Match<'a>>,
}

/// `JSON.ARRPOP key [FORMAT format] [path [index]]`. Replies: the removed elements, and null for an
/// empty array.
pub(super) fn arrpop(ctx: &mut Ctx<'_>, args: &Args<'_>, change: &mut Change) -> Outcome {
    let mut options = Options::from(args, 2);
    let expand = pop_format(ctx, &mut options)?;
    let has_format = options.left() < args.len() - 2;
    let path = options.next().unwrap_or(DEFAULT_PATH);
    let index = options.next().and_then(parse_i64).unwrap_or(-1);
    if expand.is_some() && is_legacy(path) {
        return Err(error("Legacy paths are supported only with FORMAT STRINGS"));
    }

    let key = ctx.key(args.get(1));
    let targets = Targets::find(ctx, args, change, &key, path)?;
    // Charge the budget for scanning each match. If the path matches an array twice, `gap` has the
    // positions that the earlier matches have popped.
    targets.charge_lookups()?;
    let mut plan = targets.plan(|found, previous: Option<&Popped<'_>>, edits| {
        let gap = previous.map_or(0..0, |popped| popped.gap.clone());
        Ok(array_len(&found).map(|len| pop(found, len, gap, index, edits)))
    })?;

    check_edits(ctx, &key, &mut plan.edits)?;
    edit::sort(&mut plan.edits);
    let plan = plan.map(|popped, removals| {
        let Match { value, location } = popped.element?;
        // The reply shows an element without what the command removes from arrays inside it.
        let later = &removals[removals.partition_point(|edit| edit.location <= location)..];
        let inner = &later[..later.partition_point(|edit| edit.location.starts_with(&location))];
        let mut bytes = Vec::new();
        pack_without(value, inner, location.len(), &mut bytes);
        Some(bytes)
    });

    plan.reply(&mut ctx.reply, NO_ARRAY, |reply, element| match element {
        Some(value) => expand.unwrap_or(reply_json)(reply, ValueRef::packed(value)),
        None => reply.null(),
    })?;
    change.commit(ctx, &key, plan.edits, "json.arrpop");
    if has_format && change.is_propagated_itself() {
        propagate_plain_pop(ctx, key.bytes, path, index);
    }
    Ok(())
}

/// Propagates `JSON.ARRPOP` without FORMAT. Changes are replayed in RESP2, where Redis refuses that option.
fn propagate_plain_pop(ctx: &mut Ctx<'_>, key: &[u8], path: &[u8], index: i64) {
    // Without a dot, a member with this name would be taken for the option.
    let dot: &[u8] = if is(path, "format") { b"." } else { b"" };
    let path = [dot, path].concat();
    ctx.propagate_as(&[b"JSON.ARRPOP", key, &path, index.to_string().as_bytes()]);
}

/// Appends the packed form of `value`, which is `depth` levels below the root, without the descendants at the
/// locations of the sorted `removals`. It does not read those, so nested matches do not copy them once for each level.
fn pack_without(value: ValueRef<'_>, mut removals: &[Edit<'_>], depth: usize, out: &mut Vec<u8>) {
    if removals.is_empty() {
        value.pack(out);
        return;
    }

    let is_object = value.view() == View::Object;
    let start = packed::open(out);
    for (position, (name, child)) in value.children().enumerate() {
        let (inner, later) =
            removals.split_at(removals.partition_point(|edit| edit.location[depth] == position));
        removals = later;
        let is_removed = inner
            .first()
            .is_some_and(|edit| edit.location.len() == depth + 1);
        if is_removed {
            continue;
        }
        if is_object {
            packed::push_string(out, name);
        }
        pack_without(child, inner, depth + 1, out);
    }
    packed::close(out, start, Shape::container(is_object));
}

/// Plans to remove the element at `index` of an array of `len` elements, not counting those in `gap`.
fn pop<'a>(
    mut array: Match<'a>,
    len: usize,
    gap: Range<usize>,
    index: i64,
    edits: &mut Vec<Edit<'_>>,
) -> Popped<'a> {
    let left = len - gap.len();
    let Some(last) = left.checked_sub(1) else {
        return Popped { gap, element: None };
    };

    // The gap holds the elements that earlier matches of the same array have popped.
    let (position, gap) = match position_of(index, left).unwrap_or(0).min(last) {
        position if gap.is_empty() => (position, position..position + 1),
        position if position < gap.start => (position, position..gap.end),
        _ => (gap.end, gap.start..gap.end + 1),
    };

    array.location.push(position);
    let element = array.value.element(position);
    let location = array.location.clone();
    let element = element.map(|value| Match { value, location });
    edits.push(array.edit(Action::Remove(1)));
    Popped { gap, element }
}

/// Reads the option FORMAT of `JSON.ARRPOP`. Returns the function that writes an element, unless elements are text.
fn pop_format(ctx: &Ctx<'_>, options: &mut Options<'_>) -> Result<Option<WriteValue>, CmdError> {
    // Without an argument after it, FORMAT is the name of a member.
    if options.left() < 2 || !options.take("format") {
        return Ok(None);
    }
    match options.value()? {
        // Redis propagates the option. It affects only the reply, which a replay discards.
        _ if ctx.replays_records() => Ok(None),
        _ if !ctx.reply.is_resp3() => Err(FORMAT_NEEDS_RESP3),
        name if is(name, "strings") => Ok(None),
        name => expanded_format(name).map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::{DEPTH_MAX, Document};
    use crate::text::parse;

    #[test]
    fn a_popped_element_is_packed_without_copying_what_is_popped_inside_it() {
        let packed = |json: &str| parse(json, DEPTH_MAX).unwrap().bytes;
        let json = format!(r#"{{"a":[1,"{}",2]}}"#, "x".repeat(100_000));
        let element = Document::new(&packed(&json));
        let mut out = Vec::new();
        let removal = Edit::below(&[7, 0], 1, Action::Remove(1));
        pack_without(element.root(), &[removal], 1, &mut out);
        assert_eq!(out, packed(r#"{"a":[1,2]}"#));
        assert!(out.capacity() < 100);
    }
}
