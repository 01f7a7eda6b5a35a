//! XREADGROUP with more cold entries than should be in memory together.
//!
//! The group must record the id of each entry before the reply begins, and the ids are in the pages. So the request reads the
//! pages twice. First it collects their ids in slices, and changes nothing. Then it runs in one step like any XREADGROUP, and
//! streams its reply. The first step repeats for the entries that have become cold during it. After a few such passes, the
//! rest is read while all clients wait.

use super::super::peek;
use super::super::request::ReadRequest;
use super::super::streamed::{Entries, NamedEntries, StreamsReply, is_mostly_selected};
use super::{Reader, Reading, Wanted};
use dovetail_command::cold::unreadable;
use dovetail_command::module::resume;
use dovetail_command::paged::{self, Replied};
use dovetail_command::{CmdError, Ctx};
use dovetail_dataset::keyspace::cold::{Slices, Tier};
use dovetail_dataset::value::Value;
use dovetail_dataset::value::stream::{
    DELIVERIES_MAX, FrozenEntries, Group, KnownIds, Selection, Stream, StreamId,
};
use dovetail_resp::Args;
use dovetail_seam::cold::ColdResult;

/// Limits the passes of the first step, so that writers cannot keep a request from ending.
const PASSES_MAX: u32 = 3;

/// The entries of one stream that a request asks for.
enum Target {
    New(Selection),
    /// The ids of pending entries, in ascending order, and how often each was delivered.
    Pending(Vec<StreamId>, Vec<u64>),
}

impl Target {
    /// The first `count` entries for the argument `id`. `None` if the request is invalid, or no new entry can exist.
    fn of(stream: &Stream, reader: &Reader<'_>, id: &[u8], count: usize) -> Option<Self> {
        let group = stream.groups().get(reader.group)?;
        match Wanted::parse(id).ok()? {
            Wanted::New => {
                let first = group.last_delivered.next()?;
                Some(Self::New(Selection::starting_at(first, count)))
            }
            Wanted::Pending(after) => {
                let own = group.find_consumer(reader.consumer).zip(after.next());
                let pending = own.into_iter().flat_map(|(consumer, first)| {
                    group.pending_of(consumer, first..=StreamId::MAX)
                });
                let (ids, deliveries) = pending
                    .take(count)
                    .map(|pending| (pending.id, pending.delivery.count))
                    .unzip();
                Some(Self::Pending(ids, deliveries))
            }
        }
    }

    fn is_cold(&self, stream: &Stream) -> bool {
        match self {
            Self::New(selection) => stream.count_if_cold(*selection).is_some(),
            Self::Pending(ids, _) => ids.iter().any(|id| stream.is_entry_cold(*id)),
        }
    }

    fn is_most_of(&self, stream: &Stream) -> bool {
        match self {
            Self::New(selection) => is_mostly_selected(stream, *selection),
            Self::Pending(ids, _) => {
                let len = usize::try_from(stream.len()).unwrap_or(usize::MAX);
                paged::is_most_of(ids.len(), len) && self.is_cold(stream)
            }
        }
    }
}

/// The progress of the first step.
struct IdSearch {
    /// The entries whose ids are not known yet, each with the index of its key among the arguments.
    unread: Vec<(usize, FrozenEntries)>,
    known: KnownIds,
    slices: Slices,
    passes: u32,
}

/// The first step. Returns `None` if the request needs no cold entries.
///
/// # Errors
/// [`CmdError::Waits`] between the slices. Another error when a page cannot be read.
#[cold]
pub(super) fn collect_ids(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    request: &ReadRequest<'_>,
    reader: &Reader<'_>,
) -> Result<Option<KnownIds>, CmdError> {
    let target_of = |key_index: usize, stream: &Stream| {
        let id = args.get(key_index + request.keys.len());
        Target::of(stream, reader, id, request.entries_max())
    };
    let is_wanted = |key_index, value: &Value| match value {
        Value::Stream(stream) => {
            target_of(key_index, stream).is_some_and(|target| target.is_most_of(stream))
        }
        _ => false,
    };
    paged::page_out_keys(ctx, args, request.keys.clone(), &is_wanted)?;

    // The entries in cold pages whose ids are not known, or `None` if the request needs no cold entries.
    let find_unread = |ctx: &Ctx<'_>, known: &KnownIds| {
        let mut is_cold = false;
        let mut unread = Vec::new();
        for key_index in request.keys.clone() {
            let key = ctx.key(args.get(key_index));
            if let Some(Value::Stream(stream)) = paged::value_of(ctx, &key)
                && let Some(target) = target_of(key_index, stream)
                && target.is_cold(stream)
            {
                is_cold = true;
                let entries = match target {
                    // These entries do not become pending.
                    Target::New(_) if reader.without_ack => continue,
                    Target::New(new) => stream.freeze(new),
                    Target::Pending(ids, _) => stream.freeze_nodes_of(&ids),
                };
                unread.extend(entries.unknown(known).map(|entries| (key_index, entries)));
            }
        }
        is_cold.then_some(unread)
    };

    let mut search = match (resume::<IdSearch>(ctx), ctx.keyspace.tier()) {
        (Some(search), _) => search,
        (None, None) => return Ok(None),
        (None, Some(tier)) => {
            let known = KnownIds::default();
            let Some(unread) = find_unread(ctx, &known) else {
                return Ok(None);
            };
            IdSearch {
                unread,
                known,
                slices: Slices::new(tier),
                passes: 1,
            }
        }
    };

    search.slices.begin(paged::may_pause(ctx));
    while let Some((key_index, entries)) = search.unread.last_mut() {
        let learned = entries.learn_ids(&mut search.slices, &mut search.known);
        if let Some(pause) = learned.map_err(|error| unreadable(args.get(*key_index), &error))? {
            let frozen = search.unread.iter().map(|(_, entries)| entries.memory());
            search
                .slices
                .set_memory(frozen.sum::<usize>() + search.known.memory());
            return Err(paged::pause(ctx, pause, search).into());
        }
        if entries.left() == 0 {
            search.unread.pop();
        }
        if search.unread.is_empty() && search.passes < PASSES_MAX {
            search.passes += 1;
            search.unread = find_unread(ctx, &search.known).unwrap_or_default();
        }
    }
    Ok(Some(search.known))
}

