//! Streams: XCLAIM and XAUTOCLAIM, which take over the pending entries of other consumers.

use super::pages;
use super::read_group::{excess_record_bytes, record_delivery};
use super::{
    check_consumer_memory, edit, edit_group, find_group, id, no_group, note_seen, peek,
    range_start, record_progress, reply_entry, reply_id, row,
};
use crate::common::count_read;
use dovetail_base::number::{Digits, parse_i64};
use dovetail_base::{Micros, Now};
use dovetail_command::budget::ELEMENT_BYTES;
use dovetail_command::options::{is, parse_positive};
use dovetail_command::rows::{DELETE, FAST_WRITE, UPDATE, VARIES};
use dovetail_command::{CmdError, Ctx, Keys, Options, Outcome, Spec};
use dovetail_dataset::keyspace::Key;
use dovetail_dataset::value::stream::{
    DELIVERIES_MAX, Delivery, Entry, Stream, StreamId, is_release,
};
use dovetail_resp::Args;

pub(crate) const SPECS: &[Spec] = &[
    row("xclaim", -6, "5.0.0", FAST_WRITE, xclaim)
        .pages(pages::named)
        .cost("O(log P) for each id, with P pending entries")
        .keys(&[Keys::first(UPDATE)])
        .tips(VARIES)
        .doc(
            "key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-time-milliseconds] \
             [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID lastid]",
            "Gives pending entries to another consumer of the group.",
        ),
    row("xautoclaim", -6, "6.2.0", FAST_WRITE, xautoclaim)
        .pages(pages::claimed)
        .cost("O(N) where N is the count")
        .keys(&[Keys::first(DELETE)])
        .tips(VARIES)
        .doc(
            "key group consumer min-idle-time start [COUNT count] [JUSTID]",
            "Gives entries that are pending for long to another consumer of the group.",
        )
        .history(&[("7.0.0", "The third element of the reply: deleted entries.")]),
];

/// The new delivery count of an entry that is claimed or released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deliveries {
    OneMore,
    Same,
    OneLess,
    Exactly(u64),
}

impl Deliveries {
    fn after(self, former: u64) -> u64 {
        let count = match self {
            Self::OneMore => former + 1,
            Self::Same => former,
            Self::OneLess => former.saturating_sub(1),
            Self::Exactly(count) => count,
        };
        // A stream stores 32 bits. Replicas must get the count that it has.
        if count < u32::MAX.into() {
            count
        } else {
            DELIVERIES_MAX
        }
    }
}

/// Claims pending entries for a consumer (XCLAIM, XAUTOCLAIM), or releases them (XNACK): see [`is_release`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Claimer<'a> {
    key: Key<'a>,
    group: &'a [u8],
    consumer: &'a [u8],
    min_idle_ms: u64,
    now: Now,
    /// The delivery time that the claimed entries get, in unix microseconds.
    time_us: u64,
    pub(super) deliveries: Deliveries,
    /// FORCE: also claim entries that are not pending.
    pub(super) is_forced: bool,
    /// JUSTID: reply with the ids only.
    only_ids: bool,
    /// Whether a claim sets the `active-time` of the consumer: see [`record_delivery`].
    is_activity: bool,
    /// Whether the command comes from the AOF or the primary.
    is_replayed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Claim {
    Taken {
        /// The new delivery count of the entry.
        count: u64,
        /// The last id that the group has delivered.
        last: StreamId,
    },
    /// The entry is not in the stream any more, and was removed from the pending entries.
    Deleted,
    Skipped,
}

impl<'a> Claimer<'a> {
    fn new(ctx: &Ctx<'_>, args: &Args<'a>) -> Self {
        Self {
            key: ctx.key(args.get(1)),
            group: args.get(2),
            consumer: args.get(3),
            min_idle_ms: 0,
            now: ctx.now,
            time_us: ctx.now.unix_us,
            deliveries: Deliveries::OneMore,
            is_forced: false,
            only_ids: false,
            is_activity: true,
            is_replayed: ctx.replays_records(),
        }
    }

