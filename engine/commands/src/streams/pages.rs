//! Which pages of a stream each command needs. A command with wrong arguments needs none: it fails before it looks at entries.

use super::claim::{ATTEMPTS, DEFAULT_COUNT};
use super::request::{ReadCommand, ReadRequest};
use super::trim::TrimOptions;
use super::{range_end, range_start};
use dovetail_base::number::parse_i64;
use dovetail_command::options::is;
use dovetail_dataset::keyspace::cold::has_few_pages;
use dovetail_dataset::value::Value;
use dovetail_dataset::value::stream::{Selection, Stream, StreamId};
use dovetail_dataset::value::zset::Direction;
use dovetail_resp::Args;
use dovetail_seam::value_type::PageReader;
use std::ops::RangeInclusive;

const ALL: RangeInclusive<StreamId> = StreamId::MIN..=StreamId::MAX;
/// A read of more pending entries pages in none of them. The plan runs before each slice of the request, so it must be cheap.
const PENDING_EXAMINED_MAX: usize = 1024;

/// The number after the last `COUNT` from argument `first` on.
fn count(args: &Args<'_>, first: usize) -> Option<usize> {
    let options = args.iter_from(first).zip(args.iter_from(first).skip(1));
    let (_, count) = options.filter(|(name, _)| is(name, "count")).last()?;
    Some(usize::try_from(parse_i64(count)?).unwrap_or(0))
}

/// XRANGE.
pub(super) fn range(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    between(args, Direction::Ascending, value, from);
}

/// XREVRANGE.
pub(super) fn reverse_range(
    args: &Args<'_>,
    _: usize,
    value: &mut Value,
    from: &mut dyn PageReader,
) {
    between(args, Direction::Descending, value, from);
}

fn between(args: &Args<'_>, direction: Direction, value: &mut Value, from: &mut dyn PageReader) {
    let (start, end) = match direction {
        Direction::Ascending => (args.get(2), args.get(3)),
        Direction::Descending => (args.get(3), args.get(2)),
    };
    if let (Value::Stream(stream), Ok(first), Ok(last)) =
        (value, range_start(start), range_end(end))
    {
        let selection = Selection {
            first,
            last,
            direction,
            count: count(args, 4).unwrap_or(usize::MAX),
        };
        stream.page_in_selection(selection, from);
    }
}

/// XADD.
pub(super) fn added(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let (Value::Stream(stream), Ok(options)) = (value, TrimOptions::parse(args)) {
        options.page_in(stream, 1, from);
    }
}

/// XTRIM.
pub(super) fn trimmed(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let (Value::Stream(stream), Ok(options)) = (value, TrimOptions::parse(args)) {
        options.page_in(stream, 0, from);
    }
}

/// The commands that name entries by their ids. Another number among the arguments only makes it fetch too much.
pub(super) fn named(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let Value::Stream(stream) = value {
        let ids = args.iter_from(2).filter_map(|arg| StreamId::parse(arg, 0));
        ids.for_each(|id| stream.page_in_entry(id, from));
    }
}

/// XSETID.
pub(super) fn last(_: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let Value::Stream(stream) = value {
        stream.page_in_reverse_range(ALL, 0, from);
    }
}

/// XINFO STREAM.
pub(super) fn info(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let Value::Stream(stream) = value {
        let entry_count = match args.try_get(5).map(parse_i64) {
            Some(Some(0)) => usize::MAX,
            Some(Some(count @ 1..)) => usize::try_from(count).unwrap_or(usize::MAX),
            _ => super::info::DEFAULT_COUNT,
        };
        stream.page_in_range(ALL, entry_count, from);
        stream.page_in_reverse_range(ALL, 0, from);
    }
}

/// XAUTOCLAIM.
pub(super) fn claimed(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let (Value::Stream(stream), Ok(start)) = (value, range_start(args.get(5))) {
        let examined_max = count(args, 6)
            .unwrap_or(DEFAULT_COUNT)
            .saturating_mul(ATTEMPTS);
        let group = stream.groups().get(args.get(2)).into_iter();
        let pending = group.flat_map(|group| group.pending().range(start..=StreamId::MAX));
        let ids: Vec<StreamId> = pending
            .take(examined_max)
            .map(|pending| pending.id)
            .collect();
        ids.iter().for_each(|id| stream.page_in_entry(*id, from));
    }
}

