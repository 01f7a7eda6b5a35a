//! The commands that change numbers, booleans and strings.

use super::access::{DEFAULT_PATH, ErrorCode, parse_json};
use super::change::{Change, Targets};
use super::errors::{EXPECTED_STRING, error};
use super::replies::reply_number;
use crate::document::edit::Action;
use crate::document::packed;
use crate::path::{Node, Number, View};
use crate::text;
use dovetail_command::string_edits::LengthLimit;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_resp::Args;

/// The calculation of `JSON.NUMINCRBY`, `JSON.NUMMULTBY` or `JSON.NUMPOWBY`.
struct Operation {
    event: &'static str,
    /// Returns the lowest 64 bits of the result, and whether it has overflowed.
    on_integers: fn(i64, i64) -> (i64, bool),
    on_floats: fn(f64, f64) -> f64,
}

impl Operation {
    /// With `wraps`, an overflow of integers is no error.
    fn apply(&self, left: Number, right: Number, wraps: bool) -> Result<Number, CmdError> {
        if let (Number::Signed(left), Number::Signed(right)) = (left, right) {
            return match (self.on_integers)(left, right) {
                (_, true) if !wraps => Err(CmdError::Conflict("ERR numeric overflow")),
                (result, _) => Ok(Number::Signed(result)),
            };
        }
        match (self.on_floats)(left.float(), right.float()) {
            result if result.is_finite() => Ok(Number::Float(result)),
            _ => Err(CmdError::Conflict("ERR result is not a number")),
        }
    }
}

const ADD: Operation = Operation {
    event: "json.numincrby",
    on_integers: i64::overflowing_add,
    on_floats: |left, right| left + right,
};

const MULTIPLY: Operation = Operation {
    event: "json.nummultby",
    on_integers: i64::overflowing_mul,
    on_floats: |left, right| left * right,
};

const POWER: Operation = Operation {
    event: "json.numpowby",
    on_integers: |base, exponent| {
        let low = u32::try_from(exponent & 0xffff_ffff).unwrap_or_default();
        let (result, has_overflowed) = base.overflowing_pow(low);
        (result, has_overflowed || i64::from(low) != exponent)
    },
    on_floats: f64::powf,
};

pub(super) fn numincrby(ctx: &mut Ctx<'_>, args: &Args<'_>, change: &mut Change) -> Outcome {
    calculate(ctx, args, change, &ADD)
}

pub(super) fn nummultby(ctx: &mut Ctx<'_>, args: &Args<'_>, change: &mut Change) -> Outcome {
    calculate(ctx, args, change, &MULTIPLY)
}

pub(super) fn numpowby(ctx: &mut Ctx<'_>, args: &Args<'_>, change: &mut Change) -> Outcome {
    calculate(ctx, args, change, &POWER)
}

/// Applies `operation` to the matched numbers, as in `JSON.NUMINCRBY key path number`. Replies: the
/// new numbers. In RESP3 they are an array for either dialect of paths, in RESP2 they are JSON text.
fn calculate(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    change: &mut Change,
    operation: &Operation,
) -> Outcome {
    const NO_NUMBER: CmdError =
        CmdError::Conflict("ERR Path does not exist or does not contains a number");
    let key = ctx.key(args.get(1));
    let targets = Targets::find(ctx, args, change, &key, args.get(2))?;

    // As in Redis, an invalid operand is an error only if a number is matched.
    let parsed = parse_json(ctx, args.get(3), ErrorCode::Generic);
    let operand = parsed.and_then(|parsed| match packed::view(&parsed.bytes) {
        View::Number(number) => Ok(number),
        _ => Err(error("bad input number")),
    });

    // Before 8.8, Redis lets integers wrap around. Its replica must follow, and its AOF must load.
    let wraps = ctx.replays_records();
    // A path can match the same number twice. `previous` is then the result of the earlier match.
    let mut plan = targets.plan(|found, previous, edits| {
        let View::Number(old) = found.value.view() else {
            return Ok(None);
        };
        let new = operation.apply(*previous.unwrap_or(&old), operand.clone()?, wraps)?;
        // A packed number takes at most 9 bytes.
        let mut bytes = Vec::with_capacity(9);
        packed::push_number(&mut bytes, new);
        edits.push(found.edit(Action::Set(bytes.into())));
        Ok(Some(new))
    })?;

    if ctx.reply.is_resp3() {
        plan.is_legacy = false;
        plan.reply(&mut ctx.reply, NO_NUMBER, |reply, new| {
            reply_number(reply, *new)
        })?;
    } else {
        let mut json = Vec::with_capacity(32);
        match plan.results.iter().flatten().last() {
            last if plan.is_legacy => text::print_number(*last.ok_or(NO_NUMBER)?, &mut json),
            _ => print_array(&plan.results, &mut json),
        }
        ctx.reply.bulk(&json);
    }

    change.commit(ctx, &key, plan.edits, operation.event);
    Ok(())
}

