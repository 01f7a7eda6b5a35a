//! FT.TAGVALS, which collects the tags of a field in slices.

use super::cluster::{self, Kept, Step};
use super::common;
use crate::catalog::SharedIndex;
use crate::matching::SLICE;
use crate::schema::FieldKind;
use dovetail_context::module::{may_suspend, resume, suspend};
use dovetail_context::{CmdError, Ctx, Outcome};
use dovetail_resp::{Args, Protocol, Reply, ReplyBuf};
use dovetail_seam::index::{Condition, DocSet, FieldIndex, Pattern, Progress, Resume, Steps, Word};
use std::ops::ControlFlow;

const NO_INDEX: CmdError = CmdError::fixed("Unknown Index name");

/// A walk over the tags of a field.
struct Walk {
    index: SharedIndex,
    field: usize,
    from: Resume,
    /// The tags so far, as the reply will have them.
    written: ReplyBuf,
    count: usize,
}

impl Walk {
    fn begin(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<Self, CmdError> {
        let index = common::open(ctx, args.get(1), || NO_INDEX)?;
        let field = match index.borrow().schema().field(args.get(2)) {
            Some((position, field)) if matches!(field.kind, FieldKind::Tag { .. }) => position,
            Some(_) => return Err(CmdError::fixed("Not a tag field")),
            None => return Err(CmdError::fixed("No such field")),
        };
        let mut written = ReplyBuf::new();
        written.limit(ctx.reply.buf.most().max(1));
        Ok(Self {
            index,
            field,
            from: None,
            written,
            count: 0,
        })
    }

    fn collect_some(&mut self, mut steps: Steps) -> Result<Progress, CmdError> {
        let index = self.index.borrow();
        if index.is_dropped() {
            return Err(NO_INDEX);
        }
        let mut reply = Reply {
            buf: &mut self.written,
            protocol: Protocol::Resp2,
        };
        let all = Pattern::Prefix(Vec::new());
        Ok(index
            .field_index(self.field)
            .map_or(Progress::Done, |tags| {
                tags.words(&all, &mut self.from, &mut steps, &mut |tag| {
                    if is_shown(tag, tags, index.hidden()) {
                        reply.bulk(tag.text);
                        self.count += 1;
                    }
                    ControlFlow::Continue(())
                })
            }))
    }
}

/// Whether a document that is not `hidden` has the tag.
fn is_shown(tag: Word<'_>, tags: &dyn FieldIndex, hidden: &DocSet) -> bool {
    tag.documents > hidden.len() || {
        let (word, mut found, mut steps) = (
            Condition::Word(tag.text.to_vec()),
            DocSet::new(),
            Steps::ALL,
        );
        let _is_done = tags.find(&word, &mut None, &mut steps, &mut found);
        !found.is_subset(hidden)
    }
}

/// The handler.
pub(super) fn tag_values(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if cluster::is_spread(ctx) {
        cluster::reply_union(ctx, "TAGVALS", args, Some(NO_INDEX))?;
    } else if !cluster::is_behind(ctx) {
        let mut kept: Kept = resume(ctx).flatten();
        if matches!(part(ctx, args, &mut kept)?, Step::UsedUp) {
            suspend(ctx, kept);
        }
    }
    Ok(())
}

/// `TAGVALS index field`: the tags on this node.
pub(super) fn part(ctx: &mut Ctx<'_>, args: &Args<'_>, kept: &mut Kept) -> Result<Step, CmdError> {
    let mut walk = match kept.take().and_then(|it| it.downcast::<Walk>().ok()) {
        Some(walk) => walk,
        None => Box::new(Walk::begin(ctx, args)?),
    };
    let steps = if may_suspend(ctx) { SLICE } else { Steps::ALL };
    if walk.collect_some(steps)? == Progress::More {
        *kept = Some(walk);
        return Ok(Step::UsedUp);
    }
    ctx.reply.set(walk.count);
    ctx.reply.buf.append(&mut walk.written);
    Ok(Step::Done)
}
