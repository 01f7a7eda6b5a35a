//! Setting, removing and reading the expire times (TTLs) of hash fields and set members.

use super::{
    ChangedElements, Family, edit_elements, element_expire_time, elements_at, finish,
    has_collection, named_elements, remove_where,
};
use crate::expire::{ExpireCondition, Unit};
use crate::options::parse_positive;
use crate::{Ctx, Outcome};
use dovetail_dataset::value::expiring::{expire_time_of, expire_times_of, is_expiring_tag};
use dovetail_resp::Args;
use std::ops::Range;

/// HEXPIRE key time [NX | XX | GT | LT] FIELDS numfields field [field ...]
///
/// Replies for each element: 1 if the expire time was set, 2 if the expire time is in the past and the element was
/// removed, 0 if the condition does not hold, -2 if there is no such element.
///
/// # Errors
/// When the key holds another type, or an argument is wrong.
pub fn expire(ctx: &mut Ctx<'_>, args: &Args<'_>, family: &Family, unit: Unit) -> Outcome {
    let key = ctx.key(args.get(1));
    let is_there = has_collection(ctx, &key, family)?;
    let at = element_expire_time(ctx, args.get(2), unit)?;
    let (conditions, range) = read_conditions(ctx, args);
    let not_positive = "ERR Parameter `numFields` should be greater than 0";
    let elements = named_elements(family, args, range, not_positive)?;
    // `old` is `None` for a missing element, and `Some(None)` for an element without an expire time.
    let is_meant = |old: Option<Option<u64>>| {
        old.is_some_and(|old| conditions.iter().all(|it| it.allows(old, at.into())))
    };
    let unchanged = |old: Option<Option<u64>>| if old.is_some() { 0 } else { -2 };

    let entry = ctx.keyspace.peek_db(ctx.db).peek(&key);
    debug_assert!(is_there || entry.is_none(), "the key was just looked up");
    let olds = || elements.clone().map(expire_times_of(entry));
    ctx.reply.array(elements.len());
    // A command without an effect must not change the encoding, so it does not edit the collection.
    if !olds().any(is_meant) {
        olds().for_each(|old| ctx.reply.integer(unchanged(old)));
        return Ok(());
    }

    let mut changed = ChangedElements::default();
    let mut answers = Vec::new();
    if ctx.keyspace.is_past(at) {
        changed.removed = remove_where(ctx, &key, elements, |entry, element| {
            let old = expire_time_of(entry, element);
            answers.push(if is_meant(old) { 2 } else { unchanged(old) });
            is_meant(old)
        });
    } else {
        edit_elements(ctx, &key, family, |editor, limits| {
            for element in elements {
                let old = editor.expire_time(element);
                answers.push(if is_meant(old) { 1 } else { unchanged(old) });
                if is_meant(old) {
                    editor.set_expire_time(element, Some(at), limits);
                    changed.expiring.push(element);
                }
            }
        });
    }
    finish(ctx, &key, family, &changed, at);
    answers.iter().for_each(|answer| ctx.reply.integer(*answer));
    Ok(())
}

/// The conditions of HEXPIRE, and the position of the other arguments after the time. A client may give one condition.
/// Redis
/// 8.8 and Valkey also propagate several, and Redis propagates them behind the elements too.
fn read_conditions(ctx: &Ctx<'_>, args: &Args<'_>) -> (Vec<ExpireCondition>, Range<usize>) {
    let most = if ctx.replays_records() { usize::MAX } else { 1 };
    let conditions_from = |at| args.iter_from(at).map_while(ExpireCondition::named);
    let mut conditions: Vec<_> = conditions_from(3).take(most).collect();
    let mut range = 3 + conditions.len()..args.len();
    if ctx.replays_records()
        && let Some(count) = args.try_get(range.start + 1).and_then(parse_positive)
        && count < range.len() - 2
    {
        let before = conditions.len();
        conditions.extend(conditions_from(range.start + 2 + count));
        range.end -= conditions.len() - before;
    }
    (conditions, range)
}

/// HPERSIST key FIELDS numfields field [field ...]
///
/// Replies for each element: 1 when it has lost its expire time, -1 when it has none, -2 when there is no such element.
///
/// # Errors
/// When the key holds another type, or an argument is wrong.
pub fn persist(ctx: &mut Ctx<'_>, args: &Args<'_>, family: &Family) -> Outcome {
    let key = ctx.key(args.get(1));
    let is_there = has_collection(ctx, &key, family)?;
    let elements = elements_at(family, args, 2)?;
    ctx.reply.array(elements.len());
    let entry = ctx.keyspace.peek_db(ctx.db).peek(&key);
    let entry = entry.filter(|_| is_there);
    if !entry.is_some_and(|entry| is_expiring_tag(entry.tag())) {
        for found in elements.map(expire_times_of(entry)) {
            ctx.reply.integer(if found.is_some() { -1 } else { -2 });
        }
        return Ok(());
    }
    let mut changed = ChangedElements::default();
    let answers: Vec<i64> = edit_elements(ctx, &key, family, |editor, limits| {
        let answer = |element| match editor.expire_time(element) {
            None => -2,
            Some(None) => -1,
            Some(Some(_)) => {
                editor.set_expire_time(element, None, limits);
                changed.persistent.push(element);
                1
            }
        };
        elements.map(answer).collect()
    });
    answers.iter().for_each(|answer| ctx.reply.integer(*answer));
    finish(ctx, &key, family, &changed, 0);
    Ok(())
}

/// HTTL key FIELDS numfields field [field ...], and similar commands
///
/// Replies for each element: its expire time in `unit`, rounded up; -1 when it has no expire time, -2 when
/// there is no such element.
///
/// # Errors
/// When the key holds another type, or an argument is wrong.
pub fn reply_expire_times(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    family: &Family,
    unit: Unit,
) -> Outcome {
    let key = ctx.key(args.get(1));
    let is_there = has_collection(ctx, &key, family)?;
    let elements = elements_at(family, args, 2)?;
    let entry = ctx.keyspace.peek_db(ctx.db).read(&key);
    debug_assert_eq!(entry.is_some(), is_there, "the key was just looked up");
    let origin = unit.origin_ms(ctx);
    let shown = |at: u64| at.saturating_sub(origin).div_ceil(unit.millis);
    ctx.reply.array(elements.len());
    for expire_time in elements.map(expire_times_of(entry)) {
        ctx.reply.integer(match expire_time {
            None => -2,
            Some(None) => -1,
            Some(Some(at)) => i64::try_from(shown(at)).unwrap_or(i64::MAX),
        });
    }
    Ok(())
}
