//! The conversation with the client of a debugged script: SCRIPT DEBUG, then EVAL.
//!
//! Shape: a debugged script is a suspended script. It continues when its client has sent a command for the debugger,
//! which runs in the VM of the script (`context::script`). With SCRIPT DEBUG SYNC this happens in the server, and the
//! other clients wait. With SCRIPT DEBUG YES it happens in a forked copy of the server, so other clients are served
//! and the changes of the script are lost with the copy. The server then only passes on what the client and the copy
//! send to each other.
//! Invariant: the copy never returns to the event loop.

use super::call::CommandStart;
use super::script::{BegunScript, RunningScript, ScriptEnd, SuspendedScript};
use super::{CommandRunner, Engine, NEVER};
use dovetail_base::{ConnId, Micros, Now};
use dovetail_context::command::{CmdError, CommandId};
use dovetail_context::conn::{Partial, SessionFlags};
use dovetail_context::script::{KillReason, Resume, ScriptRun, Words};
use dovetail_resp::{Args, LARGE_WORD_BYTES, Limits, OwnedArgs, Stop};
use dovetail_seam::host::{Conversation, CopyOutput, CopyProcess};
use dovetail_seam::log_event;
use dovetail_seam::machine::Outbox;

/// The longest command for the debugger, in bytes.
const COMMAND_BYTES_MAX: usize = 1 << 20;
/// After this time, input is offered again to a copy that has not read it.
const RELAY_AGAIN: Micros = Micros::from_millis(1);
/// How long a script may run without a stop if `busy-reply-threshold` is 0, in milliseconds.
const DEFAULT_LIMIT_MS: u64 = 5000;

/// How far the debugger of a script is.
#[derive(Debug, Default)]
pub(super) struct Debugging {
    /// The script has stopped at a line.
    is_stopped: bool,
    /// The client has not sent the next command yet.
    waits: bool,
    /// The client has gone: the script runs to its end without the debugger.
    is_detached: bool,
    /// How long the script has run since it was stopped, in nanoseconds.
    ran: u64,
}

impl SuspendedScript {
    /// Whether the script can only go on when its client sends something.
    pub(super) fn waits_for_client(&self) -> bool {
        let debugging = self.running.debugging.as_ref();
        debugging.is_some_and(|debugging| debugging.waits)
    }

    /// Lets a debugged script run to its end.
    pub(super) fn detach_debugger(&mut self) {
        if let Some(debugging) = &mut self.running.debugging {
            debugging.is_detached = true;
        }
    }
}

