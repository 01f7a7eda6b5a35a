//! The global environment of scripts, and the guards that keep Lua's own libraries within it.
//!
//! Lua 5.1 has no read-only tables. So the tables that all scripts share are hidden, and a script gets a proxy for
//! each: an empty table whose metatable reads the hidden one and refuses writes. prelude.lua creates the proxies.
//! Invariant: no function returns a hidden table, or the metatable of a proxy, to a script. A script could change
//! them, and so decide what the scripts of other users do. `lua-enable-deprecated-api` gives up that isolation, because
//! `setfenv` can replace the global variables of later scripts.

use crate::api::{self, Lua};
use crate::call::{Native, as_bytes, type_name};
use crate::convert::as_line;
use crate::exchange::{ApiSettings, Resume, Yield};
use crate::link::Watch;
use crate::lua_vm::Environment;
use crate::numbers::{leading_short_decimal, truncated_to_i32};
use crate::raise::{self, Result};
use crate::stored::{self, Stored};
use crate::sys::{Failed, Return, Value};
use crate::{libraries, pace, random, register, tables};
use std::ffi::CString;

const READONLY: &str = "Attempt to modify a readonly table";
/// `unpack` returns fewer values than this.
const UNPACK_MAX: f64 = 8000.0;
/// `loadstring` yields after each piece of this many bytes. A byte can be slow to compile: the parser walks all earlier jumps
/// of an expression or a block whenever it adds one.
const SOURCE_PIECE_BYTES: usize = 512;

/// What prelude.lua returns, in this order.
const FROM_PRELUDE: [Stored; 12] = [
    Stored::Globals,
    Stored::GlobalsWhileLoading,
    Stored::GlobalsMetatable,
    Stored::GlobalsProxy,
    Stored::Hidden,
    Stored::RawNext,
    Stored::Next,
    Stored::LongGmatch,
    Stored::LongGsub,
    Stored::RunInCoroutine,
    Stored::Getfenv,
    Stored::Setfenv,
];

/// Replaces the global variables of a new Lua state by those that scripts see.
pub(super) fn install(lua: &Lua<'_>, environment: Environment) -> Result<()> {
    let failed = |Failed| raise::without_position("the prelude has failed");
    stored::store_names(lua);
    lua.compile(include_bytes!("prelude.lua"), raise::PRELUDE)
        .map_err(failed)?;

    // The prelude's arguments: its helpers, and the variables that Lua does not have.
    lua.push_table(0, 0, |native| {
        libraries::add_pattern_helpers(lua, native)?;
        lua.define(
            native,
            &[
                ("add_guards", add_guards),
                ("as_callback", as_callback),
                ("refuse_write", |lua| Err(raise::text(lua, READONLY))),
                ("refuse_unknown", refuse_unknown),
            ],
        )?;
        lua.define_with(native, "redis_while_loading", || {
            register::push_redis_while_loading(lua)
        })
    })?;
    lua.push_table(0, 0, |globals| {
        libraries::add_libraries(lua, globals)?;
        lua.define_with(globals, "redis", || api::push_redis(lua, environment))?;
        lua.define_with(globals, "os", || {
            lua.push_table(0, 1, |os| lua.define(os, &[("clock", clock)]))
        })
    })?;

    const RESULTS: u8 = FROM_PRELUDE.len().to_le_bytes()[0];
    lua.call(2, RESULTS, None).map_err(failed)?;
    for stored in FROM_PRELUDE.iter().rev() {
        stored.pop(lua);
    }
    Stored::GlobalsProxy.push(lua);
    lua.set_globals();
    Ok(())
}

/// Updates the global variables if the executor has changed the settings since the last script.
#[inline]
pub(super) fn follow_settings(lua: &Lua<'_>) -> Result<()> {
    let settings = lua.link().buffers.settings.get();
    if lua.context().settings.replace(Some(settings)) == Some(settings) {
        return Ok(());
    }
    apply_settings(lua, settings)
}

#[cold]
fn apply_settings(lua: &Lua<'_>, settings: ApiSettings) -> Result<()> {
    api::set_version(lua, settings.version)?;

    // The directive is fixed at startup, so these functions are never taken away again.
    if !settings.has_deprecated_api {
        return Ok(());
    }
    Stored::Globals.with_table(lua, |globals| {
        for (name, function) in [("getfenv", Stored::Getfenv), ("setfenv", Stored::Setfenv)] {
            lua.define_with(globals, name, || {
                function.push(lua);
                Ok(())
            })?;
        }
        Ok(())
    })
}

/// Makes the proxy `_G` show this table of global variables.
pub(super) fn show_globals(lua: &Lua<'_>, globals: Stored) -> Result<()> {
    Stored::GlobalsMetatable.with_table(lua, |metatable| {
        lua.push(Value::String(b"__index"));
        globals.push(lua);
        Ok(metatable.set()?)
    })
}

