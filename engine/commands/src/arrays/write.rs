//! The commands that change the elements or the cursor of an array.

use super::{INVALID_INDEX, PER_INDEX, index, indexes, reply_index, row, unsigned};
use dovetail_base::number::parse_i64;
use dovetail_command::collections::{finish_removal, notify_write};
use dovetail_command::rows::{DELETE, FAST_GROW, FAST_WRITE, GROW, UPDATE};
use dovetail_command::{CmdError, Ctx, Flags, Keys, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::{Edited, EventClasses, Stored};
use dovetail_dataset::value::array::{Array, Limits, index_before};
use dovetail_dataset::value::{TAG_ARRAY, Value};
use dovetail_memory::{Lookup, NewBody};
use dovetail_resp::Args;

const UPDATED: &[Keys] = &[Keys::first(UPDATE)];
const DELETED: &[Keys] = &[Keys::first(DELETE)];
const PER_VALUE: &str = "O(N) where N is the number of values";

pub(crate) const SPECS: &[Spec] = &[
    row("arset", -4, FAST_GROW, arset)
        .cost(PER_VALUE)
        .keys(UPDATED)
        .doc(
            "key index value [value ...]",
            "Writes values at consecutive indexes of an array.",
        ),
    row("armset", -4, FAST_GROW, armset)
        .cost(PER_VALUE)
        .keys(UPDATED)
        .doc(
            "key index value [index value ...]",
            "Writes values at any indexes of an array.",
        ),
    row("arinsert", -3, FAST_GROW, arinsert)
        .cost(PER_VALUE)
        .keys(UPDATED)
        .doc(
            "key value [value ...]",
            "Writes values at the cursor of an array, and advances it.",
        ),
    row("arring", -4, GROW, arring)
        .cost("O(N) where N is the number of values; a change of the size also moves the elements")
        .keys(UPDATED)
        .doc(
            "key size value [value ...]",
            "Writes values at the cursor of an array, which returns to 0 at the given size.",
        ),
    row("arseek", 3, FAST_WRITE, arseek)
        .keys(UPDATED)
        .doc("key index", "Moves the cursor of an array."),
    row("ardel", -3, FAST_WRITE, ardel)
        .cost(PER_INDEX)
        .keys(DELETED)
        .doc(
            "key index [index ...]",
            "Removes elements of an array, and leaves holes.",
        ),
    row("ardelrange", -4, Flags::WRITE, ardelrange)
        .cost("O(N) where N is the number of elements in the ranges")
        .keys(DELETED)
        .doc(
            "key start end [start end ...]",
            "Removes the elements of an array in ranges of indexes.",
        ),
];

/// Returns the array in `entry` for changing, or WRONGTYPE for another type.
#[inline]
fn array_mut<'a>(entry: &'a mut Edited<'_>) -> Result<&'a mut Array, CmdError> {
    match entry.object_mut() {
        Some(Value::Array(array)) => Ok(array),
        _ => Err(CmdError::WrongType),
    }
}

/// Calls `fill` with the array at argument 1, which is created if the key does not exist, and replies with the number that it returns.
/// `fill` writes at least one element, or fails before it changes anything. It does not fail for a new array.
#[inline]
fn write(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    event: &'static str,
    fill: impl FnOnce(&mut Array, Limits) -> Result<u64, CmdError>,
) -> Outcome {
    let key = ctx.key(args.get(1));
    let limits = Limits::of(&ctx.config.encodings);
    let db = ctx.keyspace.db(ctx.db);

    let (mut entry, stored) = match db.entry(&key) {
        Lookup::Occupied(entry) => (entry, Stored::Replaced),
        Lookup::Vacant(vacant) => {
            let array = Box::new(Value::Array(Box::new(Array::new(limits))));
            (
                vacant.insert(TAG_ARRAY, NewBody::Object(array), None),
                Stored::Created,
            )
        }
    };

    let number = fill(array_mut(&mut entry)?, limits)?;
    db.changed(key.bytes);
    notify_write(ctx, &key, stored, EventClasses::ARRAY, event);
    reply_index(&mut ctx.reply, number);
    Ok(())
}

/// Tells change data capture that the change of the array at argument 1 concerns only these `indexes`.
#[inline]
fn describe(ctx: &Ctx<'_>, args: &Args<'_>, indexes: impl Iterator<Item = u64>) {
    if ctx.keyspace.journal().is_some() {
        let key = ctx.keyspace.key(args.get(1));
        let db = ctx.keyspace.peek_db(ctx.db);
        db.describe_change(&key, |edits, entry| edits.array_wrote(entry, indexes));
    }
}

/// Writes the `pairs` of index and value. Returns how many holes they have filled.
#[inline]
fn set_all<'a>(
    array: &mut Array,
    pairs: impl Iterator<Item = (u64, &'a [u8])>,
    limits: Limits,
) -> u64 {
    pairs
        .map(|(index, value)| u64::from(array.set(index, value, limits)))
        .sum()
}

/// Replies: how many holes were filled.
fn arset(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let (first, values) = (index(args.get(2))?, args.iter_from(3));
    let Some(end) = first.checked_add(values.len() as u64) else {
        return refuse("ERR array index overflow");
    };
    write(ctx, args, "arset", |array, limits| {
        Ok(set_all(array, (first..end).zip(values), limits))
    })?;
    describe(ctx, args, first..end);
    Ok(())
}

/// Replies: how many holes were filled.
fn armset(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if !args.len().is_multiple_of(2) {
        return Err(ctx.arity_error());
    }
    let pairs = indexes(args, 2)?.zip(args.iter_from(3).step_by(2));
    write(ctx, args, "armset", |array, limits| {
        Ok(set_all(array, pairs, limits))
    })?;
    describe(ctx, args, args.iter_from(2).step_by(2).filter_map(unsigned));
    Ok(())
}

/// Replies: the last index that was written.
fn arinsert(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let values = args.iter_from(2);
    let mut written = 0..0;
    write(ctx, args, "arinsert", |array, limits| {
        let Some(end) = array.cursor.checked_add(values.len() as u64) else {
            return Err(CmdError::Conflict("ERR insert index overflow"));
        };
        written = array.cursor..end;
        set_all(array, written.clone().zip(values), limits);
        array.cursor = end;
        Ok(end - 1)
    })?;
    describe(ctx, args, written);
    Ok(())
}

/// Replies: the last index that was written.
fn arring(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let size = match parse_i64(args.get(2)) {
        None => return refuse("ERR invalid size"),
        Some(..=0) => return refuse("ERR size must be positive"),
        Some(size) => size.unsigned_abs(),
    };
    // `None` if the ring is resized, which moves all its elements.
    let mut first_written = None;
    let is_replayed = ctx.replays_records();
    write(ctx, args, "arring", |array, limits| {
        if !is_replayed && hole_hides_elements(array, size) {
            return refuse(
                "ERR resizing the ring would drop the elements behind a hole; fill the hole or delete them first",
            );
        }
        first_written = array.fits_ring(size).then_some(array.cursor % size);
        array.fit_to_ring(size, limits);
        for value in args.iter_from(3) {
            let index = array.cursor % size;
            array.set(index, value, limits);
            array.cursor = index + 1;
        }
        Ok(array.cursor - 1)
    })?;

    if let Some(first) = first_written {
        let written = (first..size).chain(0..first);
        describe(ctx, args, written.take(args.len() - 3));
    }
    Ok(())
}

/// Whether [`Array::fit_to_ring`] would drop elements that are among the `size` newest indexes, because a hole comes before them.
fn hole_hides_elements(array: &Array, size: u64) -> bool {
    if array.fits_ring(size) {
        return false;
    }
    let end = array.end();
    let newest = array.newest() % end;
    let len = size.min(end);

    let oldest = index_before(newest, len - 1, end);
    let elements = if oldest <= newest {
        array.count_in(oldest, newest)
    } else {
        array.count_in(oldest, end - 1) + array.count_in(0, newest)
    };
    (0..elements as u64).any(|age| array.get(index_before(newest, age, end)).is_none())
}

/// Replies: 1, or 0 if the key does not exist.
fn arseek(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let cursor = unsigned(args.get(2)).ok_or(INVALID_INDEX)?;
    let key = ctx.key(args.get(1));
    let db = ctx.keyspace.db(ctx.db);
    let Some(mut entry) = db.edit(&key) else {
        ctx.reply.integer(0);
        return Ok(());
    };
    array_mut(&mut entry)?.cursor = cursor;
    db.changed(key.bytes);
    ctx.notify(EventClasses::ARRAY, "arseek", key.bytes);
    ctx.reply.integer(1);
    Ok(())
}

/// Calls `remove` with the array at argument 1, and removes the key with its last element. Replies: how many elements were removed.
fn remove(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    event: &'static str,
    remove: impl FnOnce(&mut Array, Limits),
) -> Outcome {
    let key = ctx.key(args.get(1));
    let limits = Limits::of(&ctx.config.encodings);
    let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(&key) else {
        ctx.reply.integer(0);
        return Ok(());
    };

    let array = array_mut(&mut entry)?;
    let count = array.count();
    remove(array, limits);
    let removed = count - array.count();

    finish_removal(ctx, &key, EventClasses::ARRAY, event, removed, count);
    ctx.reply.count(removed);
    Ok(())
}

fn ardel(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let indexes = indexes(args, 1)?;
    let mut has_removed = false;
    remove(ctx, args, "ardel", |array, limits| {
        for index in indexes {
            has_removed |= array.remove(index, limits);
        }
    })?;
    if has_removed {
        describe(ctx, args, args.iter_from(2).filter_map(unsigned));
    }
    Ok(())
}

fn ardelrange(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if !args.len().is_multiple_of(2) {
        return Err(ctx.arity_error());
    }
    let mut bounds = indexes(args, 1)?;
    remove(ctx, args, "ardelrange", |array, limits| {
        while let (Some(start), Some(end)) = (bounds.next(), bounds.next()) {
            array.remove_range(start.min(end), start.max(end), limits);
        }
    })
}
