//! Hashes: incrementing numbers in fields.

use super::{hash_of, limits, row, set_fields};
use crate::common::pages;
use dovetail_base::long_double::LongDouble;
use dovetail_base::number::{Digits, parse_i64};
use dovetail_command::elements::{FIELDS, notify, record_kept_expire_time};
use dovetail_command::options::integer;
use dovetail_command::rows::{CHANGE, FAST_GROW};
use dovetail_command::{CmdError, Ctx, Keys, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::Key;
use dovetail_dataset::value::expiring::{expire_time_of, is_expiring_tag};
use dovetail_dataset::value::hash::{self, HashRef};
use dovetail_dataset::value::{Item, with_text};
use dovetail_resp::Args;

pub(crate) const SPECS: &[Spec] = &[
    row("hincrby", 4, "2.0.0", FAST_GROW, hincrby)
        .pages(pages::first_element)
        .keys(&[Keys::first(CHANGE)])
        .doc(
            "key field increment",
            "Increments the integer in a field of a hash.",
        ),
    row("hincrbyfloat", 4, "2.6.0", FAST_GROW, hincrbyfloat)
        .pages(pages::first_element)
        .keys(&[Keys::first(CHANGE)])
        .doc(
            "key field increment",
            "Increments the floating-point number in a field of a hash.",
        ),
];

fn field_of<'c>(
    ctx: &'c Ctx<'_>,
    key: &Key<'_>,
    field: &[u8],
) -> Result<Option<Item<'c>>, CmdError> {
    let entry = ctx.keyspace.peek_db(ctx.db).find(key);
    let hash = entry.map(hash_of).transpose()?;
    Ok(hash.and_then(|hash| hash.get(field)))
}

/// Stores a number in `field`, without changing the field's expire time.
fn store_number(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    field: &[u8],
    text: &[u8],
    event: &'static str,
) -> Result<(), CmdError> {
    let entry = ctx.keyspace.peek_db(ctx.db).peek(key);
    let entry = entry.filter(|entry| is_expiring_tag(entry.tag()));
    let has_ttl = entry.is_some_and(|entry| matches!(expire_time_of(entry, field), Some(Some(_))));

    if !has_ttl {
        set_fields(ctx, key, [field, text].into_iter(), event)?;
    } else {
        let limits = limits(ctx);
        let db = ctx.keyspace.db(ctx.db);
        let mut entry = db.edit(key).expect("the key was just found");
        let is_new = hash::set_keeping_expire_time(&mut entry, field, text, &limits);
        debug_assert!(!is_new, "a field without a value has a deadline");
        db.changed(key.bytes);
        db.describe_change(key, |edits, entry| edits.wrote(entry, [field].into_iter()));
        notify(ctx, key, FIELDS, event, [field].into_iter());
    }

    debug_assert!(
        has_value(ctx, key, field, text),
        "the reply is not the number that the field has now"
    );
    Ok(())
}

/// For debug assertions: whether `field` of the hash at `key` has the value `text`.
fn has_value(ctx: &Ctx<'_>, key: &Key<'_>, field: &[u8], text: &[u8]) -> bool {
    let store = ctx.keyspace.peek_db(ctx.db).store();
    let hash = store.find(key.hash, key.bytes).and_then(HashRef::of);
    let value = hash.and_then(|hash| hash.get(field));
    value.is_some_and(|value| with_text(value, |value| value == text))
}

fn hincrby(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let by = integer(args.get(3))?;
    let key = ctx.key(args.get(1));
    let field = args.get(2);
    let old = match field_of(ctx, &key, field)? {
        None => 0,
        Some(Item::Int(old)) => old,
        Some(Item::Bytes(text)) => {
            parse_i64(text).ok_or(CmdError::Conflict("ERR hash value is not an integer"))?
        }
    };
    let sum = old.checked_add(by).ok_or(CmdError::Overflow)?;
    let digits = Digits::of(sum);
    store_number(ctx, &key, field, digits.as_bytes(), "hincrby")?;
    ctx.reply.integer(sum);
    Ok(())
}

/// `HINCRBYFLOAT key field increment`. Replies: the sum, as it is stored.
fn hincrbyfloat(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let by = LongDouble::parse(args.get(3)).ok_or(CmdError::NotFloat)?;
    // `plus` returns `None` unless the sum is finite, so this tests the increment itself.
    if LongDouble::ZERO.plus(by).is_none() {
        return refuse("ERR value is NaN or Infinity");
    }

    let key = ctx.key(args.get(1));
    let field = args.get(2);
    let old = match field_of(ctx, &key, field)? {
        None => LongDouble::ZERO,
        Some(value) => with_text(value, LongDouble::parse)
            .ok_or(CmdError::Conflict("ERR hash value is not a float"))?,
    };

    let sum = old.plus(by).ok_or(CmdError::NanOrInfinity)?;
    let mut text = Vec::new();
    sum.write(&mut text);
    debug_assert!(
        LongDouble::parse(&text).is_some(),
        "the next HINCRBYFLOAT could not read the sum"
    );

    store_number(ctx, &key, field, &text, "hincrbyfloat")?;
    // Propagate the result, because other servers may round differently.
    ctx.propagate_as(&[b"HSET", key.bytes, field, &text]);
    // On replay, HSET removes the field's expire time, so propagate that time again. HSETEX would be shorter, but
    // Redis 7.4 has such fields and lacks that command.
    record_kept_expire_time(ctx, &key, field);
    ctx.reply.bulk(&text);
    Ok(())
}
