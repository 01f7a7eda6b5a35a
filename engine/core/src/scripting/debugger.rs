//! The session of the Lua debugger with its client: SCRIPT DEBUG, then EVAL.
//!
//! Shape: a debugged script is a suspended script. It continues when its client has sent a command for the debugger,
//! which runs in the VM of the script (`dovetail_lua`). With SCRIPT DEBUG SYNC this happens in the server, and the
//! other clients wait. With SCRIPT DEBUG YES it happens in a child process, so other clients are served
//! and the changes of the script are lost with the child. The server then only passes on what the client and the child
//! send to each other.
//! Invariant: the child never returns to the event loop.

use super::eval::{RunningScript, SuspendedScript, time_of_slice};
use crate::NEVER;
use crate::before_sleep::{Due, Trigger};
use crate::client::{Clients, SessionFlags};
use crate::ctx::{Caller as _, ServerCtx};
use crate::server_state::ServerState;
use dovetail_base::{ConnId, Micros};
use dovetail_lua::{ArgBuffer, KillReason, Resume, ScriptRun};
use dovetail_resp::{LARGE_ARG_BYTES, Limits};
use dovetail_seam::host::{DebugOutput, Host};
use dovetail_seam::log_event;

/// The longest command for the debugger, in bytes.
const COMMAND_BYTES_MAX: usize = 1 << 20;
/// The delay before retrying to pass input to a process forked for SCRIPT DEBUG that has not read it yet.
const RELAY_AGAIN: Micros = Micros::from_millis(1);
/// How long a script may run without a stop if `busy-reply-threshold` is 0, in milliseconds.
const DEFAULT_LIMIT_MS: u64 = 5000;

/// The state of the debugger of a script.
#[derive(Debug, Default)]
pub(super) struct Debugging {
    /// The script has stopped at a line.
    is_stopped: bool,
    /// The client has not sent the next command yet.
    waits: bool,
    /// The client has gone: the script runs to its end without the debugger.
    is_detached: bool,
    /// How long the script has run since its last stop in the debugger, in nanoseconds.
    ran_ns: u64,
}

/// The result of looking for a debugger command in the client's input.
#[derive(Clone, Copy, Debug)]
enum DebuggerInput {
    Command,
    Incomplete,
    Invalid,
}

impl SuspendedScript {
    /// Whether the script can only go on when its client sends something.
    pub(super) fn waits_for_client(&self) -> bool {
        let running = self.running.as_ref();
        let debugging = running.and_then(|running| running.debugging.as_ref());
        debugging.is_some_and(|debugging| debugging.waits)
    }

    /// Lets a debugged script run to its end.
    pub(crate) fn detach_debugger(&mut self) {
        if let Some(running) = &mut self.running
            && let Some(debugging) = &mut running.debugging
        {
            debugging.is_detached = true;
        }
    }
}

/// Whether this script must run in the debugger, because its client has turned on SCRIPT DEBUG.
pub(super) fn is_debugged(ctx: &mut ServerCtx<'_>, run: &ScriptRun) -> bool {
    let flags = ctx.session().flags();
    flags.intersects(SessionFlags::DEBUGGER) && run.is_script() && !ctx.replays_records()
}

/// Adds bytes to the input of the client that debugs its script.
pub(super) fn add_input(ctx: &mut ServerCtx<'_>, bytes: &[u8]) {
    if let Some(conn) = ctx.server.clients.get_mut(ctx.conn) {
        conn.input_mut().append(bytes);
    }
}

/// The next step of a debugged script; `None` if its client has not sent the next command yet.
pub(super) fn next_debugger_step(
    ctx: &mut ServerCtx<'_>,
    running: &mut RunningScript,
) -> Option<Resume> {
    let is_gone = ctx.session().has(SessionFlags::GONE);
    let debugging = running.debugging.as_mut()?;
    debugging.waits = false;

    if !debugging.is_stopped {
        return Some(step_of_running_script(ctx, debugging));
    }

    // The script has stopped, and waits for a command of the debugger.
    let step = match take_debugger_command(ctx, &mut running.vm.buffers().argv.borrow_mut()) {
        _ if debugging.is_detached || is_gone => Resume::Detach,
        DebuggerInput::Command => Resume::Command,
        DebuggerInput::Invalid => Resume::Kill(KillReason::BadInput),
        DebuggerInput::Incomplete if has_input_ended(ctx) => Resume::Detach,
        DebuggerInput::Incomplete => {
            debugging.waits = true;
            return None;
        }
    };

    if step == Resume::Detach && !debugging.is_detached && !ctx.server.persistence.is_debug_child()
    {
        let line = "The client that has debugged a script is gone. All other clients wait until the script ends. \
                        SCRIPT KILL ends it at once.";
        ctx.host.log(log_event::SCRIPT_BLOCKS, line);
    }

    debugging.is_detached |= step == Resume::Detach;
    debugging.is_stopped = false;
    debugging.ran_ns = 0;
    Some(step)
}

/// The next step of a debugged script that has not stopped. It goes on until it reaches a
/// breakpoint or the time limit.
fn step_of_running_script(ctx: &ServerCtx<'_>, debugging: &Debugging) -> Resume {
    let limit_ms = match ctx.config.limits.busy_reply_threshold_ms {
        0 => DEFAULT_LIMIT_MS,
        limit_ms => limit_ms,
    };
    if debugging.ran_ns < limit_ms.saturating_mul(1_000_000) {
        Resume::Continue
    } else if debugging.is_detached && ctx.server.persistence.is_debug_child() {
        // In a process forked for SCRIPT DEBUG whose client has gone, nobody could kill the script.
        Resume::Kill(KillReason::ByUser)
    } else {
        Resume::TimeUp
    }
}

