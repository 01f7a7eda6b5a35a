//! INCR, DECR, INCRBY, DECRBY and INCRBYFLOAT.

use super::{propagate_set, row};
use dovetail_base::long_double::LongDouble;
use dovetail_command::collections::notify_write;
use dovetail_command::options::integer;
use dovetail_command::paged_strings::{PAGES_OF_SHORT_STRING, is_too_long_to_join};
use dovetail_command::rows::{CHANGE, FAST_GROW};
use dovetail_command::spec::Handler;
use dovetail_command::string_edits::text_of;
use dovetail_command::{CmdError, Ctx, Keys, Outcome, Spec};
use dovetail_dataset::keyspace::{Entry, EventClasses, ExpireTime, Stored};
use dovetail_dataset::value::string::{StringRef, TAG_STRING, text_body_of};
use dovetail_memory::{Body, NewBody};
use dovetail_resp::Args;

const fn counter(name: &'static str, arity: i16, since: &'static str, run: Handler) -> Spec {
    row(name, arity, since, FAST_GROW, run)
        .pages(PAGES_OF_SHORT_STRING)
        .keys(const { &[Keys::first(CHANGE)] })
}

pub(crate) const SPECS: &[Spec] = &[
    counter("incr", 2, "1.0.0", |ctx, args| add(ctx, args, 1)).doc(
        "key",
        "Adds one to the integer at a key; a missing key counts as 0.",
    ),
    counter("decr", 2, "1.0.0", |ctx, args| add(ctx, args, -1)).doc(
        "key",
        "Subtracts one from the integer at a key; a missing key counts as 0.",
    ),
    counter("incrby", 3, "1.0.0", |ctx, args| {
        add(ctx, args, integer(args.get(2))?)
    })
    .doc(
        "key increment",
        "Adds to the integer at a key; a missing key counts as 0.",
    ),
    counter("decrby", 3, "1.0.0", decrby).doc(
        "key decrement",
        "Subtracts from the integer at a key; a missing key counts as 0.",
    ),
    counter("incrbyfloat", 3, "2.6.0", incrbyfloat).doc(
        "key increment",
        "Adds to the number at a key; a missing key counts as 0.",
    ),
];

/// The string in `entry`, to be parsed as a number. A string that is far too long for one is not read, and counts as empty.
pub(super) fn digits_in(entry: Entry<'_>) -> Result<StringRef<'_>, CmdError> {
    if is_too_long_to_join(entry) {
        return Ok(StringRef::Inline(b""));
    }
    text_of(entry)
}

fn decrby(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let by = integer(args.get(2))?.checked_neg();
    add(ctx, args, by.ok_or("ERR decrement would overflow")?)
}

/// `INCRBYFLOAT key increment`.
/// Replies: the sum, with at most 17 digits after the decimal point.
fn incrbyfloat(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let by = || LongDouble::parse(args.get(2)).ok_or(CmdError::NotFloat);
    let db = ctx.keyspace.db(ctx.db);
    let mut text = Vec::new();

    let stored = match db.edit(&key) {
        Some(mut entry) => {
            let old = LongDouble::parse(digits_in(entry.as_ref())?.as_bytes());
            let sum = old
                .ok_or_else(|| CmdError::NotFloat.into_conflict())?
                .plus(by()?);
            sum.ok_or(CmdError::NanOrInfinity)?.write(&mut text);
            entry.set(TAG_STRING, text_body_of(&text));
            db.changed(key.bytes);
            Stored::Replaced
        }
        None => {
            let sum = LongDouble::ZERO.plus(by()?);
            sum.ok_or(CmdError::NanOrInfinity)?.write(&mut text);
            let stored = db.put(&key, TAG_STRING, text_body_of(&text), ExpireTime::Clear);
            debug_assert_eq!(stored, Stored::Created, "the key was not found");
            stored
        }
    };

    notify_write(ctx, &key, stored, EventClasses::STRING, "incrbyfloat");
    debug_assert!(
        LongDouble::parse(&text).is_some(),
        "the next INCRBYFLOAT could not read the sum"
    );
    propagate_set(ctx, key.bytes, &text, ExpireTime::Keep);
    ctx.reply.bulk(&text);
    Ok(())
}

/// Adds `by` to the integer at the key. A value that is stored as an integer changes in place.
fn add(ctx: &mut Ctx<'_>, args: &Args<'_>, by: i64) -> Outcome {
    let key = ctx.key(args.get(1));
    let db = ctx.keyspace.db(ctx.db);

    let (sum, stored) = match db.edit(&key) {
        Some(mut entry) => {
            let old = match entry.body() {
                Body::Int(old) => old,
                _ => integer(digits_in(entry.as_ref())?.as_bytes())
                    .map_err(CmdError::into_conflict)?,
            };
            let sum = old.checked_add(by).ok_or(CmdError::Overflow)?;
            entry.set(TAG_STRING, NewBody::Int(sum));
            debug_assert!(
                matches!(entry.body(), Body::Int(stored) if stored == sum),
                "the reply is not the number that is stored"
            );
            db.changed(key.bytes);
            (sum, Stored::Replaced)
        }
        None => {
            let stored = db.put(&key, TAG_STRING, NewBody::Int(by), ExpireTime::Clear);
            debug_assert_eq!(stored, Stored::Created, "the key was not found");
            (by, stored)
        }
    };

    notify_write(ctx, &key, stored, EventClasses::STRING, "incrby");
    ctx.reply.integer(sum);
    Ok(())
}
