//! Running scripts and functions, and suspending slow ones so that the server can still reply. Here a script is
//! whatever EVAL or FCALL runs.
//!
//! Shape: EVAL runs the script until it ends or `busy-reply-threshold` has passed. Then the script is
//! suspended, its client is blocked, and every iteration runs another slice of it. Meanwhile other clients get
//! BUSY errors, and nothing else changes the dataset.
//! A script or a transaction that calls MIGRATE is suspended too, until the target has replied (`suspension`).
//! Invariant: the time that commands of a script see does not change, however long the script runs.
//!
//! The monotonic clock decides when a script is slow. In a simulation it never moves: there each tick of the Lua
//! VM counts as [`TICK_NANOS`].

use super::debugger::{
    Debugging, add_input, end_debugging, is_debugged, next_debugger_step, note_pause, show_stop,
};
use super::queue_prefetch::QueuePrefetch;
use super::reply::{pass_on_result, sort_elements};
use crate::client::{SessionFlags, keep_own_messages};
use crate::ctx::{Caller as _, ServerCtx, Subsystems};
use crate::dispatch::{
    Dispatcher, Flow, ScriptLimits, ScriptSlots, Source, end_record, find_command,
    is_allowed_by_rules,
};
use crate::server_state::ServerState;
use crate::stats::{CommandStart, Counter, finish_command, reply_with_error, restart_timing};
use crate::transaction::{InterruptedTransaction, begin_unit, end_unit};
use bytes::Bytes;
use dovetail_base::{ConnId, DbIndex, Now};
use dovetail_command::budget::request_input;
use dovetail_command::spec::{Flags, Traits};
use dovetail_command::{CmdError, CommandId, Outcome};
use dovetail_lua::{
    ApiSettings, BusyFunction, BusyScript, Callee, KillReason, LuaVm, Permission, Resume,
    ScriptOutcome, ScriptRun, Yield,
};
use dovetail_resp::{Args, OwnedArgs, Reply, ReplyBuf};
use dovetail_seam::host::{Claim, Headroom};
use dovetail_seam::host::{Conversation, DebugFork};
use dovetail_seam::log_event::{self, LogValue};
use dovetail_seam::replication::ChangeTargets;

/// How long a slow script runs in an iteration, in nanoseconds.
const SLICE_NANOS: u64 = 2_000_000;
/// The time that a tick of the Lua VM stands for if the monotonic clock does not move, in nanoseconds.
const TICK_NANOS: u64 = 100_000;
/// Reply buffers larger than this are freed between two calls.
pub(super) const REPLY_KEPT_BYTES: usize = 64 * 1024;

/// A script with the VM in which it will run.
struct BegunScript {
    pub(super) run: ScriptRun,
    pub(super) vm: Box<LuaVm>,
    pub(super) debugging: Option<Debugging>,
}

/// A script that has begun and not ended.
#[derive(Debug)]
pub(super) struct RunningScript {
    pub(super) vm: Box<LuaVm>,
    /// Present if the client debugs the script. The VM is then only for this script.
    pub(super) debugging: Option<Debugging>,
    run: ScriptRun,
    /// The database of the client, which is selected again when the script ends.
    db: DbIndex,
    /// Whether the client runs the script inside a transaction.
    is_inside_unit: bool,
    /// The offset of the client's last write before the script.
    last_write: u64,
    has_written: bool,
    /// In a cluster: the hash slots that the script may use.
    pub(super) slots: ScriptSlots,
    /// The script is subject to OOM errors: it began while memory was over `maxmemory` with no key to evict, and it
    /// did not declare `allow-oom`.
    is_out_of_memory: bool,
    /// The monotonic time when the script or its current slice began, and the ticks of the Lua VM since then.
    since: u64,
    ticks: u64,
    /// How the Lua VM continues after its last tick (a periodic interruption): normally, or with `Hurry` if that
    /// tick came late.
    after_tick: Resume,
    /// The monotonic time when the script began.
    begun: u64,
    /// The number of blocking reads of cold values before the script.
    blocking_reads: u64,
}

