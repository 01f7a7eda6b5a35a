//! Streams: XREADGROUP, which reads through a consumer group.

mod streamed;

use super::pages;
use super::request::{
    ReadCommand, ReadRequest, ReplyQuota, add_stream, begin_streams, stream_keys,
};
use super::{
    check_consumer_memory, has_group, id, no_group, peek, record_progress, reply_deleted,
    reply_entry, reply_id_and_fields, report_new_consumer, row, stream_mut,
};
use dovetail_base::number::Digits;
use dovetail_base::{Micros, Now};
use dovetail_command::collections::propagate_list;
use dovetail_command::ctx::WakeOn;
use dovetail_command::paged::Replied;
use dovetail_command::rows::BLOCKING_WRITE;
use dovetail_command::{CmdError, Ctx, Outcome, Spec};
use dovetail_dataset::keyspace::Key;
use dovetail_dataset::value::stream::{self, DELIVERIES_MAX, Delivery, Stream, StreamId};
use dovetail_resp::{Args, Reply};

pub(crate) const SPECS: &[Spec] = &[row("xreadgroup", -7, "5.0.0", BLOCKING_WRITE, xreadgroup).pages(pages::xreadgroup)
    .cost("O(log P) for each entry, with P pending entries")
    .keys(&[stream_keys(4)])
    .doc(
        "GROUP group consumer [COUNT count] [MAXCOUNT count] [MAXSIZE bytes] [BLOCK milliseconds] \
         [CLAIM min-idle-time] [NOACK] STREAMS key [key ...] id [id ...]",
        "Returns entries that no other consumer of the group has got, or those that are pending for this one.",
    )
    .history(&[
        ("8.4.0", "`CLAIM`."),
        ("8.10.0", "`MAXCOUNT` and `MAXSIZE`."),
    ])];

/// XREADGROUP with CLAIM repeats its search for idle entries while it finds only deleted ones, up to this many
/// searches in one call.
const SEARCHES_MAX: usize = 10;
/// When XREADGROUP with CLAIM repeats its search for idle entries, it examines at least this many pending entries.
const SEARCHED: usize = 1000;
/// While no entry is pending, a client blocked in XREADGROUP with CLAIM waits at least this long before it checks
/// again.
const LOOK_AGAIN_MS: u64 = 10;

/// The id argument of XREADGROUP: it selects new entries, or the consumer's pending ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wanted {
    /// `>`: entries that were never delivered.
    New,
    /// An id: the entries after it that are pending for the consumer.
    Pending(StreamId),
}

impl Wanted {
    fn parse(arg: &[u8]) -> Result<Self, CmdError> {
        match arg {
            b">" => Ok(Self::New),
            b"$" | b"+" => {
                let sign = String::from_utf8_lossy(arg);
                Err(CmdError::text(format!(
                    "ERR The {sign} ID is meaningless in the context of XREADGROUP: you want to read the history \
                     of this consumer by specifying a proper ID, or use the > ID to get new messages. The {sign} \
                     ID would just return an empty result set."
                )))
            }
            _ => id(arg).map(Self::Pending),
        }
    }
}

#[derive(Debug)]
struct Reader<'a> {
    group: &'a [u8],
    consumer: &'a [u8],
    now: Now,
    /// The maximum number of entries of each stream.
    count: usize,
    /// NOACK: new entries do not become pending.
    without_ack: bool,
    /// CLAIM: entries that have been idle for this long are taken over first.
    min_idle_ms: Option<u64>,
    /// The earliest time at which a pending entry may have been idle long enough for CLAIM, in unix microseconds.
    retry_at_us: u64,
}

/// The result of a consumer's read from one stream.
#[derive(Debug, Default)]
struct Reading {
    /// How many entries were written to the reply.
    written: usize,
    /// Whether the consumer has read its own pending entries again. That does not count as activity.
    is_history: bool,
    /// The entries that are pending for the consumer now, and how often each was delivered.
    delivered: Vec<(StreamId, u64)>,
    /// Entries that were pending, but were deleted from the stream. This read removes them from the pending entries.
    deleted: Vec<StreamId>,
    /// If new entries were read: the group's new last delivered id, and its count of read entries.
    progress: Option<(StreamId, Option<u64>)>,
}

