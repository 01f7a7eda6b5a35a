//! The start and the end of a suspension, which scripts share with transactions that wait for their MIGRATE.

use super::eval::{RunningScript, SuspendedScript};
use crate::blocking::{ReplyStart, end_late_reply, note_reply_start};
use crate::client::SessionFlags;
use crate::ctx::{Caller as _, ServerCtx};
use crate::dispatch::Dispatcher;
use crate::server_state::ServerState;
use dovetail_base::Now;
use dovetail_command::CommandId;
use dovetail_lua::BusyScript;
use dovetail_resp::{Args, Mark, OwnedArgs};

/// The beginning of the reply that a client gets after a suspension.
#[derive(Clone, Copy, Debug)]
pub(super) struct LateReply {
    mark: Mark,
    start: Option<ReplyStart>,
}

impl Dispatcher<'_> {
    /// Suspends the transaction whose MIGRATE has just begun.
    pub(crate) fn suspend_for_migration(&mut self, command: CommandId, args: &Args<'_>) {
        debug_assert!(
            self.ctx.server.migrate.holds_unit(),
            "nothing would resume the transaction"
        );
        let busy = BusyScript {
            has_written: true,
            is_within_limit: true,
            now: self.ctx.now,
            ..BusyScript::default()
        };
        self.suspend(None, busy, command, args);
    }

    /// Blocks the client in the middle of `command`, and keeps the other clients away from the data.
    /// `running` is `None` for a transaction that waits for its MIGRATE.
    pub(super) fn suspend(
        &mut self,
        running: Option<RunningScript>,
        busy: BusyScript,
        command: CommandId,
        args: &Args<'_>,
    ) {
        debug_assert!(
            !self.ctx.replays_records(),
            "the changes after this script would overtake it"
        );
        debug_assert!(
            self.suspended_script.is_none(),
            "another suspended script would never end"
        );

        self.ctx.server.scripts.busy = Some(busy);
        self.ctx.server.clients.block(self.ctx.conn);
        *self.suspended_script = Some(Box::new(SuspendedScript {
            running,
            conn: self.ctx.conn,
            command,
            args: OwnedArgs::copy_of(args),
            transaction: None,
            own_messages: std::mem::take(&mut self.ctx.server.own_messages),
        }));
    }

    /// Completes the MIGRATE that a transaction was suspended for, and runs the commands behind it.
    pub(super) fn finish_migration_of_transaction(
        &mut self,
        mut suspended: SuspendedScript,
        now: Now,
    ) {
        let last_write = self.ctx.session().last_write_offset();
        let reply = self.begin_late_reply(&mut suspended, last_write);

        self.ctx.server.scripts.busy = None;
        self.complete_migration(suspended.command, &suspended.args.args());

        self.end_suspension(suspended, reply, now);
    }

    /// Unblocks the client, and writes the replies that its transaction had before the suspension. `last_write` is the
    /// offset of its last write before the suspended command.
    pub(super) fn begin_late_reply(
        &mut self,
        suspended: &mut SuspendedScript,
        mut last_write: u64,
    ) -> LateReply {
        // Unblock the client before its transaction continues: another command there may block it again.
        self.ctx.session().clear_flags(SessionFlags::UNBLOCKED);
        let was_waiting = self.ctx.server.clients.end_wait(self.ctx.conn);
        debug_assert!(was_waiting, "the client of a suspended script is blocked");

        let mark = self.ctx.reply.buf.mark();
        let start = note_reply_start(&mut self.ctx);
        if let Some(transaction) = &mut suspended.transaction {
            last_write = transaction.resume_reply(self.ctx.reply.buf);
        }
        LateReply {
            mark,
            start: start.map(|start| start.with_last_write(last_write)),
        }
    }

    /// Continues the transaction after the suspended command has ended. Unless it is suspended again, finishes the reply
    /// and lets the time go on to `now`.
    pub(super) fn end_suspension(
        &mut self,
        suspended: SuspendedScript,
        reply: LateReply,
        now: Now,
    ) {
        if let Some(transaction) = suspended.transaction {
            self.resume_transaction(transaction, reply.mark);
        }
        if self.ctx.server.is_unit_suspended() {
            return;
        }

        self.ctx.now = now;
        self.ctx.keyspace.set_now(now);
        end_late_reply(&mut self.ctx, suspended.command, reply.mark, reply.start);
        self.ctx.session().clear_flags(SessionFlags::REPLY_SKIP);
        self.serve_ready_keys();
    }
}

/// The real time, although the commands of a suspended script see the time at which it began.
pub(crate) fn real_time(ctx: &ServerCtx<'_>) -> Now {
    let busy = ctx.server.scripts.busy.as_ref();
    busy.map_or(ctx.now, |script| script.now)
}

/// Ends the suspended script as SCRIPT KILL does, unless it has written. Returns whether this call has killed one.
pub(crate) const fn kill_script_without_writes(server: &mut ServerState) -> bool {
    match &mut server.scripts.busy {
        Some(script) if !script.has_written && !script.is_killed => {
            script.is_killed = true;
            true
        }
        _ => false,
    }
}

/// Asserts that the server is busy exactly while a script or a transaction is suspended.
pub(crate) fn check_suspension(server: &ServerState) {
    let suspended = server.suspended_script.as_deref();
    assert_eq!(
        (server.scripts.is_running, server.is_unit_suspended()),
        (
            suspended.is_some_and(SuspendedScript::has_script),
            suspended.is_some()
        ),
        "whether a script is running, and whether it blocks the server"
    );
}
