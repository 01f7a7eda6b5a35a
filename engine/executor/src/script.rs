//! Running scripts and functions, and suspending slow ones so that the server can still reply. Here a script is
//! whatever EVAL or FCALL runs.
//!
//! Shape: EVAL runs the script until it ends or `busy-reply-threshold` has passed. Then the script is
//! suspended, its client is blocked, and every turn runs another slice of it. Meanwhile other clients get
//! BUSY errors, and nothing else changes the dataset.
//! Invariant: the time that commands of a script see does not change, however long the script runs.
//!
//! The stopwatch decides when a script is slow. In a simulation it never moves: there each tick of the Lua
//! VM counts as [`TICK_NANOS`].

use super::admission::{Caller, Refusal};
use super::call::{CommandStart, ReplyStart};
use super::debugger::Debugging;
use super::multi::{InterruptedTransaction, TransactionStart};
use super::slots::ScriptSlots;
use super::{CommandRunner, Engine, Flow};
use bytes::Bytes;
use dovetail_base::number::parse_i64;
use dovetail_base::{ConnId, DbIndex, Now};
use dovetail_context::command::spec::{Flags, Traits};
use dovetail_context::command::{CmdError, CommandId, Outcome};
use dovetail_context::conn::SessionFlags;
use dovetail_context::script::{
    BusyFunction, BusyScript, Callee, ChangeTargets, KillReason, LuaVm, NestedErrors, Resume,
    ScriptOutcome, ScriptRun, Yield, shebang,
};
use dovetail_resp::{Args, OwnedArgs, ReplyBuf};
use dovetail_seam::log_event::{self, LogValue};
use dovetail_seam::machine::Outbox;

/// How long a slow script runs in a turn, in nanoseconds.
const SLICE_NANOS: u64 = 2_000_000;
/// The time that a tick of the Lua VM stands for if the stopwatch does not move, in nanoseconds.
const TICK_NANOS: u64 = 100_000;
/// The flags of EVAL that the script itself decides with its `#!lua flags=` line.
const DECLARED: Flags = Flags::WRITE
    .union(Flags::MAY_REPLICATE)
    .union(Flags::DENYOOM)
    .union(Flags::STALE);
/// Reply buffers larger than this are freed between two calls.
const REPLY_KEPT_BYTES: usize = 64 * 1024;

/// A script with the VM in which it will run.
pub(super) struct BegunScript {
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
    /// When the script began, memory was over the limit and no key could be evicted; and the script did not
    /// declare `allow-oom`.
    is_out_of_memory: bool,
    /// The stopwatch when the script or its current slice began, and the ticks since then.
    since: u64,
    ticks: u64,
    /// The answer to the last tick, with which a suspended script continues.
    after_tick: Resume,
    /// The stopwatch when the script began.
    begun: u64,
}

impl RunningScript {
    /// Whether the script may call only commands that read.
    pub(super) fn is_read_only(&self) -> bool {
        self.run.read_only
    }

    /// Whether the script may not begin to use memory. A script that has written may finish, so that it is not
    /// applied in part.
    pub(super) fn lacks_memory(&self) -> bool {
        self.is_out_of_memory && !self.has_written
    }
}

/// A slow script that was interrupted and continues in the next turn.
#[derive(Debug)]
pub(super) struct SuspendedScript {
    pub(super) running: RunningScript,
    /// The client that called the script and is blocked until it ends.
    pub(super) conn: ConnId,
    /// The EVAL command, for the statistics and the slow log.
    command: CommandId,
    args: OwnedArgs,
    /// The transaction that continues after the script.
    pub(super) transaction: Option<InterruptedTransaction>,
    /// The client has disconnected in the meantime.
    pub(super) is_closed: bool,
    /// Messages for the client itself, which are sent after its reply.
    own_messages: ReplyBuf,
}

/// Why the Lua VM has stopped running.
enum VmEnd {
    Finished(ScriptOutcome),
    /// The script has used up its time and can continue later.
    TimeUp,
    /// The debugger has stopped the script at a line.
    Stopped,
    /// The VM has failed and cannot be used again.
    Failed,
}

/// Whether a command that runs a script has ended.
pub(super) enum ScriptEnd {
    /// The command has ended, with this outcome.
    Over(Outcome),
    /// The command has not ended: the script was suspended.
    Suspended,
}

