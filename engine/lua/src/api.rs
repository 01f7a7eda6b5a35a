//! The `redis` table, and the state that the functions of one VM share.

use crate::call::{as_bytes, to_decimal};
use crate::debugger::Debugger;
use crate::exchange::{ApiSettings, Permission, Resume, Yield};
use crate::libraries::JsonSettings;
use crate::link::EngineLink;
use crate::lua_vm::Environment;
use crate::numbers::{exact_integer, truncated};
use crate::raise::{self, Error, Result, ScriptError};
use crate::random::Random;
use crate::stored::Stored;
use crate::sys::{self, HookEvent, Return, Table, Value};
use crate::{convert, pace};
use dovetail_base::double::DoubleText;
use dovetail_base::general::format_general;
use dovetail_base::number::write_i64;
use dovetail_config::ClaimedVersion;
use dovetail_resp::Protocol;
use dovetail_seam::log_event::LogLevel;
use dovetail_seam::replication::ChangeTargets;
use std::cell::Cell;
use std::ops::ControlFlow;

/// The bit of `redis.set_repl` for the append-only file.
const REPL_AOF: u8 = 1;
/// The bit of `redis.set_repl` for the replicas.
const REPL_REPLICA: u8 = 2;
/// `redis.log` truncates its line to this many bytes: a call can repeat one string many times.
const LOG_LINE_BYTES_MAX: usize = 64 << 10;

/// One call from a script into Rust.
pub(super) type Lua<'a> = sys::Lua<Api<'a>>;

/// The state that the functions of one VM share.
pub(super) struct Api<'a> {
    link: EngineLink<'a>,
    /// Present if this VM runs one script under the debugger.
    pub(super) debugger: Option<Debugger>,
    /// Set when an error has ended the script: true if the error statistics already include that error.
    pub(super) failure: Cell<Option<bool>>,
    /// While a library is being loaded: the id that its first function gets.
    pub(super) loading: Cell<Option<usize>>,
    pub(super) random: Random,
    /// The settings of `cjson`.
    pub(super) json: Cell<JsonSettings>,
    /// The settings that the global variables reflect. `None` before the first script.
    pub(super) settings: Cell<Option<ApiSettings>>,
}

impl<'a> Api<'a> {
    pub(super) fn new(link: EngineLink<'a>, debugger: Option<Debugger>) -> Self {
        Self {
            link,
            debugger,
            failure: Cell::default(),
            loading: Cell::default(),
            random: Random::default(),
            json: Cell::default(),
            settings: Cell::default(),
        }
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
}

impl sys::Context for Api<'_> {
    type Error = Error;

    fn push_error(lua: &sys::Lua<Self>, error: Error) {
        error.push(lua);
    }

    fn on_hook(lua: &sys::Lua<Self>, event: HookEvent) -> Result<()> {
        let api = lua.context();
        api.link.check_kill(lua)?;
        match &api.debugger {
            _ if event == HookEvent::Call => api.link.charge_call(lua),
            Some(debugger) => debugger.on_hook(lua, event),
            None => api.link.tick(lua),
        }
    }

    fn on_collection(lua: &sys::Lua<Self>) -> Result<()> {
        // A collection takes as long as many instructions. The debugger must not stop here: its commands need slots.
        lua.link().tick(lua)
    }

    fn on_source_piece(&self) -> ControlFlow<()> {
        self.link.tick_in_parser()
    }
}

impl<'a> Lua<'a> {
    /// The connection to the executor.
    #[inline]
    pub(super) const fn link(&self) -> &EngineLink<'a> {
        &self.context().link
    }
}

/// Pushes the `redis` table.
pub(super) fn push_redis(lua: &Lua<'_>, environment: Environment) -> Result<()> {
    lua.push_table(0, 0, |redis| {
        add_logging(lua, redis)?;
        lua.push(Value::Table(redis));
        Stored::Redis.pop(lua);
        lua.define(
            redis,
            &[
                ("call", call),
                ("pcall", |lua| return_error(call(lua), lua)),
                ("setresp", set_protocol),
                ("acl_check_cmd", check_permission),
                ("error_reply", error_reply),
                ("status_reply", status_reply),
                ("sha1hex", sha1hex),
                ("set_repl", set_change_targets),
            ],
        )?;

        if environment == Environment::Scripts {
            lua.define(
                redis,
                &[
                    ("replicate_commands", |lua| lua.result(Value::Boolean(true))),
                    // These two do nothing here. The debugger replaces them with working versions.
                    ("breakpoint", |lua| lua.result(Value::Boolean(false))),
                    ("debug", |_| Ok(Return::Values(0))),
                ],
            )?;
        }
        if lua.context().debugger.is_some() {
            Debugger::install(lua, redis)?;
        }

        let bits = |bits: u8| Value::Number(bits.into());
        let constants = [
            ("REPL_NONE", bits(0)),
            ("REPL_AOF", bits(REPL_AOF)),
            ("REPL_SLAVE", bits(REPL_REPLICA)),
            ("REPL_REPLICA", bits(REPL_REPLICA)),
            ("REPL_ALL", bits(REPL_AOF | REPL_REPLICA)),
        ];
        lua.define_values(redis, &constants)
    })
}

