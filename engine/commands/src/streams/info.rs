//! XINFO: the state of a stream, its groups and their consumers.

use super::groups::no_such_group;
use super::idempotent::retention;
use super::pages;
use super::{reply_entries, reply_entry, reply_id, reply_millis, row, stream_of};
use dovetail_command::budget::BYTES_PER_STEP;
use dovetail_command::collections::notify_if_missing;
use dovetail_command::options::{integer, is};
use dovetail_command::rows::{READ, VARIES, container, help};
use dovetail_command::spec::NO_PAGES;
use dovetail_command::spec::{Handler, Traits};
use dovetail_command::{CmdError, Ctx, Flags, Group, Keys, Outcome, Spec};
use dovetail_config::ClaimedVersion;
use dovetail_dataset::keyspace::{Db, Key};
use dovetail_dataset::value::stream::{self, Producers, Retention, Selection, Stream, StreamId};
use dovetail_resp::{Args, Reply};

const KEY: &[Keys] = &[Keys::at(2, READ)];

/// The number of fields that [`reply_counters`] writes.
const COUNTER_FIELDS: usize = 7;
/// The last fields of XINFO STREAM: `groups`, `first-entry` and `last-entry`.
const SUMMARY_FIELDS: usize = 3;
/// The last fields of XINFO STREAM FULL: `entries` and `groups`.
const FULL_FIELDS: usize = 2;

const fn sub(name: &'static str, arity: i16, run: Handler) -> Spec {
    row(name, arity, "5.0.0", Flags::READONLY, run).keys(KEY)
}

pub(crate) const SPECS: &[Spec] = &[container("xinfo", Group::Stream, "5.0.0")
    .doc("", "Inspects streams.")
    .subcommands(&[
        sub("consumers", 4, consumers).pages(NO_PAGES)
            .cost("O(N) where N is the number of consumers")
            .tips(VARIES)
            .doc("key group", "Lists the consumers of a group.")
            .history(&[("7.2.0", "`inactive`.")]),
        sub("groups", 3, groups).pages(NO_PAGES)
            .cost("O(N) where N is the number of groups")
            .doc("key", "Lists the consumer groups of a stream.")
            .history(&[("7.0.0", "`entries-read` and `lag`.")]),
        help(Group::Stream, "5.0.0"),
        sub("stream", -3, stream_info).pages(pages::info)
            .traits(Traits::BOUNDS_OWN_REPLY)
            .doc(
                "key [FULL [COUNT count]]",
                "Describes a stream; with `FULL` also its entries and groups.",
            )
            .history(&[
                ("6.0.0", "`FULL`."),
                (
                    "7.0.0",
                    "`max-deleted-entry-id`, `entries-added`, `recorded-first-entry-id`, `entries-read` and `lag`.",
                ),
                ("7.2.0", "`active-time`."),
                ("8.6.0", "The fields about idempotent ids."),
                ("8.8.0", "`nacked-count`."),
            ]),
    ])];

fn optional(reply: &mut Reply<'_>, value: Option<u64>) {
    match value {
        Some(value) => reply.unsigned(value),
        None => reply.null(),
    }
}

/// Estimates the number of inner nodes in the radix tree that Redis would have for this stream. It is exact for
/// small streams.
fn inner_nodes(stream: &Stream) -> u64 {
    match stream.nodes() as u64 {
        0 => 1,
        1 => 2,
        nodes => nodes + nodes.div_ceil(256) + 4,
    }
}

/// The stream that XINFO is asked about. Counts as an access to the key.
fn existing<'k>(db: &'k Db, key: &Key<'_>) -> Result<&'k Stream, CmdError> {
    stream_of(db.read(key).ok_or(CmdError::NoSuchKey)?)
}