impl RunningScript {
    /// The limits that apply to the script's next command.
    fn script_limits(&self) -> ScriptLimits<'_> {
        ScriptLimits {
            is_read_only: self.run.read_only,
            // After its first write a script ignores `maxmemory`, so that it is not applied only in part.
            lacks_memory: self.is_out_of_memory && !self.has_written,
            slots: &self.slots,
        }
    }
}

/// A script that was interrupted and continues in a later iteration, or a transaction that waits for its MIGRATE.
#[derive(Debug)]
pub(crate) struct SuspendedScript {
    /// `None` if a transaction has called MIGRATE itself.
    pub(super) running: Option<RunningScript>,
    /// The client that called the script and is blocked until it ends.
    pub(super) conn: ConnId,
    /// The command that has not ended: EVAL or one of its variants, or the transaction's MIGRATE.
    pub(super) command: CommandId,
    pub(super) args: OwnedArgs,
    /// The transaction that continues after the script.
    pub(super) transaction: Option<InterruptedTransaction>,
    /// Messages for the client itself, which are sent after its reply.
    pub(super) own_messages: ReplyBuf,
}

impl SuspendedScript {
    /// Keeps the transaction that this script is part of, until the script has ended.
    pub(crate) fn interrupt(&mut self, transaction: InterruptedTransaction) {
        self.transaction = Some(transaction);
    }

    /// The client that called the script and is blocked until it ends.
    pub(crate) const fn conn(&self) -> ConnId {
        self.conn
    }

    /// Whether a script is suspended, and not only a transaction.
    pub(crate) const fn has_script(&self) -> bool {
        self.running.is_some()
    }
}

/// Why the Lua VM has stopped running.
enum VmEnd {
    Finished(ScriptOutcome),
    /// The script has used up its time and can continue later.
    TimeUp,
    /// The debugger has stopped the script at a line.
    Stopped,
    /// The script has called MIGRATE, and continues when the target has replied.
    Migrating,
    /// The VM has failed and cannot be used again.
    Failed,
}

/// The result of starting a script: its command has ended, or the script was suspended.
pub(crate) enum ScriptEnd {
    /// The command has ended, with this outcome.
    Over(Outcome),
    /// The command has not ended: the script was suspended.
    Suspended,
}

