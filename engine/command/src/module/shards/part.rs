//! The part of one shard in a query of all shards.
//!
//! Shape: the coordinator sends `COMMAND [FOR rules] slots argument ...`. `slots` is the checksum of the slots that the shard
//! has in the coordinator's view.
//! Invariant: a shard works only while it has exactly these slots.

use super::{own_slots, run_for_node};
use crate::module::resumable::{Continuation, SliceFn, SliceResult};
use crate::{Categories, CmdError, Ctx, Outcome, module};
use dovetail_base::number::parse_u64;
use dovetail_resp::Args;

/// The categories of the commands that only nodes send.
pub const INTERNAL: Categories = Categories::ADMIN.union(Categories::DANGEROUS);
/// The answer of a shard whose slots are not those that the coordinator expects.
pub(super) const OTHER_SLOTS: CmdError =
    CmdError::fixed("TRYAGAIN the nodes do not agree yet on who has which slots");

/// How the shards work for the queries of a module.
#[derive(Clone, Copy, Debug)]
pub struct Part {
    /// The name of the internal command. Its handler calls [`Self::serve`].
    pub command: &'static str,
    /// Does the work, in RESP2. It gets the arguments after `slots`; there is at least one.
    pub slice: SliceFn,
}

impl Part {
    /// Runs or continues the request of a coordinator.
    ///
    /// # Errors
    /// Those of [`run_for_node`] and of the work, and TRYAGAIN if this node has other slots than expected.
    pub fn serve(self, ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
        run_for_node(ctx, args, |ctx, args, first| {
            let nested = args.nested(first + 1).ok_or_else(|| ctx.arity_error())?;
            let slots = parse_u64(args.get(first)).ok_or(CmdError::NotInteger)?;
            let mut continuation: Continuation = module::resume(ctx).flatten();
            let result = self.run_slice(ctx, slots, &nested, &mut continuation);
            result.or_else(|stop| stop.outcome(ctx, continuation))
        })
    }

    /// Does one time slice of the work, if this node is the primary of the `slots`.
    pub(super) fn run_slice(
        self,
        ctx: &mut Ctx<'_>,
        slots: u64,
        args: &Args<'_>,
        continuation: &mut Continuation,
    ) -> SliceResult {
        if slots != own_slots(ctx) || ctx.server.is_replica() {
            return Err(OTHER_SLOTS.into());
        }
        (self.slice)(ctx, args, continuation)
    }
}
