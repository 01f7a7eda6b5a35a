//! Errors that Rust code raises in scripts, and their conversion to Lua errors.
//!
//! An error from Rust reaches Lua as userdata. Scripts never see this userdata: the functions of the
//! prelude that catch errors convert it with [`to_lua_error`] to the error that Redis would raise.

use super::exchange::KillReason;
use mlua::{Lua, Value};
use std::fmt;

/// How many stack levels are searched for the position of an error.
const LEVELS_MAX: usize = 64;
/// The chunk name of prelude.lua, whose functions are not part of the script.
pub(super) const PRELUDE: &str = "=prelude";
/// The chunk name of the function in prelude.lua that calls the argument of `pcall`. In Redis that caller is a C
/// function, so error messages must not show a position in this chunk.
const PCALL: &str = "=(pcall)";

/// An error that is raised in a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ScriptError {
    /// An error string. It begins with the position `name:line: ` if that is known.
    Text(Vec<u8>),
    /// An error reply; Lua sees a table with the line in `err`.
    Reply {
        /// The whole line.
        line: Vec<u8>,
        /// Whether the error statistics already include it, because a command failed with it.
        counted: bool,
    },
    /// The script was killed and must end.
    Killed,
}

impl fmt::Display for ScriptError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(line) | Self::Reply { line, .. } => {
                out.write_str(&String::from_utf8_lossy(line))
            }
            Self::Killed => out.write_str(KillReason::ByUser.text()),
        }
    }
}

impl std::error::Error for ScriptError {}

impl From<ScriptError> for mlua::Error {
    fn from(raised: ScriptError) -> Self {
        Self::external(raised)
    }
}

/// Creates an error reply as `redis.call` raises it, marked as not yet counted in the error statistics.
pub(super) fn reply(line: &str) -> mlua::Error {
    debug_assert!(
        line.starts_with("ERR "),
        "the error statistics need a code: {line}"
    );
    let line = line.into();
    let counted = false;
    ScriptError::Reply { line, counted }.into()
}

/// Creates an error from `message`, prefixed with the caller's position, as Lua's C functions do.
pub(super) fn text(lua: &Lua, message: &str) -> mlua::Error {
    ScriptError::Text((caller_location(lua) + message).into_bytes()).into()
}

/// The error for a bad argument at `position` of `function`.
pub(super) fn bad_argument(
    lua: &Lua,
    position: usize,
    function: &str,
    complaint: &str,
) -> mlua::Error {
    debug_assert!(!function.is_empty(), "the message names the function");
    // Prefer the name under which the script has called the function, if Lua knows one.
    let called = called_level(lua);
    let function = match name_at(lua, called) {
        Some(name) => name,
        None if caller_location(lua).is_empty() => "?".to_owned(),
        None => function.to_owned(),
    };

    // In a method call such as `text:rep(3)`, Lua does not count `text` when it numbers the arguments.
    let is_method = lua.inspect_stack(called, |debug| debug.names().name_what == Some("method"));
    let is_method = is_method == Some(true);
    let message = if is_method && position <= 1 {
        format!("calling '{function}' on bad self ({complaint})")
    } else {
        let position = if is_method { position - 1 } else { position };
        format!("bad argument #{position} to '{function}' ({complaint})")
    };
    text(lua, &message)
}

/// The Lua name of a value's type.
pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) | Value::Error(_) => "userdata",
        other => other.type_name(),
    }
}

/// Whether `chunk` names code of the user's script, and not of prelude.lua or other built-in code.
fn is_of_script(chunk: &str) -> bool {
    chunk != PRELUDE && chunk != PCALL
}

/// The position `name:line: ` of the calling function, if it is a Lua function of the script.
fn caller_location(lua: &Lua) -> String {
    let level = called_level(lua) + 1;
    if is_tail_call(lua, level) {
        nearest_location(lua)
    } else {
        location_at(lua, level).unwrap_or_default()
    }
}

/// The stack level of the built-in function that the script called: the running function, or its wrapper in
/// prelude.lua.
fn called_level(lua: &Lua) -> usize {
    let is_prelude = |level: &usize| {
        let is_prelude = lua.inspect_stack(*level, |debug| {
            debug.source().source.is_some_and(|name| name == PRELUDE)
        });
        is_prelude == Some(true)
    };
    (1..).take_while(is_prelude).count()
}

/// The position `name:line: ` of the innermost script function on the stack.
fn nearest_location(lua: &Lua) -> String {
    script_location(lua).map_or_else(String::new, |(name, line)| {
        format!("{}:{line}: ", name.trim_start_matches(['@', '=']))
    })
}

/// The position `name:line: ` of the function at a level of the stack, if it is a Lua function of the script.
fn location_at(lua: &Lua, level: usize) -> Option<String> {
    let location = lua.inspect_stack(level, |debug| {
        let line = debug.current_line()?;
        let source = debug.source();
        let name = source.short_src?;
        is_of_script(&source.source?).then(|| format!("{name}:{line}: "))
    });
    location.flatten()
}

