//! Shared code of the commands on lists, hashes, sets and sorted sets.

use super::options::is;
use super::{CmdError, Ctx, Options, Outcome};
use dovetail_base::Micros;
use dovetail_base::long_double::LongDouble;
use dovetail_base::number::{Digits, parse_i64};
use dovetail_dataset::keyspace::{Edited, Entry, EventClasses, Key, Stored};
use dovetail_dataset::value::expiring::is_hollow;
use dovetail_dataset::value::{Item, elements_of};
use dovetail_resp::{Args, Reply};
use std::ops::Range;

/// The maximum number of elements in one RPUSH or SADD that [`propagate_stored`] propagates.
const ELEMENTS_PER_RECORD: usize = 1024;

/// Writes an element to the reply.
#[inline]
pub fn reply_item(reply: &mut Reply<'_>, item: Item<'_>) {
    match item {
        Item::Int(value) => reply.bulk(Digits::of(value).as_bytes()),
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
    for some in elements.chunks(ELEMENTS_PER_RECORD) {
        let head = [name.as_bytes(), key.bytes];
        let words: Vec<&[u8]> = head
            .into_iter()
            .chain(some.iter().map(AsRef::as_ref))
            .collect();
        ctx.propagate_as(&words);
    }
}

/// Adds the keyspace notification `keymiss`: a read did not find `key`.
#[inline]
pub fn notify_key_miss(ctx: &mut Ctx<'_>, key: &Key<'_>) {
    ctx.notify(EventClasses::KEY_MISS, "keymiss", key.bytes);
}

/// Calls `found` to reply from the value of the key at word 1, or `missing` if the key does not exist.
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

/// Replies with a number computed from the value of the key at word 1; 0 when the key does not exist.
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
    (class, event): (EventClasses, &'static str),
    len_of: impl FnOnce(Entry<'_>) -> Result<usize, CmdError>,
    mut remove: impl FnMut(&mut Edited<'_>, &[u8]) -> bool,
) -> Outcome {
    let key = ctx.key(args.get(1));
    let db = ctx.keyspace.db(ctx.db);
    let Some(mut entry) = db.edit(&key) else {
        ctx.reply.integer(0);
        return Ok(());
    };
    let len = len_of(entry.as_ref())?;
    debug_assert!(len > 0, "a key holds an empty collection");
    let mut removed = 0;
    for word in args.iter_from(2) {
        removed += usize::from(remove(&mut entry, word));
        if removed == len {
            break;
        }
    }
    if removed > 0 {
        db.changed(key.bytes);
        ctx.notify(class, event, key.bytes);
    }
    if removed == len {
        remove_emptied(ctx, &key);
    }
    debug_assert!(
        has_elements(ctx, &key, len - removed),
        "{event} has removed another number of elements than {removed} of {len}"
    );
    ctx.reply.count(removed);
    Ok(())
}

/// Whether the collection at `key` has exactly `count` elements. If `count` is 0, whether the key is missing: empty
/// collections are not stored. For assertions after a change; it does not count as an access to the key.
#[must_use]
pub fn has_elements(ctx: &Ctx<'_>, key: &Key<'_>, count: usize) -> bool {
    let store = ctx.keyspace.peek_db(ctx.db).store();
    let found = store.find(key.hash, key.bytes);
    // An expired key is hidden from clients, but may stay stored until another server sends its removal.
    let is_past = |at: Option<u64>| at.is_some_and(|at| ctx.keyspace.is_past(at));
    let found =
        found.filter(|entry| !is_hollow(*entry) && (count > 0 || !is_past(entry.deadline())));
    let found = found.map(elements_of);
    found == (count > 0).then_some(Some(count))
}

/// Adds the keyspace notification `event` for a written collection, preceded by `new` if its key was just created.
pub fn notify_write(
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
/// If the collection still stores expired elements, the key stays, hidden from clients, until they are removed: a
/// server that replays the changes would still have those elements.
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

/// Removes a key if it exists, and then adds the notification `del`.
pub fn remove_if_exists(ctx: &mut Ctx<'_>, key: &Key<'_>) {
    if ctx.keyspace.peek_db(ctx.db).peek(key).is_some() {
        remove_key(ctx, key);
    }
}

/// `word` as an integer of at least 0.
///
/// # Errors
/// [`CmdError::NotPositive`] for anything else.
pub fn non_negative(word: &[u8]) -> Result<u64, CmdError> {
    non_negative_or(word, CmdError::NotPositive)
}

/// `word` as an integer of at least 0.
///
/// # Errors
/// `error` for anything else.
pub fn non_negative_or(word: &[u8], error: CmdError) -> Result<u64, CmdError> {
    let number = parse_i64(word).and_then(|number| u64::try_from(number).ok());
    number.ok_or(error)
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

/// Reads the `numkeys` argument at word `at`.
///
/// # Errors
/// When it is not an integer above 0.
pub fn key_count(args: &Args<'_>, at: usize) -> Result<usize, CmdError> {
    let count = parse_i64(args.get(at)).and_then(|count| usize::try_from(count).ok());
    count
        .filter(|count| *count > 0)
        .ok_or(CmdError::fixed("ERR numkeys should be greater than 0"))
}

/// Reads the value of the option LIMIT of SINTERCARD and ZINTERCARD; 0 means no limit.
///
/// # Errors
/// When it is not an integer of at least 0.
pub fn count_limit(options: &mut Options<'_>) -> Result<u64, CmdError> {
    non_negative_or(
        options.value()?,
        CmdError::fixed("ERR LIMIT can't be negative"),
    )
}

/// The arguments of LMPOP, BLMPOP, ZMPOP and BZMPOP; `E` is the type for the end to pop from.
#[derive(Clone, Debug)]
pub struct MultiPop<E> {
    /// The indexes of the keys in the request.
    pub keys: Range<usize>,
    /// The end of the collection to pop from: LEFT or RIGHT, MIN or MAX.
    pub end: E,
    /// COUNT: the maximum number of elements to pop.
    pub count: usize,
}

impl<E> MultiPop<E> {
    /// Reads the words from `at` on: the number of keys, the keys, the end, and an optional count.
    ///
    /// # Errors
    /// When the number of keys or the count is not above 0, `end_of` refuses the end, or there are too
    /// few or too many words.
    pub fn read(
        args: &Args<'_>,
        at: usize,
        end_of: impl FnOnce(&[u8]) -> Result<E, CmdError>,
    ) -> Result<Self, CmdError> {
        let first = at + 1;
        let behind = first.checked_add(key_count(args, at)?);
        let keys = first..behind.ok_or(CmdError::Syntax)?;
        let mut options = Options::from(args, keys.end);
        let end = end_of(options.value()?)?;
        let mut count = None;
        while let Some(word) = options.next() {
            if count.is_some() || !is(word, "count") || options.left() == 0 {
                return Err(CmdError::Syntax);
            }
            let wanted = parse_i64(options.value()?).filter(|wanted| *wanted > 0);
            let wanted = wanted.ok_or(CmdError::fixed("ERR count should be greater than 0"))?;
            count = Some(usize::try_from(wanted).unwrap_or(usize::MAX));
        }
        let count = count.unwrap_or(1);
        Ok(Self { keys, end, count })
    }
}

/// Returns the first key that exists among the arguments at the indexes `words`, with its value.
#[inline]
pub fn first_existing<'c, 'k>(
    ctx: &'c Ctx<'_>,
    args: &Args<'k>,
    mut words: Range<usize>,
) -> Option<(Key<'k>, Entry<'c>)> {
    words.find_map(|word| {
        let key = ctx.key(args.get(word));
        let entry = ctx.keyspace.peek_db(ctx.db).find(&key)?;
        Some((key, entry))
    })
}

/// The deadline for a timeout in seconds, with an optional fraction; `None` for 0: no timeout.
///
/// # Errors
/// When it is not a number, negative, or too large.
pub fn wait_deadline(ctx: &Ctx<'_>, word: &[u8]) -> Result<Option<Micros>, CmdError> {
    let secs = LongDouble::parse(word).ok_or(CmdError::fixed(
        "ERR timeout is not a float or out of range",
    ))?;
    let millis = u64::try_from(secs.thousandths())
        .map_err(|_| CmdError::fixed("ERR timeout is negative"))?;
    if ctx.now.unix_ms().saturating_add(millis) > i64::MAX.unsigned_abs() {
        return Err(CmdError::fixed("ERR timeout is out of range"));
    }
    Ok((millis > 0).then(|| ctx.now.monotonic.plus(Micros::from_millis(millis))))
}
