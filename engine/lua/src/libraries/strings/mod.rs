//! Interruptible versions of the `string` functions that can run very long even for short arguments.
//!
//! Lua's own pattern functions are faster, but cannot be interrupted. So they get the texts with which they are quick
//! ([`quick_steps`]), and the functions here, which count their steps, get the others.

mod pattern;
#[cfg(test)]
mod tests;

use crate::api::Lua;
use crate::call::{as_bytes, is_true, string_len};
use crate::numbers::{truncated, truncated_to_i32};
use crate::pace;
use crate::raise::{self, Result};
use crate::stored::Stored;
use crate::sys::{Refusal, Return, Table, Value};
use pattern::{Capture, Caret, Matcher};
use std::ops::Range;

/// Lua's own pattern functions cannot be interrupted, so they are used only up to this many steps: about half a
/// millisecond.
const QUICK_STEPS: usize = 200_000;
/// The step limit for Lua's own, uninterruptible matcher if the pattern never backtracks. It can be higher, because
/// only a long string needs so many steps, and a script with long strings yields to the executor often anyway.
const LINEAR_STEPS: usize = 8_000_000;
/// Lua's own `gsub` gets no longer replacement than this, because it copies it for each match.
const QUICK_REPLACEMENT_BYTES: usize = 256;
/// How many `__index` tables Lua follows in one lookup.
const INDEX_CHAIN_MAX: usize = 100;
/// The longest text of a number, in bytes.
const NUMBER_BYTES_MAX: usize = 24;

/// Replaces the functions of the `string` library that could run too long, or that create byte code.
pub(crate) fn guard_strings(lua: &Lua<'_>, string: Table<'_>) -> Result<()> {
    lua.guard(
        string,
        &[
            ("find", find),
            ("gmatch", all_matches),
            ("gsub", substitute),
            ("match", first_match),
        ],
    )?;
    lua.define(
        string,
        &[
            ("rep", repeat),
            // Scripts may not load byte code, which can crash the VM, so they may not create it either.
            ("dump", |lua| {
                Err(raise::text(lua, "unable to dump given function"))
            }),
        ],
    )
}

/// Adds the functions that prelude.lua needs for `gmatch` and `gsub` to `native`.
pub(crate) fn add_pattern_helpers(lua: &Lua<'_>, native: Table<'_>) -> Result<()> {
    lua.define(
        native,
        &[
            ("next_match", next_match),
            ("gsub_limit", |lua| lua.result(number(limit(lua)?))),
            ("refuse", |lua| Err(raise::text(lua, lua.string(0)?))),
        ],
    )
}

/// `string.rep`.
fn repeat(lua: &mut Lua<'_>) -> Result<Return> {
    let text = lua.string(0)?;
    let times = as_count(lua.number(1)?);
    let len = text.len().saturating_mul(times);
    // The text exists twice for a moment: here, and as a string of Lua.
    if len.saturating_mul(2) > lua.heap().left() {
        return Err(Refusal::OutOfMemory.into());
    }
    lua.push(Value::String(&text.repeat(times)));
    pace::note_string(lua, len)?;
    Ok(Return::Values(1))
}

/// The most steps that Lua's own matcher takes for the first two arguments. `None` if it could be too slow. It also gets
/// arguments of a wrong type, and reports them.
fn steps_of_builtin(lua: &Lua<'_>) -> Option<usize> {
    let len = match lua.arg(0) {
        Some(Value::String(text)) => text.len(),
        Some(Value::Number(_)) => NUMBER_BYTES_MAX,
        _ => return Some(0),
    };
    match lua.arg(1).and_then(as_bytes) {
        Some(pattern) => quick_steps(len, &pattern),
        None => Some(0),
    }
}

/// The most steps that Lua's own matcher takes for `pattern` in a text of `len` bytes. `None` if that is too many.
fn quick_steps(len: usize, pattern: &[u8]) -> Option<usize> {
    // Add one, because trying each start position is one more level of backtracking.
    let choices = 1 + pattern::choices(pattern);
    let most = if choices == 1 {
        LINEAR_STEPS
    } else {
        QUICK_STEPS
    };

    // The binomial coefficient counts the ways to distribute the text among the choices.
    let len = len.next_power_of_two();
    let mut steps = pattern.len().max(1).saturating_mul(len + 1);
    for choice in 2..=choices {
        if steps > most {
            break;
        }
        steps = steps * (len + choice) / choice;
    }
    (steps <= most).then_some(steps)
}

