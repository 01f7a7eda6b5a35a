//! Streams: XPENDING, the pending entries list (PEL) of a consumer group: the entries that no consumer has acknowledged.

use super::{no_group, range_end, range_start, reply_id, reply_millis, row, stream_of};
use dovetail_base::Micros;
use dovetail_base::number::Digits;
use dovetail_command::collections::notify_if_missing;
use dovetail_command::rows::{READ, VARIES};
use dovetail_command::spec::NO_PAGES;
use dovetail_command::{CmdError, Ctx, Flags, Keys, Options, Outcome, Spec};
use dovetail_dataset::value::stream::{self, Pending, StreamId};
use dovetail_resp::{Args, Reply};

pub(crate) const SPECS: &[Spec] = &[row("xpending", -3, "5.0.0", Flags::READONLY, xpending)
    .pages(NO_PAGES)
    .cost("O(N) for N entries, O(C) for C consumers without a range")
    .keys(&[Keys::first(READ)])
    .tips(VARIES)
    .doc(
        "key group [[IDLE min-idle-time] start end count [consumer]]",
        "Returns the entries that a group has delivered and no consumer has acknowledged.",
    )
    .history(&[("6.2.0", "`IDLE` and exclusive ranges.")])];

/// `XPENDING key group [[IDLE min-idle-time] start end count [consumer]]`. Replies: a summary of
/// the pending entries; with a range, the entries in it.
fn xpending(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let range = match args.len() {
        3 => None,
        6..=9 => Some(PendingRange::parse(args)?),
        _ => return Err(CmdError::Syntax),
    };

    let key = ctx.key(args.get(1));
    let name = args.get(2);
    let now_us = ctx.now.unix_us;
    notify_if_missing(ctx, &key);
    let entry = ctx.keyspace.peek_db(ctx.db).read(&key);
    let stream = entry.map(stream_of).transpose()?;
    let group = stream.and_then(|stream| stream.groups().get(name));
    let group = group.ok_or_else(|| no_group(key.bytes, name, ""))?;

    match range {
        Some(range) => range.reply(&mut ctx.reply, group, now_us),
        None => reply_summary(&mut ctx.reply, group),
    }
    Ok(())
}

/// Writes how many entries are pending, the lowest and the highest of them, and how many each consumer has.
fn reply_summary(reply: &mut Reply<'_>, group: &stream::Group) {
    let pending = group.pending();
    reply.array(4);
    reply.count(pending.len());
    let (Some(first), Some(last)) = (pending.first(), pending.last()) else {
        reply.null();
        reply.null();
        reply.null_array();
        return;
    };
    reply_id(reply, first);
    reply_id(reply, last);

    let busy = || {
        group
            .consumers()
            .filter(|(_, consumer)| consumer.pending > 0)
    };
    reply.array(busy().count());
    for (_, consumer) in busy() {
        reply.array(2);
        reply.bulk(&consumer.name);
        reply.bulk(Digits::of_u64(consumer.pending as u64).as_bytes());
    }
}

/// The arguments of XPENDING that choose entries.
#[derive(Clone, Copy, Debug)]
struct PendingRange<'a> {
    min_idle_ms: u64,
    from: StreamId,
    to: StreamId,
    count: usize,
    consumer: Option<&'a [u8]>,
}

impl<'a> PendingRange<'a> {
    fn parse(args: &Args<'a>) -> Result<Self, CmdError> {
        let mut options = Options::from(args, 3);
        let mut min_idle_ms = 0;
        if options.take("idle") {
            min_idle_ms = u64::try_from(options.integer()?).unwrap_or(0);
            if options.left() < 3 {
                return Err(CmdError::Syntax);
            }
        }
        let [start, end] = [options.value()?, options.value()?];
        let count = usize::try_from(options.integer()?).unwrap_or(0);
        Ok(Self {
            min_idle_ms,
            from: range_start(start)?,
            to: range_end(end)?,
            count,
            consumer: options.next(),
        })
    }

    /// Writes the pending entries in the range, each with its consumer, idle time and delivery
    /// count.
    fn reply(&self, reply: &mut Reply<'_>, group: &stream::Group, now_us: u64) {
        let start = reply.position();
        let mut written = 0;
        let write = |pending: Pending| {
            reply.array(4);
            reply_id(reply, pending.id);
            reply.bulk(group.owner(pending.delivery));
            let delivery = pending.delivery;
            let idle_ms = delivery.consumer.map(|_| delivery.idle_ms(now_us));
            reply_millis(reply, idle_ms);
            reply.unsigned(delivery.count);
            written += 1;
        };

        let until_us = now_us.saturating_sub(Micros::from_millis(self.min_idle_ms).0);
        let range = self.from..=self.to;
        match self.consumer.map(|name| group.find_consumer(name)) {
            _ if self.from > self.to => {}
            // The request names a consumer that does not exist.
            Some(None) => {}
            Some(Some(consumer)) => {
                let pending = group.pending_of(consumer, range);
                let is_idle = |pending: &Pending| {
                    self.min_idle_ms == 0 || pending.delivery.time_us <= until_us
                };
                pending.filter(is_idle).take(self.count).for_each(write);
            }
            // Without IDLE, do not filter by time: the delivery time of an entry may be in the future.
            None if self.min_idle_ms == 0 => {
                let pending = group.pending().range(range);
                pending.take(self.count).for_each(write);
            }
            None => {
                let idle = group.pending().delivered_until(until_us, range);
                idle.take(self.count).for_each(write);
            }
        }
        reply.array_since(start, written);
    }
}
