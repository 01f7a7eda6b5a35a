//! The `redis` table and other functions that scripts can call.

use super::call::{Call, as_bytes, define, to_decimal};
use super::convert::{self, FieldNames, truncated};
use super::exchange::{Resume, Yield};
use super::libraries::JsonSettings;
use super::lua_vm::{EngineLink, Environment, NO_MEMORY_LIMIT};
use super::pace;
use super::raise::{self, ScriptError};
use super::random::Random;
use dovetail_base::double::DoubleText;
use dovetail_base::general::format_general;
use dovetail_base::number::write_i64;
use dovetail_resp::Protocol;
use dovetail_seam::log_event::LogLevel;
use dovetail_seam::replication::ChangeTargets;
use mlua::{IntoLuaMulti, Lua, MultiValue, Scope, Table, Value};
use std::cell::Cell;
use std::rc::Rc;

/// The bit of `redis.set_repl` for the append-only file.
const REPL_AOF: i64 = 1;
/// The bit of `redis.set_repl` for the replicas.
const REPL_REPLICA: i64 = 2;

/// While the Lua stack has fewer levels than this, the script is far from Lua's limit of 200 nested C calls: no test
/// is needed.
const SHALLOW_LEVELS: usize = 100;
/// How many more nested calls Lua must still allow before a Rust callback may run; with fewer, the script gets an
/// error.
const SPARE_LEVELS: usize = 10;

/// `redis.log` truncates its line to this many bytes: a call can repeat one string many times.
const LOG_LINE_BYTES_MAX: usize = 64 << 10;

/// The state that the callbacks of one VM share.
pub(super) struct Api<'a> {
    pub(super) link: &'a EngineLink<'a>,
    pub(super) fields: FieldNames,
    /// Set when an error has ended the script: true if the error statistics already include that error.
    pub(super) failure: Cell<Option<bool>>,
    random: Random,
    /// A table that tests the remaining call depth: reading its field `n` makes `n` nested calls.
    nest: Table,
    /// The script has used a coroutine or `load`, so its calls may be nested deeper than the Lua stack shows.
    pub(super) hides_calls: Cell<bool>,
    /// The settings of `cjson`.
    pub(super) json: Rc<Cell<JsonSettings>>,
}

/// The code for [`Api::nest`].
const NEST: &str = "return setmetatable({}, { \
                    __index = function(nest, levels) return levels == 0 or nest[levels - 1] end })";

/// The handling of an error reply: `redis.call` raises it, `redis.pcall` returns it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnError {
    Raise,
    Return,
}

impl<'a> Api<'a> {
    pub(super) fn new(lua: &Lua, link: &'a EngineLink<'a>) -> mlua::Result<Self> {
        Ok(Self {
            link,
            fields: FieldNames::new(lua)?,
            failure: Cell::new(None),
            random: Random::default(),
            nest: lua.load(NEST).eval()?,
            hides_calls: Cell::default(),
            json: Rc::default(),
        })
    }

    /// Resets the state that an earlier script may have changed: protocol, `redis.set_repl`, `cjson` settings and
    /// random seed.
    pub(super) fn begin(&self, restarts_random: bool) {
        self.link.buffers.protocol.set(Protocol::Resp2);
        self.link.buffers.change_targets.set(ChangeTargets::ALL);
        self.failure.set(None);
        self.json.set(JsonSettings::default());
        self.random.begin();
        if restarts_random {
            self.random.seed(0);
        }
    }

    /// Copies the arguments of `redis.call` or a similar function to the shared buffer `argv`, as a request for the
    /// executor.
    pub(super) fn store_args(&self, lua: &Lua, args: &MultiValue) -> mlua::Result<()> {
        let mut argv = self.link.buffers.argv.borrow_mut();
        argv.clear();
        // The copies are outside the Lua heap, so its memory limit does not cover them.
        let limit = self.link.copy_limit(lua);

        for value in args {
            match value {
                Value::String(text) => {
                    // A call can repeat one string many times.
                    let bytes = text.as_bytes();
                    if argv.bytes() + bytes.len() > limit || !argv.push(&bytes) {
                        return Err(raise::text(lua, "not enough memory"));
                    }
                }
                Value::Integer(value) => argv.push_with(|out| write_i64(out, *value)),
                Value::Number(value) => argv.push_with(|out| write_number(out, *value)),
                _ => {
                    let line = "ERR Lua redis lib command arguments must be strings or integers";
                    return Err(raise::reply(line));
                }
            }
        }

        if argv.is_empty() {
            let line = "ERR Please specify at least one argument for this redis lib call";
            return Err(raise::reply(line));
        }
        Ok(())
    }

