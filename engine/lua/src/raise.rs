//! Errors that Rust code raises in scripts, and their positions.

use crate::api::Lua;
use crate::exchange::KillReason;
use crate::stored::Stored;
use crate::sys::{Frame, Refusal, Value};
use std::ffi::CStr;

/// How many stack levels are searched for the position of an error.
const LEVELS_MAX: usize = 64;
/// The chunk name of prelude.lua, whose functions are not part of the script.
pub(super) const PRELUDE: &CStr = c"=prelude";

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

/// The error is boxed, so that a result fits in a register.
pub(super) type Error = Box<ScriptError>;
pub(super) type Result<T> = std::result::Result<T, Error>;

impl ScriptError {
    /// The message of the error.
    pub(super) fn text(&self) -> &[u8] {
        match self {
            Self::Text(line) | Self::Reply { line, .. } => line,
            Self::Killed => KillReason::ByUser.text().as_bytes(),
        }
    }

    /// Pushes the value that a script sees when it catches the error.
    pub(super) fn push(&self, lua: &Lua<'_>) {
        let Self::Reply { line, counted } = self else {
            return lua.push(Value::String(self.text()));
        };
        let pushed = lua.push_table(0, 2, |table| {
            Stored::Err.push(lua);
            lua.push(Value::String(line));
            table.set()?;
            if *counted {
                Stored::Counted.push(lua);
                lua.push(Value::Boolean(true));
                table.set()?;
            }
            Ok(())
        });
        // Without memory, the table stays empty.
        debug_assert_ne!(pushed, Err(Refusal::StackFull), "an error needs a value");
    }
}

impl From<Refusal> for Error {
    #[cold]
    fn from(refusal: Refusal) -> Self {
        without_position(match refusal {
            Refusal::OutOfMemory => "not enough memory",
            Refusal::StackFull => "stack overflow",
            Refusal::NilKey => "table index is nil",
            Refusal::NanKey => "table index is NaN",
        })
    }
}

/// Creates an error reply as `redis.call` raises it, marked as not yet counted in the error statistics.
#[cold]
pub(super) fn reply(line: &str) -> Error {
    debug_assert!(
        line.starts_with("ERR "),
        "the error statistics need a code: {line}"
    );
    Box::new(ScriptError::Reply {
        line: line.into(),
        counted: false,
    })
}

/// Creates an error that consists only of `message`.
#[cold]
pub(super) fn without_position(message: &str) -> Error {
    Box::new(ScriptError::Text(message.into()))
}

/// Creates an error from `message`, prefixed with the caller's position, as Lua's C functions do.
#[cold]
pub(super) fn text(lua: &Lua<'_>, message: impl AsRef<[u8]>) -> Error {
    let caller = match lua.frame(1) {
        Some(caller) if is_prelude(&caller) => innermost_script_frame(lua),
        caller => caller,
    };

    let mut text = Vec::new();
    if let Some(caller) = caller
        && let Some(line) = caller.line()
    {
        text = caller.short_chunk();
        text.extend_from_slice(format!(":{line}: ").as_bytes());
    }
    text.extend_from_slice(message.as_ref());
    Box::new(ScriptError::Text(text))
}

/// The error for a bad argument at `position` of the running function.
#[cold]
pub(super) fn bad_argument(lua: &Lua<'_>, position: usize, complaint: &str) -> Error {
    let running = lua.frame(0);
    let name = running.as_ref().and_then(Frame::name).unwrap_or(b"?");
    let name = String::from_utf8_lossy(name);

    // In a method call such as `text:rep(3)`, Lua does not count `text` when it numbers the arguments.
    let is_method = running.is_some_and(|frame| frame.is_method());
    let message = if is_method && position <= 1 {
        format!("calling '{name}' on bad self ({complaint})")
    } else {
        let position = if is_method { position - 1 } else { position };
        format!("bad argument #{position} to '{name}' ({complaint})")
    };
    text(lua, message)
}

/// Chunk name and line of the innermost script function on the stack.
pub(super) fn script_location(lua: &Lua<'_>) -> Option<(String, usize)> {
    let frame = innermost_script_frame(lua)?;
    let chunk = String::from_utf8_lossy(frame.chunk()).into_owned();
    Some((chunk, frame.line()?))
}

fn innermost_script_frame<'l>(lua: &'l Lua<'_>) -> Option<Frame<'l>> {
    let mut frames = (1..LEVELS_MAX).map_while(|level| lua.frame(level));
    frames.find(|frame| frame.line().is_some() && !is_prelude(frame))
}

fn is_prelude(frame: &Frame<'_>) -> bool {
    frame.chunk() == PRELUDE.to_bytes()
}
