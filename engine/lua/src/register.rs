//! `redis.register_function`, with which a library names its functions while it is loaded.

use crate::api::{self, Lua};
use crate::call::as_bytes;
use crate::exchange::Registration;
use crate::memory::HEAP_FACTOR;
use crate::raise::{self, Error, Result};
use crate::serve::keep_compiled;
use crate::shebang::{Declared, INVALID_NAME, is_valid_name};
use crate::stored::Stored;
use crate::sys::{Return, Table, Value};
use std::borrow::Cow;

/// The steps that a new function is charged for each earlier one, with which it is compared.
const COMPARISON_STEPS: usize = 64;

/// Pushes the `redis` table for a library that is being loaded. It cannot call commands, because loading must have
/// the same result on every server.
pub(super) fn push_redis_while_loading(lua: &Lua<'_>) -> Result<()> {
    lua.push_table(0, 0, |redis| {
        api::add_logging(lua, redis)?;
        lua.push(Value::Table(redis));
        Stored::RedisWhileLoading.pop(lua);
        lua.define(redis, &[("register_function", register_function)])
    })
}

/// `redis.register_function(name, callback)`, or the same with a table of named arguments.
fn register_function(lua: &mut Lua<'_>) -> Result<Return> {
    let Some(first_id) = lua.context().loading.get() else {
        let line = "ERR redis.register_function can only be called on FUNCTION LOAD command";
        return Err(raise::reply(line));
    };
    let registration = read_arguments(lua)?;
    if !is_valid_name(&registration.name) {
        return Err(raise::reply(INVALID_NAME));
    }

    let earlier = lua.link().buffers.registered.borrow().len();
    lua.link().charge(lua, earlier * COMPARISON_STEPS)?;

    let mut registered = lua.link().buffers.registered.borrow_mut();
    if registered
        .iter()
        .any(|other| other.name == registration.name)
    {
        return Err(raise::reply("ERR Function already exists in the library"));
    }

    // Many functions can have one long description, and each has a copy of it.
    let bytes = |function: &Registration| {
        function.name.len() + function.description.as_ref().map_or(0, Vec::len)
    };
    let copied = registered.iter().map(bytes).sum::<usize>() + bytes(&registration);
    if copied > lua.heap().used().saturating_mul(HEAP_FACTOR) {
        return Err(raise::text(lua, "not enough memory"));
    }

    keep_compiled(lua, first_id + registered.len())?;
    registered.push(registration);
    Ok(Return::Values(0))
}

/// Returns the description of the function, and pushes its callback.
fn read_arguments(lua: &Lua<'_>) -> Result<Registration> {
    let error = |text: &str| Err(raise::reply(text));
    match (lua.arg_count(), lua.arg(0), lua.arg(1)) {
        (1, Some(Value::Table(named)), _) => read_named(lua, named),
        (1, ..) => error(
            "ERR calling redis.register_function with a single argument is only applicable to Lua \
             table (representing named arguments).",
        ),
        (2, Some(name), Some(callback)) => {
            let Some(name) = as_bytes(name) else {
                return error("ERR first argument to redis.register_function must be a string");
            };
            if !matches!(callback, Value::Function(_)) {
                return error("ERR second argument to redis.register_function must be a function");
            }
            lua.push(callback);
            Ok(Registration {
                name: name.into_owned(),
                description: None,
                flags: no_flags(),
            })
        }
        _ => error("ERR wrong number of arguments to redis.register_function"),
    }
}

/// Like [`read_arguments`], for the named arguments `function_name`, `description`, `callback` and `flags`.
fn read_named(lua: &Lua<'_>, named: Table<'_>) -> Result<Registration> {
    let mut name = None;
    let mut description = None;
    // The case of the names does not matter, so this is the spelling that the library has used.
    let mut callback_key = None;
    let mut flags = Some(no_flags());

    lua.traverse(named, |key, value| {
        let line = "ERR named argument key given to redis.register_function is not a string";
        let key = as_bytes(key).ok_or_else(|| raise::reply(line))?;
        let text = |name| {
            as_bytes(value)
                .map(Cow::into_owned)
                .ok_or_else(|| not_a(name, "string"))
        };
        match (&key.to_ascii_lowercase()[..], value) {
            (b"function_name", _) => name = Some(text("function_name")?),
            (b"description", _) => description = Some(text("description")?),
            (b"callback", Value::Function(_)) => callback_key = Some(key.into_owned()),
            (b"callback", _) => return Err(not_a("callback", "function")),
            (b"flags", Value::Table(names)) => flags = read_flags(lua, names),
            (b"flags", _) => {
                return Err(raise::reply(
                    "ERR flags argument to redis.register_function must be a table representing \
                     function flags",
                ));
            }
            _ => {
                return Err(raise::reply(
                    "ERR unknown argument given to redis.register_function",
                ));
            }
        }
        Ok(())
    })?;

    let name = name.ok_or_else(|| missing("function name"))?;
    lua.push_field(named, &callback_key.ok_or_else(|| missing("callback"))?);
    Ok(Registration {
        name,
        description,
        flags: flags.ok_or_else(|| raise::reply("ERR unknown flag given"))?,
    })
}

/// The flags of a function that names none. Unlike those of a script, they still count as declared.
fn no_flags() -> Declared {
    Declared {
        any: true,
        ..Declared::default()
    }
}

/// Reads a list of flags. `None` if one is unknown.
fn read_flags(lua: &Lua<'_>, names: Table<'_>) -> Option<Declared> {
    let mut flags = no_flags();
    let mut index = 0;
    loop {
        index += 1;
        names.get_index(index);
        let is_end = lua.pop_with(|name| match name {
            Value::Nil => Some(true),
            Value::String(name) if flags.declare(name) => Some(false),
            _ => None,
        })?;
        if is_end {
            return Some(flags);
        }
    }
}

fn not_a(name: &str, expected: &str) -> Error {
    raise::reply(&format!(
        "ERR {name} argument given to redis.register_function must be a {expected}"
    ))
}

fn missing(what: &str) -> Error {
    raise::reply(&format!(
        "ERR redis.register_function must get a {what} argument"
    ))
}
