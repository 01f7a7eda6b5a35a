//! The steps that all commands which add items share: the reply for each item, and what is propagated.

use dovetail_command::budget::{Budget, Limits, OverBudget};
use dovetail_command::{CmdError, Ctx};
use dovetail_resp::{Args, Reply};

/// The index of the first item in a request without options.
const AFTER_KEY: usize = 2;

#[derive(Clone, Copy, Debug)]
pub(super) struct Items<'a> {
    args: Args<'a>,
    /// The index of the first item in the request.
    first: usize,
    /// Whether the reply is an array. If not, there is exactly one item.
    pub(super) is_array: bool,
}

/// Whether the filter was there before the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Existing,
    /// The request has created it.
    Created,
}

/// The result of adding the items of a request.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Added {
    /// The number of items before the first error.
    count: usize,
    pub(super) has_changed: bool,
}

/// Adds one item and replies for it. Returns whether the filter has changed.
pub(super) type AddOne<'f> = &'f mut dyn FnMut(&[u8], &mut Reply<'_>) -> Result<bool, CmdError>;

impl<'a> Items<'a> {
    /// The item of a request of the form `COMMAND key item`.
    pub(super) fn one(args: &Args<'a>) -> Self {
        Self {
            is_array: false,
            ..Self::from(args, AFTER_KEY)
        }
    }

    /// All arguments of a request from the index `first` on.
    pub(super) fn from(args: &Args<'a>, first: usize) -> Self {
        Self {
            args: *args,
            first,
            is_array: true,
        }
    }

    pub(super) fn key(&self) -> &'a [u8] {
        self.args.get(1)
    }

    /// The budget for all items. A single item needs none: the shape of a filter limits what it can cost.
    pub(super) fn budget(&self, ctx: &Ctx<'_>) -> Budget {
        if !self.is_array {
            return Budget::new(Limits::NONE);
        }
        let budget = ctx.budget(&self.args);
        budget.add_items(self.args.len() - self.first);
        budget
    }

    /// Checks that `budget` can pay `steps` for each item, and takes nothing. So a request stops halfway only if its items
    /// fill the filter, and thereby make the later ones more costly.
    pub(super) fn check_budget(&self, budget: &Budget, steps: u64) -> Result<(), OverBudget> {
        let count = (self.args.len() - self.first) as u64;
        if steps.saturating_mul(count) > budget.steps_left() {
            return Err(OverBudget::Steps);
        }
        Ok(())
    }

    /// Calls `add` with each item. In an array, the first error becomes the last element, as in Redis.
    pub(super) fn add(&self, reply: &mut Reply<'_>, add: AddOne<'_>) -> Result<Added, CmdError> {
        if !self.is_array {
            let has_changed = add(self.args.get(self.first), reply)?;
            return Ok(Added {
                count: 1,
                has_changed,
            });
        }

        let start = reply.position();
        let mut added = Added::default();
        for item in self.args.iter_from(self.first) {
            match add(item, reply) {
                Ok(has_changed) => added.has_changed |= has_changed,
                Err(error) => {
                    reply.error(&error.line());
                    reply.array_since(start, added.count + 1);
                    return Ok(added);
                }
            }
            added.count += 1;
        }

        reply.array_since(start, added.count);
        Ok(added)
    }

    /// Propagates the arguments `head` and the items that were added, in place of the request. This is needed if the
    /// request has created the filter, has options that a replica may refuse, or has stopped at a limit that
    /// a replica does not have. Any other request is propagated as sent.
    pub(super) fn propagate(
        &self,
        ctx: &mut Ctx<'_>,
        head: &[&[u8]],
        added: Added,
        origin: Origin,
    ) {
        let is_plain = self.first == AFTER_KEY && self.first + added.count == self.args.len();
        if ctx.propagation.is_recording() && (origin == Origin::Created || !is_plain) {
            let mut argv = head.to_vec();
            argv.extend(self.args.iter_from(self.first).take(added.count));
            ctx.propagate_as(&argv);
        }
    }
}
