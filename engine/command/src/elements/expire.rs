//! Setting, removing and reading the expire times (TTLs) of hash fields and set members.

use super::{
    ChangedElements, ElementList, Family, ListSyntax, edit_elements, element_expire_time,
    elements_at, find_collection, finish, has_collection, remove_where, unknown_argument,
};
use crate::collections::notify_key_miss;
use crate::expire::{ExpireCondition, Unit};
use crate::{CmdError, Ctx, Options, Outcome, refuse};
use dovetail_dataset::value::expiring::{Editor, expire_time_of, expire_times_of, is_expiring_tag};
use dovetail_resp::Args;
use std::ops::Range;

/// The reply for an element that does not exist.
const NO_ELEMENT: i64 = -2;
/// The reply for an element that has no expire time.
const NO_EXPIRE_TIME: i64 = -1;
/// The reply for an element for which NX, XX, GT or LT does not hold.
const CONDITION_NOT_MET: i64 = 0;
/// The reply for an element whose expire time was set or removed.
const CHANGED: i64 = 1;
/// The reply for an element that was removed, because its new expire time is in the past.
const REMOVED: i64 = 2;

/// HEXPIRE key time [NX | XX | GT | LT] FIELDS numfields field [field ...]
///
/// Replies for each element: 1 if the expire time was set, 2 if the expire time is in the past and the element was
/// removed, 0 if the condition does not hold, -2 if there is no such element.
///
/// # Errors
/// When the key holds another type, or an argument is wrong.
pub fn expire(ctx: &mut Ctx<'_>, args: &Args<'_>, family: &Family, unit: Unit) -> Outcome {
    let key = ctx.key(args.get(1));
    let entry = find_collection(ctx, &key, family)?;
    let expire_time = element_expire_time(ctx, args.get(2), unit)?;
    let (conditions, range) = read_conditions(ctx, args, family)?;
    let elements = args.iter_from(range.start).take(range.len());

    // `old` is `None` for a missing element, and `Some(None)` for an element without an expire time.
    let is_affected = |old: Option<Option<u64>>| {
        old.is_some_and(|old| {
            conditions
                .iter()
                .all(|condition| condition.allows(old, expire_time.into()))
        })
    };
    let unchanged = |old: Option<Option<u64>>| {
        if old.is_some() {
            CONDITION_NOT_MET
        } else {
            NO_ELEMENT
        }
    };

    // A command without an effect must not change the encoding, so the edit begins only at the first affected element.
    let old_times = elements.clone().map(expire_times_of(entry));
    let mut answers = Vec::with_capacity(elements.len());
    answers.extend(
        old_times
            .take_while(|old| !is_affected(*old))
            .map(unchanged),
    );

    ctx.reply.array(elements.len());
    let mut elements = elements.skip(answers.len()).peekable();
    let Some(&first) = elements.peek() else {
        answers.iter().for_each(|answer| ctx.reply.integer(*answer));
        return Ok(());
    };

    let mut changed = ChangedElements::default();
    if ctx.keyspace.is_past(expire_time) {
        changed.removed = remove_where(ctx, &key, elements, |entry, element| {
            let old = expire_time_of(entry, element);
            answers.push(if is_affected(old) {
                REMOVED
            } else {
                unchanged(old)
            });
            is_affected(old)
        });
        ctx.keyspace.stats.expired_elements += changed.removed.len() as u64;
    } else {
        changed.expire_time = Some(expire_time);
        edit_elements(ctx, &key, family, |editor, limits| {
            let mut set = |editor: &mut Editor<'_, '_>, element| {
                editor.set_expire_time(element, Some(expire_time), limits);
                changed.expiring.push(element);
                CHANGED
            };

            answers.push(set(editor, first));
            for element in elements.skip(1) {
                let old = editor.expire_time(element);
                answers.push(if is_affected(old) {
                    set(editor, element)
                } else {
                    unchanged(old)
                });
            }
        });
    }

    // Propagate and notify the changes, and remove the key if no element is left.
    finish(ctx, &key, family, &changed);
    answers.iter().for_each(|answer| ctx.reply.integer(*answer));
    Ok(())
}

