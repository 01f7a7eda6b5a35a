//! The forms in which replies show a JSON value: as text, as nested arrays, or with the types of RESP3.

use super::errors::{REPLY_TOO_LONG, WRONG_REPLY_FORMAT};
use crate::document::{DEPTH_MAX, ValueRef};
use crate::path::{Node, Number, View};
use crate::text::{self, Printer};
use dovetail_command::options::is;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_resp::Reply;

/// A function that writes one value to a reply.
pub(super) type WriteValue = fn(&mut Reply<'_>, ValueRef<'_>);

/// Returns the length after which the text of a reply may not continue with a further value.
pub(super) fn text_limit(ctx: &Ctx<'_>) -> usize {
    let limit = usize::try_from(ctx.config.limits.proto_max_bulk_len);
    limit.unwrap_or(usize::MAX).min(ctx.reply.buf.most())
}

pub(super) fn reply_text(reply: &mut Reply<'_>, printer: Printer<'_>) -> Outcome {
    reply.bulk(&printer.finish().ok_or(REPLY_TOO_LONG)?);
    Ok(())
}

pub(super) fn reply_json(reply: &mut Reply<'_>, value: ValueRef<'_>) {
    reply.bulk(&text::text_of(value));
}

/// Writes an array for which `write` writes one element for each of `values`.
pub(super) fn reply_each(
    reply: &mut Reply<'_>,
    values: &[ValueRef<'_>],
    write: &dyn Fn(&mut Reply<'_>, ValueRef<'_>),
) {
    reply.array(values.len());
    for value in values {
        if !reply.buf.is_cut() {
            write(reply, *value);
        }
    }
}

/// Writes a value as `JSON.RESP` does: a container is an array that begins with `{` or `[`.
pub(super) fn reply_nested(reply: &mut Reply<'_>, value: ValueRef<'_>) {
    let is_object = match value.view() {
        View::Bool(value) => return reply.simple(if value { "true" } else { "false" }),
        View::Object => true,
        View::Array => false,
        _ => return reply_expanded(reply, value),
    };
    reply.array(1 + (value.child_count() << u8::from(is_object)));
    reply.simple(if is_object { "{" } else { "[" });
    for (name, child) in value.children() {
        if is_object {
            reply.bulk(name);
        }
        reply_nested(reply, child);
    }
}

/// Returns the function that writes values for the option FORMAT EXPAND or FORMAT EXPAND1.
pub(super) fn expanded_format(name: &[u8]) -> Result<WriteValue, CmdError> {
    match name {
        _ if is(name, "expand") => Ok(reply_expanded),
        _ if is(name, "expand1") => Ok(reply_expanded_scalar),
        _ => Err(WRONG_REPLY_FORMAT),
    }
}

/// Writes the text of a JSON value, or of an array of such values, with the types of RESP3. Other text stays a string.
pub fn reply_text_expanded(reply: &mut Reply<'_>, json: &[u8]) {
    match str::from_utf8(json).map(|json| text::parse(json, DEPTH_MAX + 1)) {
        Ok(Ok(parsed)) => reply_expanded(reply, ValueRef::packed(&parsed.bytes)),
        _ => reply.bulk(json),
    }
}

/// Writes a value with the types of RESP3.
fn reply_expanded(reply: &mut Reply<'_>, value: ValueRef<'_>) {
    let view = value.view();
    match view {
        View::Null => return reply.null(),
        View::Bool(value) => return reply.boolean(value),
        View::Number(number) => return reply_number(reply, number),
        View::String(text) => return reply.bulk(text),
        View::Array => reply.array(value.child_count()),
        View::Object => reply.map(value.child_count()),
    }
    for (name, child) in value.children() {
        if view == View::Object {
            reply.bulk(name);
        }
        reply_expanded(reply, child);
    }
}

/// Writes null, a boolean or a number with the types of RESP3, and any other value as JSON text.
fn reply_expanded_scalar(reply: &mut Reply<'_>, value: ValueRef<'_>) {
    match value.view() {
        View::String(_) | View::Array | View::Object => reply_json(reply, value),
        _ => reply_expanded(reply, value),
    }
}

/// Writes an integer that fits into an `i64` as an integer, and any other number as a double.
pub(super) fn reply_number(reply: &mut Reply<'_>, number: Number) {
    match number {
        Number::Signed(value) => reply.integer(value),
        _ => reply.double(number.float()),
    }
}
