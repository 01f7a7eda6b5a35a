//! Streams: code that their commands share.
//!
//! Not here: adding and removing entries (`add`, `removal`), the options for trimming (`trim`), and entries that a producer
//! sends again (`idempotent`); reading (`read`) and its arguments (`request`); consumer groups (`groups`), reading through
//! them (`read_group`), acknowledging or releasing what was read (`acks`); pending entries (`pending`), and taking them
//! over (`claim`); XINFO (`info`); which cold pages the commands need (`pages`), and replies with many of them (`streamed`).

pub(crate) mod acks;
pub(crate) mod add;
pub(crate) mod claim;
pub(crate) mod groups;
pub(crate) mod idempotent;
pub(crate) mod info;
mod pages;
pub(crate) mod pending;
pub(crate) mod read;
pub(crate) mod read_group;
mod removal;
mod request;
mod streamed;
mod trim;

use dovetail_base::DbIndex;
use dovetail_base::number::Digits;
use dovetail_command::budget::GROWS_TOO_MUCH;
use dovetail_command::collections::notify_key_miss;
use dovetail_command::spec::Handler;
use dovetail_command::{CmdError, Ctx, Flags, Outcome, Spec};
use dovetail_dataset::keyspace::{Edited, Entry, EventClasses, Key, Keyspace};
use dovetail_dataset::value::Value;
use dovetail_dataset::value::stream::{self, Group, Stream, StreamId};
use dovetail_dataset::value::zset::Direction;
use dovetail_memory::Body;
use dovetail_resp::Reply;

/// The row of a command of this family. Its cost is O(1) unless [`Spec::cost()`] sets another.
const fn row(
    name: &'static str,
    arity: i16,
    since: &'static str,
    flags: Flags,
    run: Handler,
) -> Spec {
    let spec = Spec::new(name, arity, run).flags(flags);
    spec.of(dovetail_command::Group::Stream, since, "O(1)")
}

const INVALID_ID: CmdError =
    CmdError::fixed("ERR Invalid stream ID specified as stream command argument");

/// Returns the stream in `entry`, or WRONGTYPE for another type.
#[inline]
fn stream_of(entry: Entry<'_>) -> Result<&Stream, CmdError> {
    match entry.body() {
        Body::Object(Value::Stream(stream)) => Ok(stream),
        _ => Err(CmdError::WrongType),
    }
}

/// Returns the stream in `entry` for changing, or WRONGTYPE for another type.
#[inline]
fn stream_mut<'a>(entry: &'a mut Edited<'_>) -> Result<&'a mut Stream, CmdError> {
    match entry.object_mut() {
        Some(Value::Stream(stream)) => Ok(stream),
        _ => Err(CmdError::WrongType),
    }
}

/// The stream at `key`, if the key exists.
#[inline]
fn find<'c>(ctx: &'c Ctx<'_>, key: &Key<'_>) -> Result<Option<&'c Stream>, CmdError> {
    let entry = ctx.keyspace.peek_db(ctx.db).find(key);
    entry.map(stream_of).transpose()
}

/// The group `name` of the stream at `key`, if both exist.
fn find_group<'c>(
    ctx: &'c Ctx<'_>,
    key: &Key<'_>,
    name: &[u8],
) -> Result<Option<&'c Group>, CmdError> {
    Ok(find(ctx, key)?.and_then(|stream| stream.groups().get(name)))
}

/// Whether the stream at `key` has the group `name`. Counts a hit or a miss, and notifies `keymiss`.
fn has_group(ctx: &mut Ctx<'_>, key: &Key<'_>, name: &[u8]) -> Result<bool, CmdError> {
    let Some(entry) = ctx.keyspace.peek_db(ctx.db).read(key) else {
        notify_key_miss(ctx, key);
        return Ok(false);
    };
    Ok(stream_of(entry)?.groups().get(name).is_some())
}

