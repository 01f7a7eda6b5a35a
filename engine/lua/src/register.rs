//! `redis.register_function`, with which a library names its functions while it is loaded.

use super::api::{self, Api};
use super::call::as_bytes;
use super::exchange::Registration;
use super::lua_vm::CompiledScripts;
use super::raise;
use super::shebang::{Declared, INVALID_NAME, is_valid_name};
use mlua::{Function, Lua, MultiValue, Scope, Table, Value};

/// Creates the `redis` table for a library that is being loaded. It cannot call commands, because loading must have
/// the same result on every server.
pub(super) fn redis_while_loading<'s, 'e>(
    lua: &Lua,
    scope: &'s Scope<'s, 'e>,
    api: &'s Api<'s>,
    compiled: &'s CompiledScripts<'s>,
) -> mlua::Result<Table> {
    let table = api::log_and_version(lua, scope, api)?;
    let register = move |lua: &Lua, args: MultiValue| {
        if !compiled.is_loading() {
            let line = "ERR redis.register_function can only be called on FUNCTION LOAD command";
            return Err(raise::reply(line));
        }
        let (registration, callback) = Description::read(&args)?.into_registration()?;
        compiled.register(lua, registration, &callback)
    };
    table.raw_set("register_function", scope.create_function(register)?)?;
    Ok(table)
}

/// The arguments of `redis.register_function`.
#[derive(Default)]
struct Description {
    name: Option<Vec<u8>>,
    callback: Option<Function>,
    description: Option<Vec<u8>>,
    flags: Option<Table>,
}

impl Description {
    /// Reads a name and a function, or a table with named arguments.
    fn read(args: &MultiValue) -> mlua::Result<Self> {
        let error = |text: &str| Err(raise::reply(text));
        match (args.len(), args.front(), args.get(1)) {
            (1, Some(Value::Table(named)), _) => Self::read_named(named),
            (1, ..) => error(
                "ERR calling redis.register_function with a single argument is only applicable to Lua \
                 table (representing named arguments).",
            ),
            (2, Some(name), Some(callback)) => {
                let Some(name) = as_bytes(name) else {
                    return error("ERR first argument to redis.register_function must be a string");
                };
                let Value::Function(callback) = callback else {
                    return error(
                        "ERR second argument to redis.register_function must be a function",
                    );
                };
                Ok(Self {
                    name: Some(name),
                    callback: Some(callback.clone()),
                    ..Self::default()
                })
            }
            _ => error("ERR wrong number of arguments to redis.register_function"),
        }
    }

    /// Reads the named arguments `function_name`, `description`, `callback` and `flags`.
    fn read_named(named: &Table) -> mlua::Result<Self> {
        let mut arguments = Self::default();
        let not_a = |name: &str, expected: &str| {
            let line = format!(
                "ERR {name} argument given to redis.register_function must be a {expected}"
            );
            raise::reply(&line)
        };

        for pair in named.pairs::<Value, Value>() {
            let (key, value) = pair?;
            let line = "ERR named argument key given to redis.register_function is not a string";
            let key = as_bytes(&key).ok_or_else(|| raise::reply(line))?;
            match (&key.to_ascii_lowercase()[..], value) {
                (b"function_name", value) => {
                    let name = as_bytes(&value);
                    arguments.name = Some(name.ok_or_else(|| not_a("function_name", "string"))?);
                }
                (b"description", value) => {
                    let text = as_bytes(&value);
                    arguments.description =
                        Some(text.ok_or_else(|| not_a("description", "string"))?);
                }
                (b"callback", Value::Function(callback)) => arguments.callback = Some(callback),
                (b"callback", _) => return Err(not_a("callback", "function")),
                (b"flags", Value::Table(flags)) => arguments.flags = Some(flags),
                (b"flags", _) => {
                    return Err(raise::reply(
                        "ERR flags argument to redis.register_function must be a table representing \
                         function flags",
                    ));
                }
                _ => {
                    let line = "ERR unknown argument given to redis.register_function";
                    return Err(raise::reply(line));
                }
            }
        }
        Ok(arguments)
    }

    /// Checks that the arguments are complete and valid. Returns the function's description and code.
    fn into_registration(self) -> mlua::Result<(Registration, Function)> {
        let lacks = |what| {
            raise::reply(&format!(
                "ERR redis.register_function must get a {what} argument"
            ))
        };
        let name = self.name.ok_or_else(|| lacks("function name"))?;
        let callback = self.callback.ok_or_else(|| lacks("callback"))?;

        // `any` marks the flags as declared. For a function that holds even if it names none.
        let mut flags = Declared {
            any: true,
            ..Declared::default()
        };
        for flag in self.flags.iter().flat_map(Table::sequence_values::<Value>) {
            let is_known = match flag? {
                Value::String(flag) => flags.declare(&flag.as_bytes()),
                _ => false,
            };
            if !is_known {
                return Err(raise::reply("ERR unknown flag given"));
            }
        }

        if !is_valid_name(&name) {
            return Err(raise::reply(INVALID_NAME));
        }

        let registration = Registration {
            name,
            description: self.description,
            flags,
            // Through an upvalue, the function could keep its argument tables after the call.
            may_keep_arguments: callback.info().num_upvalues > 0,
        };
        Ok((registration, callback))
    }
}