    /// Creates a `Claimer` for XNACK, which releases pending entries instead of claiming them.
    pub(super) fn releasing(ctx: &Ctx<'_>, args: &Args<'a>) -> Self {
        Self {
            consumer: b"",
            time_us: 0,
            ..Self::new(ctx, args)
        }
    }

    /// Parses the argument `min-idle-time`: only entries that have been idle this long are claimed.
    fn set_min_idle(&mut self, arg: &[u8], command: &str) -> Outcome {
        let min_idle = parse_i64(arg).ok_or_else(|| {
            CmdError::text(format!("ERR Invalid min-idle-time argument for {command}"))
        })?;
        self.min_idle_ms = u64::try_from(min_idle).unwrap_or(0);
        Ok(())
    }

    fn is_release(&self) -> bool {
        is_release(self.consumer, self.time_us)
    }

    /// Checks that the group exists.
    pub(super) fn check(&self, ctx: &Ctx<'_>) -> Outcome {
        match find_group(ctx, &self.key, self.group)? {
            Some(_) => Ok(()),
            None => Err(no_group(self.key.bytes, self.group, "")),
        }
    }

    /// Checks that the command may propagate `entries` claims.
    pub(super) fn check_propagation_budget(
        &self,
        ctx: &Ctx<'_>,
        args: &Args<'_>,
        entries: u64,
    ) -> Outcome {
        if !ctx.propagation.is_recording() {
            return Ok(());
        }
        let names = [self.key.bytes, self.group, self.consumer];
        ctx.check_memory_budget(args, excess_record_bytes(names, || entries))
    }

    /// Claims the entry `id` for the consumer, and propagates the claim.
    pub(super) fn claim(&self, ctx: &mut Ctx<'_>, id: StreamId) -> Claim {
        let claim = edit(ctx, &self.key, |stream| self.apply_to(stream, id));
        let claim = claim.unwrap_or(Claim::Skipped);

        match claim {
            Claim::Skipped => return claim,
            Claim::Deleted => {
                let text = id.text();
                ctx.propagate_as(&[b"XACK", self.key.bytes, self.group, text.as_bytes()]);
            }
            Claim::Taken { count, .. } if self.is_release() => self.record_release(ctx, id, count),
            Claim::Taken { count, last } => {
                let last = self.is_activity.then_some(last);
                record_delivery(
                    ctx,
                    self.key.bytes,
                    self.group,
                    self.consumer,
                    id,
                    self.time_us / 1000,
                    count,
                    last,
                );
            }
        }

        ctx.keyspace.db(ctx.db).count_change(self.key.bytes);
        claim
    }

    /// Propagates the release of the entry `id`, in the form that `aof::write::optional` expects of XNACK.
    fn record_release(&self, ctx: &mut Ctx<'_>, id: StreamId, count: u64) {
        let (id, count) = (id.text(), Digits::of_u64(count));
        ctx.propagate_optional(&[
            b"XNACK",
            self.key.bytes,
            self.group,
            b"FAIL",
            b"IDS",
            b"1",
            id.as_bytes(),
            b"RETRYCOUNT",
            count.as_bytes(),
            b"FORCE",
        ]);
    }

