//! Transactions: queueing commands after MULTI, and running them at EXEC.

use super::queue::QueuedCommands;
use super::state::Multi;
use crate::client::{SessionFlags, limit_shared_values};
use crate::ctx::{Caller as _, ServerCtx};
use crate::dispatch::{Dispatcher, Flow, Source, flags_of_all, refuse};
use crate::evict::OUT_OF_MEMORY;
use crate::expire::ExpiredKeys;
use crate::migrate::check_shard_for_unit;
use crate::replication::roles;
use crate::stats::{ExecCall, count_if_incompatible, finish_transaction, reply_with_error};
use dovetail_command::options::db_index;
use dovetail_command::spec::{Flags, Traits};
use dovetail_command::{CmdError, CommandId};
use dovetail_config::Text;
use dovetail_resp::{Args, Mark, ReplyBuf, Span};
use dovetail_seam::eviction::Scope;

/// The client's state before EXEC.
#[derive(Clone, Copy, Debug)]
struct TransactionStart {
    exec: ExecCall,
    /// The offset of the client's last write.
    last_write: u64,
    /// The position in the client's output at which the reply to EXEC begins.
    output: Mark,
}

/// A transaction that continues when its slow script or its MIGRATE has ended.
#[derive(Debug)]
pub(crate) struct InterruptedTransaction {
    exec: ExecCall,
    multi: Box<Multi>,
    /// The index of the next command.
    next: usize,
    /// The offset of the client's last write before EXEC.
    last_write: u64,
    /// The first part of EXEC's reply. It must not be sent alone: an error may still replace the whole reply.
    reply: ReplyBuf,
}

impl InterruptedTransaction {
    /// Writes the first part of EXEC's reply to `output`. Returns the offset of the client's last write before EXEC.
    pub(crate) fn resume_reply(&mut self, output: &mut ReplyBuf) -> u64 {
        output.append(&mut self.reply);
        self.last_write
    }
}

impl Dispatcher<'_> {
    /// Runs the queued commands after EXEC has allowed it. Their replies form one array.
    pub(crate) fn run_transaction(&mut self, command: CommandId, args: &Args<'_>) {
        count_if_incompatible(&mut self.ctx, command, args);
        let exec = ExecCall::begin(&self.ctx, command);

        let session = self.ctx.session();
        let Some(multi) = session.transaction_mut().multi.take() else {
            return;
        };
        session.clear_flags(SessionFlags::MULTI);
        debug_assert!(!multi.broken, "a transaction runs that lacks a command");
        debug_assert!(
            session.transaction().watched().is_empty(),
            "changes by this transaction would count for the next one"
        );
        let start = TransactionStart {
            exec,
            last_write: session.last_write_offset(),
            output: self.ctx.reply.buf.mark(),
        };
        let flags = flags_of_all(&self.ctx, multi.queue.iter()).any();
        // The first `begin_unit` marks the session as executing a transaction. The second makes its
        // changes one atomic group for the AOF and the replicas.
        begin_unit(&mut self.ctx, flags);
        self.ctx.reply.array(multi.queue.len());
        self.ctx.propagation.begin_unit();
        self.run_queue(multi, 0, start);
    }

    /// Runs the commands that follow a slow script or a MIGRATE. The reply to EXEC begins at `output`.
    pub(crate) fn resume_transaction(&mut self, transaction: InterruptedTransaction, output: Mark) {
        let start = TransactionStart {
            exec: transaction.exec,
            last_write: transaction.last_write,
            output,
        };
        self.run_queue(transaction.multi, transaction.next, start);
    }

    /// Runs the queued commands from index `next` on.
    fn run_queue(&mut self, multi: Box<Multi>, next: usize, start: TransactionStart) {
        debug_assert!(next <= multi.queue.len(), "a queue has no command {next}");
        for (index, queued) in (next..).zip(multi.queue.iter_from(next)) {
            let args = queued.args;

            let primary_before = followed_primary(&self.ctx, queued.command);
            match self.run(Source::Transaction, queued.command, &args) {
                // Only MIGRATE blocks inside a transaction.
                Ok(Flow::Blocked) => self.suspend_for_migration(queued.command, &args),
                Ok(_) => {}
                Err(error) => reply_with_error(&mut self.ctx, &error),
            }
            limit_shared_values(&mut self.ctx);

            // The command was REPLICAOF or the like. Writes queued after it are not in the new
            // primary's stream, so they must prevent a partial resync.
            if followed_primary(&self.ctx, queued.command) != primary_before {
                forget_history_before(&mut self.ctx, multi.queue.iter_from(index + 1));
            }

            // A slow script or MIGRATE has suspended the transaction. The rest runs when it continues.
            if let Some(suspended) = self.suspended_script {
                suspended.interrupt(InterruptedTransaction {
                    exec: start.exec,
                    multi,
                    next: index + 1,
                    last_write: start.last_write,
                    reply: self.ctx.reply.buf.split_off(start.output),
                });
                return;
            }
        }

        end_unit(&mut self.ctx);
        self.ctx.server.clients.update_memory(self.ctx.conn);
        self.ctx.propagation.end_unit();
        finish_transaction(&mut self.ctx, start.exec);
    }
}

