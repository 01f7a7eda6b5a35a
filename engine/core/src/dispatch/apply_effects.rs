//! Applies the effects of a command: runs its transaction, makes its client wait, and serves blocked clients.

use super::checks::Source;
use super::postpone::postpone;
use super::{Dispatcher, Flow};
use crate::blocking::block_client;
use crate::client::{Awaited, SessionFlags};
use crate::ctx::Caller as _;
use dovetail_command::ctx::BlockedOn;
use dovetail_command::{CommandId, Wait};
use dovetail_resp::{Args, OwnedArgs};

impl Dispatcher<'_> {
    /// Applies the effects of the command that has just run: the follow-up work that its handler
    /// has requested, such as running a transaction or making the client wait. Then serves the
    /// clients that are blocked on keys it has changed. Returns whether the client's next request
    /// may run.
    #[cold]
    pub(super) fn apply_effects(
        &mut self,
        source: Source<'_>,
        command: CommandId,
        args: &Args<'_>,
    ) -> Flow {
        self.ctx.server.dormant_steps.wake();
        let effects = std::mem::take(self.ctx.server.effects);
        debug_assert!(!effects.run_script, "the script of this command never runs");
        if effects.run_transaction {
            self.run_transaction(command, args);
        }

        // At most one wait is requested. It decides whether the client's next request may run.
        let ctx = &mut self.ctx;
        let flow = match effects.wait {
            Some(Wait::Lock(lane)) => postpone(ctx, Awaited::Lock(lane)),
            Some(Wait::RoomInStore) => {
                self.fetching.queue_writer(ctx);
                postpone(ctx, Awaited::Store)
            }
            Some(Wait::Store) => postpone(ctx, Awaited::Store),
            Some(Wait::Slice) => postpone(ctx, Awaited::Slice),
            Some(Wait::Nodes(fanout)) => {
                let request = ctx.session().commands();
                self.fanouts.push(ctx.conn, request, fanout);
                postpone(ctx, Awaited::Nodes)
            }
            Some(Wait::Event(on, deadline)) if ctx.may_block() => {
                let retry = effects.retry_as.as_ref().map_or(*args, OwnedArgs::args);
                block_client(ctx, on, deadline, command, &retry);
                Flow::Blocked
            }
            // The caller suspends its transaction or script.
            Some(Wait::Event(BlockedOn::Migration, _)) => Flow::Blocked,
            Some(Wait::Event(..)) | None => {
                let halting_flags =
                    SessionFlags::CLOSING | SessionFlags::BLOCKED | SessionFlags::STREAMING;
                let session = ctx.server.clients.session(ctx.conn);
                let is_halted = session.is_none_or(|session| session.has(halting_flags));
                if is_halted || ctx.server.shutdown.is_requested() {
                    Flow::Halt
                } else {
                    Flow::Continue
                }
            }
        };

        debug_assert!(
            !self.ctx.server.effects.any,
            "an effect has effects of its own, which belong to no command"
        );

        // No other command may run inside a transaction or a script, even if the script is suspended.
        let is_outermost = matches!(source, Source::Client | Source::Primary | Source::Import);
        if is_outermost && !self.ctx.server.is_unit_suspended() {
            self.serve_ready_keys();
        }
        flow
    }
}
