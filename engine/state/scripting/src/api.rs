//! The `redis` table and other functions that scripts can call.

use super::convert::{self, FieldNames, truncated};
use super::exchange::{ChangeTargets, Resume, Yield};
use super::libraries::{JsonSettings, double, format_general};
use super::lua_vm::{EngineLink, Environment};
use super::pace;
use super::raise::{self, ScriptError};
use super::random::Random;
use dovetail_base::double::DoubleText;
use dovetail_base::number::write_i64;
use dovetail_resp::Protocol;
use dovetail_seam::log_event::LogLevel;
use mlua::{Lua, MultiValue, Scope, Table, Value};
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

/// The state that the callbacks of one VM share.
pub(super) struct Api<'a> {
    link: &'a EngineLink<'a>,
    pub(super) fields: FieldNames,
    /// Set when an error has ended the script: true if the error statistics already include that error.
    pub(super) failure: Cell<Option<bool>>,
    random: Random,
    /// A table that tests the remaining call depth: reading its field `n` makes `n` nested calls.
    nest: Table,
    /// The script has used a coroutine or `load`, so its calls may be nested deeper than the Lua stack shows.
    hides_calls: Cell<bool>,
    /// The settings of `cjson`.
    pub(super) json: Rc<Cell<JsonSettings>>,
}

/// The code for [`Api::nest`].
const NEST: &str = "return setmetatable({}, { \
                    __index = function(nest, levels) return levels == 0 or nest[levels - 1] end })";