/// Begins a unit: a transaction, or a script outside a transaction. `flags` are those of the commands admitted for
/// it.
pub(crate) fn begin_unit(ctx: &mut ServerCtx<'_>, flags: Flags) {
    let is_stale = ctx.server.replication.has_stale_data();
    let session = ctx.session();
    debug_assert!(
        !session.has(SessionFlags::UNIT),
        "the end of this unit would also end the one around it"
    );
    session.set_flags(SessionFlags::EXECUTING);
    let may_write = flags.intersects(Flags::WRITE);
    session.put_flags(SessionFlags::MAY_WRITE, may_write);
    session.put_flags(SessionFlags::DATA_IS_STALE, is_stale);
}

/// Ends the transaction or the script.
pub(crate) fn end_unit(ctx: &mut ServerCtx<'_>) {
    let session = ctx.session();
    debug_assert!(
        session.has(SessionFlags::EXECUTING),
        "a transaction or a script ends that has not begun"
    );
    session.clear_flags(SessionFlags::UNIT);
}

/// Queues a command of a transaction.
pub(crate) fn queue_command(ctx: &mut ServerCtx<'_>, command: CommandId, args: &Args<'_>) -> Flow {
    let row = ctx.commands.row(command);
    if row.flags.intersects(Flags::NO_MULTI) {
        let error = CmdError::fixed("ERR Command not allowed inside a transaction");
        return refuse(ctx, command, &error);
    }
    // A linearizable shard refuses MIGRATE in a transaction: no majority could confirm its values.
    if row.spec.traits.intersects(Traits::MOVES_KEYS)
        && let Err(error) = check_shard_for_unit(ctx)
    {
        return refuse(ctx, command, &error);
    }

    let adds_data = row.flags.intersects(Flags::DENYOOM);
    if adds_data && !can_store_queued_writes(ctx) {
        return refuse(ctx, command, &OUT_OF_MEMORY);
    }

    // The ACL checks of later queued commands need the database in which they will run.
    let selected = if row.spec.traits.intersects(Traits::SELECTS_DATABASE) {
        db_index(ctx, args.get(1)).ok()
    } else {
        None
    };

    let session = ctx.session();
    debug_assert!(
        session.transaction().multi().is_some(),
        "a command is lost: there is no transaction to queue it in"
    );
    if let Some(multi) = &mut session.transaction_mut().multi
        && !multi.broken
    {
        multi.db = selected.or(multi.db);
        if adds_data {
            let sizes = args.iter_from(0).map(|arg| arg.len() + size_of::<Span>());
            multi.write_bytes += sizes.sum::<usize>();
        }
        multi.queue.push(command, args);
        ctx.server.clients.update_memory(ctx.conn);
    }

    let session = ctx.session();
    let silent = SessionFlags::REPLY_OFF | SessionFlags::REPLY_SKIP_NEXT;
    if session.has(silent) {
        session.clear_flags(SessionFlags::REPLY_SKIP_NEXT);
    } else {
        ctx.reply.raw(b"+QUEUED\r\n");
    }
    Flow::Continue
}

/// Whether the writes that the client has queued could fit into `maxmemory`. The queue evicts no key, because it may be
/// discarded. But EXEC cannot stop halfway, so a transaction that is too large must be refused before.
fn can_store_queued_writes(ctx: &mut ServerCtx<'_>) -> bool {
    let maxmemory = ctx.config.memory.maxmemory.bytes;
    if maxmemory == 0 || ctx.replays_records() || ctx.ignores_maxmemory() {
        return true;
    }

    let bytes = ctx.multi().map_or(0, |multi| multi.write_bytes) as u64;
    if bytes > maxmemory {
        return false;
    }

    // The evictable memory is only an estimate, which must not refuse a write where any key can make room.
    let memory = &ctx.config.memory;
    let evicts_any_key = memory
        .maxmemory_policy
        .as_str()
        .starts_with(Scope::AllKeys.prefix())
        && !ctx.keyspace.protects_keys();
    if bytes == 0 || (evicts_any_key && ctx.may_evict()) || ctx.keyspace.tier().is_some() {
        return true;
    }

    // An excess that exists without these writes is left to the check of each command.
    let mut expired = ExpiredKeys::default();
    while let lacking @ 1.. = ctx.excess_memory_after(bytes).min(bytes) {
        if ctx.may_evict() && lacking <= ctx.keyspace.evictable_memory() {
            break;
        }
        if !expired.remove_next(ctx) {
            return false;
        }
    }
    true
}

/// Prevents a partial resync if a transaction has writes queued after a REPLICAOF. These writes still run, but their
/// changes are not in the stream of the new primary.
fn forget_history_before(ctx: &mut ServerCtx<'_>, rest: QueuedCommands<'_>) {
    let writes = Flags::WRITE.union(Flags::MAY_REPLICATE);
    let is_read_only = ctx.config.replication.replica_read_only;
    if ctx.server.replication.is_replica()
        && is_read_only
        && flags_of_all(ctx, rest).any().intersects(writes)
    {
        roles::forget_history(ctx);
    }
}

/// The address of this server's primary, if `command` is an admin command and so might change it.
fn followed_primary(ctx: &ServerCtx<'_>, command: CommandId) -> Option<(Text, u16)> {
    let is_admin = ctx.commands.row(command).flags.intersects(Flags::ADMIN);
    is_admin.then(|| ctx.config.replication.replicaof.0.clone())?
}