/// Whether the client has closed its sending side, so that no more debugger commands can come.
fn has_input_ended(ctx: &mut ServerCtx<'_>) -> bool {
    let flags = ctx.session().flags();
    flags.intersects(SessionFlags::HALF_CLOSED)
}

/// Moves the next command that the client has sent for the debugger to `argv`, if there is one.
fn take_debugger_command(ctx: &mut ServerCtx<'_>, argv: &mut ArgBuffer) -> DebuggerInput {
    let Some(conn) = ctx.server.clients.get_mut(ctx.conn) else {
        return DebuggerInput::Incomplete;
    };

    // Refuse large arguments, which the poller would have to receive into a separate buffer.
    let limits = Limits {
        arg_bytes_max: LARGE_ARG_BYTES as u64 - 1,
        authenticated: true,
    };

    let fits = conn.input_mut().take_request(&limits, |args| {
        argv.clear();
        args.iter_from(0).all(|arg| argv.push(arg))
    });
    let input = match fits {
        Ok(Some(true)) => DebuggerInput::Command,
        Ok(None) if conn.input().len() <= COMMAND_BYTES_MAX => DebuggerInput::Incomplete,
        _ => {
            // The input is invalid or too long: discard all of it.
            conn.input_mut().drain_into(<[u8]>::len);
            return DebuggerInput::Invalid;
        }
    };

    ctx.server.clients.update_memory(ctx.conn);
    input
}

/// Sends the client the debugger's output since the last stop, when the script has stopped at a line.
pub(super) fn show_stop(ctx: &mut ServerCtx<'_>, running: &mut RunningScript) {
    if let Some(debugging) = &mut running.debugging {
        debugging.is_stopped = true;
    }
    let buffers = running.vm.buffers();
    buffers.transcript.borrow_mut().send(&mut ctx.reply);
}

/// Adds the time of the slice that has just ended to the running time of a debugged script.
pub(super) fn note_pause(ctx: &ServerCtx<'_>, running: &mut RunningScript) {
    let passed = time_of_slice(ctx, running);
    if let Some(debugging) = &mut running.debugging {
        debugging.ran_ns = debugging.ran_ns.saturating_add(passed);
    }
}

/// Ends the debugging session: the script's reply follows the last lines of the debugger, and then the connection is
/// closed.
pub(super) fn end_debugging(ctx: &mut ServerCtx<'_>, running: &RunningScript) {
    let mut transcript = running.vm.buffers().transcript.borrow_mut();
    transcript.push("<endsession>");
    transcript.send(&mut ctx.reply);
    ctx.server.clients.close_after_reply(ctx.conn);
    // Resume the other clients, whose requests were postponed during the debugging session.
    ctx.server.clients.note_end_of_pause();
}

/// Relays bytes in both directions between clients and the processes forked for their SCRIPT DEBUG sessions.
#[inline]
pub(crate) fn relay_to_children(server: &mut ServerState) {
    for id in server.debug_children.clone() {
        relay_input(&mut server.clients, &mut *server.host, id);
        relay_output(server, id);
    }
}

fn relay_input(clients: &mut Clients, host: &mut dyn Host, id: ConnId) {
    let Some(conn) = clients.get_mut(id) else {
        return;
    };
    conn.input_mut()
        .drain_into(|bytes| host.send_to_debug_child(id, bytes));
    let is_over = conn.session().has(SessionFlags::HALF_CLOSED);
    if is_over && conn.input().is_empty() {
        host.end_input_of_debug_child(id);
    }
    clients.update_memory(id);
}

/// When to retry passing input to a process forked for SCRIPT DEBUG that has not read it yet.
#[inline]
pub(crate) fn next_relay(server: &ServerState) -> Due {
    let mut clients = server.debug_children.iter();
    let has_input = |id| {
        server
            .clients
            .get(id)
            .is_some_and(|conn| !conn.input().is_empty())
    };
    let deadline = if clients.any(|id| has_input(*id)) {
        server.now.monotonic.plus(RELAY_AGAIN)
    } else {
        NEVER
    };
    // The input of such a client is only stored, and runs no command.
    Due::only_at(deadline).and_after(Trigger::Request, !server.debug_children.is_empty())
}

fn relay_output(server: &mut ServerState, id: ConnId) {
    loop {
        match server.host.take_from_debug_child(id) {
            DebugOutput::Nothing => return,
            DebugOutput::Bytes(bytes) => {
                let mut output = server.take_output(id);
                output.tail().extend_from_slice(&bytes);
                server.return_output(id, output);
            }
            DebugOutput::Ended => {
                server.debug_children.retain(|client| *client != id);
                server.clients.unblock(id);
                server.clients.close_after_reply(id);
                return;
            }
        }
    }
}

/// Ends the process forked for this client's SCRIPT DEBUG session, if there is one.
pub(crate) fn end_debug_child(server: &mut ServerState, id: ConnId) {
    if server.debug_children.contains(&id) {
        server.debug_children.retain(|client| *client != id);
        server.host.end_debug_child(id);
    }
}
