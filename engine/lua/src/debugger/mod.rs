//! The debugger for scripts: it stops a script at a line, and runs the client's debugger commands there.
//!
//! Shape: each debugged script gets a VM of its own, with a hook that runs at every line; other VMs have no such
//! hook. To stop the script, the hook suspends the VM ([`Yield::Stopped`]) until the executor passes it a command
//! from the client ([`Resume::Command`]). The output for the client is collected in the [`Transcript`].
//! Not here: the conversation with the client (`core::scripting::debugger`).
//!
//! Source: the behaviour of redis-server 7.0, as its clients see it.

mod listing;
mod transcript;
mod values;

pub use transcript::Transcript;

use crate::api::{self, Lua};
use crate::call::{as_bytes, is_true};
use crate::exchange::{KillReason, Resume, Yield};
use crate::raise::Result;
use crate::stored::Stored;
use crate::sys::{Frame, HookEvent, Return, Table, Value};
use crate::{pace, serve};
use listing::Listing;
use std::cell::{Cell, RefCell};
use std::ffi::CStr;

/// The chunk name of scripts.
pub(super) const SCRIPT: &CStr = c"@user_script";
/// The chunk name of code that the client runs with the command `eval`.
const EVALUATED: &CStr = c"@ldb_eval";
/// Lua's name for stack values that belong to no variable. They are listed after the variables.
const TEMPORARY: &[u8] = b"(*temporary)";
/// How many levels of the stack are searched for functions of the script. Lua allows no more levels.
const LEVELS_MAX: usize = 20_000;
/// How many lines before and after the current line `list` shows by default.
const LISTED_LINES: i64 = 5;

const UNKNOWN: &str = "<error> Unknown Redis Lua debugger command or wrong number of arguments.";

/// How the debugged script goes on after a debugger command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    /// The script stays where it is.
    Stay,
    /// The script runs to the next line.
    Step,
    /// The script runs to the next breakpoint.
    Continue,
}

/// The state of code that the client runs with the debugger command `eval`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Evaluation {
    None,
    Running,
    /// The code has run for too long and is being ended.
    TimedOut,
}

/// The debugger of one script.
pub(super) struct Debugger {
    listing: RefCell<Listing>,
    /// The client is stepping: the script stops at the next line, and the commands that it calls until then are
    /// shown.
    is_stepping: Cell<bool>,
    /// The script has called `redis.breakpoint`.
    has_called_breakpoint: Cell<bool>,
    /// The debugging client has disconnected, so the script runs to its end without stopping.
    is_alone: Cell<bool>,
    evaluation: Cell<Evaluation>,
}

impl Debugger {
    /// Creates the debugger for the script with this source, which it lists for the client.
    pub(super) fn new(source: &[u8]) -> Self {
        Self {
            listing: RefCell::new(Listing::new(source)),
            is_stepping: Cell::new(true),
            has_called_breakpoint: Cell::new(false),
            is_alone: Cell::new(false),
            evaluation: Cell::new(Evaluation::None),
        }
    }

    /// Replaces the functions of the `redis` table that behave differently while a script is debugged.
    pub(super) fn install(lua: &Lua<'_>, redis: Table<'_>) -> Result<()> {
        lua.define(
            redis,
            &[
                ("call", call),
                ("pcall", |lua| api::return_error(call(lua), lua)),
                ("debug", show),
                ("breakpoint", |lua| {
                    Self::of(lua).has_called_breakpoint.set(true);
                    lua.result(Value::Boolean(true))
                }),
            ],
        )
    }

    fn of<'l>(lua: &'l Lua<'_>) -> &'l Self {
        let debugger = lua.context().debugger.as_ref();
        debugger.expect("only a VM with a debugger has its functions")
    }

    pub(super) fn on_hook(&self, lua: &Lua<'_>, event: HookEvent) -> Result<()> {
        match event {
            HookEvent::Count => self.on_tick(lua),
            HookEvent::Call => Ok(()),
            HookEvent::Line => match lua.frame(0).and_then(|frame| script_line(&frame)) {
                Some(line) => self.on_line(lua, line),
                None => Ok(()),
            },
        }
    }

    /// Runs before each line of the script. Stops there at a breakpoint, or if the client is stepping.
    fn on_line(&self, lua: &Lua<'_>, line: usize) -> Result<()> {
        if self.is_alone.get() || self.evaluation.get() != Evaluation::None {
            return Ok(());
        }
        self.listing.borrow_mut().current = line;
        let reason = if self.has_called_breakpoint.take() {
            "redis.breakpoint() called"
        } else if self.listing.borrow().has_breakpoint(line) {
            "break point"
        } else if self.is_stepping.get() {
            "step over"
        } else {
            return Ok(());
        };
        self.stop(lua, reason)
    }