/// Reads the arguments of HEXPIRE after the time. Returns the conditions, and the indexes of the elements.
fn read_conditions(
    ctx: &Ctx<'_>,
    args: &Args<'_>,
    family: &Family,
) -> Result<(Vec<ExpireCondition>, Range<usize>), CmdError> {
    let mut options = Options::from(args, 3);
    let mut list = ElementList::new(family, ListSyntax::Expire);
    let mut conditions = Vec::new();
    while let Some(arg) = options.peek() {
        if list.parse_if_next(ctx, &mut options)? {
            continue;
        }
        options.skip(1);
        let condition = ExpireCondition::named(arg).ok_or_else(|| unknown_argument(arg))?;
        if !conditions.contains(&condition) {
            conditions.push(condition);
        }
    }
    let range = list.finish()?;

    // Valkey accepts several conditions, and propagates them.
    if conditions.len() > 1 && !ctx.replays_records() {
        return refuse("ERR Multiple condition flags specified");
    }
    Ok((conditions, range))
}

/// HPERSIST key FIELDS numfields field [field ...]
///
/// Replies for each element: 1 when it has lost its expire time, -1 when it has none, -2 when there is no such element.
///
/// # Errors
/// When the key holds another type, or an argument is wrong.
pub fn persist(ctx: &mut Ctx<'_>, args: &Args<'_>, family: &Family) -> Outcome {
    let key = ctx.key(args.get(1));
    let key_exists = has_collection(ctx, &key, family)?;
    let elements = elements_at(family, args, 2)?;
    ctx.reply.array(elements.len());

    let entry = ctx.keyspace.peek_db(ctx.db).peek(&key);
    let entry = if key_exists { entry } else { None };
    // If no element has an expire time, the command must not change the encoding.
    if !entry.is_some_and(|entry| is_expiring_tag(entry.tag())) {
        for found in elements.map(expire_times_of(entry)) {
            ctx.reply.integer(if found.is_some() {
                NO_EXPIRE_TIME
            } else {
                NO_ELEMENT
            });
        }
        return Ok(());
    }

    let mut changed = ChangedElements::default();
    let answers: Vec<i64> = edit_elements(ctx, &key, family, |editor, limits| {
        let answer = |element| match editor.expire_time(element) {
            None => NO_ELEMENT,
            Some(None) => NO_EXPIRE_TIME,
            Some(Some(_)) => {
                editor.set_expire_time(element, None, limits);
                changed.persistent.push(element);
                CHANGED
            }
        };
        elements.map(answer).collect()
    });

    answers.iter().for_each(|answer| ctx.reply.integer(*answer));
    // Propagate and notify the changes.
    finish(ctx, &key, family, &changed);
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
    if ctx.keyspace.peek_db(ctx.db).inspect(&key).is_none() {
        notify_key_miss(ctx, &key);
    }
    let key_exists = has_collection(ctx, &key, family)?;
    let elements = elements_at(family, args, 2)?;

    let entry = ctx.keyspace.peek_db(ctx.db).peek(&key);
    debug_assert_eq!(entry.is_some(), key_exists, "the key was just looked up");
    let origin = unit.origin_ms(ctx);
    let in_unit = |unix_ms: u64| unix_ms.saturating_sub(origin).div_ceil(unit.millis);
    ctx.reply.array(elements.len());
    for expire_time in elements.map(expire_times_of(entry)) {
        ctx.reply.integer(match expire_time {
            None => NO_ELEMENT,
            Some(None) => NO_EXPIRE_TIME,
            Some(Some(unix_ms)) => i64::try_from(in_unit(unix_ms)).unwrap_or(i64::MAX),
        });
    }
    Ok(())
}