/// `XREADGROUP GROUP group consumer [option ...] STREAMS key [key ...] id [id ...]`.
/// Replies: the entries of each stream that has some; null if there are none. A stream whose pending entries were
/// requested is always in the reply, even without entries.
fn xreadgroup(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = ReadRequest::parse(ctx, args, ReadCommand::Xreadgroup)?;
    let (group, consumer) = request.group.unwrap_or_default();
    let mut reader = Reader {
        group,
        consumer,
        now: ctx.now,
        count: request.count,
        without_ack: request.without_ack,
        min_idle_ms: request.min_idle_ms,
        retry_at_us: u64::MAX,
    };

    // With tiering, the reply is streamed if it needs cold entries.
    let mut cold_ids = None;
    if ctx.keyspace.tier().is_some() && request.can_stream(args) {
        cold_ids = streamed::collect_ids(ctx, args, &request, &reader)?;
    }

    // Check all streams first, so that no stream changes if one of them causes an error.
    for (arg, id) in request.streams(args) {
        let key = ctx.key(arg);
        reader.check(ctx, &key, id)?;
    }
    check_memory(ctx, args, &request, &reader)?;
    if let Some(ids) = cold_ids
        && streamed::read(ctx, args, &request, &mut reader, ids)? == Replied::Yes
    {
        return Ok(());
    }

    let start = ctx.reply.position();
    // MAXCOUNT and MAXSIZE limit all streams together.
    let mut quota = request.quota(start);
    let mut count = 0;
    for (arg, id) in request.streams(args) {
        if quota.is_full(&mut ctx.reply) {
            break;
        }
        let key = ctx.key(arg);
        if reader.read(ctx, &key, id, &mut quota)? {
            count += 1;
        }
    }
    if count > 0 {
        begin_streams(&mut ctx.reply, start, count);
        return Ok(());
    }

    // Nothing to read. Blocked clients with the same `readers` hash would find the same, so if one
    // finds nothing the others are not woken. With CLAIM, an entry may be idle enough at
    // `retry_at`.
    let wake = WakeOn::Group {
        readers: ctx.keyspace.hasher().hash_one((group, reader.min_idle_ms)),
        retry_at: reader.retry_at(ctx),
    };
    request.wait(ctx, wake)
}

/// Refuses an XREADGROUP whose propagated commands, or whose new consumers, need too much memory.
fn check_memory<'a>(
    ctx: &mut Ctx<'_>,
    args: &Args<'a>,
    request: &ReadRequest<'a>,
    reader: &Reader<'a>,
) -> Outcome {
    let Reader {
        group, consumer, ..
    } = *reader;

    // Each propagated delivery repeats the three names, so long ones count against the budget.
    if ctx.propagation.is_recording() {
        let bytes = request.streams(args).map(|(key, _)| {
            excess_record_bytes([key, group, consumer], || {
                let stream = peek(ctx.keyspace, ctx.db, &ctx.key(key));
                stream.map_or(0, Stream::len).min(request.count as u64)
            })
        });
        ctx.check_memory_budget(args, bytes.fold(0, u64::saturating_add))?;
    }

    // Refuse to create a new consumer if memory is far over `maxmemory`.
    for (key, _) in request.streams(args) {
        check_consumer_memory(ctx, key, group, consumer)?;
    }
    Ok(())
}