impl CommandRunner<'_> {
    /// Whether the client wants to debug this script.
    pub(super) fn is_debugged(&mut self, run: &ScriptRun) -> bool {
        let flags = self.ctx.session().flags;
        flags.intersects(SessionFlags::DEBUGGER) && run.is_script() && !self.ctx.replays_records()
    }

    /// Begins to debug a script, here or in a copy of the server.
    pub(super) fn debug_script(
        &mut self,
        command: CommandId,
        args: &Args<'_>,
        run: ScriptRun,
        begun: u64,
        out: &mut Outbox,
    ) -> ScriptEnd {
        let flags = self.ctx.session().flags;
        if flags.intersects(SessionFlags::EXECUTING) {
            let text = "ERR A script cannot be debugged inside a transaction";
            return ScriptEnd::Over(Err(CmdError::fixed(text)));
        }
        let peer = self.peer_text();
        if flags.intersects(SessionFlags::DEBUGS_SYNC) {
            let line = format!("Debugging a script of client {peer}. All other clients wait");
            self.ctx.host.log(log_event::SCRIPT_BLOCKS, &line);
            return self.begin_debugging(command, args, run, begun, out);
        }
        // The buffers of the poller may be missing in the copy.
        let owned = OwnedArgs::copy_of(args);
        match self.ctx.host.copy_process(self.ctx.conn) {
            Ok(CopyProcess::Copy(conversation)) => {
                self.debug_in_copy(conversation, command, &owned.args(), run, out)
            }
            Ok(CopyProcess::Server { stopped_us, pid }) => {
                let line = format!("Debugging a script of client {peer} in process {pid}");
                self.ctx.host.log(log_event::SCRIPT_DEBUGGED, &line);
                self.ctx.persist.note_fork(stopped_us);
                self.ctx.session().flags.set(SessionFlags::BLOCKED);
                self.ctx.clients.blocked += 1;
                self.debugged_copies.push(self.ctx.conn);
                // The executor then notices that the client is blocked.
                self.ctx.effects.any = true;
                ScriptEnd::Over(Ok(()))
            }
            Err(refusal) => {
                let text =
                    format!("ERR Fork() failed: can't run EVAL in debugging mode: {refusal}");
                ScriptEnd::Over(Err(CmdError::text(text)))
            }
        }
    }

    fn peer_text(&self) -> String {
        let conn = self.ctx.clients.get(self.ctx.conn);
        conn.map_or_else(String::new, |conn| conn.session.peer_text())
    }

    /// Runs the script to its first line.
    fn begin_debugging(
        &mut self,
        command: CommandId,
        args: &Args<'_>,
        run: ScriptRun,
        begun: u64,
        out: &mut Outbox,
    ) -> ScriptEnd {
        let vm = match self.ctx.scripts.vm_for_debugger(&run) {
            Ok(vm) => vm,
            Err(error) => return ScriptEnd::Over(Err(CmdError::fixed(error))),
        };
        let script = BegunScript {
            run,
            vm,
            debugging: Some(Debugging::default()),
        };
        self.begin_script(command, args, script, begun, out)
    }

    /// Debugs the script in a copy of the server, which ends with it.
    fn debug_in_copy(
        &mut self,
        mut conversation: Box<dyn Conversation>,
        command: CommandId,
        args: &Args<'_>,
        run: ScriptRun,
        out: &mut Outbox,
    ) -> ! {
        self.ctx.persist.become_copy(self.ctx.keyspace);
        // The server itself sends the replies that it had before.
        self.ctx.reply.buf.clear(0);
        let start = CommandStart {
            began_ns: (self.stopwatch)(),
            reply_bytes: 0,
            db: self.ctx.db,
        };
        let end = self.begin_debugging(command, args, run, start.began_ns, out);
        if let ScriptEnd::Over(outcome) = end {
            self.finish_command(command, args, outcome, start);
        }
        loop {
            conversation.send(&self.ctx.reply.buf.to_vec());
            self.ctx.reply.buf.clear(0);
            let Some(mut suspended) = self.suspended_script.take() else {
                conversation.end();
            };
            if suspended.waits_for_client() {
                let mut input = Vec::new();
                match conversation.receive(&mut input) {
                    true => self.add_input(&input),
                    false => suspended.detach_debugger(),
                }
            }
            self.ctx.now = conversation.now();
            self.continue_script(suspended, out);
        }
    }

    fn add_input(&mut self, bytes: &[u8]) {
        if let Some(conn) = self.ctx.clients.get_mut(self.ctx.conn) {
            let partial = conn.input.partial.get_or_insert_default();
            partial.bytes.extend_from_slice(bytes);
        }
    }

    /// What a debugged script goes on with; `None` if its client has not sent the next command yet.
    pub(super) fn next_debugger_step(&mut self, script: &mut SuspendedScript) -> Option<Resume> {
        let SuspendedScript {
            running, is_closed, ..
        } = script;
        let debugging = running.debugging.as_mut()?;
        debugging.waits = false;
        if !debugging.is_stopped {
            let limit = match self.ctx.config.limits.busy_reply_threshold_ms {
                0 => DEFAULT_LIMIT_MS,
                limit => limit,
            };
            let is_over = debugging.ran >= limit.saturating_mul(1_000_000);
            // In a copy without a client, nobody else could end the script.
            let is_abandoned = debugging.is_detached && self.ctx.persist.is_copy();
            return Some(match (is_over, is_abandoned) {
                (true, true) => Resume::Kill(KillReason::ByUser),
                (true, false) => Resume::TimeUp,
                (false, _) => Resume::Continue,
            });
        }
        let step = match self.take_debugger_command(&mut running.vm.buffers().words.borrow_mut()) {
            _ if debugging.is_detached || *is_closed => Resume::Detach,
            Ok(true) => Resume::Command,
            Err(()) => Resume::Kill(KillReason::BadInput),
            Ok(false) if self.has_input_ended() => Resume::Detach,
            Ok(false) => {
                debugging.waits = true;
                return None;
            }
        };
        if step == Resume::Detach && !debugging.is_detached && !self.ctx.persist.is_copy() {
            let line = "The client that has debugged a script is gone. All other clients wait until the script ends. \
                        SCRIPT KILL ends it at once.";
            self.ctx.host.log(log_event::SCRIPT_BLOCKS, line);
        }
        debugging.is_detached |= step == Resume::Detach;
        (debugging.is_stopped, debugging.ran) = (false, 0);
        Some(step)
    }

    /// Whether the client will send nothing more.
    fn has_input_ended(&mut self) -> bool {
        let flags = self.ctx.session().flags;
        flags.intersects(SessionFlags::HALF_CLOSED)
    }

    /// Moves the next command that the client has sent for the debugger to `words`. Returns false if there is none,
    /// and an error if the input is no command.
    fn take_debugger_command(&mut self, words: &mut Words) -> Result<bool, ()> {
        let Some(conn) = self.ctx.clients.get_mut(self.ctx.conn) else {
            return Ok(false);
        };
        let Some(mut partial) = conn.input.partial.take() else {
            return Ok(false);
        };
        let limits = Limits {
            word_bytes_max: LARGE_WORD_BYTES as u64 - 1,
            authenticated: true,
        };
        let Partial { bytes, parser, .. } = &mut *partial;
        let is_complete = match parser.advance(bytes, &limits) {
            Stop::Request => true,
            Stop::NeedMore if bytes.len() <= COMMAND_BYTES_MAX => false,
            _ => return Err(()),
        };
        if is_complete {
            let range = parser.finish();
            let (spans, large) = parser.words();
            words.clear();
            for word in Args::new(bytes, &spans[range], large).iter_from(0) {
                if !words.push(word) {
                    return Err(());
                }
            }
            let end = parser.position();
            parser.cut(end);
            bytes.drain(..end);
        }
        if !bytes.is_empty() {
            conn.input.partial = Some(partial);
        }
        self.ctx.clients.update_memory(self.ctx.conn);
        Ok(is_complete)
    }

    /// The script has stopped at a line: sends its client what has happened since the last stop.
    pub(super) fn show_stop(&mut self, running: &mut RunningScript) {
        if let Some(debugging) = &mut running.debugging {
            debugging.is_stopped = true;
        }
        let buffers = running.vm.buffers();
        buffers.transcript.borrow_mut().send(&mut self.ctx.reply);
    }

    /// The script is paused until the next turn.
    pub(super) fn note_pause(&self, running: &mut RunningScript) {
        let passed = self.time_of_slice(running);
        if let Some(debugging) = &mut running.debugging {
            debugging.ran = debugging.ran.saturating_add(passed);
        }
    }

    /// The script has ended: its reply follows the last lines of the debugger, and then the connection is closed.
    pub(super) fn end_debugging(&mut self, running: &RunningScript) {
        let mut transcript = running.vm.buffers().transcript.borrow_mut();
        transcript.push("<endsession>");
        transcript.send(&mut self.ctx.reply);
        self.ctx.clients.close_after_reply(self.ctx.conn);
        // The other clients have waited.
        self.blocked.pause_ended = true;
    }
}