/// XREAD.
pub(super) fn xread(args: &Args<'_>, key: usize, value: &mut Value, from: &mut dyn PageReader) {
    read(args, key, ReadCommand::Xread, value, from);
}

/// XREADGROUP.
pub(super) fn xreadgroup(
    args: &Args<'_>,
    key: usize,
    value: &mut Value,
    from: &mut dyn PageReader,
) {
    read(args, key, ReadCommand::Xreadgroup, value, from);
}

/// Pages in the entries that XREAD or XREADGROUP will read from the stream at argument `key_index`.
fn read(
    args: &Args<'_>,
    key_index: usize,
    command: ReadCommand,
    value: &mut Value,
    from: &mut dyn PageReader,
) {
    let request = ReadRequest::parse_options(args, command, &|_| Ok(None));
    let (Value::Stream(stream), Ok(request)) = (value, request) else {
        return;
    };

    let ids = request
        .streams(args)
        .filter(|(name, _)| *name == args.get(key_index));
    // With a group, the second mention of a key goes on where the first has ended.
    let reads = request.group.map_or(1, |_| ids.clone().count());
    let count = request.entries_max().saturating_mul(reads);
    let mut plan = ReadPlan {
        stream,
        count,
        can_stream: request.can_stream(args),
        from,
    };
    for (_, id) in ids {
        match request.group {
            Some((group, consumer)) => {
                let claims = request.min_idle_ms.is_some();
                plan.page_in_for_group(group, consumer, id, claims);
            }
            None if id == b"+" => plan.stream.page_in_reverse_range(ALL, 0, plan.from),
            None => plan.page_in_after(StreamId::parse(id, 0)),
        }
    }
}

/// Asks for the pages that XREAD or XREADGROUP needs in one stream.
struct ReadPlan<'a> {
    stream: &'a mut Stream,
    /// The maximum number of entries.
    count: usize,
    /// Whether the handler can do without the pages if they are many.
    can_stream: bool,
    from: &'a mut dyn PageReader,
}

impl ReadPlan<'_> {
    fn page_in_after(&mut self, id: Option<StreamId>) {
        let Some(first) = id.and_then(StreamId::next) else {
            return;
        };
        if self.can_stream {
            let selection = Selection::starting_at(first, self.count);
            self.stream.page_in_selection(selection, self.from);
        } else {
            let ids = first..=StreamId::MAX;
            self.stream.page_in_range(ids, self.count, self.from);
        }
    }

    /// Pages in the entries that XREADGROUP will deliver for the argument `id`: the consumer's pending
    /// entries, or for `>` the new ones. With the option CLAIM (`claims`), also all pending entries.
    fn page_in_for_group(&mut self, group: &[u8], consumer: &[u8], id: &[u8], claims: bool) {
        let Some(group) = self.stream.groups().get(group) else {
            return;
        };

        let last_delivered = group.last_delivered;
        let first = StreamId::parse(id, 0).and_then(StreamId::next);
        let mut count = self.count;
        if self.can_stream {
            count = count.min(PENDING_EXAMINED_MAX + 1);
        }
        let pending: Vec<StreamId> = match (first, group.find_consumer(consumer)) {
            (Some(first), Some(consumer)) => {
                let own = group.pending_of(consumer, first..=StreamId::MAX);
                own.take(count).map(|pending| pending.id).collect()
            }
            // Take all pending entries, because it is not known yet which will be idle when the command
            // runs.
            _ if claims && id == b">" => group
                .pending()
                .range(ALL)
                .map(|pending| pending.id)
                .collect(),
            _ => Vec::new(),
        };

        let mut page_in_pending = |from: &mut dyn PageReader| {
            for pending_id in &pending {
                self.stream.page_in_entry(*pending_id, from);
            }
        };
        if !self.can_stream
            || (pending.len() <= PENDING_EXAMINED_MAX && has_few_pages(&mut page_in_pending))
        {
            page_in_pending(self.from);
        }
        if id == b">" {
            self.page_in_after(Some(last_delivered));
        }
    }
}