impl Dispatcher<'_> {
    /// Begins to debug a script: here for SCRIPT DEBUG SYNC, and otherwise in a child process.
    /// `begun` is the time at which the command began, in nanoseconds.
    fn debug_script(
        &mut self,
        command: CommandId,
        args: &Args<'_>,
        run: ScriptRun,
        begun: u64,
    ) -> ScriptEnd {
        let flags = self.ctx.session().flags();
        if flags.intersects(SessionFlags::EXECUTING) {
            let text = "ERR A script cannot be debugged inside a transaction";
            return ScriptEnd::Over(Err(CmdError::fixed(text)));
        }

        let peer = self.ctx.server.clients.peer_text(self.ctx.conn);
        if flags.intersects(SessionFlags::DEBUGS_SYNC) {
            let line = format!("Debugging a script of client {peer}. All other clients wait");
            self.ctx.host.log(log_event::SCRIPT_BLOCKS, &line);
            return self.begin_debugging(command, args, run, begun);
        }

        // Copy the arguments: the poller's buffers may not be mapped in the forked child.
        let owned = OwnedArgs::copy_of(args);
        match self.ctx.host.fork_debug_child(self.ctx.conn) {
            Ok(DebugFork::Child(conversation)) => {
                self.debug_in_child(conversation, command, &owned.args(), run)
            }
            Ok(DebugFork::Server { stopped_us, pid }) => {
                let line = format!("Debugging a script of client {peer} in process {pid}");
                self.ctx.host.log(log_event::SCRIPT_DEBUGGED, &line);
                self.ctx.server.persistence.note_fork(stopped_us);
                // The child talks to the client now. Block the client here, without a timeout.
                self.ctx.server.clients.block(self.ctx.conn);
                self.debug_children.push(self.ctx.conn);
                self.ctx.server.effects.recheck_client();
                ScriptEnd::Over(Ok(()))
            }
            Err(refusal) => {
                let text =
                    format!("ERR Fork() failed: can't run EVAL in debugging mode: {refusal}");
                ScriptEnd::Over(Err(CmdError::text(text)))
            }
        }
    }

    /// Runs the script to its first line.
    fn begin_debugging(
        &mut self,
        command: CommandId,
        args: &Args<'_>,
        run: ScriptRun,
        begun: u64,
    ) -> ScriptEnd {
        let vm = match self.ctx.server.scripts.vm_for_debugger(&run) {
            Ok(vm) => vm,
            Err(error) => return ScriptEnd::Over(Err(CmdError::fixed(error))),
        };
        let script = BegunScript {
            run,
            vm,
            debugging: Some(Debugging::default()),
        };
        self.begin_script(command, args, script, begun)
    }

    /// Debugs the script in the forked child process, which exits when the script ends.
    fn debug_in_child(
        &mut self,
        mut conversation: Box<dyn Conversation>,
        command: CommandId,
        args: &Args<'_>,
        run: ScriptRun,
    ) -> ! {
        self.ctx
            .server
            .persistence
            .become_debug_child(self.ctx.keyspace);

        // Discard the earlier replies in the child: the parent process sends them.
        self.ctx.reply.buf.clear(0);
        let start = CommandStart {
            began_ns: (self.ctx.clock_ns)(),
            reply_bytes: 0,
            db: self.ctx.db,
        };

        let end = self.begin_debugging(command, args, run, start.began_ns);
        if let ScriptEnd::Over(outcome) = end {
            finish_command(&mut self.ctx, command, args, outcome, start);
        }

        // The child has no event loop. It alternates between sending output and running the next step.
        loop {
            conversation.send(&self.ctx.reply.buf.to_vec());
            self.ctx.reply.buf.clear(0);
            let Some(mut suspended) = self.suspended_script.take() else {
                conversation.end();
            };
            if suspended.waits_for_client() {
                let mut input = Vec::new();
                if conversation.receive(&mut input) {
                    add_input(&mut self.ctx, &input);
                } else {
                    suspended.detach_debugger();
                }
            }
            self.ctx.now = conversation.now();
            self.continue_script(suspended);
        }
    }

    /// Runs the script that EVAL's handler has prepared. `begun` is the time at which the command
    /// began, in nanoseconds.
    #[cold]
    pub(crate) fn run_script(
        &mut self,
        command: CommandId,
        args: &Args<'_>,
        begun: u64,
    ) -> ScriptEnd {
        debug_assert!(
            !self.ctx.server.is_unit_suspended() && !self.ctx.server.scripts.is_running,
            "only one script runs at a time"
        );

        let no_script = || ScriptEnd::Over(Err(CmdError::fixed("ERR there is no script to run")));
        let Some(run) = self.ctx.server.scripts.next.take() else {
            return no_script();
        };
        if is_debugged(&mut self.ctx, &run) {
            return self.debug_script(command, args, run, begun);
        }
        let Some(vm) = self.ctx.server.scripts.vm_of(&run.callee).take() else {
            return no_script();
        };

        let script = BegunScript {
            run,
            vm,
            debugging: None,
        };
        self.begin_script(command, args, script, begun)
    }

    /// Runs a script until it ends or must be suspended. `begun` is the time at which its command
    /// began, in nanoseconds.
    fn begin_script(
        &mut self,
        command: CommandId,
        args: &Args<'_>,
        script: BegunScript,
        begun: u64,
    ) -> ScriptEnd {
        let BegunScript { run, vm, debugging } = script;
        self.ctx.server.scripts.is_running = true;
        let db = self.ctx.db;

        let declared = self.ctx.server.scripts.declared_by(&run.callee);
        let is_limited = self.ctx.config.limits_memory() && !declared.allow_oom;
        // A script that declares flags is limited to one hash slot, unless it opts out.
        let slots = if declared.any && !declared.allow_cross_slot_keys {
            ScriptSlots::one_of(args, run.keys)
        } else {
            ScriptSlots::default()
        };

        let session = self.ctx.session();
        let last_write = session.last_write_offset();
        // A unit is a transaction, or a script outside of one. Inside EXEC, it has begun already.
        let is_inside_unit = session.has(SessionFlags::EXECUTING);
        if !is_inside_unit {
            // Pass no flags: the script might never write, so the checks for writing are made at its first write.
            begin_unit(&mut self.ctx, Flags::empty());
        }

        // The script's result is limited like any reply of this client.
        let room = self.ctx.reply.buf.most().max(REPLY_KEPT_BYTES);
        vm.buffers().result.borrow_mut().limit(room);
        give_budget(&mut self.ctx, &vm, args);
        vm.buffers().settings.set(ApiSettings::of(self.ctx.config));

        let first_step = run.begin(self.ctx.reply.protocol, self.ctx.replays_records());
        let mut running = RunningScript {
            vm,
            debugging,
            run,
            db,
            is_inside_unit,
            last_write,
            has_written: false,
            slots,
            is_out_of_memory: self.eviction.has_found_no_room() && is_limited,
            since: begun,
            ticks: 0,
            after_tick: Resume::Continue,
            begun,
            blocking_reads: blocking_reads(&self.ctx),
        };

        let limit = time_limit(&self.ctx);
        match self.run_vm(&mut running, first_step, limit) {
            end @ (VmEnd::TimeUp | VmEnd::Stopped | VmEnd::Migrating) => {
                if matches!(end, VmEnd::Stopped) {
                    show_stop(&mut self.ctx, &mut running);
                }
                self.suspend_script(running, &end, command, args);
                ScriptEnd::Suspended
            }
            end => ScriptEnd::Over(self.finish_script(command, running, &end)),
        }
    }

    /// Runs the Lua VM, and serves what it asks for, until the script ends or `limit` nanoseconds have
    /// passed.
    fn run_vm(&mut self, running: &mut RunningScript, mut next_step: Resume, limit: u64) -> VmEnd {
        let mut last_tick = 0;
        loop {
            let Some(step) = running.vm.resume(next_step) else {
                return VmEnd::Failed;
            };
            next_step = match step {
                Yield::Call => {
                    self.run_script_command(running);
                    // The command was MIGRATE: suspend the script until the target has replied.
                    if self.ctx.server.migrate.holds_unit() {
                        return VmEnd::Migrating;
                    }
                    Resume::Reply
                }
                // The VM yields at intervals for this time check. `Hurry` makes it yield more
                // often.
                Yield::Tick => {
                    running.ticks += 1;
                    let elapsed = time_of_slice(&self.ctx, running);
                    let is_late = elapsed.saturating_sub(last_tick) >= SLICE_NANOS;
                    last_tick = elapsed;
                    running.after_tick = if is_late {
                        Resume::Hurry
                    } else {
                        Resume::Continue
                    };
                    if elapsed >= limit {
                        return VmEnd::TimeUp;
                    }
                    running.after_tick.clone()
                }
                Yield::Log { level, line } => {
                    if level.is_logged_at(self.ctx.config.logging.loglevel) {
                        self.ctx.host.log(log_event::SCRIPT_LINE.at(level), &line);
                    }
                    Resume::Continue
                }
                Yield::AclCheck => {
                    let argv = running.vm.buffers().argv.borrow();
                    Resume::Permission(permission(&self.ctx, &argv.args()))
                }
                Yield::Clock => Resume::Clock((self.ctx.clock_ns)()),
                Yield::Finished(end) => return VmEnd::Finished(end),
                Yield::Stopped => return VmEnd::Stopped,
                Yield::Ready | Yield::Compiled | Yield::CompileFailed => Resume::Continue,
            };
        }
    }

    /// Runs one command that the script calls. The reply goes back to the script.
    fn run_script_command(&mut self, running: &mut RunningScript) {
        let buffers = running.vm.buffers();
        let argv = buffers.argv.take();
        let mut buf = buffers.reply.take();
        buf.clear(REPLY_KEPT_BYTES);
        buf.limit(self.ctx.reply.buf.most().max(REPLY_KEPT_BYTES));

        // The command runs like one of the client, but writes its reply into the VM's buffer.
        let reply = Reply {
            buf: &mut buf,
            protocol: buffers.protocol.get(),
        };
        let mut nested = self.nested(self.ctx.conn, self.ctx.db, reply);
        nested.ctx.propagation.targets = buffers.change_targets.get();

        // Do not count hot keys here: the request that has called the script counts its keys.
        let was_counting = nested.ctx.server.stats.hot_keys_mut().pause();
        // The Lua code before the call belongs to the script's time, and the script's time includes the command.
        restart_timing(&mut nested.ctx);
        let command_nanos = nested.ctx.server.stats.counter(Counter::CommandNanos);

        let called = nested.call_from_script(running.script_limits(), &argv.args());
        if let Err(error) = &called {
            reply_with_error(&mut nested.ctx, error);
            buffers.is_refused.set(true);
        }

        if called.is_ok() && nested.ctx.reply.buf.len() > REPLY_KEPT_BYTES {
            // The script may hold the largest value that it reads.
            let input = input_of_call(&mut nested.ctx, &argv.args());
            buffers
                .budget_bytes
                .update(|bytes| bytes.map(|bytes| bytes.max(input)));
        }

        // Take over what the nested context has changed, and restore what was paused.
        let ServerCtx {
            db,
            measured_ns,
            server: Subsystems { own_messages, .. },
            ..
        } = nested.ctx;
        let ctx = &mut self.ctx;
        ctx.db = db;
        ctx.measured_ns = measured_ns;
        if !own_messages.is_empty() {
            keep_own_messages(ctx, &own_messages);
        }
        ctx.server.stats.hot_keys_mut().resume(was_counting);
        ctx.server
            .stats
            .restore(Counter::CommandNanos, command_nanos);
        ctx.propagation.targets = ChangeTargets::ALL;

        buffers.reply.replace(buf);
        buffers.argv.replace(argv);
        running.has_written |= called.is_ok_and(|flags| flags.intersects(Flags::WRITE));
    }

    /// Runs a command of a script, and returns the flags of the command.
    ///
    /// # Errors
    /// Why the script may not call it.
    fn call_from_script(
        &mut self,
        limits: ScriptLimits<'_>,
        args: &Args<'_>,
    ) -> Result<Flags, CmdError> {
        let is_replay = self.ctx.replays_records();
        let Ok(command) = find_command(&self.ctx, args) else {
            if is_replay {
                self.ctx.server.scripts.unknown_command = Some(args.get(0).into());
            }
            return Err(CmdError::fixed(
                "ERR Unknown Redis command called from script",
            ));
        };

        // A MIGRATE that has suspended the script is called again once its target has replied.
        let ran = if self.ctx.server.migrate.has_result() {
            self.complete_migration(command, args);
            Ok(Flow::Continue)
        } else if self.fetching.queue_prefetch().is_some() {
            self.run_and_read_ahead(limits, command, args)
        } else {
            self.run(Source::Script(limits), command, args)
        };
        let ctx = &mut self.ctx;
        ran.inspect_err(|_| ctx.server.stats.count_rejected(command))?;

        // The reply has exceeded the size limit of its buffer.
        if ctx.reply.buf.is_cut() {
            ctx.reply.buf.clear(REPLY_KEPT_BYTES);
            reply_with_error(ctx, &CmdError::RESULT_TOO_LARGE);
        }

        let row = ctx.commands.row(command);
        // Sort unordered replies during replay. Redis 6 and older may propagate a script instead of its changes, and it
        // makes the same changes only if it gets the same replies.
        if is_replay && row.spec.traits.intersects(Traits::LISTS_UNORDERED) {
            sort_elements(ctx.reply.buf);
        }
        Ok(row.flags)
    }

    /// Runs a command of a script, and lets [`QueuePrefetch`] learn from it.
    #[inline(never)]
    fn run_and_read_ahead(
        &mut self,
        limits: ScriptLimits<'_>,
        command: CommandId,
        args: &Args<'_>,
    ) -> Result<Flow, CmdError> {
        let prefetch = self.fetching.queue_prefetch().as_ref();
        let derived = prefetch.and_then(|prefetch| prefetch.derived_key(&self.ctx, command, args));
        let flow = self.run(Source::Script(limits), command, args)?;

        if let Some(prefetch) = self.fetching.queue_prefetch() {
            prefetch.after_command(&mut self.ctx, command, args, derived);
        }
        Ok(flow)
    }

    /// Suspends a script that has stopped with `end`, and blocks its client.
    fn suspend_script(
        &mut self,
        running: RunningScript,
        end: &VmEnd,
        command: CommandId,
        args: &Args<'_>,
    ) {
        let function = match &running.run.callee {
            Callee::Script(_) => None,
            Callee::Function(function) => Some(BusyFunction {
                name: function.name.clone(),
                argv: args.iter_from(0).map(Bytes::copy_from_slice).collect(),
                since: self.ctx.now,
            }),
        };
        let busy = BusyScript {
            has_written: running.has_written,
            is_killed: false,
            is_debugged: running.debugging.is_some(),
            // A script that only waits for MIGRATE has not exceeded `busy-reply-threshold`.
            is_within_limit: matches!(end, VmEnd::Migrating),
            now: self.ctx.now,
            function,
        };

        if !busy.is_debugged && !busy.is_within_limit {
            log_slow_script(&mut self.ctx, &running);
        }
        self.suspend(Some(running), busy, command, args);
    }

    /// Ends a script: restores the client's state and passes the script's reply on.
    fn finish_script(
        &mut self,
        command: CommandId,
        running: RunningScript,
        vm_end: &VmEnd,
    ) -> Outcome {
        self.ctx.command = command;
        self.ctx.server.scripts.busy = None;
        self.ctx.server.scripts.is_running = false;
        self.ctx.db = running.db;
        let session = self.ctx.session();
        session.select(running.db);
        if !running.is_inside_unit {
            end_unit(&mut self.ctx);
        }

        match self.fetching.queue_prefetch() {
            Some(prefetch) => prefetch.end_script(),
            idle if blocking_reads(&self.ctx) > running.blocking_reads => {
                *idle = Some(Box::new(QueuePrefetch::new(self.ctx.now.monotonic)));
            }
            None => {}
        }

        if running.debugging.is_some() {
            end_debugging(&mut self.ctx, &running);
        }

        let VmEnd::Finished(end) = vm_end else {
            if running.debugging.is_none() {
                self.ctx
                    .server
                    .scripts
                    .forget_failed_vm(&running.run.callee);
            }
            return Err(CmdError::fixed("ERR the Lua VM has failed"));
        };

        let buffers = running.vm.buffers();
        let outcome = pass_on_result(
            &mut self.ctx,
            command,
            &running.vm,
            &running.run.callee,
            end,
        );
        if running.debugging.is_some() {
            return outcome;
        }

        // Return the VM for the next script. A debugged script has one of its own, which is dropped.
        buffers.clear_and_shrink();
        let slot = self.ctx.server.scripts.vm_of(&running.run.callee);
        debug_assert!(
            slot.is_none(),
            "scripts that were compiled meanwhile would be lost"
        );
        *slot = Some(running.vm);
        outcome
    }

    /// Runs a slice of a suspended script. If it ends, continues its transaction. The client stays blocked
    /// while `suspended_script` is set afterwards.
    fn continue_script(&mut self, mut suspended: Box<SuspendedScript>) {
        let Some(resume) = self.next_step(&mut suspended) else {
            *self.suspended_script = Some(suspended);
            return;
        };
        self.ctx.server.own_messages = std::mem::take(&mut suspended.own_messages);

        // All commands of the script see the time at which it began. Otherwise they could find a key that still
        // exists although its time to live is over.
        let now = std::mem::replace(&mut self.ctx.now, self.ctx.keyspace.now());
        if let Some(busy) = &mut self.ctx.server.scripts.busy {
            busy.now = now;
        }
        // Without a script, this is a transaction that has waited for its MIGRATE.
        let Some(mut running) = suspended.running.take() else {
            return self.finish_migration_of_transaction(*suspended, now);
        };

        let vm_end = self.run_slice(&mut running, resume);
        match vm_end {
            VmEnd::Finished(_) | VmEnd::Failed => {
                return self.finish_suspended_script(*suspended, running, &vm_end, now);
            }
            VmEnd::Stopped => show_stop(&mut self.ctx, &mut running),
            VmEnd::TimeUp => note_pause(&self.ctx, &mut running),
            VmEnd::Migrating => {}
        }

        if let Some(busy) = &mut self.ctx.server.scripts.busy {
            busy.has_written = running.has_written;
            if busy.is_within_limit && matches!(vm_end, VmEnd::TimeUp) {
                busy.is_within_limit = false;
                log_slow_script(&mut self.ctx, &running);
            }
        }
        suspended.running = Some(running);
        suspended.own_messages = std::mem::take(&mut self.ctx.server.own_messages);
        *self.suspended_script = Some(suspended);
    }

    /// How a suspended script continues. `None` if it waits for the target of its MIGRATE, or for a debugger command.
    fn next_step(&mut self, suspended: &mut SuspendedScript) -> Option<Resume> {
        let server = &self.ctx.server;
        debug_assert!(
            server.is_unit_suspended(),
            "other clients would not know that the server is busy"
        );
        if server.migrate.holds_unit() {
            return None;
        }
        if server.migrate.has_result() {
            return Some(Resume::Reply);
        }
        if server.scripts.busy.as_ref()?.is_killed {
            return Some(Resume::Kill(KillReason::ByUser));
        }

        let running = suspended.running.as_mut()?;
        if running.debugging.is_some() {
            next_debugger_step(&mut self.ctx, running)
        } else {
            Some(running.after_tick.clone())
        }
    }

    /// Continues a suspended script: for one slice if it is slow, and otherwise for the rest of its time limit.
    fn run_slice(&mut self, running: &mut RunningScript, resume: Resume) -> VmEnd {
        if self.ctx.server.migrate.has_result() {
            // The VM still holds the arguments of its call of MIGRATE.
            self.run_script_command(running);
        }

        let busy = self.ctx.server.scripts.busy.as_ref();
        if busy.is_some_and(|busy| busy.is_within_limit) {
            let limit = time_limit(&self.ctx);
            return self.run_vm(running, resume, limit);
        }

        running.since = self.ctx.measured_ns;
        running.ticks = 0;
        self.run_vm(running, resume, SLICE_NANOS)
    }

    /// Ends a script that was suspended, and continues its transaction. `now` is the time that other commands see
    /// afterwards.
    fn finish_suspended_script(
        &mut self,
        mut suspended: SuspendedScript,
        running: RunningScript,
        vm_end: &VmEnd,
        now: Now,
    ) {
        let reply = self.begin_late_reply(&mut suspended, running.last_write);
        let (command, args) = (suspended.command, suspended.args.args());
        let start = CommandStart {
            began_ns: running.begun,
            reply_bytes: self.ctx.reply.buf.len(),
            db: self.ctx.db,
        };

        let outcome = self.finish_script(command, running, vm_end);
        finish_command(&mut self.ctx, command, &args, outcome, start);
        if self.ctx.propagation.is_recording() {
            // The script's commands were propagated when they ran, so only its unit (the MULTI/EXEC around them) must
            // be closed.
            let changes = self.ctx.keyspace.change_count();
            end_record(&mut self.ctx, command, &args, changes, start.db);
        }

        self.end_suspension(suspended, reply, now);
    }
}