    /// Applies the claim to the pending entry `id`, unless that has not been idle long enough. If
    /// the entry was deleted from the stream, it stops being pending.
    fn apply_to(&self, stream: &mut Stream, id: StreamId) -> Claim {
        let exists = stream.contains(id);
        let Some(mut group) = stream.group_mut(self.group) else {
            return Claim::Skipped;
        };

        // XNACK of Redis leaves a deleted entry pending. That of Dovetail is then propagated as XACK.
        let stays_pending = exists || (self.is_replayed && self.is_release());
        let former = match group.pending().get(id) {
            Some(_) if !stays_pending => {
                group.acknowledge(id);
                return Claim::Deleted;
            }
            Some(former) => former,
            // FORCE makes an entry of the stream pending: as if delivered once, or never for XNACK.
            None if self.is_forced && exists => Delivery {
                consumer: None,
                time_us: 0,
                count: u64::from(!self.is_release()),
            },
            None => return Claim::Skipped,
        };

        let idle_ms = former.idle_ms(self.now.unix_us);
        if former.consumer.is_some() && idle_ms < self.min_idle_ms {
            return Claim::Skipped;
        }

        // A released entry has no consumer.
        let mut consumer = None;
        if !self.is_release() {
            let (claimer, _) = group.add_consumer(self.consumer, self.now.unix_ms());
            if self.is_activity {
                group.consumer_mut(claimer).active_ms = Some(self.now.unix_ms());
            }
            consumer = Some(claimer);
        }

        let count = self.deliveries.after(former.count);
        let delivery = Delivery {
            consumer,
            time_us: self.time_us,
            count,
        };
        group.deliver(id, delivery);
        Claim::Taken {
            count,
            last: group.last_delivered,
        }
    }

    /// Wakes the clients that are blocked in XREADGROUP with CLAIM, if the claimed entries got a delivery time in
    /// the past.
    pub(super) fn wake_claimers(&self, ctx: &mut Ctx<'_>, taken: usize) {
        if taken > 0 && self.time_us < self.now.unix_us {
            ctx.keyspace.db(ctx.db).wake_waiters(self.key.bytes);
        }
    }

    /// Writes the entries that were taken over, or their ids.
    fn reply(&self, ctx: &mut Ctx<'_>, taken: &[StreamId]) {
        ctx.reply.array(taken.len());
        for id in taken {
            let stream = peek(ctx.keyspace, ctx.db, &self.key).filter(|_| !self.only_ids);
            let write = |entry: Entry<'_>| reply_entry(&mut ctx.reply, &entry);
            let written = stream.and_then(|stream| stream.with_entry(*id, write));
            if written.is_none() {
                reply_id(&mut ctx.reply, *id);
            }
        }
    }
}

/// `XCLAIM key group consumer min-idle-time id [id ...] [option ...]`.
/// Replies: the entries that were taken over, or their ids. XNACK is propagated as a special
/// XCLAIM for servers that lack it, and that one releases the entries: see [`is_release`].
fn xclaim(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    // Count a hit or a miss, because the lookups below are those of a write.
    count_read(ctx, args.get(1));
    let mut claimer = Claimer::new(ctx, args);
    claimer.check(ctx)?;
    // Refuses to create a new consumer if memory is far over `maxmemory`.
    check_consumer_memory(ctx, claimer.key.bytes, claimer.group, claimer.consumer)?;
    claimer.set_min_idle(args.get(4), "XCLAIM")?;

    let ids = args.iter_from(5).map_while(|arg| StreamId::parse(arg, 0));
    let mut ids: Vec<StreamId> = ids.collect();
    let last = claimer.read_options(ctx, args, 5 + ids.len())?;
    // A replayed XCLAIM without FORCE stands for a consumer that has read its own pending entry
    // again, which leaves its `active-time` as it is.
    claimer.is_activity = claimer.is_forced || !ctx.replays_records();
    // Before any change, check that the reply and the propagated claims fit the command's budget.
    claimer.check_reply_budget(ctx, args, &ids)?;
    claimer.check_propagation_budget(ctx, args, ids.len() as u64)?;

    if !claimer.is_release() {
        note_seen(ctx, &claimer.key, claimer.group, claimer.consumer);
    }
    if let Some(last) = last {
        claimer.raise_last_id(ctx, last);
    }

    ids.retain(|id| matches!(claimer.claim(ctx, *id), Claim::Taken { .. }));
    // A delivery time in the past may let clients that are blocked in XREADGROUP claim the entries.
    claimer.wake_claimers(ctx, ids.len());
    claimer.reply(ctx, &ids);
    Ok(())
}