/// Replaces functions in the tables that prelude.lua passes: the globals, `coroutine`, `math`, `string` and `table`.
fn add_guards(lua: &mut Lua<'_>) -> Result<Return> {
    let globals = lua.table(0)?;
    let guards: [(&str, Native<'_>); 10] = [
        ("collectgarbage", collect_garbage),
        ("getmetatable", get_metatable),
        ("loadstring", load_string),
        ("next", read_hidden),
        ("rawget", read_hidden),
        ("rawset", refuse_proxy),
        ("setmetatable", refuse_proxy),
        ("tonumber", to_number),
        ("tostring", to_string),
        ("xpcall", xpcall),
    ];
    lua.guard(globals, &guards)?;
    lua.define(
        globals,
        &[("pairs", pairs), ("pcall", pcall), ("unpack", unpack)],
    )?;

    let (coroutine, math) = (lua.table(1)?, lua.table(2)?);
    lua.guard(
        coroutine,
        &[("create", new_coroutine), ("wrap", new_coroutine)],
    )?;
    // The generator of Redis gives the same numbers in every run.
    lua.define(
        math,
        &[
            ("random", random::random),
            ("randomseed", random::random_seed),
        ],
    )?;
    lua.guard(math, &[("max", variadic), ("min", variadic)])?;

    let string = lua.table(3)?;
    lua.guard(string, &[("char", variadic), ("format", format)])?;
    libraries::guard_strings(lua, string)?;
    tables::guard_tables(lua, lua.table(4)?)?;
    Ok(Return::Values(0))
}

/// The `__index` of the global variables.
fn refuse_unknown(lua: &mut Lua<'_>) -> Result<Return> {
    let key = lua.arg(1).unwrap_or(Value::Nil);
    let name = as_bytes(key).unwrap_or(type_name(key).as_bytes().into());
    let before = b"Script attempted to access nonexistent global variable '";
    Err(raise::text(lua, [&before[..], &name, b"'"].concat()))
}

/// Whether the first argument is a proxy.
#[inline]
fn is_given_proxy(lua: &Lua<'_>) -> bool {
    // Most tables have no metatable, which is quicker to find out.
    let Some(Value::Table(table)) = lua.arg(0) else {
        return false;
    };
    if !table.push_metatable() {
        return false;
    }
    lua.pop_with(|_metatable| {
        Stored::Hidden.push_entry(lua, Value::Table(table));
        lua.pop_with(|hidden| matches!(hidden, Value::Table(_)))
    })
}

/// `next` and `rawget`, which see through a proxy.
fn read_hidden(lua: &mut Lua<'_>) -> Result<Return> {
    if !is_given_proxy(lua) {
        return Ok(Return::Builtin);
    }
    Stored::Hidden.push_entry(lua, Value::Table(lua.table(0)?));
    lua.push_arg(1);
    Ok(Return::BuiltinWithPushed)
}

fn pairs(lua: &mut Lua<'_>) -> Result<Return> {
    let table = lua.table(0)?;
    if is_given_proxy(lua) {
        Stored::Next.push(lua);
    } else {
        Stored::RawNext.push(lua);
    }
    lua.push(Value::Table(table));
    lua.push(Value::Nil);
    Ok(Return::Values(3))
}

/// `rawset` and `setmetatable`, which the proxy's own metatable could not stop.
pub(super) fn refuse_proxy(lua: &mut Lua<'_>) -> Result<Return> {
    if is_given_proxy(lua) {
        return Err(raise::without_position(READONLY));
    }
    Ok(Return::Builtin)
}

/// `getmetatable`. As in Redis, `_G` has a read-only metatable, and the libraries have none.
fn get_metatable(lua: &mut Lua<'_>) -> Result<Return> {
    if !is_given_proxy(lua) {
        return Ok(Return::Builtin);
    }
    let globals = Stored::GlobalsProxy.with_table(lua, |globals| globals.address());
    if lua.table(0)?.address() == globals {
        return Ok(Return::Builtin);
    }
    lua.result(Value::Nil)
}

/// `unpack`. Lua's own counts the results in 32 bits, which overflow for a very large range.
fn unpack(lua: &mut Lua<'_>) -> Result<Return> {
    let table = lua.table(0)?;
    let first = lua.optional(1)?.unwrap_or(1.0);
    let last = lua.optional(2)?.unwrap_or_else(|| table.border() as f64);

    let range = truncated_to_i32(first)..=truncated_to_i32(last);
    let count = i64::from(*range.end()) - i64::from(*range.start()) + 1;
    let count = usize::try_from(count).unwrap_or(0);
    let is_small = last - first < UNPACK_MAX;
    if !is_small || lua.reserve(count).is_err() {
        return Err(raise::text(lua, "too many results to unpack"));
    }

    for index in range {
        table.get_index(index);
    }
    Ok(Return::Values(count))
}

/// `pcall`. As in Redis, an error reply is caught as its text, and not as a table.
fn pcall(lua: &mut Lua<'_>) -> Result<Return> {
    if lua.arg_count() == 0 {
        return Err(lua.bad(1, "value expected"));
    }
    // The hook cannot run if there is no memory for its stack, and a script could retry that for ever.
    lua.link().charge(lua, pace::CALL_STEPS)?;
    if lua.call_args().is_ok() {
        return Ok(Return::Values(lua.arg_count()));
    }

    // Any other table is an error object of the script, and keeps its fields.
    let is_text = |err: Value<'_>| matches!(err, Value::String(_) | Value::Number(_));
    lua.push(Value::Boolean(false));
    match lua.arg(1) {
        Some(Value::Table(error)) if Stored::Err.with_field(lua, error, is_text) => {
            Stored::Err.push(lua);
            error.get();
        }
        _ => lua.push_arg(1),
    }
    Ok(Return::Values(2))
}

/// `xpcall`, whose handler is skipped once the script has been killed. Lua calls no hook inside a handler for an error
/// of the hook, so nothing could stop an endless loop there.
fn xpcall(lua: &mut Lua<'_>) -> Result<Return> {
    if lua.arg_count() < 2 {
        return Ok(Return::Builtin);
    }
    lua.link().charge(lua, pace::CALL_STEPS)?;
    lua.push_arg(0);
    lua.push_arg(1);
    lua.push_closure(|lua| {
        if lua.link().is_killed() {
            return Ok(Return::Values(lua.arg_count()));
        }
        lua.push_data();
        Ok(Return::Forward)
    });
    Ok(Return::BuiltinWithPushed)
}

/// `loadstring`, which must not load byte code, and must yield while it compiles.
fn load_string(lua: &mut Lua<'_>) -> Result<Return> {
    /// The steps for compiling one byte.
    const BYTE_STEPS: usize = 16;
    let source = lua.string(0)?;
    // The source is the default chunk name.
    let name = lua.string(usize::from(lua.given(1).is_some()))?;
    let name = CString::new(as_line(&name)).expect("a line has no NUL");

    lua.link()
        .charge(lua, source.len().saturating_mul(BYTE_STEPS))?;
    let compiled = lua.compile_in_pieces(&source, &name, SOURCE_PIECE_BYTES);
    lua.link().check_kill(lua)?;
    if compiled.is_ok() {
        return Ok(Return::Values(1));
    }

    lua.push(Value::Nil);
    lua.insert_below(1);
    Ok(Return::Values(2))
}

/// `collectgarbage`. The collector works for all scripts, so one of them cannot change how.
fn collect_garbage(lua: &mut Lua<'_>) -> Result<Return> {
    /// Lua's default for the pause and the step multiplier, in percent.
    const DEFAULT_PERCENT: f64 = 200.0;
    let option = lua.arg(0).and_then(as_bytes).unwrap_or_default();
    match as_line(&option) {
        b"stop" | b"restart" => lua.result(Value::Number(0.0)),
        b"setpause" | b"setstepmul" => lua.result(Value::Number(DEFAULT_PERCENT)),
        b"count" => Ok(Return::Builtin),
        _ => lua.builtin(lua.heap().used()),
    }
}

/// `coroutine.create` and `coroutine.wrap`.
fn new_coroutine(lua: &mut Lua<'_>) -> Result<Return> {
    lua.link().watch_calls(lua, Watch::Coroutines);
    lua.builtin(pace::COROUTINE_STEPS)
}

/// A function that converts any number of arguments to numbers, such as `math.max`.
fn variadic(lua: &mut Lua<'_>) -> Result<Return> {
    lua.charge_args()?;
    Ok(Return::Builtin)
}

/// `string.format`.
fn format(lua: &mut Lua<'_>) -> Result<Return> {
    /// The most steps for formatting one number, which can have 400 digits.
    const NUMBER_STEPS: usize = 1000;
    lua.charge_args()?;
    lua.builtin(lua.arg_count() * NUMBER_STEPS)
}

/// Returns a function that calls the argument. An error of level 2 then has no position, as if one of Lua's own
/// functions had made the call.
fn as_callback(lua: &mut Lua<'_>) -> Result<Return> {
    lua.push_arg(0);
    lua.push_closure(|lua| {
        lua.push_data();
        Ok(Return::Forward)
    });
    Ok(Return::Values(1))
}

/// `tonumber`, which parses short decimals several times faster than `strtod` does.
fn to_number(lua: &mut Lua<'_>) -> Result<Return> {
    if let (1, Some(Value::String(text))) = (lua.arg_count(), lua.arg(0))
        && let Some((number, len)) = leading_short_decimal(text)
        && len == text.len()
    {
        return lua.result(Value::Number(number));
    }
    Ok(Return::Builtin)
}

/// `tostring`, which formats short decimals several times faster than `sprintf` does.
fn to_string(lua: &mut Lua<'_>) -> Result<Return> {
    match lua.arg(0) {
        Some(Value::Number(number)) if number.is_finite() => {
            lua.result(Value::String(&lua.string(0)?))
        }
        _ => Ok(Return::Builtin),
    }
}

/// `os.clock`: the time used, in seconds.
fn clock(lua: &mut Lua<'_>) -> Result<Return> {
    let seconds = match lua.link().suspend(lua, Yield::Clock)? {
        Resume::Clock(nanos) => nanos as f64 / 1e9,
        _ => 0.0,
    };
    lua.result(Value::Number(seconds))
}