/// Converts a number to a count as Lua's C code does: it keeps 32 bits, and a negative count becomes 0.
fn as_count(number: f64) -> usize {
    usize::try_from(truncated_to_i32(number)).unwrap_or(0)
}

/// The offset at which `find` and `match` begin in a text of `len` bytes, from their third argument (`init`).
fn beginning(lua: &Lua<'_>, len: usize) -> Result<usize> {
    let position = lua.optional(2)?.map_or(1, truncated);
    let distance = usize::try_from(position.unsigned_abs()).unwrap_or(usize::MAX);
    Ok(match position {
        ..0 => len.saturating_sub(distance),
        _ => distance.saturating_sub(1).min(len),
    })
}

/// The maximum number of replacements of `gsub`: its optional fourth argument.
fn limit(lua: &Lua<'_>) -> Result<usize> {
    Ok(lua.optional(3)?.map_or(usize::MAX, as_count))
}

const fn number(position: usize) -> Value<'static> {
    Value::Number(position as f64)
}

/// What a match returns if its pattern has no captures.
#[derive(Clone, Copy)]
enum DefaultCapture {
    Nothing,
    WholeMatch,
}

/// Returns a match to the script: the positions in `first`, then the captures.
fn with_captures(
    lua: &Lua<'_>,
    first: &[usize],
    matcher: &Matcher<'_>,
    found: &Range<usize>,
    default: DefaultCapture,
) -> Result<Return> {
    let captures = match default {
        DefaultCapture::Nothing => matcher.captures(),
        DefaultCapture::WholeMatch => matcher.captures().max(1),
    };
    lua.reserve(first.len() + captures)?;

    for &position in first {
        lua.push(number(position));
    }
    for index in 0..captures {
        lua.push(match matcher.capture(index, found)? {
            Capture::Text(text) => Value::String(text),
            Capture::Position(position) => number(position),
        });
        lua.check_memory()?;
    }
    Ok(Return::Values(first.len() + captures))
}

/// `string.find(text, pattern [, init [, plain]])`: the first and last position of the match,
/// counted from 1, and then its captures.
fn find(lua: &mut Lua<'_>) -> Result<Return> {
    if let Some(steps) = steps_of_builtin(lua) {
        return lua.builtin(steps);
    }
    let text = lua.string(0)?;
    let pattern = lua.string(1)?;
    let from = beginning(lua, text.len())?;

    // A pattern without special characters needs only a search for a substring.
    let mut pattern_bytes = pattern.iter().take_while(|byte| **byte != 0);
    let wants_plain = lua.arg(3).is_some_and(is_true);
    if wants_plain || !pattern_bytes.any(|byte| b"^$*+?.([%-".contains(byte)) {
        lua.link().charge(lua, text.len() - from)?;
        let Some(start) = memchr::memmem::find(&text[from..], &pattern) else {
            return lua.result(Value::Nil);
        };
        lua.push(number(from + start + 1));
        lua.push(number(from + start + pattern.len()));
        return Ok(Return::Values(2));
    }

    let mut matcher = Matcher::new(lua, &text, &pattern, Caret::Anchor);
    let Some(found) = matcher.search(from)? else {
        return lua.result(Value::Nil);
    };
    let ends = [found.start + 1, found.end];
    with_captures(lua, &ends, &matcher, &found, DefaultCapture::Nothing)
}

/// `string.match`.
fn first_match(lua: &mut Lua<'_>) -> Result<Return> {
    if let Some(steps) = steps_of_builtin(lua) {
        return lua.builtin(steps);
    }
    let text = lua.string(0)?;
    let pattern = lua.string(1)?;
    let from = beginning(lua, text.len())?;
    let mut matcher = Matcher::new(lua, &text, &pattern, Caret::Anchor);
    match matcher.search(from)? {
        Some(found) => with_captures(lua, &[], &matcher, &found, DefaultCapture::WholeMatch),
        None => lua.result(Value::Nil),
    }
}