/// Reads the integer that follows the option `name` of XCLAIM.
fn xclaim_integer(options: &mut Options<'_>, name: &str) -> Result<i64, CmdError> {
    let invalid = || CmdError::text(format!("ERR Invalid {name} option argument for XCLAIM"));
    options.next().and_then(parse_i64).ok_or_else(invalid)
}

impl Claimer<'_> {
    /// Checks that the reply may show the entries of `ids`. Only repeated ids count: the others are one pass over the stream.
    fn check_reply_budget(&self, ctx: &Ctx<'_>, args: &Args<'_>, ids: &[StreamId]) -> Outcome {
        if self.only_ids || ids.is_sorted_by(|one, next| one < next) {
            return Ok(());
        }

        let stream = peek(ctx.keyspace, ctx.db, &self.key);
        let mut sorted = ids.to_vec();
        sorted.sort();
        let mut bytes = 0;
        for equal in sorted
            .chunk_by(StreamId::eq)
            .filter(|equal| equal.len() > 1)
        {
            let bytes_of = |entry: Entry<'_>| -> u64 {
                entry
                    .fields()
                    .map(|(name, value)| (name.len() + value.len()) as u64 + ELEMENT_BYTES)
                    .sum()
            };
            let entry_bytes = stream.and_then(|stream| stream.with_entry(equal[0], bytes_of));
            bytes += (equal.len() as u64 - 1) * entry_bytes.unwrap_or(0);
        }
        ctx.check_memory_budget(args, bytes)
    }

    /// Reads the options of XCLAIM from argument `from` on. Returns the id of LASTID.
    fn read_options(
        &mut self,
        ctx: &Ctx<'_>,
        args: &Args<'_>,
        from: usize,
    ) -> Result<Option<StreamId>, CmdError> {
        let mut options = Options::from(args, from);
        let mut last = None;
        let mut count = None;
        while let Some(arg) = options.next() {
            let has_value = options.left() > 0;
            if is(arg, "force") {
                self.is_forced = true;
            } else if is(arg, "justid") {
                self.only_ids = true;
            } else if is(arg, "idle") && has_value {
                let idle_ms = u64::try_from(xclaim_integer(&mut options, "IDLE")?).unwrap_or(0);
                self.time_us = self
                    .now
                    .unix_us
                    .saturating_sub(Micros::from_millis(idle_ms).0);
            } else if is(arg, "time") && has_value {
                let time_ms = xclaim_integer(&mut options, "TIME")?;
                let time_us =
                    u64::try_from(time_ms).map_or(self.now.unix_us, Delivery::time_from_ms);
                // Keep a future time in a propagated XCLAIM: the clock of the server that wrote it may be ahead of
                // this server's.
                self.time_us = if ctx.replays_records() {
                    time_us
                } else {
                    time_us.min(self.now.unix_us)
                };
            } else if is(arg, "retrycount") && has_value {
                // A negative RETRYCOUNT is ignored.
                count = u64::try_from(xclaim_integer(&mut options, "RETRYCOUNT")?).ok();
            } else if is(arg, "lastid") && has_value {
                last = Some(id(options.value()?)?);
            } else {
                let before = "ERR Unrecognized XCLAIM option '";
                return Err(CmdError::quoting(before, arg, "'"));
            }
        }

        // Recognize a propagated XCLAIM by RETRYCOUNT, FORCE and JUSTID, not by its sender: a client may also replay
        // an AOF file.
        let is_record = count.is_some() && self.is_forced && self.only_ids;
        if !is_record {
            // A client must not set the delivery time 0. With an empty consumer name, that time marks an entry that
            // XNACK has released.
            self.time_us = self.time_us.max(Delivery::time_from_ms(1));
        }

        self.deliveries = match count {
            Some(count) => Deliveries::Exactly(count),
            None if self.only_ids => Deliveries::Same,
            None => Deliveries::OneMore,
        };
        Ok(last)
    }

    /// Sets the group's last delivered id to `last` if that is higher, and propagates the change.
    fn raise_last_id(&self, ctx: &mut Ctx<'_>, last: StreamId) {
        let raised = edit_group(ctx, &self.key, self.group, |group| {
            let is_higher = last > group.last_delivered;
            group.last_delivered = group.last_delivered.max(last);
            is_higher.then_some(group.entries_read)
        });
        if let Some(read) = raised.flatten() {
            ctx.keyspace.db(ctx.db).count_change(self.key.bytes);
            record_progress(ctx, self.key.bytes, self.group, last, read);
        }
    }
}