    /// Yields a tick, so that the executor can pause the script. If the executor answers that time is up, stops the
    /// script in the debugger, or ends the code of `eval`.
    fn on_tick(&self, lua: &Lua<'_>) -> Result<()> {
        if lua.link().suspend(lua, Yield::Tick)? != Resume::TimeUp || self.is_alone.get() {
            return Ok(());
        }
        if self.evaluation.get() == Evaluation::Running {
            self.evaluation.set(Evaluation::TimedOut);
            return Err(lua.link().kill(lua, KillReason::Aborted));
        }
        if let Some((_, line)) = frames(lua).next() {
            self.listing.borrow_mut().current = line;
        }
        self.stop(lua, "timeout reached, infinite loop?")
    }

    /// Stops the script at the current line, and runs the client's debugger commands until one of them resumes it.
    fn stop(&self, lua: &Lua<'_>, reason: &str) -> Result<()> {
        self.is_stepping.set(false);
        let line = self.listing.borrow().current;
        push(lua, format!("* Stopped at {line}, stop reason = {reason}"));
        push(lua, self.listing.borrow().line(line));
        loop {
            if lua.link().suspend(lua, Yield::Stopped)? != Resume::Command {
                self.is_alone.set(true);
                return Ok(());
            }
            match self.run_command(lua)? {
                Next::Stay => {}
                next => {
                    self.is_stepping.set(next == Next::Step);
                    return Ok(());
                }
            }
        }
    }

    /// Runs the command of the client that is in the shared buffer `argv`.
    fn run_command(&self, lua: &Lua<'_>) -> Result<Next> {
        let argv: Vec<Vec<u8>> = {
            let argv = lua.link().buffers.argv.borrow();
            argv.args().iter_from(0).map(<[u8]>::to_vec).collect()
        };
        let Some((name, args)) = argv.split_first() else {
            return Ok(Next::Stay);
        };

        let listing = &self.listing;
        let lines = match (&name.to_ascii_lowercase()[..], args) {
            (b"s" | b"step" | b"n" | b"next", _) => return Ok(Next::Step),
            (b"c" | b"continue", _) => return Ok(Next::Continue),
            (b"a" | b"abort", _) => return Err(lua.link().kill(lua, KillReason::Aborted)),
            (b"h" | b"help", _) => HELP.lines().map(|line| line.as_bytes().to_vec()).collect(),
            (b"l" | b"list", _) => {
                let center = args.first().map_or(0, |argument| leading_number(argument));
                let distance = args.get(1).map_or(LISTED_LINES, |arg| leading_number(arg));
                listing.borrow().list(center, distance)
            }
            (b"w" | b"whole", _) => listing.borrow().list(1, i64::MAX),
            (b"b" | b"break", []) => listing.borrow().breakpoints(),
            (b"b" | b"break", _) => {
                let mut listing = listing.borrow_mut();
                let lines = args.iter().flat_map(|arg| listing.change_breakpoints(arg));
                lines.collect()
            }
            (b"t" | b"trace", _) => self.trace(lua),
            (b"m" | b"maxlen", _) => {
                let mut transcript = lua.link().buffers.transcript.borrow_mut();
                if let [len] = args {
                    transcript.set_trimming(leading_number(len));
                }
                transcript.push_trimming();
                return Ok(Next::Stay);
            }
            (b"p" | b"print", [name]) => print_variable(lua, name),
            (b"p" | b"print", _) => print_locals(lua),
            (b"e" | b"eval", _) => self.evaluate(lua, &args.join(&b' '))?,
            (b"r" | b"redis", [_, ..]) => return call_for_client(lua, args).map(|()| Next::Stay),
            _ => vec![UNKNOWN.as_bytes().to_vec()],
        };

        for line in lines {
            push(lua, line);
        }
        Ok(Next::Stay)
    }

    /// The debugger command `trace`: returns the lines of a backtrace.
    fn trace(&self, lua: &Lua<'_>) -> Vec<Vec<u8>> {
        let listing = self.listing.borrow();
        let mut lines = Vec::new();
        for (frame, line) in frames(lua) {
            let preposition = if lines.is_empty() { "In" } else { "From" };
            let name = String::from_utf8_lossy(frame.name().unwrap_or(b"top level"));
            lines.push(format!("{preposition} {name}:").into_bytes());
            lines.push(listing.line(line));
        }
        lines
    }