/// Chunk name and line of the innermost script function on the stack.
pub(super) fn script_location(lua: &Lua) -> Option<(String, usize)> {
    for level in 1..LEVELS_MAX {
        let location = lua.inspect_stack(level, |debug| {
            let source = debug.source();
            let name = source.source.unwrap_or_default();
            let line = debug.current_line()?;
            (source.what != "C" && is_of_script(&name)).then(|| (name.into_owned(), line))
        })?;
        if location.is_some() {
            return location;
        }
    }
    None
}

/// Replaces a position in the prelude at the start of a message by the position in the script. `None`
/// if the message has no such position.
pub(super) fn with_script_position(lua: &Lua, text: &[u8]) -> Option<Vec<u8>> {
    if let Some(rest) = without_position(text, PCALL) {
        return Some(rest.to_vec());
    }
    let rest = without_position(text, PRELUDE)?;
    match caller_of_prelude(lua) {
        Some(level) if !is_tail_call(lua, level) => {
            let location = location_at(lua, level).unwrap_or_default();
            let called_as = name_at(lua, level - 1).unwrap_or_else(|| "?".to_owned());
            Some([location.as_bytes(), &with_function_name(rest, &called_as)].concat())
        }
        _ => Some([nearest_location(lua).as_bytes(), rest].concat()),
    }
}

/// Replaces the name in `bad argument #1 to 'name' (...)`, because the prelude has called the function by another
/// name.
fn with_function_name(text: &[u8], name: &str) -> Vec<u8> {
    let mut parts: Vec<&[u8]> = text.splitn(3, |byte| *byte == b'\'').collect();
    if text.starts_with(b"bad argument #") && parts.len() == 3 {
        parts[1] = name.as_bytes();
    }
    parts.join(&b'\'')
}

/// The name by which the function at a level of the stack was called.
fn name_at(lua: &Lua, level: usize) -> Option<String> {
    let name = lua.inspect_stack(level, |debug| debug.names().name.map(String::from));
    name.flatten()
}

/// The part of an error message that follows the position in `chunk`; `None` if the message has no position.
fn without_position<'a>(text: &'a [u8], chunk: &str) -> Option<&'a [u8]> {
    debug_assert!(
        chunk.starts_with('='),
        "Lua shows the names of other chunks in another form"
    );
    let rest = text.strip_prefix(&chunk.as_bytes()[1..])?;
    let rest = rest.strip_prefix(b":")?;
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    rest[digits..].strip_prefix(b": ")
}

/// After a C function called by prelude.lua has failed: the stack level of the code that called prelude.lua.
fn caller_of_prelude(lua: &Lua) -> Option<usize> {
    let is_c = |level: &usize| lua.inspect_stack(*level, |debug| debug.source().what == "C");
    // Level 0 is the error handler. The failed C function is at level 1, or at level 2 if the prelude's `xpcall` is
    // in between.
    let failed = (1..=2).find(|level| is_c(level) == Some(true))?;
    Some(failed + 2)
}

/// Whether this stack level is a placeholder left by a tail call, for which Lua knows no source position.
fn is_tail_call(lua: &Lua, level: usize) -> bool {
    let is_tail = lua.inspect_stack(level, |debug| debug.source().what == "tail");
    is_tail.unwrap_or(false)
}

/// The error inside a Lua value, if it was raised by Rust code.
pub(super) fn script_error_in(value: &Value) -> Option<ScriptError> {
    let Value::Error(error) = value else {
        return None;
    };
    let raised = error.downcast_ref::<ScriptError>().cloned();
    Some(raised.unwrap_or_else(|| ScriptError::Text(innermost(error).into_bytes())))
}

/// The text of an mlua error, without traceback.
fn innermost(error: &mlua::Error) -> String {
    match error {
        mlua::Error::CallbackError { cause, .. } | mlua::Error::WithContext { cause, .. } => {
            innermost(cause)
        }
        mlua::Error::MemoryError(_) => "not enough memory".to_owned(),
        mlua::Error::RuntimeError(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Converts an error to the value that a script sees when it catches it.
///
/// Errors of C functions that the prelude called have a position in the prelude; it is replaced by the
/// position in the script.
pub(super) fn to_lua_error(lua: &Lua, value: Value) -> mlua::Result<Value> {
    if let Value::String(text) = &value
        && let Some(text) = with_script_position(lua, &text.as_bytes())
    {
        return Ok(Value::String(lua.create_string(text)?));
    }

    let Some(raised) = script_error_in(&value) else {
        return Ok(value);
    };
    match raised {
        ScriptError::Text(text) => Ok(Value::String(lua.create_string(text)?)),
        ScriptError::Killed => Ok(Value::String(lua.create_string(KillReason::ByUser.text())?)),
        ScriptError::Reply { line, counted } => {
            let table = lua.create_table_with_capacity(0, 2)?;
            table.raw_set("err", lua.create_string(line)?)?;
            if counted {
                table.raw_set("ignore_error_stats_update", true)?;
            }
            Ok(Value::Table(table))
        }
    }
}