/// What to do with an error reply: `redis.call` raises it, `redis.pcall` returns it.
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
    pub(super) fn begin(&self, link: &EngineLink<'_>, restarts_random: bool) {
        link.buffers.protocol.set(Protocol::Resp2);
        link.buffers.change_targets.set(ChangeTargets::ALL);
        self.failure.set(None);
        self.json.set(JsonSettings::default());
        self.random.begin();
        if restarts_random {
            self.random.seed(0);
        }
    }

    /// Copies the arguments of `redis.call` or a similar function to the shared buffer `words`, as a request for the
    /// executor.
    pub(super) fn store_words(&self, lua: &Lua, args: &MultiValue) -> mlua::Result<()> {
        let mut words = self.link.buffers.words.borrow_mut();
        words.clear();
        for value in args {
            match value {
                Value::String(text) => {
                    if !words.push(&text.as_bytes()) {
                        return Err(raise::text(lua, "not enough memory"));
                    }
                }
                Value::Integer(value) => {
                    words.push_with(|out| write_i64(out, *value));
                }
                Value::Number(value) => words.push_with(|out| {
                    if value.is_nan() {
                        out.extend_from_slice(format_general(*value, 17).as_bytes());
                    } else if *value == 0.0 {
                        out.push(b'0');
                    } else {
                        out.extend_from_slice(DoubleText::of(*value).as_bytes());
                    }
                }),
                _ => {
                    let line = "ERR Lua redis lib command arguments must be strings or integers";
                    return Err(raise::reply(line));
                }
            }
        }
        if words.is_empty() {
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
        lua.set_memory_limit(0).map(drop)
    }

    /// Notes that the script may nest calls that the stack does not show, by a coroutine or by `load`.
    pub(super) fn note_hidden_calls(&self) {
        self.hides_calls.set(true);
    }

    pub(super) fn call(
        &self,
        lua: &Lua,
        args: &MultiValue,
        on_error: OnError,
    ) -> mlua::Result<Value> {
        self.remove_memory_limit(lua)?;
        let answer = match self.store_words(lua, args) {
            Ok(()) => self.ask(lua, on_error),
            Err(error) => Err(error),
        };
        lua.set_memory_limit(super::lua_vm::MEMORY_BYTES_MAX)?;
        settle(lua, answer, on_error)
    }

    /// Lets the executor run the command in the shared buffer `words`, and returns its reply.
    pub(super) fn ask(&self, lua: &Lua, on_error: OnError) -> mlua::Result<Value> {
        let answer = self.link.suspend(lua, Yield::Call)?;
        debug_assert_eq!(
            answer,
            Resume::Reply,
            "the script would read the reply of an older call"
        );
        let reply = self.link.buffers.reply.borrow();
        let whole;
        let bytes = match reply.as_contiguous() {
            Some(bytes) => bytes,
            None => {
                whole = reply.to_vec();
                &whole
            }
        };
        if let [b'-', line @ .., b'\r', b'\n'] = bytes {
            let raised = ScriptError::Reply {
                line: line.to_vec(),
                counted: true,
            };
            return match on_error {
                OnError::Raise => Err(raised.into()),
                OnError::Return => raise::to_lua_error(lua, Value::Error(Box::new(raised.into()))),
            };
        }
        if bytes.len() >= pace::LONG_BYTES {
            self.link.hurry(lua)?;
        }
        convert::from_reply(lua, &self.fields, bytes)
    }

    /// The error line for an error that Lua code has raised, and whether the error statistics already include it.
    pub(super) fn error_line(&self, lua: &Lua, value: &Value) -> (Vec<u8>, bool) {
        match raise::script_error_in(value) {
            Some(ScriptError::Reply { line, counted }) => return (line, counted),
            Some(ScriptError::Text(text)) => {
                return ([b"ERR ".as_slice(), &text].concat(), false);
            }
            Some(ScriptError::Killed) => return (Vec::new(), false),
            None => {}
        }
        match value {
            Value::Table(table) => match self.fields.raised_err(table) {
                Some(line) => (line, self.fields.is_counted(table)),
                None => (b"ERR unknown error".to_vec(), false),
            },
            Value::String(text) => {
                let text = text.as_bytes();
                let text = raise::with_script_position(lua, &text).unwrap_or_else(|| text.to_vec());
                ([b"ERR ".as_slice(), &text].concat(), false)
            }
            other => {
                let text = other.to_string().unwrap_or_default();
                (format!("ERR {text}").into_bytes(), false)
            }
        }
    }

    fn log(&self, lua: &Lua, args: &MultiValue) -> mlua::Result<()> {
        if args.len() < 2 {
            let line = "ERR redis.log() requires two arguments or more.";
            return Err(raise::reply(line));
        }
        let Some(level) = args.front().and_then(as_integer) else {
            let line = "ERR First argument must be a number (log level).";
            return Err(raise::reply(line));
        };
        let level = match level {
            0 => LogLevel::Debug,
            1 => LogLevel::Verbose,
            2 => LogLevel::Notice,
            3 => LogLevel::Warning,
            _ => return Err(raise::reply("ERR Invalid log level.")),
        };
        let words: Vec<Vec<u8>> = args.iter().skip(1).filter_map(as_bytes).collect();
        let line = String::from_utf8_lossy(&words.join(&b' ')).into_owned();
        let answer = self.link.suspend(lua, Yield::Log { level, line })?;
        debug_assert_eq!(answer, Resume::Continue, "a log line has no reply");
        Ok(())
    }

    fn set_protocol(&self, args: &MultiValue) -> mlua::Result<()> {
        if args.len() != 1 {
            return Err(raise::reply("ERR redis.setresp() requires one argument."));
        }
        let protocol = match args.front().and_then(as_integer) {
            Some(2) => Protocol::Resp2,
            Some(3) => Protocol::Resp3,
            _ => return Err(raise::reply("ERR RESP version must be 2 or 3.")),
        };
        self.link.buffers.protocol.set(protocol);
        Ok(())
    }

    /// `redis.set_repl`: sets whether the log and the replicas get the changes of the next commands.
    fn set_change_targets(&self, args: &MultiValue) -> mlua::Result<()> {
        if args.len() != 1 {
            return Err(raise::reply("ERR redis.set_repl() requires one argument."));
        }
        let Some(bits @ 0..=3) = args.front().and_then(as_integer) else {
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

    fn check_permission(&self, lua: &Lua, args: &MultiValue) -> mlua::Result<bool> {
        self.store_words(lua, args)?;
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

/// A number, or a string with a number, truncated to an integer.
fn as_integer(value: &Value) -> Option<i64> {
    match value {
        Value::Integer(value) => Some(*value),
        Value::Number(value) => Some(truncated(*value)),
        Value::String(text) => {
            let text = text.to_str().ok()?;
            text.trim().parse().ok().map(truncated)
        }
        _ => None,
    }
}

/// A string, or a number converted to a string.
pub(super) fn as_bytes(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::String(text) => Some(text.as_bytes().to_vec()),
        other => double(other).map(|number| format_general(number, 14).into_bytes()),
    }
}

/// The error table that `error_reply` and `status_reply` return for wrong arguments.
fn wrong_arguments(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.raw_set("err", "ERR wrong number or type of arguments")?;
    Ok(table)
}

fn error_reply(lua: &Lua, args: &MultiValue) -> mlua::Result<Table> {
    let Some(Value::String(text)) = args.front().filter(|_| args.len() == 1) else {
        return wrong_arguments(lua);
    };
    let text = text.as_bytes();
    // Remove a leading dash, which is the RESP type byte. A text of one word gets the error code ERR.
    let line = text.strip_prefix(b"-").unwrap_or(&text);
    let table = lua.create_table_with_capacity(0, 1)?;
    let line = if line.contains(&b' ') {
        line.to_vec()
    } else {
        [b"ERR ".as_slice(), line].concat()
    };
    table.raw_set("err", lua.create_string(line)?)?;
    Ok(table)
}

fn status_reply(lua: &Lua, args: &MultiValue) -> mlua::Result<Table> {
    let Some(Value::String(text)) = args.front().filter(|_| args.len() == 1) else {
        return wrong_arguments(lua);
    };
    let table = lua.create_table_with_capacity(0, 1)?;
    table.raw_set("ok", text)?;
    Ok(table)
}

fn sha1hex(lua: &Lua, args: &MultiValue) -> mlua::Result<Value> {
    if args.len() != 1 {
        return Err(raise::reply("ERR wrong number of arguments"));
    }
    let digest = match args.front() {
        Some(Value::String(text)) => sha1_smol::Sha1::from(&*text.as_bytes()),
        Some(other) => sha1_smol::Sha1::from(as_bytes(other).unwrap_or_default()),
        None => sha1_smol::Sha1::new(),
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
    let log = scope.create_function(move |lua, args: MultiValue| api.log(lua, &args))?;
    table.raw_set("log", log)?;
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
    let setresp = scope.create_function(move |_, args: MultiValue| api.set_protocol(&args))?;
    table.raw_set("setresp", setresp)?;
    let check = move |lua: &Lua, args: MultiValue| api.check_permission(lua, &args);
    table.raw_set("acl_check_cmd", scope.create_function(check)?)?;
    let error = lua.create_function(|lua, args: MultiValue| error_reply(lua, &args))?;
    table.raw_set("error_reply", error)?;
    let status = lua.create_function(|lua, args: MultiValue| status_reply(lua, &args))?;
    table.raw_set("status_reply", status)?;
    let digest = lua.create_function(|lua, args: MultiValue| sha1hex(lua, &args))?;
    table.raw_set("sha1hex", digest)?;
    let set_repl = move |_: &Lua, args: MultiValue| api.set_change_targets(&args);
    table.raw_set("set_repl", scope.create_function(set_repl)?)?;
    if environment == Environment::Scripts {
        let replicate = lua.create_function(|_, ()| Ok(true))?;
        table.raw_set("replicate_commands", replicate)?;
        // `redis.breakpoint` and `redis.debug` do nothing here. The debugger replaces them with working versions.
        let breakpoint = lua.create_function(|_, ()| Ok(false))?;
        table.raw_set("breakpoint", breakpoint)?;
        table.raw_set("debug", lua.create_function(|_, _: MultiValue| Ok(()))?)?;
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

/// The `os` table; it only has `clock`.
pub(super) fn os<'s, 'e>(
    lua: &Lua,
    scope: &'s Scope<'s, 'e>,
    api: &'s Api<'s>,
) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let clock = scope.create_function(move |lua, ()| {
        let nanos = match api.link.suspend(lua, Yield::Clock)? {
            Resume::Clock(nanos) => nanos,
            _ => 0,
        };
        #[expect(clippy::cast_precision_loss, reason = "a time for display")]
        Ok(nanos as f64 / 1e9)
    })?;
    table.raw_set("clock", clock)?;
    Ok(table)
}

/// Replaces `math.random` and `math.randomseed` by the generator of Redis, whose numbers are the same
/// in every run.
pub(super) fn random<'s, 'e>(
    _lua: &Lua,
    scope: &'s Scope<'s, 'e>,
    api: &'s Api<'s>,
    globals: &Table,
) -> mlua::Result<()> {
    let math: Table = globals.raw_get("math")?;
    let draw = move |lua: &Lua, args: MultiValue| api.random.draw(lua, &args);
    math.raw_set("random", scope.create_function(draw)?)?;
    let seed = scope.create_function(move |lua, args: MultiValue| {
        let Some(seed) = args.front().and_then(as_integer) else {
            let given = args.front();
            return Err(raise::wrong_type(lua, 1, "randomseed", "number", given));
        };
        api.random.seed(seed);
        Ok(())
    })?;
    math.raw_set("randomseed", seed)?;
    Ok(())
}

/// Handles an error that the script did not catch: stores the error line and its position in the shared
/// buffers.
pub(super) fn note_failure(lua: &Lua, api: &Api<'_>, value: &Value) {
    let (line, counted) = api.error_line(lua, value);
    let buffers = api.link.buffers;
    *buffers.text.borrow_mut() = convert::as_line(&line).to_vec();
    *buffers.place.borrow_mut() = raise::place_of_script(lua);
    api.failure.set(Some(counted));
}