    /// The debugger command `eval`: returns the line with the result. The code runs in a coroutine, so that a hook can
    /// end an endless loop: the debugger itself runs inside a hook, where Lua calls no further hooks.
    fn evaluate(&self, lua: &Lua<'_>, code: &[u8]) -> Result<Vec<Vec<u8>>> {
        // Try the code as an expression first, so that its value can be shown.
        if lua
            .compile(&[b"return ", code].concat(), EVALUATED)
            .is_err()
        {
            lua.pop_with(|_error| ());
            if lua.compile(code, EVALUATED).is_err() {
                let message =
                    lua.pop_with(|error| as_bytes(error).unwrap_or_default().into_owned());
                return Ok(vec![[b"<error> ".as_slice(), &message].concat()]);
            }
        }
        Stored::RunInCoroutine.push(lua);
        lua.insert_below(1);

        self.evaluation.set(Evaluation::Running);
        let resumed = lua.call(1, 2, None);
        let (shown, error) = lua.pop_with(|value| {
            (
                value_line(lua, b"<retval> ", value),
                serve::error_line(lua, value).0,
            )
        });
        let has_returned = resumed.is_ok() && lua.pop_with(is_true);

        if self.evaluation.replace(Evaluation::None) == Evaluation::TimedOut {
            // The timeout ends only the evaluated code. The debugged script goes on.
            lua.link().take_kill();
            watch_lines(lua);
            let line = b"<error> The code has run for longer than busy-reply-threshold.";
            return Ok(vec![line.to_vec()]);
        }
        lua.link().check_kill(lua)?;

        if has_returned {
            push_trimmed(lua, shown);
            return Ok(Vec::new());
        }
        let text = error.strip_prefix(b"ERR ").unwrap_or(&error);
        Ok(vec![[b"<error> ", text].concat()])
    }
}

/// Makes the hook run at every line, and after a number of instructions.
pub(super) fn watch_lines(lua: &Lua<'_>) {
    lua.set_hook(pace::INSTRUCTIONS_MAX, HookEvent::Line);
}

/// Adds a line to the output for the client.
fn push(lua: &Lua<'_>, line: impl Into<Vec<u8>>) {
    lua.link().buffers.transcript.borrow_mut().push(line);
}

/// Like [`push`], for a line that `maxlen` shortens.
fn push_trimmed(lua: &Lua<'_>, line: Vec<u8>) {
    lua.link()
        .buffers
        .transcript
        .borrow_mut()
        .push_trimmed(line);
}

/// The text of `value` after `before`, for [`push_trimmed`].
fn value_line(lua: &Lua<'_>, before: &[u8], value: Value<'_>) -> Vec<u8> {
    let most = lua.link().buffers.transcript.borrow().shown_len();
    [before, &values::value_text(lua, value, most)].concat()
}

/// `redis.debug`: shows the arguments to the client, with the current line number.
fn show(lua: &mut Lua<'_>) -> Result<Return> {
    let mut values = Vec::new();
    for (index, value) in lua.args().enumerate() {
        // A call can repeat one long string many times.
        let Some(room) = transcript::KEPT_BYTES_MAX.checked_sub(values.len()) else {
            break;
        };
        if index > 0 {
            values.extend_from_slice(b", ");
        }
        values.extend(values::value_text(lua, value, room));
    }

    let line = Debugger::of(lua).listing.borrow().current;
    push(
        lua,
        [format!("<debug> line {line}: ").as_bytes(), &values].concat(),
    );
    Ok(Return::Values(0))
}

/// `redis.call`. While the client is stepping, it also shows the command and its reply.
fn call(lua: &mut Lua<'_>) -> Result<Return> {
    if !Debugger::of(lua).is_stepping.get() {
        return api::call(lua);
    }
    api::store_args(lua).inspect_err(|error| push_refusal(lua, error.text()))?;
    execute_and_show(lua)?;
    api::push_reply(lua)
}

/// The debugger command `redis`: runs a Redis command for the client.
fn call_for_client(lua: &Lua<'_>, command: &[Vec<u8>]) -> Result<()> {
    {
        let mut argv = lua.link().buffers.argv.borrow_mut();
        argv.clear();
        for arg in command {
            // The buffer has just held these arguments, so they fit.
            argv.push_with(|out| out.extend_from_slice(arg));
        }
    }
    execute_and_show(lua)
}