/// `string.gmatch`.
fn all_matches(lua: &mut Lua<'_>) -> Result<Return> {
    match steps_of_builtin(lua) {
        Some(steps @ ..=QUICK_STEPS) => lua.builtin(steps),
        // Each call of Lua's own iterator could take all the steps, and nothing would charge them.
        _ => {
            Stored::LongGmatch.push(lua);
            Ok(Return::Forward)
        }
    }
}

/// `next_match(text, pattern, from, may_anchor)`: finds the next match at offset `from` or later, for `gmatch`, and for `gsub` with a function or a table. Returns
/// its start offset, its end and its captures, or nothing.
fn next_match(lua: &mut Lua<'_>) -> Result<Return> {
    let text = lua.string(0)?;
    let pattern = lua.string(1)?;
    let from = as_count(lua.number(2)?);
    let caret = if lua.arg(3).is_some_and(is_true) {
        Caret::Anchor
    } else {
        Caret::Literal
    };
    let mut matcher = Matcher::new(lua, &text, &pattern, caret);
    if matcher.is_anchored() && from > 0 {
        return Ok(Return::Values(0));
    }
    let Some(found) = matcher.search(from)? else {
        return Ok(Return::Values(0));
    };
    let ends = [found.start, found.end];
    with_captures(lua, &ends, &matcher, &found, DefaultCapture::WholeMatch)
}

/// Appends `replacement` to `out` for the match `found` in `text`. `%0` stands for the whole match,
/// `%1` to `%9` for its captures, and `%` before another byte for that byte.
fn expand(
    lua: &Lua<'_>,
    replacement: &[u8],
    text: &[u8],
    matcher: &mut Matcher<'_>,
    found: &Range<usize>,
    out: &mut Vec<u8>,
) -> Result<()> {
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
        lua.check_output(out)?;
        // Count the work, so that a long substitution yields to the executor now and then.
        matcher.count(1 + out.len() - before)?;
    }
    Ok(())
}

/// Like [`steps_of_builtin`], including the work for the replacements. Copied bytes do not count, because the memory limit
/// bounds them.
fn steps_of_builtin_gsub(lua: &Lua<'_>) -> Option<usize> {
    let per_match = match lua.arg(2) {
        Some(Value::String(replacement)) => memchr::memchr_iter(b'%', replacement).count(),
        Some(Value::Table(table)) if table.has_metatable() => INDEX_CHAIN_MAX,
        _ => 0,
    };
    let replacing = lua.arg(0).map_or(0, string_len).saturating_mul(per_match);
    if replacing > LINEAR_STEPS {
        return None;
    }
    Some(steps_of_builtin(lua)? + replacing)
}

/// `string.gsub`.
fn substitute(lua: &mut Lua<'_>) -> Result<Return> {
    match (lua.arg(2), steps_of_builtin_gsub(lua)) {
        (Some(Value::String(replacement)), _) if replacement.len() > QUICK_REPLACEMENT_BYTES => {
            substitute_text(lua)
        }
        (_, Some(steps)) => {
            lua.watch_callback(2);
            lua.builtin(steps)
        }
        (Some(Value::Function(_) | Value::Table(_)), None) => {
            // Check the limit here, where an error has the name that the script has used.
            limit(lua)?;
            Stored::LongGsub.push(lua);
            Ok(Return::Forward)
        }
        _ => substitute_text(lua),
    }
}

/// `string.gsub`, if the replacement is a string. Returns the new text and the number of matches.
fn substitute_text(lua: &Lua<'_>) -> Result<Return> {
    let text = lua.string(0)?;
    let pattern = lua.string(1)?;
    let limit = limit(lua)?;
    let Ok(replacement) = lua.string(2) else {
        return Err(lua.bad(3, "string/function/table expected"));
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
    lua.check_output(&mut out)?;
    lua.push(Value::String(&out));
    lua.push(number(count));
    Ok(Return::Values(2))
}
