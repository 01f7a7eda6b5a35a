//! Interruptible versions of the `string` functions that can run very long even for short arguments.
//!
//! Lua's own pattern functions are cheaper to call, but cannot be interrupted. So the prelude uses them for texts up
//! to the length that [`quick_len`] returns, and the functions here, which count their steps, for longer texts.

mod pattern;
#[cfg(test)]
mod tests;

use crate::call::{Call, check_output, define};
use crate::convert::truncated;
use crate::lua_vm::memory_left;
use crate::{pace, raise};
use mlua::{Lua, LuaString, MultiValue, Table, Value};
use pattern::{Capture, Caret, Matcher};
use std::ops::Range;

/// Lua's own pattern functions cannot be interrupted, so they are used only up to this many steps: about half a
/// millisecond.
const QUICK_STEPS: usize = 200_000;
/// The step limit for Lua's own, uninterruptible matcher if the pattern never backtracks. It can be higher, because
/// only a long string needs so many steps, and a script with long strings yields to the executor often anyway.
const LINEAR_STEPS: usize = 8_000_000;

/// Creates the table of interruptible string functions, which prelude.lua uses for long texts.
pub(crate) fn long_texts(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let run = lua.create_function(|_, pattern: LuaString| Ok(quick_len(&pattern.as_bytes())))?;
    table.raw_set("quick_len", run)?;
    define(lua, &table, "find", find)?;
    define(lua, &table, "match", first_match)?;
    define(lua, &table, "gsub", substitute)?;
    table.raw_set("next_match", lua.create_function(next_match)?)?;
    define(lua, &table, "gsub_limit", |call| {
        limit(&Call {
            name: "gsub",
            ..*call
        })
    })?;
    let run = lua.create_function(|lua, text: String| Err::<(), _>(raise::text(lua, &text)))?;
    table.raw_set("refuse", run)?;
    Ok(table)
}

/// `string.rep`.
pub(super) fn repeat(call: &Call<'_>) -> mlua::Result<LuaString> {
    let lua = call.lua;
    let text = call.string(0)?;
    let times = as_count(call.number(1)?);
    let len = text.len().saturating_mul(times);
    // The text exists twice for a moment: here, and as a string of Lua.
    if len.saturating_mul(2) > memory_left(lua)? {
        return Err(mlua::Error::MemoryError(String::new()));
    }
    let repeated = lua.create_string(text.repeat(times))?;
    pace::note_string(lua, len)?;
    Ok(repeated)
}

/// The maximum text length at which Lua's own matcher is quick for this pattern, even in the worst case. -1 if it
/// never is.
fn quick_len(pattern: &[u8]) -> i64 {
    // Add one, because trying each start position is one more level of backtracking.
    let choices = 1 + pattern::choices(pattern);
    let most = if choices == 1 {
        LINEAR_STEPS
    } else {
        QUICK_STEPS
    };
    let steps = |len: usize| {
        let times = |ways: usize, choice| ways.checked_mul(len + choice).map(|all| all / choice);
        (1..=choices).try_fold(pattern.len().max(1), times)
    };
    let lens = (0..24).map(|power| 1 << power);
    let quick = lens.take_while(|len| steps(*len).is_some_and(|steps| steps <= most));
    quick.last().map_or(-1, |len| len.cast_signed() as i64)
}

/// Converts a number to a count as Lua's C code does: it keeps 32 bits, and a negative count becomes 0.
#[expect(clippy::cast_possible_truncation, reason = "Lua keeps 32 bits, too")]
fn as_count(number: f64) -> usize {
    usize::try_from(truncated(number) as i32).unwrap_or(0)
}

/// The offset at which `find` and `match` begin in a text of `len` bytes, from their third argument (`init`).
fn beginning(call: &Call<'_>, len: usize) -> mlua::Result<usize> {
    let position = call.optional(2)?.map_or(1, truncated);
    let distance = usize::try_from(position.unsigned_abs()).unwrap_or(usize::MAX);
    Ok(match position {
        ..0 => len.saturating_sub(distance),
        _ => distance.saturating_sub(1).min(len),
    })
}

/// The maximum number of replacements of `gsub`: its optional fourth argument.
fn limit(call: &Call<'_>) -> mlua::Result<usize> {
    Ok(call.optional(3)?.map_or(usize::MAX, as_count))
}

const fn number(position: usize) -> Value {
    Value::Number(position as f64)
}

/// What a match returns if its pattern has no captures.
#[derive(Clone, Copy)]
enum DefaultCapture {
    Nothing,
    WholeMatch,
}

/// The return values for a match: the values in `first`, then the captures.
fn with_captures(
    lua: &Lua,
    first: &[Value],
    matcher: &Matcher<'_>,
    found: &Range<usize>,
    default: DefaultCapture,
) -> mlua::Result<MultiValue> {
    let captures = match default {
        DefaultCapture::Nothing => matcher.captures(),
        DefaultCapture::WholeMatch => matcher.captures().max(1),
    };
    let mut values = MultiValue::with_capacity(first.len() + captures);
    values.extend(first.iter().cloned());
    for index in 0..captures {
        values.push_back(match matcher.capture(index, found)? {
            Capture::Text(text) => Value::String(lua.create_string(text)?),
            Capture::Position(position) => number(position),
        });
    }
    Ok(values)
}