impl CommandRunner<'_> {
    /// The flags that apply to a command. For EVAL, FCALL and their variants they depend on what the script
    /// declares.
    #[inline]
    pub(super) fn effective_flags(&self, command: CommandId, args: &Args<'_>) -> Flags {
        let flags = self.ctx.commands.row(command).flags;
        // SKIP_MONITOR marks exactly the commands that run scripts.
        if flags.intersects(Flags::SKIP_MONITOR) {
            self.declared_flags(command, args)
        } else {
            flags
        }
    }

    #[cold]
    fn declared_flags(&self, command: CommandId, args: &Args<'_>) -> Flags {
        let row = self.ctx.commands.row(command);
        let word = args.get(1);
        let declared = if row.spec.traits.intersects(Traits::RUNS_FUNCTION) {
            let Some(function) = self.ctx.scripts.functions.find(word) else {
                // FCALL itself reports that there is no such function.
                return row.flags;
            };
            Some(function.flags)
        } else if row.spec.traits.intersects(Traits::RUNS_CACHED_SCRIPT) {
            let script = self.ctx.scripts.find(word);
            script.map(|script| self.ctx.scripts.declared(script))
        } else {
            // EVAL itself reports errors in the declaration.
            shebang::read(word).ok().map(|(declared, _)| declared)
        };
        let Some(declared) = declared.filter(|declared| declared.any) else {
            // A script without a declaration may call any command.
            return row.flags.without(Flags::STALE);
        };
        let mut flags = row.flags.without(DECLARED);
        if !declared.no_writes {
            flags = flags | Flags::WRITE | Flags::MAY_REPLICATE;
            if !declared.allow_oom {
                flags = flags | Flags::DENYOOM;
            }
        }
        if declared.allow_stale {
            flags = flags | Flags::STALE;
        }
        flags
    }

    /// Runs the script that EVAL's handler has prepared.
    #[cold]
    pub(super) fn run_script(
        &mut self,
        command: CommandId,
        args: &Args<'_>,
        begun: u64,
        out: &mut Outbox,
    ) -> ScriptEnd {
        self.ctx.effects.run_script = false;
        debug_assert!(
            self.suspended_script.is_none() && !self.ctx.scripts.is_running,
            "only one script runs at a time"
        );
        let nothing = || ScriptEnd::Over(Err(CmdError::fixed("ERR there is no script to run")));
        let Some(run) = self.ctx.scripts.next.take() else {
            return nothing();
        };
        if self.is_debugged(&run) {
            return self.debug_script(command, args, run, begun, out);
        }
        let Some(vm) = self.ctx.scripts.vm_of(&run.callee).take() else {
            return nothing();
        };
        let script = BegunScript {
            run,
            vm,
            debugging: None,
        };
        self.begin_script(command, args, script, begun, out)
    }

    /// Runs a script until it ends or must be suspended.
    pub(super) fn begin_script(
        &mut self,
        command: CommandId,
        args: &Args<'_>,
        script: BegunScript,
        begun: u64,
        out: &mut Outbox,
    ) -> ScriptEnd {
        let BegunScript { run, vm, debugging } = script;
        self.ctx.scripts.is_running = true;
        let db = self.ctx.db;
        let declared = self.ctx.scripts.declared_by(&run.callee);
        let is_limited = self.ctx.config.memory.maxmemory.bytes != 0 && !declared.allow_oom;
        let slots = match declared.any && !declared.allow_cross_slot_keys {
            true => ScriptSlots::one_of(args, run.keys),
            false => ScriptSlots::Any,
        };
        let session = self.ctx.session();
        let last_write = session.last_write_offset;
        let is_inside_unit = session.flags.intersects(SessionFlags::EXECUTING);
        if !is_inside_unit {
            // Whether the script may write is decided before its first write. The flags are empty, because it may make
            // none.
            self.begin_unit(Flags::none());
        }
        let room = self.ctx.reply.buf.most().max(REPLY_KEPT_BYTES);
        vm.buffers().result.borrow_mut().limit(room);
        let with = run.begin(self.ctx.reply.protocol, self.ctx.replays_records());
        let mut running = RunningScript {
            vm,
            debugging,
            run,
            db,
            is_inside_unit,
            last_write,
            has_written: false,
            slots,
            is_out_of_memory: self.is_out_of_memory && is_limited,
            since: begun,
            ticks: 0,
            after_tick: Resume::Continue,
            begun,
        };
        let limit = match self.ctx.config.limits.busy_reply_threshold_ms {
            // Nobody can end a script of the log or the primary, and the changes after it must wait anyway.
            _ if self.ctx.replays_records() => u64::MAX,
            0 => u64::MAX,
            millis => millis.saturating_mul(1_000_000),
        };
        match self.run_vm(&mut running, with, limit, out) {
            end @ (VmEnd::TimeUp | VmEnd::Stopped) => {
                if matches!(end, VmEnd::Stopped) {
                    self.show_stop(&mut running);
                }
                self.suspend(running, command, args);
                ScriptEnd::Suspended
            }
            driven => ScriptEnd::Over(self.finish_script(command, running, &driven)),
        }
    }

    /// Runs the Lua VM until the script ends or `limit` nanoseconds have passed.
    fn run_vm(
        &mut self,
        running: &mut RunningScript,
        mut with: Resume,
        limit: u64,
        out: &mut Outbox,
    ) -> VmEnd {
        let mut last_tick = 0;
        loop {
            let Some(step) = running.vm.resume(with) else {
                return VmEnd::Failed;
            };
            with = match step {
                Yield::Call => {
                    self.run_script_command(running, out);
                    Resume::Reply
                }
                Yield::Tick => {
                    running.ticks += 1;
                    let used = self.time_of_slice(running);
                    let is_late = used.saturating_sub(last_tick) >= SLICE_NANOS;
                    last_tick = used;
                    running.after_tick = match is_late {
                        true => Resume::Hurry,
                        false => Resume::Continue,
                    };
                    if used >= limit {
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
                    let words = running.vm.buffers().words.borrow();
                    let args = words.args();
                    let command = self.ctx.commands.resolve(&args).ok();
                    Resume::Permission(
                        command.map(|command| self.is_allowed_by_rules(command, &args)),
                    )
                }
                Yield::Clock => Resume::Clock((self.stopwatch)()),
                Yield::Finished(end) => return VmEnd::Finished(end),
                Yield::Stopped => return VmEnd::Stopped,
                Yield::Ready | Yield::Compiled(_) => Resume::Continue,
            };
        }
    }

    /// How long the script or its current slice has run, in nanoseconds.
    pub(super) fn time_of_slice(&self, running: &RunningScript) -> u64 {
        match (self.stopwatch)().saturating_sub(running.since) {
            0 => running.ticks.saturating_mul(TICK_NANOS),
            measured => measured,
        }
    }

    /// Runs one command that the script calls. The reply goes back to the script.
    fn run_script_command(&mut self, running: &mut RunningScript, out: &mut Outbox) {
        let buffers = running.vm.buffers();
        let words = buffers.words.take();
        let mut reply = buffers.reply.take();
        reply.clear(REPLY_KEPT_BYTES);
        reply.limit(self.ctx.reply.buf.most().max(REPLY_KEPT_BYTES));
        let protocol = buffers.protocol.get();
        std::mem::swap(self.ctx.reply.buf, &mut reply);
        let caller = std::mem::replace(&mut self.ctx.reply.protocol, protocol);
        let args = words.args();
        self.ctx.first_key_hash = None;
        // Redis 6 and older may record a script itself and not its changes. It must make the same changes again, so
        // it must get the same replies.
        let is_replay = self.ctx.replays_records();
        let resolved = self.find_command(&args).ok();
        if is_replay && resolved.is_none() {
            self.ctx.scripts.unknown_command = Some(args.get(0).into());
        }
        let admitted = match resolved {
            Some(command) => match self.admit(Caller::Script(running), command, &args) {
                Err(Refusal::Error(error)) => Err(error),
                _ => Ok(command),
            },
            None => Err(CmdError::fixed(
                "ERR Unknown Redis command called from script",
            )),
        };
        match admitted {
            Ok(command) => {
                let flags = self.ctx.commands.row(command).flags;
                running.has_written |= flags.intersects(Flags::WRITE);
                let targets = running.vm.buffers().change_targets.get();
                self.ctx.propagation.targets = targets;
                // The request that has called the script is counted with its keys.
                let counting = self.ctx.observed.hot_keys.pause();
                self.execute(command, &args, out);
                self.ctx.observed.hot_keys.resume(counting);
                if self.ctx.reply.buf.is_cut() {
                    self.ctx.reply.buf.clear(REPLY_KEPT_BYTES);
                    self.reply_with_error(&CmdError::RESULT_TOO_LARGE);
                }
                self.note_keys_if_tracking(command, &args);
                self.ctx.propagation.targets = ChangeTargets::ALL;
                debug_assert!(
                    self.ctx.effects.block.is_none(),
                    "a script cannot block: it would get no reply"
                );
                let traits = self.ctx.commands.row(command).spec.traits;
                if is_replay && traits.intersects(Traits::LISTS_UNORDERED) {
                    sort_elements(self.ctx.reply.buf);
                }
                if !self.ctx.clients.monitors.is_empty() {
                    self.feed_monitors_from_script(command, &args);
                }
            }
            Err(ref error) => {
                if let Some(command) = resolved {
                    self.ctx.observed.commands[usize::from(command)].rejected += 1;
                }
                self.reply_with_error(error);
                running.vm.buffers().is_refused.set(true);
            }
        }
        std::mem::swap(self.ctx.reply.buf, &mut reply);
        self.ctx.reply.protocol = caller;
        if let Ok(command) = admitted
            && self.ctx.effects.any
        {
            // The returned flow is not needed: a command never blocks inside a script.
            self.apply_effects(command, &args, out);
        }
        let buffers = running.vm.buffers();
        buffers.reply.replace(reply);
        buffers.words.replace(words);
    }

    /// Suspends a slow script and blocks its client.
    fn suspend(&mut self, running: RunningScript, command: CommandId, args: &Args<'_>) {
        debug_assert!(
            !self.ctx.replays_records(),
            "the changes after this script would overtake it"
        );
        let millis = (self.stopwatch)().saturating_sub(running.begun) / 1_000_000;
        let name = self.ctx.scripts.name_of(&running.run.callee);
        let (function, kill) = match &running.run.callee {
            Callee::Script(_) => (None, "SCRIPT KILL"),
            Callee::Function(function) => {
                let busy = BusyFunction {
                    name: function.name.clone(),
                    words: args.iter_from(0).map(Bytes::copy_from_slice).collect(),
                    since: self.ctx.now,
                };
                (Some(busy), "FUNCTION KILL")
            }
        };
        let is_debugged = running.debugging.is_some();
        if !is_debugged {
            let line = format!(
                "Slow script detected: still in execution after {millis} milliseconds. You can try \
                 killing the script using the {kill} command. Script name is: {name}."
            );
            let fields = [
                ("script", LogValue::Text(&name)),
                ("millis", LogValue::Number(millis)),
            ];
            (self.ctx.host).log_with(log_event::SCRIPT_BLOCKS, &line, &fields);
        }
        self.ctx.scripts.busy = Some(BusyScript {
            has_written: running.has_written,
            is_killed: false,
            is_debugged,
            now: self.ctx.now,
            function,
        });
        let session = self.ctx.session();
        session.flags.set(SessionFlags::BLOCKED);
        self.ctx.clients.blocked += 1;
        debug_assert!(
            self.suspended_script.is_none(),
            "another suspended script would never end"
        );
        *self.suspended_script = Some(Box::new(SuspendedScript {
            running,
            conn: self.ctx.conn,
            command,
            args: OwnedArgs::copy_of(args),
            transaction: None,
            is_closed: false,
            own_messages: std::mem::take(&mut self.own_messages),
        }));
    }

    /// Ends a script: restores the client's state and passes the script's reply on.
    fn finish_script(
        &mut self,
        command: CommandId,
        running: RunningScript,
        driven: &VmEnd,
    ) -> Outcome {
        self.ctx.command = command;
        self.ctx.scripts.busy = None;
        self.ctx.scripts.is_running = false;
        self.ctx.db = running.db;
        let session = self.ctx.session();
        session.db = running.db;
        if !running.is_inside_unit {
            self.end_unit();
        }
        if running.debugging.is_some() {
            self.end_debugging(&running);
        }
        let VmEnd::Finished(end) = driven else {
            if running.debugging.is_none() {
                self.ctx.scripts.forget_failed_vm(&running.run.callee);
            }
            return Err(CmdError::fixed("ERR the Lua VM has failed"));
        };
        let buffers = running.vm.buffers();
        let outcome = match end {
            ScriptOutcome::Replied => {
                self.ctx.reply.buf.append(&mut buffers.result.borrow_mut());
                self.count_nested(command, &buffers.nested.take());
                Ok(())
            }
            ScriptOutcome::RepliedError { counted } => {
                let line = buffers.result.borrow().to_vec();
                let line = line.strip_prefix(b"-").unwrap_or(&line);
                let line = line.strip_suffix(b"\r\n").unwrap_or(line);
                self.reply_with_script_error(command, line.to_vec(), *counted)
            }
            ScriptOutcome::Failed { counted } => {
                let mut line = buffers.text.borrow().clone();
                if let Some((name, at)) = buffers.place.borrow_mut().take() {
                    let script = self.ctx.scripts.name_of(&running.run.callee);
                    line.extend_from_slice(
                        format!(" script: {script}, on {name}:{at}.").as_bytes(),
                    );
                }
                self.reply_with_script_error(command, line, *counted)
            }
        };
        if running.debugging.is_some() {
            return outcome;
        }
        buffers.clear_and_shrink();
        let home = self.ctx.scripts.vm_of(&running.run.callee);
        debug_assert!(
            home.is_none(),
            "scripts that were compiled meanwhile would be lost"
        );
        *home = Some(running.vm);
        outcome
    }

    /// Counts errors inside the script's reply as failures: one for each error that came from a command,
    /// and one for all errors that the script made itself.
    fn count_nested(&mut self, command: CommandId, nested: &NestedErrors) {
        let observed = &mut *self.ctx.observed;
        observed.commands[usize::from(command)].failed +=
            nested.counted + u64::from(!nested.uncounted.is_empty());
        for word in &nested.uncounted {
            observed.stats.count_error(&String::from_utf8_lossy(word));
        }
    }

    /// Replies with the script's error. `counted` says that it came from a command of the script and is in
    /// the statistics already.
    fn reply_with_script_error(
        &mut self,
        command: CommandId,
        line: Vec<u8>,
        counted: bool,
    ) -> Outcome {
        if counted {
            self.ctx.observed.commands[usize::from(command)].failed += 1;
            self.ctx.reply.error(&line);
            return Ok(());
        }
        Err(CmdError::Bytes(line.into()))
    }

    /// Runs a slice of a suspended script. If it ends, continues its transaction. The client stays blocked
    /// while `suspended_script` is set afterwards.
    pub(super) fn continue_script(
        &mut self,
        mut suspended: Box<SuspendedScript>,
        out: &mut Outbox,
    ) {
        debug_assert!(
            self.ctx.scripts.busy.is_some(),
            "other clients would not know that the server is busy"
        );
        let is_killed = (self.ctx.scripts.busy.as_ref()).is_some_and(|busy| busy.is_killed);
        let with = match (is_killed, suspended.running.debugging.is_some()) {
            (true, _) => Resume::Kill(KillReason::ByUser),
            (false, false) => suspended.running.after_tick.clone(),
            (false, true) => match self.next_debugger_step(&mut suspended) {
                Some(step) => step,
                None => {
                    *self.suspended_script = Some(suspended);
                    return;
                }
            },
        };
        self.own_messages = std::mem::take(&mut suspended.own_messages);
        // All commands of the script see the time at which it began. Else a key that is there could have no time
        // left.
        let now = std::mem::replace(&mut self.ctx.now, self.ctx.keyspace.now());
        if let Some(busy) = &mut self.ctx.scripts.busy {
            busy.now = now;
        }
        let running = &mut suspended.running;
        (running.since, running.ticks) = (self.measured_ns, 0);
        let driven = self.run_vm(running, with, SLICE_NANOS, out);
        if matches!(driven, VmEnd::TimeUp | VmEnd::Stopped) {
            match driven {
                VmEnd::Stopped => self.show_stop(running),
                _ => self.note_pause(running),
            }
            if let Some(busy) = &mut self.ctx.scripts.busy {
                busy.has_written = running.has_written;
            }
            suspended.own_messages = std::mem::take(&mut self.own_messages);
            *self.suspended_script = Some(suspended);
            return;
        }
        self.finish_suspended_script(*suspended, &driven, now, out);
    }

    /// Ends a script that was suspended, and continues its transaction. `now` is the time that other commands see
    /// afterwards.
    fn finish_suspended_script(
        &mut self,
        suspended: SuspendedScript,
        driven: &VmEnd,
        now: Now,
        out: &mut Outbox,
    ) {
        // Unblock the client before its transaction continues: another slow script there may block it again.
        let over = SessionFlags(SessionFlags::BLOCKED.0 | SessionFlags::UNBLOCKED.0);
        let session = self.ctx.session();
        debug_assert!(
            session.flags.intersects(SessionFlags::BLOCKED),
            "the client of a suspended script was not counted as blocked"
        );
        session.flags.clear(over);
        self.ctx.clients.blocked -= 1;
        let SuspendedScript {
            running,
            command,
            args,
            mut transaction,
            ..
        } = suspended;
        let mark = self.ctx.reply.buf.mark();
        let reply_start = self.note_reply_start();
        let mut last_write = running.last_write;
        if let Some(transaction) = &mut transaction {
            last_write = transaction.last_write;
            self.ctx.reply.buf.append(&mut transaction.reply);
        }
        let start = CommandStart {
            began_ns: running.begun,
            reply_bytes: self.ctx.reply.buf.len(),
            db: self.ctx.db,
        };
        let outcome = self.finish_script(command, running, driven);
        self.finish_command(command, &args.args(), outcome, start);
        if self.ctx.propagation.is_recording() {
            // The script's own commands were recorded when they ran: only the open unit must be closed.
            let changes = self.ctx.keyspace.change_count();
            self.end_record(command, &args.args(), changes, start.db);
        }
        if let Some(InterruptedTransaction { multi, next, .. }) = transaction {
            let start = TransactionStart {
                last_write,
                output: mark,
            };
            self.run_queue(multi, next, start, out);
        }
        if self.suspended_script.is_none() {
            self.ctx.now = now;
            self.ctx.keyspace.set_now(now);
            let reply_start = reply_start.map(|start| ReplyStart {
                last_write,
                ..start
            });
            self.classify_reply(command, reply_start);
            let session = self.ctx.session();
            if session.flags.intersects(SessionFlags::SILENT) {
                session.flags.clear(SessionFlags::REPLY_SKIP);
                self.ctx.reply.buf.truncate(mark);
            }
            if !self.own_messages.is_empty() {
                self.ctx.reply.buf.append(&mut self.own_messages);
            }
            self.serve_ready_keys(out);
        }
    }
}

