//! Shared code of the commands on lists, hashes, sets and sorted sets.

use super::{CmdError, Ctx, Options, Outcome};
use crate::options::{deadline_in, parse_as, parse_positive};
use dovetail_base::Micros;
use dovetail_base::long_double::LongDouble;
use dovetail_dataset::keyspace::{Edited, Entry, EventClasses, Key, Stored};
use dovetail_dataset::value::expiring::is_hollow;
use dovetail_dataset::value::{Item, elements_of};
use dovetail_resp::{Args, Reply};
use std::ops::Range;

/// The maximum number of elements in one RPUSH or SADD that [`propagate_stored`] propagates.
const ELEMENTS_PER_RECORD: usize = 1024;

/// Writes an element to the reply as a bulk string, also if it is stored as an integer.
#[inline]
pub fn reply_item(reply: &mut Reply<'_>, item: Item<'_>) {
    match item {
        Item::Int(value) => reply.bulk_integer(value),
        Item::Bytes(bytes) => reply.bulk(bytes),
    }
}

/// Propagates a removal of `key`, then its `elements` as `name` commands (RPUSH or SADD), instead of the running
/// command. Needed when a replay of that command could read different elements from its source keys.
pub fn propagate_stored(
    ctx: &mut Ctx<'_>,
    name: &str,
    key: &Key<'_>,
    elements: impl Iterator<Item = impl AsRef<[u8]>>,
) {
    if !ctx.propagation.is_recording() {
        return;
    }
    let is_lazy = ctx.config.memory.lazyfree_lazy_server_del;
    ctx.propagate_removal(key.bytes, is_lazy);
    let elements: Vec<_> = elements.collect();
    for chunk in elements.chunks(ELEMENTS_PER_RECORD) {
        let head = [name.as_bytes(), key.bytes];
        propagate_list(ctx, &head, chunk.iter().map(AsRef::as_ref));
    }
}

/// Propagates the command that consists of the arguments in `head` and then `rest`, instead of the running command.
pub fn propagate_list<'w>(ctx: &mut Ctx<'_>, head: &[&[u8]], rest: impl Iterator<Item = &'w [u8]>) {
    if ctx.propagation.is_recording() {
        let mut argv = Vec::with_capacity(head.len() + rest.size_hint().0);
        argv.extend_from_slice(head);
        rest.for_each(|arg| argv.push(arg));
        ctx.propagate_as(&argv);
    }
}

/// Adds the keyspace notification `keymiss`: a read did not find `key`.
#[inline]
pub fn notify_key_miss(ctx: &mut Ctx<'_>, key: &Key<'_>) {
    ctx.notify(EventClasses::KEY_MISS, "keymiss", key.bytes);
}

/// Notifies `keymiss` if `key` does not exist. For commands that cannot notify while they hold the key's value.
#[inline]
pub fn notify_if_missing(ctx: &mut Ctx<'_>, key: &Key<'_>) {
    let is_enabled = ctx.keyspace.notifies().contains(EventClasses::KEY_MISS);
    if is_enabled && ctx.keyspace.peek_db(ctx.db).peek(key).is_none() {
        notify_key_miss(ctx, key);
    }
}

/// Calls `found` to reply from the value of the key at argument 1, or `missing` if the key does not exist.
///
/// # Errors
/// The errors of `found`.
#[inline]
pub fn read<'r>(
    ctx: &mut Ctx<'r>,
    args: &Args<'_>,
    missing: impl FnOnce(&mut Reply<'r>),
    found: impl FnOnce(Entry<'_>, &mut Reply<'r>) -> Outcome,
) -> Outcome {
    let key = ctx.key(args.get(1));
    let Some(entry) = ctx.keyspace.peek_db(ctx.db).read(&key) else {
        missing(&mut ctx.reply);
        notify_key_miss(ctx, &key);
        return Ok(());
    };
    found(entry, &mut ctx.reply)
}

