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

use super::api::{Api, OnError, settle};
use super::exchange::{KillReason, Resume, Yield};
use super::lua_vm::{EngineLink, MEMORY_BYTES_MAX, NO_MEMORY_LIMIT, call_from_hook};
use super::pace;
use super::raise::ScriptError;
use bytes::Bytes;
use listing::Listing;
use mlua::debug::DebugEvent;
use mlua::{Function, HookTriggers, Lua, MultiValue, Scope, Table, Value, VmState};
use std::cell::{Cell, RefCell};

/// A function that opens a Lua state for the debugger, and also returns Lua's `debug.getlocal`. The state has the
/// libraries that scripts need, but hides the `debug` library from Lua code.
pub type OpenLua = fn() -> mlua::Result<(Lua, Function)>;

/// The chunk name of scripts.
pub(super) const SCRIPT: &str = "@user_script";
/// The chunk name of code that the client runs with the command `eval`.
const EVALUATED: &str = "@ldb_eval";
/// Lua's name for stack values that belong to no variable. They are listed after the variables.
const TEMPORARY: &str = "(*temporary)";
/// The name in the Lua registry of the debugger's callback, which the Lua hook calls.
const ON_EVENT: &str = "debugger";
/// How many levels of the stack are searched for functions of the script. Lua allows no more levels.
const LEVELS_MAX: usize = 20_000;
/// How many lines before and after the current line `list` shows by default.
const LISTED_LINES: i64 = 5;

const UNKNOWN: &str = "<error> Unknown Redis Lua debugger command or wrong number of arguments.";

/// The inputs for creating a VM that runs one script in the debugger.
#[derive(Clone, Debug)]
pub(super) struct Debugged {
    pub(super) open: OpenLua,
    /// The whole source of the script, which the debugger lists for the client.
    pub(super) source: Bytes,
}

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

/// A function of the script on the stack.
struct Frame {
    /// The stack level of the function, as `debug.getlocal` expects it.
    level: usize,
    line: usize,
    name: Option<String>,
}

/// The debugger of one script.
pub(super) struct Debugger<'a> {
    link: &'a EngineLink<'a>,
    api: &'a Api<'a>,
    getlocal: Function,
    /// The functions `coroutine.create` and `coroutine.resume` of Lua.
    coroutines: [Function; 2],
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

impl<'a> Debugger<'a> {
    /// Prepares the debugger in a new Lua state, before its global variables are changed.
    pub(super) fn new(
        lua: &Lua,
        api: &'a Api<'a>,
        getlocal: Function,
        source: &[u8],
    ) -> mlua::Result<Self> {
        let coroutine: Table = lua.globals().raw_get("coroutine")?;
        Ok(Self {
            link: api.link,
            api,
            getlocal,
            coroutines: [coroutine.raw_get("create")?, coroutine.raw_get("resume")?],
            listing: RefCell::new(Listing::new(source)),
            is_stepping: Cell::new(true),
            has_called_breakpoint: Cell::new(false),
            is_alone: Cell::new(false),
            evaluation: Cell::new(Evaluation::None),
        })
    }

    /// Replaces the functions of the `redis` table that behave differently while a script is debugged.
    pub(super) fn install<'s, 'e>(
        &'s self,
        lua: &Lua,
        scope: &'s Scope<'s, 'e>,
        redis: &Table,
    ) -> mlua::Result<()> {
        let call = |on_error| {
            scope.create_function(move |lua, args: MultiValue| self.call(lua, &args, on_error))
        };
        redis.raw_set("call", call(OnError::Raise)?)?;
        redis.raw_set("pcall", call(OnError::Return)?)?;

        let breakpoint = scope.create_function(|_, ()| {
            self.has_called_breakpoint.set(true);
            Ok(true)
        })?;
        redis.raw_set("breakpoint", breakpoint)?;

        // These two run with the memory limit off: a Lua memory error would skip Rust destructors.
        let show = scope.create_function(|lua, values: MultiValue| {
            self.api.remove_memory_limit(lua)?;
            self.show(&values);
            lua.set_memory_limit(MEMORY_BYTES_MAX).map(drop)
        })?;
        redis.raw_set("debug", show)?;

        let on_event = scope.create_function(|lua, line: Option<usize>| {
            self.api.remove_memory_limit(lua)?;
            match line {
                Some(line) => self.on_line(lua, line),
                None => self.on_tick(lua),
            }
        })?;
        lua.set_named_registry_value(ON_EVENT, on_event)
    }