/// Adds the entries of the `redis` table for logging. Scripts get them, and so do libraries during FUNCTION LOAD.
pub(super) fn add_logging(lua: &Lua<'_>, redis: Table<'_>) -> Result<()> {
    lua.define(redis, &[("log", log)])?;
    let constants = [
        ("LOG_DEBUG", Value::Number(0.0)),
        ("LOG_VERBOSE", Value::Number(1.0)),
        ("LOG_NOTICE", Value::Number(2.0)),
        ("LOG_WARNING", Value::Number(3.0)),
    ];
    lua.define_values(redis, &constants)
}

/// Sets the version in the `redis` tables of scripts and of libraries that are being loaded.
pub(super) fn set_version(lua: &Lua<'_>, version: ClaimedVersion) -> Result<()> {
    let text = version.to_string();
    // The number has one byte for each part: 8.8.0 is 0x080800.
    let [major, minor, patch] = version.0.map(f64::from);
    let number = (major * 256.0 + minor) * 256.0 + patch;

    let constants = [
        ("REDIS_VERSION_NUM", Value::Number(number)),
        ("REDIS_VERSION", Value::String(text.as_bytes())),
    ];
    for stored in [Stored::Redis, Stored::RedisWhileLoading] {
        stored.with_table(lua, |redis| lua.define_values(redis, &constants))?;
    }
    Ok(())
}

/// `redis.call(command, ...)`: runs a command and returns its reply. An error reply is raised.
pub(super) fn call(lua: &mut Lua<'_>) -> Result<Return> {
    store_args(lua)?;
    execute(lua)?;
    push_reply(lua)
}

/// For `redis.pcall`: turns an error reply into an error table that the call returns.
pub(super) fn return_error(called: Result<Return>, lua: &Lua<'_>) -> Result<Return> {
    match called {
        Err(error) if matches!(*error, ScriptError::Reply { .. }) => {
            error.push(lua);
            Ok(Return::Values(1))
        }
        called => called,
    }
}

