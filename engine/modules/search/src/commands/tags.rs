//! FT.TAGVALS, which collects the tags of a field in slices.

use super::building::await_index;
use super::cluster;
use super::common::{self, UNKNOWN_INDEX_CAPITAL as NO_INDEX};
use crate::catalog::{Claim, View};
use crate::matching::Rows;
use crate::schema::FieldKind;
use dovetail_command::module::resumable::{Continuation, SliceResult, pause, resumed};
use dovetail_command::module::shards;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_resp::{Args, Protocol, Reply};
use dovetail_seam::index::{Pattern, Progress, Resume, Steps};
use std::ops::ControlFlow;

/// A walk over the tags of a field.
struct Walk {
    view: View,
    field: usize,
    from: Resume,
    /// The tags so far, as the reply will have them.
    written: Rows,
    claim: Claim,
}

impl Walk {
    fn begin(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<Self, CmdError> {
        let index = common::open(ctx, args.get(1), |_| NO_INDEX)?;
        let field = match index.borrow().schema().field(args.get(2)) {
            Some((position, field)) if matches!(field.kind, FieldKind::Tag(_)) => position,
            Some(_) => return Err(CmdError::fixed("Not a tag field")),
            None => return Err(CmdError::fixed("No such field")),
        };
        Ok(Self {
            view: View::of(index),
            field,
            from: None,
            written: Rows::new(&ctx.reply),
            claim: Claim::new(ctx),
        })
    }

    /// Writes the tags that the view sees to the pending reply, until `steps` are used up.
    fn collect_some(&mut self, mut steps: Steps) -> Result<Progress, CmdError> {
        let index = self.view.index.borrow();
        if index.is_dropped() {
            return Err(NO_INDEX);
        }
        self.view.check()?;
        let Some(tags) = index.field_index(self.field) else {
            return Ok(Progress::Done);
        };

        let all = Pattern::Prefix(Vec::new());
        let mut outcome = Ok(());
        let counter = self.view.counter_of_visible(&index);
        let progress = tags.terms(&all, &mut self.from, &mut steps, &mut |tag| {
            // Skip tags that occur only in documents which this view does not see.
            if counter.has(tags, tag, &mut 0) {
                let buf = &mut self.written.buf;
                let protocol = Protocol::Resp2;
                Reply { buf, protocol }.bulk(tag.text);
                outcome = self.written.end_row(&mut self.claim);
            }
            match outcome {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()),
            }
        });
        outcome.map(|()| progress)
    }
}

/// FT.TAGVALS.
pub(super) fn tag_values(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if shards::is_spread(ctx) {
        cluster::reply_union(ctx, "TAGVALS", args, Some(NO_INDEX), |to, tag| to.bulk(tag))
    } else {
        cluster::run_alone(ctx, args, part)
    }
}

/// `TAGVALS index field`: the tags on this node.
pub(super) fn part(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    continuation: &mut Continuation,
) -> SliceResult {
    await_index(ctx, args.get(1), continuation, |_| None)?;
    let mut walk = match resumed(continuation) {
        Some(walk) => walk,
        None => Walk::begin(ctx, args)?,
    };
    // The rules of the user may have changed since the last slice.
    common::check_use(ctx, walk.view.index.borrow().schema())?;
    let steps = common::slice_steps(ctx, &walk.view.index);
    if walk.collect_some(steps)? == Progress::More {
        walk.view.pin_index_only(ctx);
        return pause(continuation, walk);
    }
    ctx.reply.set(walk.written.len);
    ctx.reply.buf.append(&mut walk.written.buf);
    Ok(())
}
