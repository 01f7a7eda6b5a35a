//! The commands that remove values: `JSON.DEL` and `JSON.CLEAR`.

use super::access::{budget_of, path_arg, peek, replays_redis_before};
use super::change::{Change, Targets, check_edits, keep_outermost};
use crate::document::edit::Action;
use crate::document::packed::{self, Shape};
use crate::path::{Node, Number, View};
use dovetail_command::{Ctx, Outcome};
use dovetail_resp::Args;

/// `JSON.DEL key [path]`. Removes the key if the path is the root, or the root would be left empty.
///
/// Replies: the number of removed values, not counting those inside another one.
pub(super) fn del(ctx: &mut Ctx<'_>, args: &Args<'_>, change: &mut Change) -> Outcome {
    let key = ctx.key(args.get(1));
    let Some(root) = peek(ctx, &key)? else {
        ctx.reply.integer(0);
        return Ok(());
    };

    let path = change.parse_path(ctx, path_arg(args))?;
    let mut matches = change.locate(&path, root, &budget_of(ctx, args))?;
    keep_outermost(&mut matches);
    let count = matches.len();
    let children = matches
        .iter()
        .filter(|found| found.location.len() == 1)
        .count();
    let is_root = matches
        .first()
        .is_some_and(|found| found.location.is_empty());

    // Redis 8.2 keeps an empty document, to which its next command may add a member. Dovetail propagates no such command.
    let is_emptied = children > 0 && children == root.child_count();
    if is_root || (is_emptied && !replays_redis_before(ctx, (8, 4))) {
        change.delete(ctx, &key, args.get(0));
    } else {
        if is_emptied {
            change.propagate_effects(ctx);
        }
        let edits = matches
            .into_iter()
            .map(|found| found.edit(Action::Remove(1)));
        let mut edits: Vec<_> = edits.collect();
        check_edits(ctx, &key, &mut edits)?;
        change.commit(ctx, &key, edits, "json.del");
    }

    ctx.reply.count(count);
    Ok(())
}

/// `JSON.CLEAR key [path]`. Empties containers and sets numbers to zero. Replies: the number of
/// values that were not empty or zero before, not counting those inside another match.
pub(super) fn clear(ctx: &mut Ctx<'_>, args: &Args<'_>, change: &mut Change) -> Outcome {
    let key = ctx.key(args.get(1));
    let mut matches = Targets::find(ctx, args, change, &key, path_arg(args))?.matches;
    keep_outermost(&mut matches);

    let mut edits = Vec::new();
    for found in matches {
        let mut cleared = Vec::new();
        match found.value.view() {
            View::Number(Number::Signed(0) | Number::Float(0.0)) => continue,
            View::Number(_) => packed::push_number(&mut cleared, Number::Signed(0)),
            _ if found.value.children().next().is_none() => continue,
            view => {
                let start = packed::open(&mut cleared);
                packed::close(&mut cleared, start, Shape::container(view == View::Object));
            }
        }
        edits.push(found.edit(Action::Set(cleared.into())));
    }

    ctx.reply.count(edits.len());
    change.commit(ctx, &key, edits, "json.clear");
    Ok(())
}