/// Appends the JSON text of an array of numbers and nulls.
fn print_array(numbers: &[Option<Number>], out: &mut Vec<u8>) {
    out.push(b'[');
    for (index, number) in numbers.iter().enumerate() {
        out.extend((index > 0).then_some(b','));
        match number {
            Some(number) => text::print_number(*number, out),
            None => out.extend_from_slice(b"null"),
        }
    }
    out.push(b']');
}

/// `JSON.TOGGLE key path`. Replies: the new values; as 1 and 0 for a JSONPath, as `true` or `false`
/// for a legacy path.
pub(super) fn toggle(ctx: &mut Ctx<'_>, args: &Args<'_>, change: &mut Change) -> Outcome {
    let key = ctx.key(args.get(1));
    let plan =
        Targets::find(ctx, args, change, &key, args.get(2))?.plan(|found, previous, edits| {
            let View::Bool(old) = found.value.view() else {
                return Ok(None);
            };
            let new: bool = !*previous.unwrap_or(&old);
            let mut bytes = Vec::new();
            packed::push_bool(&mut bytes, new);
            edits.push(found.edit(Action::Set(bytes.into())));
            Ok(Some(new))
        })?;

    let no_bool = CmdError::Conflict("ERR Path does not exist or not a bool");
    plan.reply(&mut ctx.reply, no_bool, |reply, new| {
        if plan.is_legacy {
            reply.bulk(if *new { b"true" } else { b"false" })
        } else {
            reply.integer((*new).into())
        }
    })?;
    change.commit(ctx, &key, plan.edits, "json.toggle");
    Ok(())
}

/// `JSON.STRAPPEND key [path] string`. Replies: the new lengths, in bytes.
pub(super) fn strappend(ctx: &mut Ctx<'_>, args: &Args<'_>, change: &mut Change) -> Outcome {
    let (path, json) = match args.try_get(3) {
        Some(json) => (args.get(2), json),
        None => (DEFAULT_PATH, args.get(2)),
    };
    let key = ctx.key(args.get(1));
    let targets = Targets::find(ctx, args, change, &key, path)?;

    // As in Redis, an invalid argument is an error only if a string is matched.
    let parsed = parse_json(ctx, json, ErrorCode::Generic);
    let suffix = match parsed.as_ref().map(|parsed| packed::view(&parsed.bytes)) {
        Ok(View::String(suffix)) => Ok(suffix),
        Ok(_) => Err(EXPECTED_STRING),
        Err(error) => Err(error.clone()),
    };

    // Charge the budget for the bytes added at each match. If the path matches a string twice,
    // `previous` is its length after the earlier match.
    targets.check_growth(ctx, json.len())?;
    let plan = targets.plan(|found, previous, edits| {
        let View::String(old) = found.value.view() else {
            return Ok(None);
        };
        let suffix = suffix.clone()?;
        let len = LengthLimit::of(ctx).check_sum(*previous.unwrap_or(&old.len()), suffix.len())?;
        edits.push(found.edit(Action::Extend(suffix)));
        Ok(Some(len))
    })?;

    let no_string = CmdError::Conflict("ERR Path does not exist or not a string");
    plan.reply(&mut ctx.reply, no_string, |reply, len| reply.count(*len))?;
    change.commit(ctx, &key, plan.edits, "json.strappend");
    Ok(())
}