/// How many pending entries XAUTOCLAIM looks at, as a multiple of COUNT.
pub(super) const ATTEMPTS: usize = 10;
/// How many entries XAUTOCLAIM takes without COUNT.
pub(super) const DEFAULT_COUNT: usize = 100;

impl Claimer<'_> {
    /// Reads the options of XAUTOCLAIM. Returns how many entries it may claim.
    fn read_autoclaim_options(&mut self, args: &Args<'_>) -> Result<usize, CmdError> {
        // The command examines `ATTEMPTS` times as many entries, and that must not overflow.
        const COUNT_MAX: usize = isize::MAX.unsigned_abs() / ATTEMPTS;

        let mut count = DEFAULT_COUNT;
        let mut options = Options::from(args, 6);
        while let Some(arg) = options.next() {
            if is(arg, "justid") {
                self.only_ids = true;
                self.deliveries = Deliveries::Same;
            } else if is(arg, "count") {
                let given = parse_positive(options.value()?).filter(|count| *count <= COUNT_MAX);
                count = given.ok_or("ERR COUNT must be > 0")?;
            } else {
                return Err(CmdError::Syntax);
            }
        }
        Ok(count)
    }
}

/// `XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID]`.
/// Replies: the cursor for the next call, the entries that were taken over, and the ids of deleted ones.
fn xautoclaim(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    // Count a hit or a miss, because the lookups below are those of a write.
    count_read(ctx, args.get(1));
    let mut claimer = Claimer::new(ctx, args);
    claimer.set_min_idle(args.get(4), "XAUTOCLAIM")?;
    let start = range_start(args.get(5))?;

    let count = claimer.read_autoclaim_options(args)?;

    claimer.check(ctx)?;
    // Before any change: refuse a new consumer if memory is far over `maxmemory`, and check that
    // the propagated claims fit the command's budget.
    check_consumer_memory(ctx, claimer.key.bytes, claimer.group, claimer.consumer)?;
    let group = find_group(ctx, &claimer.key, claimer.group)?;
    let claims_max = group.map_or(0, |group| group.pending().len()).min(count);
    claimer.check_propagation_budget(ctx, args, claims_max as u64)?;

    // This sets `seen-time` and may create the consumer, so the group is borrowed anew after it.
    note_seen(ctx, &claimer.key, claimer.group, claimer.consumer);
    let group = find_group(ctx, &claimer.key, claimer.group)?;
    let pending = group.map(|group| group.pending().range(start..=StreamId::MAX));
    // Fetch one more entry than is examined: its id is the next cursor.
    let examined_max = count.saturating_mul(ATTEMPTS);
    let ids = pending.into_iter().flatten().map(|pending| pending.id);
    let ids: Vec<StreamId> = ids.take(examined_max.saturating_add(1)).collect();

    let mut taken = Vec::new();
    let mut deleted = Vec::new();
    let mut next = StreamId::MIN;
    for (examined, id) in ids.into_iter().enumerate() {
        if examined == examined_max || taken.len() + deleted.len() == count {
            next = id;
            break;
        }
        match claimer.claim(ctx, id) {
            Claim::Taken { .. } => taken.push(id),
            Claim::Deleted => deleted.push(id),
            Claim::Skipped => {}
        }
    }

    ctx.reply.array(3);
    reply_id(&mut ctx.reply, next);
    claimer.reply(ctx, &taken);
    ctx.reply.array(deleted.len());
    deleted.iter().for_each(|id| reply_id(&mut ctx.reply, *id));
    Ok(())
}