impl Reader<'_> {
    fn no_group(&self, key: &Key<'_>) -> CmdError {
        no_group(key.bytes, self.group, " in XREADGROUP with GROUP option")
    }

    /// Checks that the group exists and that the id `arg` is valid, so that [`Self::read`] cannot fail.
    fn check(&self, ctx: &mut Ctx<'_>, key: &Key<'_>, arg: &[u8]) -> Outcome {
        if !has_group(ctx, key, self.group)? {
            return Err(self.no_group(key));
        }
        Wanted::parse(arg)?;
        Ok(())
    }

    /// Reads from the stream at `key`; `arg` is the id argument, such as `>`. Returns whether the stream is in the
    /// reply.
    fn read(
        &mut self,
        ctx: &mut Ctx<'_>,
        key: &Key<'_>,
        arg: &[u8],
        quota: &mut ReplyQuota,
    ) -> Result<bool, CmdError> {
        let wanted = Wanted::parse(arg)?;
        let mut is_in_reply = false;
        self.update_group(ctx, key, wanted, |reader, stream, consumer, reply| {
            let mut reading = Reading {
                is_history: wanted != Wanted::New,
                ..Reading::default()
            };
            is_in_reply = add_stream(reply, key.bytes, |reply| {
                match wanted {
                    Wanted::New => {
                        reader.read_idle(stream, reply, quota, &mut reading);
                        reader.read_new(stream, reply, quota, &mut reading);
                    }
                    Wanted::Pending(after) => {
                        reader.read_pending(stream, consumer, after, reply, quota, &mut reading);
                    }
                }
                // An empty array means "nothing is pending". So if the reply is full (MAXCOUNT, MAXSIZE), omit the
                // stream instead.
                let has_no_history = wanted != Wanted::New && !quota.is_full(reply);
                (reading.written > 0 || has_no_history).then_some(reading.written)
            });
            reading
        })?;
        Ok(is_in_reply)
    }

    /// Creates the consumer if it is new, calls `read` with its number unless there is nothing to read, and records the result.
    fn update_group(
        &mut self,
        ctx: &mut Ctx<'_>,
        key: &Key<'_>,
        wanted: Wanted,
        read: impl FnOnce(&Self, &mut Stream, u32, &mut Reply<'_>) -> Reading,
    ) -> Outcome {
        let entry = ctx.keyspace.db(ctx.db).edit(key);
        let mut entry = entry.ok_or_else(|| self.no_group(key))?;
        let stream = stream_mut(&mut entry)?;
        let last_id = stream.last_id();
        let group = stream.group_mut(self.group);
        let mut group = group.ok_or_else(|| self.no_group(key))?;

        let (consumer, is_new) = group.add_consumer(self.consumer, self.now.unix_ms());
        group.consumer_mut(consumer).seen_ms = self.now.unix_ms();
        // A worker that polls mostly finds nothing.
        let wants_only_new = wanted == Wanted::New && self.min_idle_ms.is_none();
        if wants_only_new && !is_new && group.last_delivered >= last_id {
            return Ok(());
        }
        drop(group);
        let reading = read(self, stream, consumer, &mut ctx.reply);

        let mut last = StreamId::MIN;
        if let Some(group) = stream.group_mut(self.group).as_deref_mut() {
            if !reading.is_history && !reading.delivered.is_empty() {
                group.consumer_mut(consumer).active_ms = Some(self.now.unix_ms());
            }
            // `read` has only collected the deliveries. Apply them to the group now, and
            // note when its oldest pending entry can be claimed, in case the client blocks.
            self.deliver(group, consumer, &reading);
            self.note_oldest(group);
            last = group.last_delivered;
        }

        if is_new {
            report_new_consumer(ctx, key, self.group, self.consumer);
        }
        self.record(ctx, key, &reading, last);
        Ok(())
    }

    /// For the option CLAIM: claims entries of any consumer that have been idle long enough, and adds them to the
    /// reply.
    fn read_idle(
        &self,
        stream: &mut Stream,
        reply: &mut Reply<'_>,
        quota: &mut ReplyQuota,
        reading: &mut Reading,
    ) {
        let Some(min_idle_ms) = self.min_idle_ms else {
            return;
        };

        let until_us = self
            .now
            .unix_us
            .saturating_sub(Micros::from_millis(min_idle_ms).0);
        let mut searched = self.count;
        for _ in 0..SEARCHES_MAX {
            let group = stream.group_mut(self.group);
            let idle = group.map(|mut group| group.first_idle(until_us, searched));
            let deleted_before = reading.deleted.len();
            for pending in idle.unwrap_or_default() {
                let count = pending.delivery.count;
                let idle_ms = pending.delivery.idle_ms(self.now.unix_us);
                let write = |entry: stream::Entry<'_>| {
                    let fits = reading.written < self.count && quota.try_reserve(reply);
                    if fits {
                        reply_claimable(reply, &entry, idle_ms, count);
                    }
                    fits
                };
                let Some(is_written) = stream.with_entry(pending.id, write) else {
                    reading.deleted.push(pending.id);
                    continue;
                };
                if !is_written {
                    break;
                }
                reading.written += 1;
                let count = (count + 1).min(DELIVERIES_MAX);
                reading.delivered.push((pending.id, count));
            }

            // Entries that were deleted from the stream stop being pending. If the search has found
            // only such entries, it is repeated.
            let deleted = &reading.deleted[deleted_before..];
            if let Some(group) = stream.group_mut(self.group).as_deref_mut() {
                for id in deleted {
                    group.acknowledge(*id);
                }
            }
            if reading.written > 0 || deleted.is_empty() {
                return;
            }
            searched = searched.max(SEARCHED);
        }
    }

    /// Reads entries that are new for the group.
    fn read_new(
        &self,
        stream: &Stream,
        reply: &mut Reply<'_>,
        quota: &mut ReplyQuota,
        reading: &mut Reading,
    ) {
        let Some(group) = stream.groups().get(self.group) else {
            return;
        };
        let mut last_delivered = group.last_delivered;
        let mut entries_read = group.entries_read;
        let Some(next) = last_delivered
            .next()
            .filter(|next| *next <= stream.last_id())
        else {
            return;
        };

        stream.visit(next, StreamId::MAX, |entry| {
            if reading.written == self.count || !quota.try_reserve(reply) {
                return false;
            }
            match self.min_idle_ms {
                // With CLAIM, each entry shows its idle time and earlier deliveries: a new one has
                // none.
                Some(_) => reply_claimable(reply, &entry, 0, 0),
                None => reply_entry(reply, &entry),
            }
            reading.written += 1;
            if !self.without_ack {
                reading.delivered.push((entry.id, 1));
            }

            entries_read = stream.entries_read_after(last_delivered, entries_read, entry.id);
            last_delivered = entry.id;
            reading.progress = Some((last_delivered, entries_read));
            reading.written < self.count
        });
    }

    /// Delivers again the consumer's own pending entries that come `after` an id.
    fn read_pending(
        &self,
        stream: &Stream,
        consumer: u32,
        after: StreamId,
        reply: &mut Reply<'_>,
        quota: &mut ReplyQuota,
        reading: &mut Reading,
    ) {
        let (Some(group), Some(from)) = (stream.groups().get(self.group), after.next()) else {
            return;
        };

        let pending = group.pending_of(consumer, from..=StreamId::MAX);
        for pending in pending.take(self.count) {
            if !quota.try_reserve(reply) {
                break;
            }
            reading.written += 1;
            let written = stream.with_entry(pending.id, |entry| reply_entry(reply, &entry));
            if written.is_none() {
                reply_deleted(reply, pending.id);
                continue;
            }
            let count = (pending.delivery.count + 1).min(DELIVERIES_MAX);
            reading.delivered.push((pending.id, count));
        }
    }

    /// Adds the entries in `reading` to the pending entries of `consumer`.
    fn deliver(&self, group: &mut stream::Group, consumer: u32, reading: &Reading) {
        if let Some(progress) = reading.progress {
            (group.last_delivered, group.entries_read) = progress;
        }
        for (id, count) in &reading.delivered {
            let delivery = Delivery {
                consumer: Some(consumer),
                time_us: self.now.unix_us,
                count: *count,
            };
            group.deliver(*id, delivery);
        }
    }

    /// Updates the earliest time at which an entry of `group` may be idle for long enough to claim.
    fn note_oldest(&mut self, group: &stream::Group) {
        let Some(min_idle_ms) = self.min_idle_ms else {
            return;
        };
        let (since_us, wait_ms) = match group.pending().oldest_us() {
            Some(oldest_us) => (oldest_us, min_idle_ms),
            // Nothing is pending. Check again after the idle time: another consumer may get an entry at any moment.
            None => (self.now.unix_us, min_idle_ms.max(LOOK_AGAIN_MS)),
        };
        let retry_at_us = since_us.saturating_add(Micros::from_millis(wait_ms).0);
        self.retry_at_us = self.retry_at_us.min(retry_at_us);
    }

    /// The time at which the blocked command must run again, even without new entries, to claim entries that have
    /// become idle.
    fn retry_at(&self, ctx: &Ctx<'_>) -> Option<Micros> {
        self.min_idle_ms?;
        let wait = Micros(self.retry_at_us.saturating_sub(self.now.unix_us));
        Some(ctx.now.monotonic.plus(wait))
    }

    /// Propagates the effects of a read to the AOF and the replicas. `last` is the group's last delivered id.
    fn record(&self, ctx: &mut Ctx<'_>, key: &Key<'_>, reading: &Reading, last: StreamId) {
        if reading.delivered.is_empty() && reading.deleted.is_empty() && reading.progress.is_none()
        {
            return;
        }
        ctx.keyspace.db(ctx.db).count_change(key.bytes);
        if !ctx.propagation.is_recording() {
            return;
        }

        if !reading.deleted.is_empty() {
            let ids: Vec<_> = reading.deleted.iter().map(|id| id.text()).collect();
            let ids = ids.iter().map(|id| id.as_bytes());
            propagate_list(ctx, &[b"XACK", key.bytes, self.group], ids);
        }

        let last = if reading.is_history { None } else { Some(last) };
        for (id, count) in &reading.delivered {
            record_delivery(
                ctx,
                key.bytes,
                self.group,
                self.consumer,
                *id,
                self.now.unix_ms(),
                *count,
                last,
            );
        }
        if let Some((last_delivered, entries_read)) = reading.progress {
            record_progress(ctx, key.bytes, self.group, last_delivered, entries_read);
        }
    }
}