/// Copies the arguments of `redis.call` or a similar function to the shared buffer `argv`, as a request for the
/// executor.
#[inline]
pub(super) fn store_args(lua: &Lua<'_>) -> Result<()> {
    let mut argv = lua.link().buffers.argv.borrow_mut();
    argv.clear();
    // The copies are outside the Lua heap, so its memory limit does not cover them.
    let limit = lua.link().memory.copy_limit(lua);

    for value in lua.args() {
        match value {
            Value::String(bytes) => {
                // A call can repeat one string many times.
                if argv.bytes() + bytes.len() > limit || !argv.push(bytes) {
                    return Err(raise::text(lua, "not enough memory"));
                }
            }
            Value::Number(value) => argv.push_with(|out| write_number(out, value)),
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

/// Appends a Lua number as the argument of a command.
fn write_number(out: &mut Vec<u8>, value: f64) {
    /// Redis formats numbers with `%.17g`.
    const PRECISION: u8 = 17;
    if let Some(integer) = exact_integer(value) {
        write_i64(out, integer);
    } else if value.is_nan() {
        out.extend_from_slice(format_general(value, PRECISION).as_bytes());
    } else {
        out.extend_from_slice(DoubleText::of(value).as_bytes());
    }
}

/// Lets the executor run the command in the shared buffer `argv`.
#[inline]
pub(super) fn execute(lua: &Lua<'_>) -> Result<()> {
    let link = lua.link();
    let answer = link.suspend(lua, Yield::Call)?;
    debug_assert_eq!(
        answer,
        Resume::Reply,
        "the script would read the reply of an older call"
    );
    // The budget of the script grows with the values that it reads.
    lua.heap().set_limit(link.memory.limit());
    Ok(())
}

/// Returns the reply in the shared buffer `reply` to the script, or raises it if it is an error.
#[inline]
pub(super) fn push_reply(lua: &Lua<'_>) -> Result<Return> {
    let reply = lua.link().buffers.reply.borrow();
    if reply.len() > sys::STRING_BYTES_MAX {
        return Err(sys::Refusal::OutOfMemory.into());
    }

    let bytes: &[u8] = match reply.as_contiguous() {
        Some(bytes) => bytes,
        None => &reply.to_vec(),
    };
    if let [b'-', line @ .., b'\r', b'\n'] = bytes {
        return Err(Box::new(ScriptError::Reply {
            line: line.to_vec(),
            // The command has failed with this error, so the error statistics already include it.
            counted: true,
        }));
    }

    let len = bytes.len();
    convert::push_reply(lua, bytes)?;
    drop(reply);

    if len >= pace::LONG_BYTES {
        // Instructions on a long reply may be slow, so yield to the executor more often.
        lua.link().expect_slow_instructions(lua, len)?;
    }
    Ok(Return::Values(1))
}

/// `redis.log(level, message, ...)`: writes a line to the server's log.
fn log(lua: &mut Lua<'_>) -> Result<Return> {
    if lua.arg_count() < 2 {
        let line = "ERR redis.log() requires two arguments or more.";
        return Err(raise::reply(line));
    }

    let level = match first_integer(lua) {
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

    let line = log_line(lua.args().skip(1));
    let answer = lua.link().suspend(lua, Yield::Log { level, line })?;
    debug_assert_eq!(answer, Resume::Continue, "a log line has no reply");
    Ok(Return::Values(0))
}

/// Joins the strings and numbers among `values` with spaces. A truncated line ends with `...`.
fn log_line<'v>(values: impl Iterator<Item = Value<'v>>) -> String {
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
pub(super) fn first_integer(lua: &Lua<'_>) -> Option<i64> {
    to_decimal(lua.arg(0)?).map(truncated)
}

/// `redis.setresp`: sets the protocol in which the script gets the replies of its commands.
fn set_protocol(lua: &mut Lua<'_>) -> Result<Return> {
    if lua.arg_count() != 1 {
        return Err(raise::reply("ERR redis.setresp() requires one argument."));
    }
    let protocol = match first_integer(lua) {
        Some(2) => Protocol::Resp2,
        Some(3) => Protocol::Resp3,
        _ => return Err(raise::reply("ERR RESP version must be 2 or 3.")),
    };
    lua.link().buffers.protocol.set(protocol);
    Ok(Return::Values(0))
}

/// `redis.set_repl`: sets whether the AOF and the replicas get the changes of the next commands.
fn set_change_targets(lua: &mut Lua<'_>) -> Result<Return> {
    if lua.arg_count() != 1 {
        return Err(raise::reply("ERR redis.set_repl() requires one argument."));
    }
    let Some(bits @ 0..=3) = first_integer(lua) else {
        return Err(raise::reply(
            "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        ));
    };
    lua.link().buffers.change_targets.set(ChangeTargets {
        log: bits & i64::from(REPL_AOF) != 0,
        replicas: bits & i64::from(REPL_REPLICA) != 0,
    });
    Ok(Return::Values(0))
}

/// `redis.acl_check_cmd(command, ...)`: whether the user may run the command.
fn check_permission(lua: &mut Lua<'_>) -> Result<Return> {
    store_args(lua)?;
    match lua.link().suspend(lua, Yield::AclCheck)? {
        Resume::Permission(Permission::Allowed) => lua.result(Value::Boolean(true)),
        Resume::Permission(Permission::Denied) => lua.result(Value::Boolean(false)),
        Resume::Permission(Permission::WrongArity) => {
            let line = "ERR Wrong number of args for redis.acl_check_cmd()";
            Err(raise::reply(line))
        }
        _ => {
            let line = "ERR Invalid command passed to redis.acl_check_cmd()";
            Err(raise::reply(line))
        }
    }
}

/// `redis.error_reply(text)`: a table with the text in `err`.
fn error_reply(lua: &mut Lua<'_>) -> Result<Return> {
    let (1, Some(Value::String(text))) = (lua.arg_count(), lua.arg(0)) else {
        return wrong_reply_arguments(lua);
    };
    // Remove a leading dash, which is the RESP type byte. A text of one word gets the error code ERR.
    let line = text.strip_prefix(b"-").unwrap_or(text);
    let code: &[u8] = if line.contains(&b' ') { b"" } else { b"ERR " };
    Stored::Err.push_with_value(lua, Value::String(&[code, line].concat()))?;
    Ok(Return::Values(1))
}

/// `redis.status_reply(text)`: a table with the text in `ok`.
fn status_reply(lua: &mut Lua<'_>) -> Result<Return> {
    let (1, Some(text @ Value::String(_))) = (lua.arg_count(), lua.arg(0)) else {
        return wrong_reply_arguments(lua);
    };
    Stored::Ok.push_with_value(lua, text)?;
    Ok(Return::Values(1))
}

fn wrong_reply_arguments(lua: &Lua<'_>) -> Result<Return> {
    let line = b"ERR wrong number or type of arguments";
    Stored::Err.push_with_value(lua, Value::String(line))?;
    Ok(Return::Values(1))
}

fn sha1hex(lua: &mut Lua<'_>) -> Result<Return> {
    let (1, Some(value)) = (lua.arg_count(), lua.arg(0)) else {
        return Err(raise::reply("ERR wrong number of arguments"));
    };
    let text = as_bytes(value).unwrap_or_default();
    lua.link().charge(lua, text.len())?;
    let digest = sha1_smol::Sha1::from(text).digest();
    lua.result(Value::String(digest.to_string().as_bytes()))
}
