//! Streams: replies with more cold entries than should be in memory together. They are streamed from frozen entries.

use super::request::{ReadRequest, begin_streams};
use super::{reply_deleted, reply_entry};
use dovetail_command::paged::{self, Replied, ReplyPart, ReplyProgress, StreamedReply};
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_dataset::keyspace::cold::{Slices, Tier};
use dovetail_dataset::value::Value;
use dovetail_dataset::value::stream::{FrozenEntries, Selection, Stream, StreamId};
use dovetail_resp::{Args, Protocol, Reply};
use dovetail_seam::cold::ColdResult;
use std::collections::VecDeque;
use std::rc::Rc;

/// Consecutive entries.
pub(super) struct Entries(pub(super) FrozenEntries);

impl ReplyPart for Entries {
    fn write_next(
        &mut self,
        reply: &mut Reply<'_>,
        slices: &mut Slices,
    ) -> ColdResult<ReplyProgress> {
        let pause = self
            .0
            .visit_node(slices, &mut |entry| reply_entry(reply, &entry))?;
        match self.0.left() {
            0 => Ok(ReplyProgress::Done),
            _ => Ok(ReplyProgress::unfinished(pause)),
        }
    }

    fn memory(&self) -> usize {
        self.0.memory()
    }
}

/// The entries with given ids, some of which can have been deleted.
pub(super) struct NamedEntries {
    /// The ids, in ascending order.
    pub(super) ids: VecDeque<StreamId>,
    /// The nodes that would have these ids.
    pub(super) nodes: FrozenEntries,
}

impl ReplyPart for NamedEntries {
    fn write_next(
        &mut self,
        reply: &mut Reply<'_>,
        slices: &mut Slices,
    ) -> ColdResult<ReplyProgress> {
        let Self { ids, nodes } = self;
        if nodes.left() == 0 {
            let Some(id) = ids.pop_front() else {
                return Ok(ReplyProgress::Done);
            };
            reply_deleted(reply, id);
            return Ok(ReplyProgress::More);
        }

        let pause = nodes.visit_node(slices, &mut |entry| {
            while let Some(id) = ids.pop_front_if(|id| *id <= entry.id) {
                if id == entry.id {
                    reply_entry(reply, &entry);
                } else {
                    reply_deleted(reply, id);
                }
            }
        })?;
        Ok(ReplyProgress::unfinished(pause))
    }

    fn memory(&self) -> usize {
        self.nodes.memory() + self.ids.capacity() * size_of::<StreamId>()
    }
}

/// The reply of XREAD or XREADGROUP.
pub(super) struct StreamsReply {
    reply: StreamedReply,
    streams: usize,
}

impl StreamsReply {
    pub(super) fn new(tier: &Rc<Tier>, protocol: Protocol) -> Self {
        Self {
            reply: StreamedReply::new(tier, protocol),
            streams: 0,
        }
    }

    /// Adds the stream `key`, with `len` `entries`.
    pub(super) fn add(&mut self, key: &[u8], len: usize, entries: impl ReplyPart + 'static) {
        self.streams += 1;
        self.reply.push_text(|reply| {
            if !reply.is_resp3() {
                reply.array(2);
            }
            reply.bulk(key);
            reply.array(len);
        });
        self.reply.push_part(key, entries);
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.streams == 0
    }

    pub(super) fn send(mut self, ctx: &mut Ctx<'_>) -> Outcome {
        let streams = self.streams;
        self.reply
            .prepend_text(|reply| begin_streams(reply, 0, streams));
        self.reply.send(ctx)
    }
}

/// Whether `selection` has cold entries, and most of the entries of `stream`.
pub(super) fn is_mostly_selected(stream: &Stream, selection: Selection) -> bool {
    let len = usize::try_from(stream.len()).unwrap_or(usize::MAX);
    let selected = stream.count_if_cold(selection);
    selected.is_some_and(|selected| paged::is_most_of(selected, len))
}

/// Replies to XRANGE or XREVRANGE if the `selection` has cold entries.
#[cold]
pub(super) fn reply_range(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    selection: Selection,
) -> Result<Replied, CmdError> {
    paged::page_out_first(
        ctx,
        args,
        |value| matches!(value, Value::Stream(stream) if is_mostly_selected(stream, selection)),
    )?;

    let key = ctx.key(args.get(1));
    let (Some(tier), Some(Value::Stream(stream))) =
        (ctx.keyspace.tier(), paged::value_of(ctx, &key))
    else {
        return Ok(Replied::No);
    };
    let Some(len) = stream.count_if_cold(selection) else {
        return Ok(Replied::No);
    };

    // `value_of` has not counted the access.
    ctx.keyspace.peek_db(ctx.db).read(&key);
    let mut reply = StreamedReply::new(tier, ctx.reply.protocol);
    reply.push_text(|reply| reply.array(len));
    reply.push_part(key.bytes, Entries(stream.freeze(selection)));
    reply.send(ctx)?;
    Ok(Replied::Yes)
}

/// The entries that XREAD can return for the argument `id`, if that is an id and not `$` or `+`.
fn selection_after(id: &[u8], count: usize) -> Option<Selection> {
    let first = StreamId::parse(id, 0)?.next()?;
    Some(Selection::starting_at(first, count))
}

/// Pages out the streams of which XREAD returns most entries; see [`paged::page_out_first`].
#[cold]
pub(super) fn page_out_for_xread(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    request: &ReadRequest<'_>,
) -> Outcome {
    let is_wanted = |key_index: usize, value: &Value| {
        let id = args.get(key_index + request.keys.len());
        match (value, selection_after(id, request.entries_max())) {
            (Value::Stream(stream), Some(selection)) => is_mostly_selected(stream, selection),
            _ => false,
        }
    };
    paged::page_out_keys(ctx, args, request.keys.clone(), &is_wanted)?;
    Ok(())
}

/// Replies to XREAD if it can return cold entries. `found` has the key and the first id of each stream that has entries.
#[cold]
pub(super) fn reply_to_xread(
    ctx: &mut Ctx<'_>,
    request: &ReadRequest<'_>,
    found: &[(&[u8], StreamId)],
) -> Result<Replied, CmdError> {
    let streams = found.iter().filter_map(|(name, first)| {
        let stream = super::peek(ctx.keyspace, ctx.db, &ctx.key(name))?;
        let selection = Selection::starting_at(*first, request.entries_max());
        Some((name, stream, selection))
    });
    let is_cold = streams
        .clone()
        .any(|(_, stream, selection)| stream.count_if_cold(selection).is_some());
    let Some(tier) = ctx.keyspace.tier().filter(|_| is_cold) else {
        return Ok(Replied::No);
    };

    let mut reply = StreamsReply::new(tier, ctx.reply.protocol);
    let mut left = request.max_count;
    for (name, stream, selection) in streams {
        let count = selection.count.min(left);
        let entries = stream.freeze(Selection { count, ..selection });
        if entries.left() > 0 {
            left -= entries.left();
            reply.add(name, entries.left(), Entries(entries));
        }
    }
    reply.send(ctx)?;
    Ok(Replied::Yes)
}