/// Replies with a number computed from the value of the key at argument 1; 0 when the key does not exist.
///
/// # Errors
/// The errors of `number`.
#[inline]
pub fn read_number(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    number: impl FnOnce(Entry<'_>) -> Result<usize, CmdError>,
) -> Outcome {
    let found = |entry: Entry<'_>, reply: &mut Reply<'_>| {
        reply.count(number(entry)?);
        Ok(())
    };
    read(ctx, args, |reply| reply.integer(0), found)
}

/// Removes elements from a collection, for a request of the form `COMMAND key element [element ...]`. If the
/// collection becomes empty, its key is removed.
///
/// Replies: how many elements were removed.
///
/// # Errors
/// The errors of `len_of`.
#[inline]
pub fn remove_elements(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    class: EventClasses,
    event: &'static str,
    len_of: impl FnOnce(Entry<'_>) -> Result<usize, CmdError>,
    mut remove: impl FnMut(&mut Edited<'_>, &[u8]) -> bool,
) -> Outcome {
    let key = ctx.key(args.get(1));
    let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(&key) else {
        ctx.reply.integer(0);
        return Ok(());
    };
    let len = len_of(entry.as_ref())?;
    debug_assert!(len > 0, "a key holds an empty collection");

    let mut removed = 0;
    for arg in args.iter_from(2) {
        removed += usize::from(remove(&mut entry, arg));
        if removed == len {
            break;
        }
    }

    finish_removal(ctx, &key, class, event, removed, len);
    if removed > 0 {
        let db = ctx.keyspace.peek_db(ctx.db);
        db.describe_change(&key, |edits, _| edits.removed(args.iter_from(2)));
    }
    ctx.reply.count(removed);
    Ok(())
}

/// Ends the removal of `removed` elements from the collection at `key`, which had `len` elements: counts the change
/// and adds the notification `event`. If `removed` is `len`, it calls [`remove_emptied`]. A caller that has not emptied
/// a hash or a set itself must propagate the removal of the key.
#[inline]
pub fn finish_removal(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    class: EventClasses,
    event: &'static str,
    removed: usize,
    len: usize,
) {
    debug_assert!(removed <= len, "{event} removes {removed} of {len}");
    if removed > 0 {
        ctx.keyspace.db(ctx.db).changed_elements(key.bytes, removed);
        ctx.notify(class, event, key.bytes);
    }
    if removed == len {
        remove_emptied(ctx, key);
    }

    debug_assert!(
        has_elements(ctx, key, len - removed),
        "{event} has removed another number of elements than {removed} of {len}"
    );
}

/// Whether the collection at `key` has exactly `count` elements. If `count` is 0, whether the key is missing: empty
/// collections are not stored. For assertions after a change; it does not count as an access to the key.
#[must_use]
pub fn has_elements(ctx: &Ctx<'_>, key: &Key<'_>, count: usize) -> bool {
    let store = ctx.keyspace.peek_db(ctx.db).store();
    let found = store.find(key.hash, key.bytes);
    // An expired key is hidden from clients, but may stay stored until another server sends its removal.
    let is_due = |at: Option<u64>| at.is_some_and(|at| ctx.keyspace.is_due(at));
    let found =
        found.filter(|entry| !is_hollow(*entry) && (count > 0 || !is_due(entry.expire_time())));
    let found = found.map(elements_of);
    found == (count > 0).then_some(Some(count))
}

/// Adds the keyspace notification `event` for a written collection, preceded by `new` if its key was just created.
#[inline]
pub fn notify_write(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    stored: Stored,
    class: EventClasses,
    event: &'static str,
) {
    // Most servers send no notifications, so only this test is inlined into the callers.
    if !ctx.keyspace.notifies().is_empty() {
        add_write_events(ctx, key, stored, class, event);
    }
}

fn add_write_events(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    stored: Stored,
    class: EventClasses,
    event: &'static str,
) {
    if stored == Stored::Created {
        ctx.notify(EventClasses::NEW, "new", key.bytes);
    }
    ctx.notify(class, event, key.bytes);
}

/// Removes the key of a collection that has become empty. The caller has already counted the change.
///
/// If the collection still stores expired elements, the key is only hidden from clients until they are removed. The
/// reason: a replica still has those elements, so the same command does not remove the key there.
pub fn remove_emptied(ctx: &mut Ctx<'_>, key: &Key<'_>) {
    let store = ctx.keyspace.peek_db(ctx.db).store();
    let found = store.find(key.hash, key.bytes);
    debug_assert!(found.is_some(), "a key is removed that does not exist");
    if found.is_some_and(is_hollow) {
        return;
    }
    ctx.keyspace.db(ctx.db).remove_emptied(key);
    ctx.notify(EventClasses::GENERIC, "del", key.bytes);
}

/// Removes an existing key and adds the notification `del`.
pub fn remove_key(ctx: &mut Ctx<'_>, key: &Key<'_>) {
    let was_there = ctx.keyspace.db(ctx.db).remove(key);
    debug_assert!(was_there, "clients are told of the removal of no key");
    ctx.notify(EventClasses::GENERIC, "del", key.bytes);
}

/// Like [`remove_key`], but does nothing if the key does not exist.
pub fn remove_if_exists(ctx: &mut Ctx<'_>, key: &Key<'_>) {
    if ctx.keyspace.peek_db(ctx.db).peek(key).is_some() {
        remove_key(ctx, key);
    }
}

/// `arg` as an integer of at least 0.
///
/// # Errors
/// [`CmdError::NotPositive`] for anything else.
pub fn non_negative(arg: &[u8]) -> Result<usize, CmdError> {
    parse_as(arg).ok_or(CmdError::NotPositive)
}

/// The indexes from `start` to `stop`, both included, in a collection of `len` elements. Negative
/// numbers count from the end. The range is cut at both ends of the collection.
#[must_use]
pub fn range_of(start: i64, stop: i64, len: usize) -> Range<usize> {
    let len = i64::try_from(len).unwrap_or(i64::MAX);
    let from_end = |index: i64| if index < 0 { index + len } else { index };
    let start = from_end(start).max(0);
    let end = from_end(stop).min(len - 1) + 1;
    debug_assert!(
        start >= 0 && end <= len,
        "the range {start}..{end} is not cut at the ends of a collection of {len} elements"
    );
    match (usize::try_from(start), usize::try_from(end)) {
        (Ok(start), Ok(end)) if start < end => start..end,
        _ => 0..0,
    }
}

/// Reads the `numkeys` argument at index `at`.
///
/// # Errors
/// When it is not an integer above 0.
pub fn key_count(args: &Args<'_>, at: usize) -> Result<usize, CmdError> {
    Ok(parse_positive(args.get(at)).ok_or("ERR numkeys should be greater than 0")?)
}

/// Reads the value of the option LIMIT of SINTERCARD and ZINTERCARD; 0 means no limit.
///
/// # Errors
/// When it is not an integer of at least 0.
pub fn count_limit(options: &mut Options<'_>) -> Result<u64, CmdError> {
    Ok(parse_as(options.value()?).ok_or("ERR LIMIT can't be negative")?)
}

/// The deadline for a timeout in seconds, with an optional fraction; `None` for 0: no timeout.
///
/// # Errors
/// When it is not a number, negative, or too large.
pub fn wait_deadline(ctx: &Ctx<'_>, arg: &[u8]) -> Result<Option<Micros>, CmdError> {
    let secs = LongDouble::parse(arg).ok_or("ERR timeout is not a float or out of range")?;
    let millis = u64::try_from(secs.thousandths()).map_err(|_| "ERR timeout is negative")?;
    deadline_in(ctx, millis)
}
