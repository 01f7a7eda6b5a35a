//! Arrays: code that their commands share.
//!
//! Not here: changing elements and the cursor (`write`); reading them (`read`); AROP (`aggregate`); ARGREP (`grep`), and its
//! regular expressions (`regex`).
//! The commands are propagated as they were sent: no server that lacks them has the type.

pub(crate) mod aggregate;
pub(crate) mod grep;
pub(crate) mod read;
mod regex;
pub(crate) mod write;

use dovetail_base::double::after_space;
use dovetail_base::number::parse_u64;
use dovetail_command::budget::{Budget, value_input};
use dovetail_command::collections::notify_key_miss;
use dovetail_command::options::integer;
use dovetail_command::spec::Handler;
use dovetail_command::{CmdError, Ctx, Flags, Group, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::value::Value;
use dovetail_dataset::value::array::{Array, INDEX_MAX};
use dovetail_memory::Body;
use dovetail_resp::{Args, Reply};

/// The row of a command of this family. Its cost is O(1) unless [`Spec::cost()`] sets another.
const fn row(name: &'static str, arity: i16, flags: Flags, run: Handler) -> Spec {
    let spec = Spec::new(name, arity, run).flags(flags);
    spec.of(Group::Array, "8.8.0", "O(1)")
}

const IN_RANGE: &str = "O(N) where N is the number of elements in the range";
const PER_INDEX: &str = "O(N) where N is the number of indexes";
const INVALID_INDEX: &str = "ERR invalid array index";

/// Returns the array in `entry`, or WRONGTYPE for another type.
#[inline]
fn array_of(entry: Entry<'_>) -> Result<&Array, CmdError> {
    match entry.body() {
        Body::Object(Value::Array(array)) => Ok(array),
        _ => Err(CmdError::WrongType),
    }
}

/// Calls `reply` with the array at argument 1; with `None` if the key does not exist.
#[inline]
fn read<'r>(
    ctx: &mut Ctx<'r>,
    args: &Args<'_>,
    reply: impl FnOnce(Option<&Array>, &mut Reply<'r>) -> Outcome,
) -> Outcome {
    let key = ctx.key(args.get(1));
    if let Some(entry) = ctx.keyspace.peek_db(ctx.db).read(&key) {
        return reply(Some(array_of(entry)?), &mut ctx.reply);
    }
    notify_key_miss(ctx, &key);
    reply(None, &mut ctx.reply)
}

/// The budget of a command that reads the array at argument 1.
fn budget(ctx: &Ctx<'_>, args: &Args<'_>) -> Budget {
    let budget = ctx.budget(args);
    let entry = ctx.keyspace.peek_db(ctx.db).peek(&ctx.key(args.get(1)));
    budget.add_input(entry.map_or(0, value_input));
    budget
}

/// Parses a number from 0 to 2^64 - 1.
#[inline]
fn unsigned(arg: &[u8]) -> Option<u64> {
    parse_u64(arg).or_else(|| unsigned_as_in_c(arg))
}

/// Parses the forms of a number that only `strtoull` accepts. Redis accepts them, and sends them to
/// its replicas.
#[cold]
fn unsigned_as_in_c(arg: &[u8]) -> Option<u64> {
    let text = after_space(arg.split(|byte| *byte == 0).next()?);
    let parse = |digits| str::from_utf8(digits).ok()?.parse::<u64>().ok();
    match text {
        [b'-', b'+', ..] => None,
        // Redis looks for a minus sign only in the first byte. After a space, `strtoull` wraps the
        // number around.
        [b'-', digits @ ..] if arg.starts_with(b"-") => parse(digits).filter(|number| *number == 0),
        [b'-', digits @ ..] => parse(digits).map(u64::wrapping_neg),
        digits => parse(digits),
    }
}

#[inline]
fn index(arg: &[u8]) -> Result<u64, CmdError> {
    match unsigned(arg) {
        Some(index @ ..=INDEX_MAX) => Ok(index),
        _ => refuse(INVALID_INDEX),
    }
}

/// Checks that every `step`th argument from 2 on is an index, and returns these.
fn indexes<'a>(
    args: &Args<'a>,
    step: usize,
) -> Result<impl Iterator<Item = u64> + use<'a>, CmdError> {
    let texts = args.iter_from(2).step_by(step);
    texts.clone().try_for_each(|arg| index(arg).map(drop))?;
    Ok(texts.filter_map(unsigned))
}

/// The start and the end of the range at the arguments 2 and 3.
fn bounds(args: &Args<'_>) -> Result<(u64, u64), CmdError> {
    Ok((index(args.get(2))?, index(args.get(3))?))
}

/// Parses the value of the option LIMIT.
fn limit(arg: &[u8]) -> Result<usize, CmdError> {
    match integer(arg)? {
        ..=0 => refuse("ERR LIMIT must be positive"),
        limit => Ok(usize::try_from(limit).unwrap_or(usize::MAX)),
    }
}

/// Writes an index or a length: as a big number if it is too large for an integer of the protocol.
#[inline]
fn reply_index(reply: &mut Reply<'_>, index: u64) {
    match i64::try_from(index) {
        Ok(index) => reply.integer(index),
        Err(_) => reply.big_number(&index.to_string()),
    }
}

/// Writes an index and its element as an array of two.
fn reply_pair(reply: &mut Reply<'_>, index: u64, text: &[u8]) {
    reply.array(2);
    reply_index(reply, index);
    reply.bulk(text);
}