/// The second step, for a request that has passed its checks. It does nothing if no stream has entries for it any longer.
///
/// # Errors
/// When a page cannot be read, or a transaction or a script has no room for the reply. Nothing has changed then.
#[cold]
pub(super) fn read(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    request: &ReadRequest<'_>,
    reader: &mut Reader<'_>,
    mut known: KnownIds,
) -> Result<Replied, CmdError> {
    let Some(tier) = ctx.keyspace.tier() else {
        return Ok(Replied::No);
    };
    let mut reply = StreamsReply::new(tier, ctx.reply.protocol);
    let mut readings = Vec::new();
    let mut left = request.max_count;

    for (name, id) in request.streams(args) {
        let Some(stream) = peek(ctx.keyspace, ctx.db, &ctx.key(name)).filter(|_| left > 0) else {
            break;
        };
        let source = Source { name, stream, tier };
        let reading = match Target::of(stream, reader, id, request.count.min(left)) {
            None => Ok(Reading::default()),
            Some(Target::New(new)) => source.read_new(reader, new, &mut known, &mut reply),
            Some(Target::Pending(ids, deliveries)) => {
                source.read_pending(ids, &deliveries, &mut known, &mut reply)
            }
        };
        let reading = reading.map_err(|error| unreadable(name, &error))?;
        left -= reading.written;
        readings.push((name, Wanted::parse(id)?, reading));
    }
    if reply.is_empty() {
        return Ok(Replied::No);
    }

    // `send` is the last step that can fail, so the groups change only after it.
    reply.send(ctx)?;
    for (name, wanted, reading) in readings {
        let key = ctx.key(name);
        reader.update_group(ctx, &key, wanted, |_, _, _, _| reading)?;
    }
    Ok(Replied::Yes)
}

/// A stream that the request reads.
struct Source<'a> {
    name: &'a [u8],
    stream: &'a Stream,
    tier: &'a Tier,
}

impl Source<'_> {
    /// Adds entries that are new for the group to the reply.
    fn read_new(
        &self,
        reader: &Reader<'_>,
        selection: Selection,
        known: &mut KnownIds,
        reply: &mut StreamsReply,
    ) -> ColdResult<Reading> {
        let entries = self.stream.freeze(selection);
        let mut reading = Reading {
            written: entries.left(),
            ..Reading::default()
        };

        let outer_ids = if reader.without_ack {
            entries.outer_ids(self.tier)?
        } else {
            let ids = entries.ids(known, self.tier)?;
            reading.delivered = ids.iter().map(|id| (*id, 1)).collect();
            ids.first().copied().zip(ids.last().copied())
        };
        if let Some((first, last)) = outer_ids
            && let Some(group) = self.stream.groups().get(reader.group)
        {
            let entries_read = self.entries_read_after(group, first, last, reading.written);
            reading.progress = Some((last, entries_read));
            reply.add(self.name, reading.written, Entries(entries));
        }
        Ok(reading)
    }

    /// The `entries-read` of `group` after it gets the `len` entries from `first` to `last`.
    fn entries_read_after(
        &self,
        group: &Group,
        first: StreamId,
        last: StreamId,
        len: usize,
    ) -> Option<u64> {
        let stream = self.stream;
        let read = stream.entries_read_after(group.last_delivered, group.entries_read, first);
        let Some(between) = len.checked_sub(2) else {
            return read;
        };
        // If an entry after `first` was deleted, the stream ignores this sum.
        let read = read.map(|read| read.saturating_add(between as u64));
        stream.entries_read_after(first, read, last)
    }

    /// Adds the pending entries with these `ids` to the reply. `deliveries` says how often each was delivered before.
    fn read_pending(
        &self,
        ids: Vec<StreamId>,
        deliveries: &[u64],
        known: &mut KnownIds,
        reply: &mut StreamsReply,
    ) -> ColdResult<Reading> {
        let nodes = self.stream.freeze_nodes_of(&ids);
        let existing = nodes.ids(known, self.tier)?;
        let delivered = std::iter::zip(&ids, deliveries)
            .filter(|(id, _)| existing.binary_search(id).is_ok())
            .map(|(id, count)| (*id, (count + 1).min(DELIVERIES_MAX)));
        let reading = Reading {
            written: ids.len(),
            is_history: true,
            delivered: delivered.collect(),
            ..Reading::default()
        };

        let ids = ids.into();
        reply.add(self.name, reading.written, NamedEntries { ids, nodes });
        Ok(reading)
    }
}
