//! Transactions: queueing commands after MULTI, and running them at EXEC.

use super::requests::RequestEnd;
use super::{CommandRunner, Flow};
use dovetail_context::command::options::db_index;
use dovetail_context::command::spec::{Flags, Traits};
use dovetail_context::command::{CmdError, CommandId, roles};
use dovetail_context::conn::{Multi, QueuedCommand, SessionFlags};
use dovetail_resp::{Args, Mark, OwnedArgs, ReplyBuf};
use dovetail_seam::machine::Outbox;

/// The client's state before EXEC.
#[derive(Clone, Copy, Debug)]
pub(super) struct TransactionStart {
    /// The offset of the client's last write.
    pub(super) last_write: u64,
    /// The end of the client's output.
    pub(super) output: Mark,
}

/// A transaction that continues when its slow script has ended.
#[derive(Debug)]
pub(super) struct InterruptedTransaction {
    pub(super) multi: Box<Multi>,
    /// The index of the next command.
    pub(super) next: usize,
    /// The offset of the client's last write before EXEC.
    pub(super) last_write: u64,
    /// The first part of EXEC's reply. It must not be sent alone: an error may still replace the whole reply.
    pub(super) reply: ReplyBuf,
}

impl CommandRunner<'_> {
    /// Queues a command of a transaction.
    pub(super) fn queue(&mut self, command: CommandId, args: &Args<'_>) -> RequestEnd {
        let row = self.ctx.commands.row(command);
        if row.flags.intersects(Flags::NO_MULTI) {
            let error = CmdError::fixed("ERR Command not allowed inside a transaction");
            return self.refuse(command, &error);
        }
        let selected = match row.spec.traits.intersects(Traits::SELECTS_DATABASE) {
            true => db_index(&self.ctx, args.get(1)).ok(),
            false => None,
        };
        let session = self.ctx.session();
        debug_assert!(
            session.multi.is_some(),
            "a command is lost: there is no transaction to queue it in"
        );
        if let Some(multi) = &mut session.multi
            && !multi.broken
        {
            multi.db = selected.or(multi.db);
            multi.push(QueuedCommand {
                command,
                args: OwnedArgs::copy_of(args),
            });
            self.ctx.clients.update_memory(self.ctx.conn);
        }
        let session = self.ctx.session();
        let silent = SessionFlags(SessionFlags::REPLY_OFF.0 | SessionFlags::REPLY_SKIP_NEXT.0);
        if session.flags.intersects(silent) {
            session.flags.clear(SessionFlags::REPLY_SKIP_NEXT);
        } else {
            self.ctx.reply.raw(b"+QUEUED\r\n");
        }
        RequestEnd::Done(Flow::Continue)
    }

    /// Runs the queued commands after EXEC has allowed it. Their replies form one array.
    pub(super) fn run_transaction(&mut self, out: &mut Outbox) {
        let session = self.ctx.session();
        let Some(multi) = session.multi.take() else {
            return;
        };
        session.flags.clear(SessionFlags::MULTI);
        debug_assert!(!multi.broken, "a transaction runs that lacks a command");
        debug_assert!(
            session.watched.is_empty(),
            "changes by this transaction would count for the next one"
        );
        let start = TransactionStart {
            last_write: session.last_write_offset,
            output: self.ctx.reply.buf.mark(),
        };
        self.begin_unit(self.flags_of_all(&multi.queue).any);
        self.ctx.reply.array(multi.queue.len());
        self.ctx.propagation.begin_unit();
        self.run_queue(multi, 0, start, out);
    }

    /// Runs the queued commands from index `next` on.
    pub(super) fn run_queue(
        &mut self,
        multi: Box<Multi>,
        next: usize,
        start: TransactionStart,
        out: &mut Outbox,
    ) {
        debug_assert!(next <= multi.queue.len(), "a queue has no command {next}");
        for (index, queued) in multi.queue.iter().enumerate().skip(next) {
            let args = queued.args.args();
            self.ctx.first_key_hash = None;
            self.ctx.session().last_command = queued.command;
            if let Err(error) = self.check_rules_at_exec(queued.command, &args) {
                self.reply_with_error(&error);
                continue;
            }
            self.show_script_to_monitors(queued.command, &args);
            let flow = self.execute(queued.command, &args, out);
            self.note_keys_if_tracking(queued.command, &args);
            debug_assert!(
                self.ctx.effects.block.is_none(),
                "a transaction cannot block: EXEC would lack a reply"
            );
            if self.ctx.effects.role_changed {
                self.forget_history_before(&multi.queue[index + 1..]);
            }
            if self.ctx.effects.any {
                // The returned flow is not needed: only a slow script, seen above, interrupts a transaction.
                self.apply_effects(queued.command, &args, out);
            }
            if !flow.may_continue() {
                if let Some(suspended) = self.suspended_script {
                    suspended.transaction = Some(InterruptedTransaction {
                        multi,
                        next: index + 1,
                        last_write: start.last_write,
                        reply: self.ctx.reply.buf.split_off(start.output),
                    });
                }
                return;
            }
            self.feed_monitors(queued.command, &args);
        }
        self.end_unit();
        self.ctx.clients.update_memory(self.ctx.conn);
        self.ctx.propagation.end_unit();
    }

    /// After a queued REPLICAOF: the commands after it still run. What they write is not in the stream of the new
    /// primary, so this server must not continue that stream.
    fn forget_history_before(&mut self, rest: &[QueuedCommand]) {
        let writes = Flags::WRITE.union(Flags::MAY_REPLICATE);
        let is_read_only = self.ctx.config.replication.replica_read_only;
        if self.ctx.replication.is_replica()
            && is_read_only
            && self.flags_of_all(rest).any.intersects(writes)
        {
            roles::forget_history(&mut self.ctx);
        }
    }
}