    /// Turns the Lua memory limit off before Rust code runs for a script.
    ///
    /// A Lua error would jump out of that code and skip its destructors. Without the limit, the only such error left
    /// is a stack overflow, when an allocation runs a finalizer. To rule that out, this returns an error if the
    /// script is close to Lua's limit of nested calls.
    pub(super) fn remove_memory_limit(&self, lua: &Lua) -> mlua::Result<()> {
        if self.hides_calls.get() || lua.inspect_stack(SHALLOW_LEVELS, |_| ()).is_some() {
            let nested = self.nest.get::<bool>(SPARE_LEVELS);
            nested.map_err(|_| raise::text(lua, "C stack overflow"))?;
        }
        lua.set_memory_limit(NO_MEMORY_LIMIT).map(drop)
    }

    pub(super) fn call(
        &self,
        lua: &Lua,
        args: &MultiValue,
        on_error: OnError,
    ) -> mlua::Result<Value> {
        self.remove_memory_limit(lua)?;
        let answer = self
            .store_args(lua, args)
            .and_then(|()| self.execute(lua, on_error));
        lua.set_memory_limit(self.link.memory_limit())?;
        settle(lua, answer, on_error)
    }

    /// Lets the executor run the command in the shared buffer `argv`, and returns its reply.
    pub(super) fn execute(&self, lua: &Lua, on_error: OnError) -> mlua::Result<Value> {
        let answer = self.link.suspend(lua, Yield::Call)?;
        debug_assert_eq!(
            answer,
            Resume::Reply,
            "the script would read the reply of an older call"
        );

        let reply = self.link.buffers.reply.borrow();
        let bytes: &[u8] = match reply.as_contiguous() {
            Some(bytes) => bytes,
            None => &reply.to_vec(),
        };
        if let [b'-', line @ .., b'\r', b'\n'] = bytes {
            let line = line.to_vec();
            // The command has failed with this error, so the error statistics already include it.
            let counted = true;
            let raised = ScriptError::Reply { line, counted };
            // `redis.call` raises the error, and `redis.pcall` returns it as a table.
            return settle(lua, Err(raised.into()), on_error);
        }

        if bytes.len() >= pace::LONG_BYTES {
            // Instructions on a long reply may be slow, so yield to the executor more often.
            self.link.hurry(lua)?;
        }
        convert::from_reply(lua, &self.fields, bytes)
    }

    /// The error line for an error that Lua code has raised, and whether the error statistics already include it.
    pub(super) fn error_line(&self, lua: &Lua, value: &Value) -> (Vec<u8>, bool) {
        let text = match (raise::script_error_in(value), value) {
            (Some(ScriptError::Reply { line, counted }), _) => return (line, counted),
            (Some(ScriptError::Killed), _) => return (Vec::new(), false),
            (Some(ScriptError::Text(text)), _) => text,
            (None, Value::Table(table)) => match self.fields.raised_err(table) {
                Some(line) => return (line, self.fields.is_counted(table)),
                None => b"unknown error".to_vec(),
            },
            (None, Value::String(text)) => {
                let text = text.as_bytes();
                raise::with_script_position(lua, &text).unwrap_or_else(|| text.to_vec())
            }
            (None, other) => other.to_string().unwrap_or_default().into_bytes(),
        };
        ([b"ERR ".as_slice(), &text].concat(), false)
    }

    /// Handles an error that the script did not catch: stores the error line and its position in the shared buffers.
    pub(super) fn note_failure(&self, lua: &Lua, value: &Value) {
        let (line, counted) = self.error_line(lua, value);
        let buffers = self.link.buffers;
        *buffers.text.borrow_mut() = convert::as_line(&line).to_vec();
        *buffers.location.borrow_mut() = raise::script_location(lua);
        self.failure.set(Some(counted));
    }

    /// Like [`define`], for a method of `self`.
    fn define<R: IntoLuaMulti + 'static>(
        &'a self,
        scope: &'a Scope<'a, '_>,
        table: &Table,
        name: &'static str,
        run: fn(&Self, &Call<'_>) -> mlua::Result<R>,
    ) -> mlua::Result<()> {
        let run = move |lua: &Lua, args: MultiValue| run(self, &Call::new(lua, &args, name));
        table.raw_set(name, scope.create_function(run)?)
    }