/// Sorts the elements of a reply whose order is not defined. Redis 6 and older do this for scripts that they
/// record themselves, so that the script does the same wherever it runs.
fn sort_elements(reply: &mut ReplyBuf) {
    let text = reply.to_vec();
    let mut elements = Vec::new();
    let Some(header) = text
        .iter()
        .position(|byte| *byte == b'\n')
        .map(|end| end + 1)
    else {
        return;
    };
    let mut rest = &text[header..];
    // Each element is a bulk string: `$<length>`, and the bytes in a line of their own.
    while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
        let len = parse_i64(&rest[1..end.saturating_sub(1).max(1)]);
        let len = len.and_then(|len| usize::try_from(len).ok());
        let Some((element, after)) = len.and_then(|len| rest.split_at_checked(end + 1 + len + 2))
        else {
            return;
        };
        elements.push((&element[end + 1..element.len() - 2], element));
        rest = after;
    }
    elements.sort_unstable();
    reply.clear(REPLY_KEPT_BYTES);
    reply.tail().extend_from_slice(&text[..header]);
    for (_, element) in elements {
        reply.tail().extend_from_slice(element);
    }
    debug_assert_eq!(reply.len(), text.len(), "the reply has lost an element");
}

impl Engine {
    /// Whether the engine needs another turn without new events: a script is suspended, a long result is being
    /// computed, or an attempt to connect has failed and must be reported.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.is_script_ready()
            || self.clients.computation().is_some()
            || self.blocked.pause_ended
            || self.outbound.has_work()
    }

    /// Whether a suspended script can go on without an event.
    pub(super) fn is_script_ready(&self) -> bool {
        let script = self.suspended_script.as_ref();
        script.is_some_and(|script| !script.waits_for_client())
    }

    /// Runs this turn's slice of the suspended script.
    #[cold]
    pub(super) fn run_script_slice(&mut self, now: Now, out: &mut Outbox) {
        let Some(suspended) = self.suspended_script.take() else {
            return;
        };
        let (conn, is_closed) = (suspended.conn, suspended.is_closed);
        let mut output = self.take_output(conn);
        let mut runner = self.runner_for(now, conn, &mut output);
        runner.continue_script(suspended, out);
        self.return_output(conn, output);
        if let Some(again) = &mut self.suspended_script {
            again.is_closed = is_closed;
            return;
        }
        if is_closed {
            self.on_closed(now, conn);
            return;
        }
        if let Some(row) = self.clients.get_mut(conn) {
            row.session.last_active = now.monotonic;
        }
        self.clients.close_if_half_closed(conn);
        self.resume_client(now, conn, out);
    }
}

impl Flow {
    /// Whether the next request may run.
    pub(super) const fn may_continue(self) -> bool {
        matches!(self, Self::Continue)
    }
}