fn nothing() -> MultiValue {
    MultiValue::from_vec(vec![Value::Nil])
}

/// `string.find(text, pattern [, init [, plain]])`: the first and last position of the match,
/// counted from 1, and then its captures.
fn find(call: &Call<'_>) -> mlua::Result<MultiValue> {
    let lua = call.lua;
    let text = call.string(0)?;
    let pattern = call.string(1)?;
    let from = beginning(call, text.len())?;

    // A pattern without special characters needs only a search for a substring.
    let mut pattern_bytes = pattern.iter().take_while(|byte| **byte != 0);
    let wants_plain = !matches!(call.given(3), None | Some(Value::Boolean(false)));
    if wants_plain || !pattern_bytes.any(|byte| b"^$*+?.([%-".contains(byte)) {
        let found = memchr::memmem::find(&text[from..], &pattern).map(|start| from + start);
        let ends =
            |start| MultiValue::from_vec(vec![number(start + 1), number(start + pattern.len())]);
        return Ok(match found {
            Some(start) => ends(start),
            None => nothing(),
        });
    }

    let mut matcher = Matcher::new(lua, &text, &pattern, Caret::Anchor);
    let Some(found) = matcher.search(from)? else {
        return Ok(nothing());
    };
    let ends = [number(found.start + 1), number(found.end)];
    with_captures(lua, &ends, &matcher, &found, DefaultCapture::Nothing)
}

/// `string.match`.
fn first_match(call: &Call<'_>) -> mlua::Result<MultiValue> {
    let lua = call.lua;
    let text = call.string(0)?;
    let pattern = call.string(1)?;
    let from = beginning(call, text.len())?;
    let mut matcher = Matcher::new(lua, &text, &pattern, Caret::Anchor);
    match matcher.search(from)? {
        Some(found) => with_captures(lua, &[], &matcher, &found, DefaultCapture::WholeMatch),
        None => Ok(nothing()),
    }
}

/// Finds the next match at offset `from` or later, for `gmatch`, and for `gsub` with a function or a table. Returns
/// its start offset, its end and its captures, or nothing.
fn next_match(
    lua: &Lua,
    (text, pattern, from, may_anchor): (LuaString, LuaString, usize, bool),
) -> mlua::Result<MultiValue> {
    let text = text.as_bytes();
    let pattern = pattern.as_bytes();
    let caret = if may_anchor {
        Caret::Anchor
    } else {
        Caret::Literal
    };
    let mut matcher = Matcher::new(lua, &text, &pattern, caret);
    if matcher.is_anchored() && from > 0 {
        return Ok(MultiValue::new());
    }
    let Some(found) = matcher.search(from)? else {
        return Ok(MultiValue::new());
    };
    let ends = [number(found.start), number(found.end)];
    with_captures(lua, &ends, &matcher, &found, DefaultCapture::WholeMatch)
}

/// Appends `replacement` to `out` for the match `found` in `text`. `%0` stands for the whole match,
/// `%1` to `%9` for its captures, and `%` before another byte for that byte.
fn expand(
    lua: &Lua,
    replacement: &[u8],
    text: &[u8],
    matcher: &mut Matcher<'_>,
    found: &Range<usize>,
    out: &mut Vec<u8>,
) -> mlua::Result<()> {
    let mut bytes = replacement.iter().copied();
    while let Some(byte) = bytes.next() {
        let before = out.len();
        if byte == b'%' {
            // After a final `%`, Lua reads the NUL that ends the C string.
            match bytes.next().unwrap_or(b'\0') {
                b'0' => out.extend_from_slice(&text[found.clone()]),
                digit @ b'1'..=b'9' => match matcher.capture(usize::from(digit - b'1'), found)? {
                    Capture::Text(text) => out.extend_from_slice(text),
                    Capture::Position(position) => out.extend(position.to_string().bytes()),
                },
                escaped => out.push(escaped),
            }
        } else {
            out.push(byte);
        }
        check_output(lua, out)?;
        // Count the work, so that a long substitution yields to the executor now and then.
        matcher.count(1 + out.len() - before)?;
    }
    Ok(())
}

/// `string.gsub`, if the replacement is a string. Returns the new text and the number of matches.
fn substitute(call: &Call<'_>) -> mlua::Result<(LuaString, usize)> {
    let lua = call.lua;
    let text = call.string(0)?;
    let pattern = call.string(1)?;
    let limit = limit(call)?;
    let Ok(replacement) = call.string(2) else {
        return Err(call.bad(3, "string/function/table expected"));
    };

    let mut matcher = Matcher::new(lua, &text, &pattern, Caret::Anchor);
    let mut out = Vec::with_capacity(text.len());
    let mut copied = 0;
    let mut from = 0;
    let mut count = 0;
    while count < limit
        && let Some(found) = matcher.search(from)?
    {
        out.extend_from_slice(&text[copied..found.start]);
        expand(lua, &replacement, &text, &mut matcher, &found, &mut out)?;

        matcher.count(1)?;
        copied = found.end;
        // After an empty match, the search must move on, or it would find the same one forever.
        from = if found.is_empty() {
            found.end + 1
        } else {
            found.end
        };
        count += 1;
        if matcher.is_anchored() {
            break;
        }
    }

    out.extend_from_slice(&text[copied..]);
    Ok((lua.create_string(out)?, count))
}