/// The stream at `key`, for a command that has already looked up the key.
fn peek<'k>(keyspace: &'k Keyspace, db: DbIndex, key: &Key<'_>) -> Option<&'k Stream> {
    let entry = keyspace.peek_db(db).peek(key)?;
    stream_of(entry).ok()
}

/// Calls `edit` with the stream at `key`. Returns `None` if the key does not exist.
fn edit<T>(ctx: &mut Ctx<'_>, key: &Key<'_>, edit: impl FnOnce(&mut Stream) -> T) -> Option<T> {
    let mut entry = ctx.keyspace.db(ctx.db).edit(key)?;
    let stream = stream_mut(&mut entry).ok();
    debug_assert!(stream.is_some(), "the caller has checked the type");
    stream.map(edit)
}

/// Calls `edit_group` with the group `name` of the stream at `key`. Returns `None` if either does not exist.
fn edit_group<T>(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    name: &[u8],
    edit_group: impl FnOnce(&mut Group) -> T,
) -> Option<T> {
    edit(ctx, key, |stream| {
        stream.group_mut(name).as_deref_mut().map(edit_group)
    })
    .flatten()
}

/// Refuses to create a consumer if memory is far over `maxmemory`, and the group's consumers are a cause of that, as when a
/// worker takes a new name for each read. It may take new consumers to drain the streams of a full server.
fn check_consumer_memory(ctx: &mut Ctx<'_>, key: &[u8], group: &[u8], consumer: &[u8]) -> Outcome {
    if !ctx.is_far_over_maxmemory() {
        return Ok(());
    }

    let share = ctx.limits().memory;
    let stream = peek(ctx.keyspace, ctx.db, &ctx.key(key));
    if let Some(group) = stream.and_then(|stream| stream.groups().get(group))
        && group.consumer_memory() as u64 > share
        && group.find_consumer(consumer).is_none()
    {
        return Err(GROWS_TOO_MUCH);
    }
    Ok(())
}

/// Sets the `seen-time` of a consumer to now. Creates the consumer if it is new.
fn note_seen(ctx: &mut Ctx<'_>, key: &Key<'_>, group: &[u8], consumer: &[u8]) {
    let now_ms = ctx.now.unix_ms();
    let is_new = edit_group(ctx, key, group, |group| {
        let (number, is_new) = group.add_consumer(consumer, now_ms);
        group.consumer_mut(number).seen_ms = now_ms;
        is_new
    });
    if is_new == Some(true) {
        report_new_consumer(ctx, key, group, consumer);
    }
}

/// Notifies `xgroup-createconsumer` and propagates XGROUP CREATECONSUMER for a consumer that a command has created.
fn report_new_consumer(ctx: &mut Ctx<'_>, key: &Key<'_>, group: &[u8], consumer: &[u8]) {
    note_change(ctx, key, "xgroup-createconsumer");
    ctx.propagate_as(&[b"XGROUP", b"CREATECONSUMER", key.bytes, group, consumer]);
}

/// Propagates a group's last delivered id and its count of read entries, as XGROUP SETID.
fn record_progress(ctx: &mut Ctx<'_>, key: &[u8], group: &[u8], last: StreamId, read: Option<u64>) {
    let last = last.text();
    let read = read.map_or(Digits::of(-1), Digits::of_u64);
    let last = last.as_bytes();
    let read = read.as_bytes();
    ctx.propagate_as(&[b"XGROUP", b"SETID", key, group, last, b"ENTRIESREAD", read]);
}

/// The NOGROUP error for a missing key or group. `suffix` is appended to the message, for commands that name
/// themselves.
fn no_group(key: &[u8], group: &[u8], suffix: &str) -> CmdError {
    let names = [key, b"' or consumer group '", group, b"'"].concat();
    CmdError::quoting("NOGROUP No such key '", &names, suffix).into_conflict()
}