/// Writes an entry as CLAIM returns it: with the time since its last delivery, and how often it was delivered before.
fn reply_claimable(reply: &mut Reply<'_>, entry: &stream::Entry<'_>, idle_ms: u64, count: u64) {
    reply.array(4);
    reply_id_and_fields(reply, entry);
    reply.unsigned(idle_ms);
    reply.unsigned(count);
}

/// The cost in the budget of calling [`record_delivery`] up to `entries` times. Each call repeats
/// `names`; those of a usual length are free.
pub(super) fn excess_record_bytes(names: [&[u8]; 3], entries: impl FnOnce() -> u64) -> u64 {
    const USUAL_BYTES: u64 = 1024;
    let bytes: u64 = names.iter().map(|name| name.len() as u64).sum();
    match bytes.saturating_sub(USUAL_BYTES) {
        0 => 0,
        excess => excess.saturating_mul(entries()),
    }
}

/// Propagates the delivery of the entry `id` as an XCLAIM that always succeeds. `count` is how often the entry was
/// delivered, and `last` is the last id that the group has delivered. It is `None` if a consumer has read its own pending
/// entry again: that record has no FORCE, which tells a replica to leave the consumer's `active-time` as it is.
pub(super) fn record_delivery(
    ctx: &mut Ctx<'_>,
    key: &[u8],
    group: &[u8],
    consumer: &[u8],
    id: StreamId,
    time_ms: u64,
    count: u64,
    last: Option<StreamId>,
) {
    if !ctx.propagation.is_recording() {
        return;
    }

    let id = id.text();
    let time = Digits::of_u64(time_ms);
    let count = Digits::of_u64(count);
    let claim: [&[u8]; 10] = [
        b"XCLAIM",
        key,
        group,
        consumer,
        // The minimum idle time, so that no entry is skipped.
        b"0",
        id.as_bytes(),
        b"TIME",
        time.as_bytes(),
        b"RETRYCOUNT",
        count.as_bytes(),
    ];

    let last = last.map(|last| last.text());
    let options: &[&[u8]] = match &last {
        Some(last) => &[b"FORCE", b"JUSTID", b"LASTID", last.as_bytes()],
        None => &[b"JUSTID"],
    };

    // Room for the 10 arguments in `claim` and up to 4 in `options`, without an allocation.
    let mut argv = [b"".as_slice(); 14];
    let len = claim.len() + options.len();
    argv[..claim.len()].copy_from_slice(&claim);
    argv[claim.len()..len].copy_from_slice(options);
    ctx.propagate_as(&argv[..len]);
}