impl Engine {
    /// Passes on what clients and the copies that debug their scripts send to each other.
    pub(super) fn relay_to_copies(&mut self, now: Now) {
        for id in self.debugged_copies.clone() {
            self.relay_input(id);
            self.relay_output(now, id);
        }
    }

    fn relay_input(&mut self, id: ConnId) {
        let Some(conn) = self.clients.get_mut(id) else {
            return;
        };
        if let Some(mut partial) = conn.input.partial.take() {
            let taken = self.host.send_to_copy(id, &partial.bytes);
            partial.bytes.drain(..taken);
            conn.input.partial = Some(partial).filter(|partial| !partial.bytes.is_empty());
        }
        let is_over = conn.session.flags.intersects(SessionFlags::HALF_CLOSED);
        if is_over && conn.input.is_empty() {
            self.host.end_input_of_copy(id);
        }
        self.clients.update_memory(id);
    }

    /// When to try again to pass on input that a copy does not read yet.
    pub(super) fn next_relay(&self, now: Now) -> Micros {
        let mut clients = self.debugged_copies.iter();
        let has_input = |id| {
            self.clients
                .get(id)
                .is_some_and(|conn| !conn.input.is_empty())
        };
        match clients.any(|id| has_input(*id)) {
            true => now.monotonic.plus(RELAY_AGAIN),
            false => NEVER,
        }
    }

    fn relay_output(&mut self, now: Now, id: ConnId) {
        loop {
            match self.host.take_from_copy(id) {
                CopyOutput::Nothing => return,
                CopyOutput::Bytes(bytes) => {
                    let mut output = self.take_output(id);
                    output.tail().extend_from_slice(&bytes);
                    self.return_output(id, output);
                }
                CopyOutput::Ended => {
                    self.debugged_copies.retain(|client| *client != id);
                    self.clients.unblock(id, now.monotonic);
                    self.clients.close_after_reply(id);
                    return;
                }
            }
        }
    }

    /// Ends the copy that debugs a script of this client, if there is one.
    pub(super) fn end_copy(&mut self, id: ConnId) {
        if self.debugged_copies.contains(&id) {
            self.debugged_copies.retain(|client| *client != id);
            self.host.end_copy(id);
        }
    }
}