/// Answers `redis.acl_check_cmd` for the request `args`.
fn permission(ctx: &ServerCtx<'_>, args: &Args<'_>) -> Permission {
    let Ok(command) = ctx.commands.resolve(args) else {
        return Permission::UnknownCommand;
    };
    if !ctx.commands.row(command).spec.accepts(args) {
        return Permission::WrongArity;
    }
    if is_allowed_by_rules(ctx, command, args) {
        Permission::Allowed
    } else {
        Permission::Denied
    }
}

/// The number of reads of cold values for which all clients have waited.
fn blocking_reads(ctx: &ServerCtx<'_>) -> u64 {
    let tier = ctx.keyspace.tier();
    tier.map_or(0, |tier| tier.stats().blocking_reads)
}

/// The nanoseconds after which a script counts as slow.
fn time_limit(ctx: &ServerCtx<'_>) -> u64 {
    match ctx.config.limits.busy_reply_threshold_ms {
        // No time limit for a script from the AOF or the primary: no client can kill it, and later changes must
        // wait anyway.
        _ if ctx.replays_records() => u64::MAX,
        0 => u64::MAX,
        millis => millis.saturating_mul(1_000_000),
    }
}

fn log_slow_script(ctx: &mut ServerCtx<'_>, running: &RunningScript) {
    let millis = (ctx.clock_ns)().saturating_sub(running.begun) / 1_000_000;
    let name = ctx.server.scripts.name_of(&running.run.callee);
    let kill = match &running.run.callee {
        Callee::Script(_) => "SCRIPT KILL",
        Callee::Function(_) => "FUNCTION KILL",
    };

    let line = format!(
        "Slow script detected: still in execution after {millis} milliseconds. You can try \
         killing the script using the {kill} command. Script name is: {name}."
    );
    let fields = [
        ("script", LogValue::Text(&name)),
        ("millis", LogValue::Number(millis)),
    ];
    ctx.host.log_with(log_event::SCRIPT_BLOCKS, &line, &fields);
}