    fn push(&self, line: impl Into<Vec<u8>>) {
        self.link.buffers.transcript.borrow_mut().push(line);
    }

    /// Implements `redis.debug`: shows `values` to the client, with the current line number.
    fn show(&self, values: &MultiValue) {
        let most = transcript::KEPT_BYTES_MAX;
        let values = values.iter().map(|value| values::value_text(value, most));
        let values = values.collect::<Vec<_>>().join(b", ".as_slice());
        let line = self.listing.borrow().current;
        self.push([format!("<debug> line {line}: ").as_bytes(), &values].concat());
    }

    /// Implements `redis.call` and `redis.pcall`. While the client is stepping, also shows the command and its
    /// reply.
    fn call(&self, lua: &Lua, args: &MultiValue, on_error: OnError) -> mlua::Result<Value> {
        if !self.is_stepping.get() {
            return self.api.call(lua, args, on_error);
        }

        self.api.remove_memory_limit(lua)?;
        let answer = match self.api.store_args(lua, args) {
            Err(error) => {
                let text = error.downcast_ref().map(ScriptError::to_string);
                self.push_refusal(text.unwrap_or_default().as_bytes());
                Err(error)
            }
            Ok(()) => {
                self.push_args();
                self.link.buffers.is_refused.set(false);
                let answer = self.api.execute(lua, on_error);
                self.push_reply();
                answer
            }
        };

        lua.set_memory_limit(MEMORY_BYTES_MAX)?;
        settle(lua, answer, on_error)
    }

    /// Shows the command that the script calls.
    fn push_args(&self) {
        let argv = self.link.buffers.argv.borrow();
        let argv: Vec<_> = argv.args().iter_from(0).collect();
        self.push([b"<redis> ", &argv.join(&b' ')[..]].concat());
    }

    /// Shows the client the reply to the command that the script has called.
    fn push_reply(&self) {
        let reply = self.link.buffers.reply.borrow().to_vec();
        if let [b'-', line @ .., b'\r', b'\n'] = &reply[..] {
            if self.link.buffers.is_refused.get() {
                return self.push_refusal(line);
            }
            self.push([b"<error> -", line].concat());
        }
        let mut transcript = self.link.buffers.transcript.borrow_mut();
        let text = values::reply_text(&reply, transcript.shown_len());
        transcript.push_trimmed([b"<reply> ".as_slice(), &text].concat());
    }

    /// Shows why a command did not run.
    fn push_refusal(&self, line: &[u8]) {
        let line = match line.strip_prefix(b"ERR ") {
            Some(text) => text.to_vec(),
            None => [b"-", line].concat(),
        };
        self.push([b"<error> ".as_slice(), &line].concat());
    }