    /// `redis.log(level, message, ...)`: writes a line to the server's log.
    fn log(&self, &Call { lua, args, .. }: &Call<'_>) -> mlua::Result<()> {
        if args.len() < 2 {
            let line = "ERR redis.log() requires two arguments or more.";
            return Err(raise::reply(line));
        }

        let level = match first_integer(args) {
            Some(0) => LogLevel::Debug,
            Some(1) => LogLevel::Verbose,
            Some(2) => LogLevel::Notice,
            Some(3) => LogLevel::Warning,
            Some(_) => return Err(raise::reply("ERR Invalid log level.")),
            None => {
                let line = "ERR First argument must be a number (log level).";
                return Err(raise::reply(line));
            }
        };

        let line = log_line(args.iter().skip(1));
        let answer = self.link.suspend(lua, Yield::Log { level, line })?;
        debug_assert_eq!(answer, Resume::Continue, "a log line has no reply");
        Ok(())
    }

    fn set_protocol(&self, &Call { args, .. }: &Call<'_>) -> mlua::Result<()> {
        if args.len() != 1 {
            return Err(raise::reply("ERR redis.setresp() requires one argument."));
        }
        let protocol = match first_integer(args) {
            Some(2) => Protocol::Resp2,
            Some(3) => Protocol::Resp3,
            _ => return Err(raise::reply("ERR RESP version must be 2 or 3.")),
        };
        self.link.buffers.protocol.set(protocol);
        Ok(())
    }

    /// `redis.set_repl`: sets whether the AOF and the replicas get the changes of the next commands.
    fn set_change_targets(&self, &Call { args, .. }: &Call<'_>) -> mlua::Result<()> {
        if args.len() != 1 {
            return Err(raise::reply("ERR redis.set_repl() requires one argument."));
        }
        let Some(bits @ 0..=3) = first_integer(args) else {
            return Err(raise::reply(
                "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
            ));
        };
        self.link.buffers.change_targets.set(ChangeTargets {
            log: bits & REPL_AOF != 0,
            replicas: bits & REPL_REPLICA != 0,
        });
        Ok(())
    }

    fn check_permission(&self, &Call { lua, args, .. }: &Call<'_>) -> mlua::Result<bool> {
        self.store_args(lua, args)?;
        match self.link.suspend(lua, Yield::AclCheck)? {
            Resume::Permission(Some(allowed)) => Ok(allowed),
            _ => {
                let line = "ERR Invalid command passed to redis.acl_check_cmd()";
                Err(raise::reply(line))
            }
        }
    }
}

/// For `redis.pcall`, turns an error reply into an error table that the call returns. Otherwise returns `answer`
/// unchanged.
pub(super) fn settle(
    lua: &Lua,
    answer: mlua::Result<Value>,
    on_error: OnError,
) -> mlua::Result<Value> {
    match answer {
        Err(error) if on_error == OnError::Return => match error.downcast_ref::<ScriptError>() {
            Some(ScriptError::Reply { .. }) => {
                raise::to_lua_error(lua, Value::Error(Box::new(error)))
            }
            _ => Err(error),
        },
        answer => answer,
    }
}

/// Joins the strings and numbers among `values` with spaces. A truncated line ends with `...`.
fn log_line<'v>(values: impl Iterator<Item = &'v Value>) -> String {
    let mut line = Vec::new();
    for (index, text) in values.filter_map(as_bytes).enumerate() {
        line.extend((index > 0).then_some(b' '));
        let room = LOG_LINE_BYTES_MAX.saturating_sub(line.len());
        line.extend_from_slice(&text[..text.len().min(room)]);
        if text.len() > room {
            line.extend_from_slice(b"...");
            break;
        }
    }
    String::from_utf8_lossy(&line).into_owned()
}

/// The first argument as a number without its fraction.
fn first_integer(args: &MultiValue) -> Option<i64> {
    match args.front()? {
        Value::Integer(value) => Some(*value),
        other => to_decimal(other).map(truncated),
    }
}

/// Appends a Lua number as the argument of a command.
#[inline]
fn write_number(out: &mut Vec<u8>, value: f64) {
    /// Redis formats numbers with `%.17g`.
    const PRECISION: u8 = 17;
    if value.is_nan() {
        out.extend_from_slice(format_general(value, PRECISION).as_bytes());
    } else if value == 0.0 {
        // Also for -0.
        out.push(b'0');
    } else {
        out.extend_from_slice(DoubleText::of(value).as_bytes());
    }
}

/// The reply that a table of [`reply_table`] stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReplyKind {
    Status,
    Error,
}

/// `redis.error_reply` and `redis.status_reply`: a table with the one argument in `err` or in `ok`.
fn reply_table(call: &Call<'_>, kind: ReplyKind) -> mlua::Result<Value> {
    let table = call.lua.create_table_with_capacity(0, 1)?;
    match call.args.front().filter(|_| call.args.len() == 1) {
        Some(Value::String(text)) if kind == ReplyKind::Error => {
            let text = text.as_bytes();
            // Remove a leading dash, which is the RESP type byte. A text of one word gets the error code ERR.
            let line = text.strip_prefix(b"-").unwrap_or(&text);
            let code: &[u8] = if line.contains(&b' ') { b"" } else { b"ERR " };
            table.raw_set("err", call.lua.create_string([code, line].concat())?)?;
        }
        Some(Value::String(text)) => table.raw_set("ok", text)?,
        _ => table.raw_set("err", "ERR wrong number or type of arguments")?,
    }
    Ok(Value::Table(table))
}