/// Reads `[FULL [COUNT count]]` of XINFO STREAM. Returns the maximum length of the lists in the
/// reply, or `None` without FULL.
fn read_full_option(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<Option<usize>, CmdError> {
    match args.len() {
        3 => Ok(None),
        4 if is(args.get(3), "full") => Ok(Some(DEFAULT_COUNT)),
        6 if is(args.get(3), "full") && is(args.get(4), "count") => {
            // COUNT 0 means no limit, and a negative count is ignored.
            Ok(Some(match usize::try_from(integer(args.get(5))?) {
                Ok(0) => usize::MAX,
                Ok(count) => count,
                Err(_) => DEFAULT_COUNT,
            }))
        }
        _ => Err(ctx.usage_error(args)),
    }
}

/// Writes the [`COUNTER_FIELDS`] fields with which each reply of XINFO STREAM begins.
fn reply_counters(reply: &mut Reply<'_>, stream: &Stream) {
    reply.field("length").unsigned(stream.len());
    reply.field("radix-tree-keys").count(stream.nodes());
    reply
        .field("radix-tree-nodes")
        .unsigned(inner_nodes(stream));
    reply_id(reply.field("last-generated-id"), stream.last_id());
    reply_id(reply.field("max-deleted-entry-id"), stream.max_deleted_id());
    reply
        .field("entries-added")
        .unsigned(stream.entries_added());
    reply_id(reply.field("recorded-first-entry-id"), stream.first_id());
}

/// `XINFO STREAM key [FULL [COUNT count]]`. Replies: a map with the counters of the stream, and its
/// first and last entry; with FULL up to `count` entries, and all groups.
fn stream_info(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(2));
    let retention = retention(ctx);
    notify_if_missing(ctx, &key);
    let stream = existing(ctx.keyspace.peek_db(ctx.db), &key)?;

    let full = read_full_option(ctx, args)?;
    if let Some(count) = full {
        // The reply repeats a consumer's name for each pending entry: charge long names to the
        // budget.
        let bytes = repeated_name_bytes(stream, count);
        ctx.check_budget(args, bytes / BYTES_PER_STEP, bytes)?;
    }

    // The fields depend on the Redis version that the server claims: 8.6 adds those of IDMP.
    let version = ctx.config.process.redis_version;
    let has_producers = version.has(8, 6);
    let producer_fields = if has_producers { PRODUCER_FIELDS } else { 0 };
    let last_fields = if full.is_some() {
        FULL_FIELDS
    } else {
        SUMMARY_FIELDS
    };
    let reply = &mut ctx.reply;
    reply.map(COUNTER_FIELDS + producer_fields + last_fields);
    reply_counters(reply, stream);
    if has_producers {
        reply_producers(reply, stream, retention);
    }

    if let Some(count) = full {
        reply.bulk(b"entries");
        reply_entries(reply, stream, Selection::starting_at(StreamId::MIN, count));
        reply.field("groups").array(stream.groups().len());
        for (group_name, group) in stream.groups().iter() {
            reply_full_group(reply, stream, group_name, group, count, version);
        }
        return Ok(());
    }

    reply.field("groups").count(stream.groups().len());
    for (field, id) in [
        ("first-entry", stream.next_entry_id(StreamId::MIN)),
        ("last-entry", stream.last_entry_id()),
    ] {
        reply.bulk(field.as_bytes());
        match id {
            Some(id) => _ = stream.with_entry(id, |entry| reply_entry(reply, &entry)),
            None => reply.null(),
        }
    }
    Ok(())
}

/// The bytes by which long consumer names enlarge XINFO STREAM FULL, which repeats them for up to `count` pending entries.
fn repeated_name_bytes(stream: &Stream, count: usize) -> u64 {
    /// A name of this length takes no more than the rest of its entry.
    const USUAL_BYTES: usize = 128;
    let consumers = stream
        .groups()
        .iter()
        .flat_map(|(_, group)| group.consumers());
    let bytes = consumers.map(|(_, consumer)| {
        let excess = consumer.name.len().saturating_sub(USUAL_BYTES) as u64;
        excess.saturating_mul(consumer.pending.min(count) as u64)
    });
    bytes.fold(0, u64::saturating_add)
}

/// The number of fields that [`reply_producers`] writes.
const PRODUCER_FIELDS: usize = 6;