    /// Runs before each line of the script. Stops there at a breakpoint, or if the client is stepping.
    fn on_line(&self, lua: &Lua, line: usize) -> mlua::Result<()> {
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
    fn on_tick(&self, lua: &Lua) -> mlua::Result<()> {
        if self.link.suspend(lua, Yield::Tick)? != Resume::TimeUp || self.is_alone.get() {
            return Ok(());
        }
        if self.evaluation.get() == Evaluation::Running {
            self.evaluation.set(Evaluation::TimedOut);
            return Err(self.link.kill(lua, KillReason::Aborted));
        }
        if let Some(frame) = frames(lua).first() {
            self.listing.borrow_mut().current = frame.line;
        }
        self.stop(lua, "timeout reached, infinite loop?")
    }

    /// Stops the script at the current line, and runs the client's debugger commands until one of them resumes it.
    fn stop(&self, lua: &Lua, reason: &str) -> mlua::Result<()> {
        self.is_stepping.set(false);
        let line = self.listing.borrow().current;
        self.push(format!("* Stopped at {line}, stop reason = {reason}"));
        self.push(self.listing.borrow().line(line));
        loop {
            if self.link.suspend(lua, Yield::Stopped)? != Resume::Command {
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
    fn run_command(&self, lua: &Lua) -> mlua::Result<Next> {
        let argv: Vec<Vec<u8>> = {
            let argv = self.link.buffers.argv.borrow();
            argv.args().iter_from(0).map(<[u8]>::to_vec).collect()
        };
        let Some((name, args)) = argv.split_first() else {
            return Ok(Next::Stay);
        };

        let listing = &self.listing;
        let lines = match (&name.to_ascii_lowercase()[..], args) {
            (b"s" | b"step" | b"n" | b"next", _) => return Ok(Next::Step),
            (b"c" | b"continue", _) => return Ok(Next::Continue),
            (b"a" | b"abort", _) => return Err(self.link.kill(lua, KillReason::Aborted)),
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
                let mut transcript = self.link.buffers.transcript.borrow_mut();
                if let [len] = args {
                    transcript.set_trimming(leading_number(len));
                }
                transcript.push_trimming();
                return Ok(Next::Stay);
            }
            (b"p" | b"print", [name]) => return self.print_variable(lua, name),
            (b"p" | b"print", _) => return self.print_locals(lua),
            (b"e" | b"eval", _) => return self.evaluate(lua, &args.join(&b' ')),
            (b"r" | b"redis", [_, ..]) => return self.call_for_client(lua, args),
            _ => vec![UNKNOWN.as_bytes().to_vec()],
        };

        for line in lines {
            self.push(line);
        }
        Ok(Next::Stay)
    }

    /// The debugger command `trace`: returns the lines of a backtrace.
    fn trace(&self, lua: &Lua) -> Vec<Vec<u8>> {
        let listing = self.listing.borrow();
        let mut lines = Vec::new();
        for frame in frames(lua) {
            let preposition = if lines.is_empty() { "In" } else { "From" };
            let name = frame.name.as_deref().unwrap_or("top level");
            lines.push(format!("{preposition} {name}:").into_bytes());
            lines.push(listing.line(frame.line));
        }
        lines
    }

    /// The local variables of a function, in the order of their declarations.
    fn locals(&self, frame: &Frame) -> mlua::Result<Vec<(Vec<u8>, Value)>> {
        let mut locals = Vec::new();
        loop {
            let args = (frame.level, locals.len() + 1);
            let (name, value): (Option<mlua::LuaString>, Value) = self.getlocal.call(args)?;
            match name {
                Some(name) if name != TEMPORARY => {
                    locals.push((name.as_bytes().to_vec(), value));
                }
                _ => return Ok(locals),
            }
        }
    }

    /// The debugger command `print` without a name: shows the local variables.
    fn print_locals(&self, lua: &Lua) -> mlua::Result<Next> {
        let locals = match frames(lua).first() {
            Some(frame) => self.locals(frame)?,
            None => Vec::new(),
        };
        if locals.is_empty() {
            self.push("No local variables in the current context.");
        }
        for (name, value) in &locals {
            self.push_value(&[b"<value> ", &name[..], b" = "].concat(), value);
        }
        Ok(Next::Stay)
    }

    /// The debugger command `print` with a name: shows the value of that variable.
    fn print_variable(&self, lua: &Lua, name: &[u8]) -> mlua::Result<Next> {
        for frame in frames(lua) {
            // A later declaration hides an earlier one of the same name.
            let mut locals = self.locals(&frame)?.into_iter().rev();
            if let Some((_, value)) = locals.find(|(local, _)| local == name) {
                self.push_value(b"<value> ", &value);
                return Ok(Next::Stay);
            }
        }
        match name {
            b"KEYS" | b"ARGV" => {
                let value: Value = lua.globals().get(lua.create_string(name)?)?;
                self.push_value(b"<value> ", &value);
            }
            _ => self.push("No such variable."),
        }
        Ok(Next::Stay)
    }

    fn push_value(&self, before: &[u8], value: &Value) {
        let mut transcript = self.link.buffers.transcript.borrow_mut();
        let text = values::value_text(value, transcript.shown_len());
        transcript.push_trimmed([before, &text].concat());
    }

    /// The debugger command `redis`: runs a Redis command for the client.
    fn call_for_client(&self, lua: &Lua, argv: &[Vec<u8>]) -> mlua::Result<Next> {
        let string = |arg: &Vec<u8>| lua.create_string(arg).map(Value::String);
        let argv: MultiValue = argv.iter().map(string).collect::<mlua::Result<_>>()?;
        self.is_stepping.set(true);
        let answer = self.call(lua, &argv, OnError::Return);
        self.is_stepping.set(false);
        lua.set_memory_limit(NO_MEMORY_LIMIT)?;
        answer.map(|_| Next::Stay)
    }

    /// The debugger command `eval`. The code runs in a coroutine, so that a hook can end an endless loop: the
    /// debugger itself runs inside a hook, where Lua calls no further hooks.
    fn evaluate(&self, lua: &Lua, code: &[u8]) -> mlua::Result<Next> {
        let compile = |code: &[u8]| {
            let chunk = lua.load(code).set_name(EVALUATED);
            chunk.set_mode(mlua::chunk::ChunkMode::Text).into_function()
        };
        // Try the code as an expression first, so that its value can be shown.
        let compiled = compile(&[b"return ", code].concat()).or_else(|_| compile(code));
        let function = match compiled {
            Ok(function) => function,
            Err(mlua::Error::SyntaxError { message, .. }) => {
                self.push(format!("<error> {message}"));
                return Ok(Next::Stay);
            }
            Err(error) => return Err(error),
        };

        let [create, resume] = &self.coroutines;
        let coroutine: Value = create.call(function)?;
        self.evaluation.set(Evaluation::Running);
        // Limit the memory only while the client's code runs.
        lua.set_memory_limit(MEMORY_BYTES_MAX)?;
        let result = resume.call::<(bool, Value)>(coroutine);
        lua.set_memory_limit(NO_MEMORY_LIMIT)?;

        if self.evaluation.replace(Evaluation::None) == Evaluation::TimedOut {
            // The timeout ends only the evaluated code. The debugged script goes on.
            self.link.forget_kill();
            watch_lines(lua)?;
            self.push("<error> The code has run for longer than busy-reply-threshold.");
            return Ok(Next::Stay);
        }
        if self.link.is_killed() {
            return Err(ScriptError::Killed.into());
        }

        match result? {
            (true, value) => self.push_value(b"<retval> ", &value),
            (false, error) => {
                let (line, _) = self.api.error_line(lua, &error);
                let text = line.strip_prefix(b"ERR ").unwrap_or(&line);
                self.push([b"<error> ", text].concat());
            }
        }
        Ok(Next::Stay)
    }
}

/// Installs the hook that runs at every line, and after a number of instructions.
pub(super) fn watch_lines(lua: &Lua) -> mlua::Result<()> {
    let triggers = HookTriggers::new()
        .every_line()
        .every_nth_instruction(pace::INSTRUCTIONS_MAX);
    lua.set_global_hook(triggers, |lua, debug| {
        let line = match debug.event() {
            DebugEvent::Line if debug.source().source.is_some_and(|name| name == SCRIPT) => {
                debug.current_line()
            }
            DebugEvent::Line => return Ok(VmState::Continue),
            _ => None,
        };
        call_from_hook(lua, ON_EVENT, line)?;
        Ok(VmState::Continue)
    })
}

/// The functions of the script on the stack, the innermost first. The caller is a Rust function that Lua has called.
fn frames(lua: &Lua) -> Vec<Frame> {
    let mut frames = Vec::new();
    for level in 1..LEVELS_MAX {
        let found = lua.inspect_stack(level, |debug| {
            let is_of_script = debug.source().source.is_some_and(|name| name == SCRIPT);
            if !is_of_script {
                return None;
            }
            let line = debug.current_line()?;
            Some(Frame {
                // Add one, because the call of `debug.getlocal` itself takes a level of the stack.
                level: level + 1,
                line,
                name: debug.names().name.map(String::from),
            })
        });
        match found {
            None => break,
            Some(frame) => frames.extend(frame),
        }
    }
    frames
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