fn sha1hex(&Call { lua, args, .. }: &Call<'_>) -> mlua::Result<Value> {
    let digest = match args.front().filter(|_| args.len() == 1) {
        Some(Value::String(text)) => sha1_smol::Sha1::from(&*text.as_bytes()),
        Some(other) => sha1_smol::Sha1::from(as_bytes(other).unwrap_or_default()),
        None => return Err(raise::reply("ERR wrong number of arguments")),
    };
    let text = digest.digest().to_string();
    Ok(Value::String(lua.create_string(text)?))
}

/// The entries of the `redis` table for logging and the version. Scripts get them, and so do libraries during
/// FUNCTION LOAD.
pub(super) fn log_and_version<'s, 'e>(
    lua: &Lua,
    scope: &'s Scope<'s, 'e>,
    api: &'s Api<'s>,
) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    api.define(scope, &table, "log", Api::log)?;

    let constants = [
        ("LOG_DEBUG", 0),
        ("LOG_VERBOSE", 1),
        ("LOG_NOTICE", 2),
        ("LOG_WARNING", 3),
        ("REDIS_VERSION_NUM", 0x0007_0204),
    ];
    for (name, value) in constants {
        table.raw_set(name, value)?;
    }
    table.raw_set("REDIS_VERSION", dovetail_config::REDIS_VERSION)?;
    Ok(table)
}

/// The `redis` table.
pub(super) fn redis<'s, 'e>(
    lua: &Lua,
    scope: &'s Scope<'s, 'e>,
    api: &'s Api<'s>,
    environment: Environment,
) -> mlua::Result<Table> {
    let table = log_and_version(lua, scope, api)?;

    let call = |on_error| {
        scope.create_function(move |lua, args: MultiValue| api.call(lua, &args, on_error))
    };
    table.raw_set("call", call(OnError::Raise)?)?;
    table.raw_set("pcall", call(OnError::Return)?)?;

    api.define(scope, &table, "setresp", Api::set_protocol)?;
    api.define(scope, &table, "acl_check_cmd", Api::check_permission)?;
    define(lua, &table, "error_reply", |call| {
        reply_table(call, ReplyKind::Error)
    })?;
    define(lua, &table, "status_reply", |call| {
        reply_table(call, ReplyKind::Status)
    })?;
    define(lua, &table, "sha1hex", sha1hex)?;
    api.define(scope, &table, "set_repl", Api::set_change_targets)?;

    if environment == Environment::Scripts {
        define(lua, &table, "replicate_commands", |_| Ok(true))?;
        // `redis.breakpoint` and `redis.debug` do nothing here. The debugger replaces them with working versions.
        define(lua, &table, "breakpoint", |_| Ok(false))?;
        define(lua, &table, "debug", |_| Ok(()))?;
    }

    let constants = [
        ("REPL_NONE", 0),
        ("REPL_AOF", REPL_AOF),
        ("REPL_SLAVE", REPL_REPLICA),
        ("REPL_REPLICA", REPL_REPLICA),
        ("REPL_ALL", REPL_AOF | REPL_REPLICA),
    ];
    for (name, value) in constants {
        table.raw_set(name, value)?;
    }
    Ok(table)
}

/// Adds the table `os`, which has only `clock`, to `globals`. Replaces `math.random` and `math.randomseed` by the
/// generator of Redis, whose numbers are the same in every run.
pub(super) fn add_clock_and_random<'s>(
    lua: &Lua,
    scope: &'s Scope<'s, '_>,
    api: &'s Api<'s>,
    globals: &Table,
) -> mlua::Result<()> {
    let os = lua.create_table()?;
    let math: Table = globals.raw_get("math")?;
    api.define(scope, &os, "clock", |api, call| {
        Ok(match api.link.suspend(call.lua, Yield::Clock)? {
            Resume::Clock(nanos) => nanos as f64 / 1e9,
            _ => 0.0,
        })
    })?;
    globals.raw_set("os", os)?;

    api.define(scope, &math, "random", |api, call| api.random.draw(call))?;
    api.define(scope, &math, "randomseed", |api, call| {
        let Some(seed) = first_integer(call.args) else {
            return Err(call.wrong_type(0, "number", call.args.front()));
        };
        api.random.seed(seed);
        Ok(())
    })
}