/// How long the script or its current slice has run, in nanoseconds.
pub(super) fn time_of_slice(ctx: &ServerCtx<'_>, running: &RunningScript) -> u64 {
    match (ctx.clock_ns)().saturating_sub(running.since) {
        0 => running.ticks.saturating_mul(TICK_NANOS),
        measured => measured,
    }
}

/// Whether there is a suspended script that can continue now: it waits neither for a debugger command nor for MIGRATE.
pub(crate) fn is_script_ready(server: &ServerState) -> bool {
    let script = server.suspended_script.as_ref();
    script.is_some_and(|script| !script.waits_for_client() && !server.migrate.holds_unit())
}

/// Runs this iteration's slice of the suspended script, if there is one.
#[inline]
pub(crate) fn run_script_slice(server: &mut ServerState) {
    if let Some(suspended) = server.suspended_script.take() {
        continue_suspended(server, suspended);
    }
}

#[cold]
fn continue_suspended(server: &mut ServerState, suspended: Box<SuspendedScript>) {
    let conn = suspended.conn;
    server.as_client(conn, |dispatcher| dispatcher.continue_script(suspended));
    if !server.clients.has_flag(conn, SessionFlags::WAITING) {
        server.clients.make_ready(conn);
    }
}

/// The bytes of data that the command `args` has just read for a script.
fn input_of_call(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> usize {
    // A command such as KEYS names no key, so its reply is the measure. Only a reply that repeats data can be larger
    // than the dataset.
    let replied = ctx.reply.buf.len() as u64;
    let unnamed = ctx.input_with_unnamed_keys(args).min(replied);
    usize::try_from(ctx.input(args).max(unnamed)).unwrap_or(usize::MAX)
}

/// Tells `vm` the limits of the script that it runs next.
fn give_budget(ctx: &mut ServerCtx<'_>, vm: &LuaVm, args: &Args<'_>) {
    let limits = ctx.limits();
    let buffers = vm.buffers();
    let bytes = limits.memory.saturating_add(request_input(args));
    let most = limits
        .memory
        .saturating_add(ctx.config.memory.maxmemory.bytes);
    let free = ctx.growth_limit(most).saturating_sub(limits.memory);
    // A full cache has nothing free, although its machine may have plenty.
    let free = free.max(ctx.spare_memory());

    buffers.budget_bytes.set(usize::try_from(bytes).ok());
    buffers
        .free_bytes
        .set(usize::try_from(free).unwrap_or(usize::MAX));
    buffers.budget_steps.set(usize::try_from(limits.steps).ok());
    buffers.limit_growth(spare_for_script(ctx));
}

/// The memory that the process has left for a script. `None` if the script has no budget, or the host does not know.
pub(super) fn spare_for_script(ctx: &mut ServerCtx<'_>) -> Option<u64> {
    if ctx.limits().memory == u64::MAX {
        return None;
    }
    Some(Headroom::measure(ctx.host)?.spare(Claim::Command))
}