/// Runs the command in the shared buffer `argv`, and shows it and its reply to the client.
fn execute_and_show(lua: &Lua<'_>) -> Result<()> {
    let buffers = lua.link().buffers;
    let command = Vec::from_iter(buffers.argv.borrow().args().iter_from(0)).join(&b' ');
    push(lua, [b"<redis> ".as_slice(), &command].concat());
    buffers.is_refused.set(false);
    api::execute(lua)?;

    let reply = buffers.reply.borrow().to_vec();
    if let [b'-', line @ .., b'\r', b'\n'] = &reply[..] {
        if buffers.is_refused.get() {
            push_refusal(lua, line);
            return Ok(());
        }
        push(lua, [b"<error> -", line].concat());
    }
    let text = values::reply_text(&reply, buffers.transcript.borrow().shown_len());
    push_trimmed(lua, [b"<reply> ".as_slice(), &text].concat());
    Ok(())
}

/// Shows why a command did not run.
fn push_refusal(lua: &Lua<'_>, line: &[u8]) {
    let line = match line.strip_prefix(b"ERR ") {
        Some(text) => text.to_vec(),
        None => [b"-", line].concat(),
    };
    push(lua, [b"<error> ".as_slice(), &line].concat());
}

/// The debugger command `print` without a name: shows the local variables, or returns a line that says there are none.
fn print_locals(lua: &Lua<'_>) -> Vec<Vec<u8>> {
    let mut has_locals = false;
    if let Some((frame, _)) = frames(lua).next() {
        for_each_local(lua, &frame, |name, value| {
            has_locals = true;
            push_trimmed(
                lua,
                value_line(lua, &[b"<value> ", name, b" = "].concat(), value),
            );
        });
    }
    if has_locals {
        return Vec::new();
    }
    vec![b"No local variables in the current context.".to_vec()]
}

/// The debugger command `print` with a name: shows that variable, or returns a line that says there is none.
fn print_variable(lua: &Lua<'_>, name: &[u8]) -> Vec<Vec<u8>> {
    let mut shown = frames(lua).find_map(|(frame, _)| {
        // A later declaration hides an earlier one of the same name.
        let mut last = None;
        for_each_local(lua, &frame, |local, value| {
            if local == name {
                last = Some(value_line(lua, b"<value> ", value));
            }
        });
        last
    });
    if shown.is_none() && matches!(name, b"KEYS" | b"ARGV") {
        Stored::Globals.push_entry(lua, Value::String(name));
        shown = Some(lua.pop_with(|value| value_line(lua, b"<value> ", value)));
    }

    let Some(line) = shown else {
        return vec![b"No such variable.".to_vec()];
    };
    push_trimmed(lua, line);
    Vec::new()
}

/// Shows the local variables of a function to `visit`, in the order of their declarations.
fn for_each_local(lua: &Lua<'_>, frame: &Frame<'_>, mut visit: impl FnMut(&[u8], Value<'_>)) {
    for name in (1..).map_while(|number| frame.push_local(number)) {
        lua.pop_with(|value| {
            if name != TEMPORARY {
                visit(name, value);
            }
        });
    }
}

/// The functions of the script on the stack with their current lines, the innermost first.
fn frames<'l>(lua: &'l Lua<'_>) -> impl Iterator<Item = (Frame<'l>, usize)> {
    let frames = (0..LEVELS_MAX).map_while(|level| lua.frame(level));
    frames.filter_map(|frame| script_line(&frame).map(|line| (frame, line)))
}

/// The current line of a function, if it is part of the script.
fn script_line(frame: &Frame<'_>) -> Option<usize> {
    frame.line().filter(|_| frame.chunk() == SCRIPT.to_bytes())
}

/// The number at the start of an argument, or 0.
fn leading_number(arg: &[u8]) -> i64 {
    let digits = arg.strip_prefix(b"-").unwrap_or(arg);
    let sign = if digits.len() < arg.len() { -1 } else { 1 };
    let digits = digits
        .iter()
        .map_while(|byte| char::from(*byte).to_digit(10));
    sign * digits.fold(0_i64, |sum, digit| {
        sum.saturating_mul(10).saturating_add(digit.into())
    })
}

/// The reply to `help`.
const HELP: &str = "\
Commands of the Lua debugger. The first letter is enough.
step, next           Run this line, and stop at the next one.
continue             Run to the next breakpoint.
list [line] [count]  Show the source around this line, or around the current one.
whole                Show the whole source.
print [name]         Show all local variables, or one of them, or KEYS or ARGV.
break                Show the breakpoints.
break <line> ...     Stop at this line. -<line> removes a breakpoint, 0 removes all.
trace                Show which functions have led to the current line.
eval <code>          Run Lua code. It does not see the local variables.
redis <command> ...  Run a command as the script would.
maxlen [length]      Shorten values and replies to this length. 0 shows them whole.
abort                End the script. With SCRIPT DEBUG SYNC its changes stay.

Functions for the script:
redis.debug(...)     Show these values.
redis.breakpoint()   Stop at the next line.
";