/// Writes the fields about the idempotent producers of a stream. `retention` applies if the stream has no producers.
fn reply_producers(reply: &mut Reply<'_>, stream: &Stream, retention: Retention) {
    let none = Producers::new(retention);
    let producers = stream.producers().unwrap_or(&none);
    let Retention { secs, ids } = producers.retention();
    for (field, value) in [
        ("idmp-duration", secs.into()),
        ("idmp-maxsize", ids.into()),
        ("pids-tracked", producers.len() as u64),
        ("iids-tracked", producers.ids() as u64),
        ("iids-added", producers.added),
        ("iids-duplicates", producers.duplicates),
    ] {
        reply.field(field).unsigned(value);
    }
}

/// The default COUNT of XINFO STREAM FULL. It limits the entries, and the pending entries of each group and
/// consumer.
pub(super) const DEFAULT_COUNT: usize = 10;

/// Writes one group for XINFO STREAM FULL: its counters, up to `count` of its pending entries, and
/// its consumers with theirs.
fn reply_full_group(
    reply: &mut Reply<'_>,
    stream: &Stream,
    group_name: &[u8],
    group: &stream::Group,
    count: usize,
    version: ClaimedVersion,
) {
    let pending = group.pending();
    let all = StreamId::MIN..=StreamId::MAX;
    let has_released = version.has(8, 8);
    reply.map(if has_released { 8 } else { 7 });
    reply.field("name").bulk(group_name);
    reply_id(reply.field("last-delivered-id"), group.last_delivered);
    optional(reply.field("entries-read"), group.entries_read);
    optional(reply.field("lag"), stream.lag(group));
    reply.field("pel-count").count(pending.len());
    if has_released {
        reply.field("nacked-count").count(group.released());
    }

    reply.field("pending").array(pending.len().min(count));
    for entry in pending.range(all.clone()).take(count) {
        reply.array(4);
        reply_id(reply, entry.id);
        reply.bulk(group.owner(entry.delivery));
        reply_delivery(reply, entry.delivery);
    }

    reply.field("consumers").array(group.consumers().len());
    for (consumer_id, consumer) in group.consumers() {
        reply.map(5);
        reply.field("name").bulk(&consumer.name);
        reply.field("seen-time").unsigned(consumer.seen_ms);
        reply_millis(reply.field("active-time"), consumer.active_ms);
        reply.field("pel-count").count(consumer.pending);
        reply.field("pending").array(consumer.pending.min(count));
        for entry in group.pending_of(consumer_id, all.clone()).take(count) {
            reply.array(3);
            reply_id(reply, entry.id);
            reply_delivery(reply, entry.delivery);
        }
    }
}

/// Writes when and how often an entry was delivered.
fn reply_delivery(reply: &mut Reply<'_>, delivery: stream::Delivery) {
    reply.unsigned(delivery.time_ms());
    reply.unsigned(delivery.count);
}

fn groups(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(2));
    notify_if_missing(ctx, &key);
    let stream = existing(ctx.keyspace.peek_db(ctx.db), &key)?;
    let reply = &mut ctx.reply;
    reply.array(stream.groups().len());
    for (group_name, group) in stream.groups().iter() {
        reply.map(6);
        reply.field("name").bulk(group_name);
        reply.field("consumers").count(group.consumers().len());
        reply.field("pending").count(group.pending().len());
        reply_id(reply.field("last-delivered-id"), group.last_delivered);
        optional(reply.field("entries-read"), group.entries_read);
        optional(reply.field("lag"), stream.lag(group));
    }
    Ok(())
}

fn consumers(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(2));
    let now_ms = ctx.now.unix_ms();
    notify_if_missing(ctx, &key);
    let stream = existing(ctx.keyspace.peek_db(ctx.db), &key)?;
    let group = stream.groups().get(args.get(3));
    let group = group.ok_or_else(|| no_such_group(args.get(3), key.bytes))?;
    let reply = &mut ctx.reply;
    reply.array(group.consumers().len());
    for (_, consumer) in group.consumers() {
        reply.map(4);
        reply.field("name").bulk(&consumer.name);
        reply.field("pending").count(consumer.pending);
        let since = |ms| now_ms.saturating_sub(ms);
        reply.field("idle").unsigned(since(consumer.seen_ms));
        reply_millis(reply.field("inactive"), consumer.active_ms.map(since));
    }
    Ok(())
}