/// The limits `stream-node-max-bytes` and `stream-node-max-entries`.
#[inline]
fn node_limits(ctx: &Ctx<'_>) -> stream::Limits {
    let encodings = &ctx.config.encodings;
    stream::Limits {
        bytes: encodings.stream_node_max_bytes,
        entries: encodings.stream_node_max_entries,
        codec: ctx.keyspace.node_codec(),
    }
}

/// Parses a stream id. A missing sequence number counts as 0.
#[inline]
fn id(arg: &[u8]) -> Result<StreamId, CmdError> {
    StreamId::parse(arg, 0).ok_or(INVALID_ID)
}

/// Parses the start of a range: `-`, `+`, an id, or `(id` for an exclusive bound.
fn range_start(arg: &[u8]) -> Result<StreamId, CmdError> {
    Ok(range_bound(arg, 0, StreamId::next)?.ok_or("ERR invalid start ID for the interval")?)
}

/// Parses the end of a range. An id without a sequence number includes all entries of its millisecond.
fn range_end(arg: &[u8]) -> Result<StreamId, CmdError> {
    let end = range_bound(arg, u64::MAX, StreamId::previous)?;
    Ok(end.ok_or("ERR invalid end ID for the interval")?)
}

/// Parses a bound, in which `seq` stands for a missing sequence number. `inward` makes an exclusive bound inclusive.
fn range_bound(
    arg: &[u8],
    seq: u64,
    inward: fn(StreamId) -> Option<StreamId>,
) -> Result<Option<StreamId>, CmdError> {
    Ok(match arg {
        b"-" => Some(StreamId::MIN),
        b"+" => Some(StreamId::MAX),
        [b'(', id @ ..] => inward(StreamId::parse(id, seq).ok_or(INVALID_ID)?),
        _ => Some(StreamId::parse(arg, seq).ok_or(INVALID_ID)?),
    })
}

/// Counts a change of the stream at `key` that leaves its entries as they are, and adds the notification `event`.
fn note_change(ctx: &mut Ctx<'_>, key: &Key<'_>, event: &'static str) {
    ctx.keyspace.db(ctx.db).count_change(key.bytes);
    ctx.notify(EventClasses::STREAM, event, key.bytes);
}

#[inline]
fn reply_id(reply: &mut Reply<'_>, id: StreamId) {
    reply.bulk(id.text().as_bytes());
}

/// Writes an entry: its id, and an array of names and values.
#[inline]
fn reply_entry(reply: &mut Reply<'_>, entry: &stream::Entry<'_>) {
    reply.array(2);
    reply_id_and_fields(reply, entry);
}

#[inline]
fn reply_id_and_fields(reply: &mut Reply<'_>, entry: &stream::Entry<'_>) {
    reply_id(reply, entry.id);
    reply.array(2 * entry.len());
    for (name, value) in entry.fields() {
        reply.bulk(name);
        reply.bulk(value);
    }
}

/// Writes a pending entry that was deleted from the stream, so that only its id is left.
fn reply_deleted(reply: &mut Reply<'_>, id: StreamId) {
    reply.array(2);
    reply_id(reply, id);
    reply.null_array();
}

/// Writes the selected entries as an array. The selection must allow at least one.
fn reply_entries(reply: &mut Reply<'_>, stream: &Stream, selection: stream::Selection) {
    debug_assert!(selection.count > 0, "the visit ends only after an entry");
    let start = reply.position();
    let mut count = 0;
    let write = |entry: stream::Entry<'_>| {
        reply_entry(reply, &entry);
        count += 1;
        count < selection.count
    };

    match selection.direction {
        Direction::Ascending => stream.visit(selection.first, selection.last, write),
        Direction::Descending => stream.visit_back(selection.first, selection.last, write),
    }
    reply.array_since(start, count);
}

/// Writes a time in milliseconds, or -1 if there is none.
fn reply_millis(reply: &mut Reply<'_>, millis: Option<u64>) {
    reply.integer(millis.map_or(-1, |millis| i64::try_from(millis).unwrap_or(i64::MAX)));
}
