//! Writes streams: their nodes, counters and consumer groups.

use super::parts::PART_BYTES;
use super::{Encoder, WriteOptions, Writer};
use crate::rdb::{ACTIVE_TIMES_FIELD, PRODUCERS_FIELD};
use crate::value::Value;
use crate::value::stream::{Consumer, Group, Producers, Retention, Stream, StreamId};
use crate::value::write_position::{GroupPart, StreamPart};
use dovetail_memory::{Body, EntryRef};

/// The idempotent ids of the stream in `entry`; `None` if it is no stream, or has no such ids that must be saved.
pub(in crate::rdb) fn producers_to_save(entry: EntryRef<'_, Value>) -> Option<&Producers> {
    let Body::Object(Value::Stream(stream)) = entry.body() else {
        return None;
    };
    stream
        .producers()
        .filter(|producers| producers.matter(entry.now_ms()))
}

/// The consumers whose active time differs from their seen time, which a loader takes if a snapshot has no other.
pub(in crate::rdb) fn idle_consumers(group: &Group) -> impl Iterator<Item = &Consumer> {
    let consumers = group.consumers().map(|(_, consumer)| consumer);
    consumers.filter(|consumer| consumer.active_ms != Some(consumer.seen_ms))
}

impl Encoder<'_> {
    /// Writes the ids of a stream's idempotent XADDs as an auxiliary field before its key. A server that does not
    /// know the field skips it, and loads the stream without these ids.
    pub(super) fn producers_field(&mut self, entry: EntryRef<'_, Value>) {
        if let Some(producers) = producers_to_save(entry) {
            let mut field = Writer::new(Vec::new(), WriteOptions::PLAIN);
            field.encoder().producers(producers, entry.now_ms());
            field.encoder().flush();
            self.aux(PRODUCERS_FIELD, field.sink());
        }
    }

    /// If the format lacks the active times of consumers, writes them as an auxiliary field before the key of their stream.
    pub(super) fn active_times_field(&mut self, entry: EntryRef<'_, Value>) {
        let Body::Object(Value::Stream(stream)) = entry.body() else {
            return;
        };
        let has_times = |(_, group): &(_, &Group)| idle_consumers(group).next().is_some();
        let mut groups = stream.groups().iter().filter(has_times).peekable();
        if self.format.has_consumer_activity() || groups.peek().is_none() {
            return;
        }

        let mut field = Writer::new(Vec::new(), WriteOptions::PLAIN);
        for (name, group) in groups {
            field.encoder().active_times(name, group);
        }
        field.encoder().flush();
        self.aux(ACTIVE_TIMES_FIELD, field.sink());
    }

    fn active_times(&mut self, name: &[u8], group: &Group) {
        self.text(name);
        self.length(idle_consumers(group).count() as u64);
        for consumer in idle_consumers(group) {
            self.text(&consumer.name);
            self.time(consumer.active_ms);
        }
    }

    /// Writes the ids with which a stream detects repeated XADDs, for each producer.
    fn producers(&mut self, producers: &Producers, now_ms: u64) {
        let retention = producers.retention();
        self.length(retention.secs.into());
        self.length(retention.ids.into());
        let remembered = producers.remembered(now_ms);
        self.length(remembered.len() as u64);
        for (name, ids) in remembered {
            self.text(name);
            self.length(ids.len() as u64);
            for (id, entry) in ids {
                self.text(id);
                self.id(entry);
            }
        }
        self.length(producers.added);
        self.length(producers.duplicates);
    }

    /// Writes about [`PART_BYTES`] of a stream. Returns where the next part begins; `None` at the end. Older formats
    /// lack some of the counters and times.
    pub(super) fn stream_part(
        &mut self,
        stream: &Stream,
        from: StreamPart,
        now_ms: u64,
    ) -> Option<StreamPart> {
        let until = self.written() + PART_BYTES;
        let (first, mut position) = match from {
            StreamPart::Entries(id) => {
                if let Some(next) = self.nodes(stream, id, until) {
                    return Some(StreamPart::Entries(next));
                }
                self.counters(stream, stream.len());
                (0, GROUP_BEGINNING)
            }
            StreamPart::Group(number, position) => (number, position),
            // Only the commands that rebuild a stream have this stage; RDB files do not.
            StreamPart::Placeholders(_) => (0, GROUP_BEGINNING),
        };

        for (number, (name, group)) in stream.groups().iter().enumerate().skip(first) {
            if self.written() >= until {
                return Some(StreamPart::Group(number, position));
            }
            if let Some(next) = self.group_part(name, group, position, until) {
                return Some(StreamPart::Group(number, next));
            }
            position = GROUP_BEGINNING;
        }

        if self.format.has_idempotent_ids() {
            let none = Producers::new(Retention::DEFAULT);
            self.producers(stream.producers().unwrap_or(&none), now_ms);
        }
        None
    }

    /// Writes the stream's nodes from the entry id `from` on, until the total output reaches `until` bytes. Returns
    /// the id at which to continue.
    fn nodes(&mut self, stream: &Stream, from: StreamId, until: u64) -> Option<StreamId> {
        if from == StreamId::MIN {
            self.length(stream.nodes() as u64);
        }
        stream.visit_nodes(from, self, Self::read_page, |out, first, pack| {
            out.length(size_of::<StreamId>() as u64);
            out.raw(&first.to_bytes());
            out.pack(pack);
            out.written() < until
        })
    }

    /// Writes a stream as if all its entries were trimmed.
    pub(super) fn stream_without_entries(&mut self, stream: &Stream, now_ms: u64) {
        self.length(0);
        self.counters(stream, 0);
        let mut next = Some(StreamPart::Group(0, GROUP_BEGINNING));
        while let Some(from) = next {
            next = self.stream_part(stream, from, now_ms);
        }
    }

    /// Writes the stream's counters, which come between the nodes and the groups. `len` entries were written.
    fn counters(&mut self, stream: &Stream, len: u64) {
        self.length(len);
        self.id(stream.last_id());
        if self.format.has_stream_counters() {
            self.id(stream.first_id());
            self.id(stream.max_deleted_id());
            self.length(stream.entries_added());
        }
        self.length(stream.groups().len() as u64);
    }

    /// Writes a stream id as two numbers in the RDB length encoding.
    fn id(&mut self, id: StreamId) {
        self.length(id.ms);
        self.length(id.seq);
    }

    /// Writes a consumer group from `from` on, until the total output reaches `until` bytes. Returns where to
    /// continue; `None` when the group is complete.
    fn group_part(
        &mut self,
        name: &[u8],
        group: &Group,
        from: GroupPart,
        until: u64,
    ) -> Option<GroupPart> {
        let first = match from {
            GroupPart::Consumers(first) => first,
            GroupPart::Pending(id) => {
                if id == StreamId::MIN {
                    self.group_head(name, group);
                }
                if let Some(next) = self.pending(group, id, until) {
                    return Some(GroupPart::Pending(next));
                }
                0
            }
        };

        self.consumers(group, first, until)
            .map(GroupPart::Consumers)
    }

    fn group_head(&mut self, name: &[u8], group: &Group) {
        self.text(name);
        self.id(group.last_delivered);
        if self.format.has_stream_counters() {
            self.length(group.entries_read.unwrap_or(UNKNOWN));
        }
        self.length(group.pending().len() as u64);
        self.pending_ids = Vec::new();
    }

    /// Writes the pending entries from the id `from` on, and notes which consumer owns each. Returns the id at which
    /// to continue.
    fn pending(&mut self, group: &Group, from: StreamId, until: u64) -> Option<StreamId> {
        for pending in group.pending().range(from..=StreamId::MAX) {
            if self.written() >= until && pending.id > from {
                return Some(pending.id);
            }
            let delivery = pending.delivery;
            self.raw(&pending.id.to_bytes());
            self.time(Some(delivery.time_ms()));
            self.length(delivery.count);

            let Some(consumer) = delivery.consumer else {
                continue;
            };
            let consumer = consumer as usize;
            let ids_of = &mut self.pending_ids;
            if ids_of.len() <= consumer {
                ids_of.resize(consumer + 1, Vec::new());
            }
            ids_of[consumer].push(pending.id);
        }
        None
    }

    /// Writes the consumers from number `first` on, with the ids that [`Self::pending`] has noted. Returns the
    /// number of the next consumer.
    fn consumers(&mut self, group: &Group, first: usize, until: u64) -> Option<usize> {
        let released: Vec<StreamId> = group
            .pending()
            .released()
            .iter()
            .map(|pending| pending.id)
            .collect();
        // If the format has no list of released entries, a consumer with an empty name holds them.
        let lists_released = self.format.has_released_entries();
        let unowned_ids = if lists_released { &[] } else { &released[..] };

        if first == 0 {
            let adds_consumer = !unowned_ids.is_empty() && group.find_consumer(b"").is_none();
            let consumers = group.consumers().len() as u64;
            if adds_consumer {
                self.length(consumers + 1);
                self.consumer(None, [unowned_ids, &[]]);
            } else {
                self.length(consumers);
            }
        }

        for (position, (number, consumer)) in group.consumers().enumerate().skip(first) {
            if self.written() >= until && position > first {
                return Some(position);
            }
            let own_ids = match self.pending_ids.get_mut(number as usize) {
                Some(ids) => std::mem::take(ids),
                None => Vec::new(),
            };
            let extra_ids = if consumer.name.is_empty() {
                unowned_ids
            } else {
                &[]
            };
            self.consumer(Some(consumer), [&own_ids, extra_ids]);
        }

        if lists_released {
            self.raw_ids([&released, &[]]);
        }
        None
    }

    /// Writes a consumer with the ids of its pending entries. Older formats have the entries released by XNACK under
    /// the empty name, in the order of their release: see [`is_release`](crate::value::stream::is_release). `consumer` is
    /// `None` for the empty name, unless a real consumer has that name.
    fn consumer(&mut self, consumer: Option<&Consumer>, ids: [&[StreamId]; 2]) {
        self.text(consumer.map_or(&[], |consumer| &consumer.name));
        self.time(consumer.map(|consumer| consumer.seen_ms));
        if self.format.has_consumer_activity() {
            self.time(consumer.and_then(|consumer| consumer.active_ms));
        }
        self.raw_ids(ids);
    }

    /// Writes two lists of ids as one: their number, and the 16 bytes of each.
    fn raw_ids(&mut self, ids: [&[StreamId]; 2]) {
        self.length((ids[0].len() + ids[1].len()) as u64);
        for id in ids.into_iter().flatten() {
            self.raw(&id.to_bytes());
        }
    }
}

/// Written instead of the number of entries that a group has read, if that number is unknown.
const UNKNOWN: u64 = u64::MAX;
/// A group in a snapshot begins with its pending entries.
const GROUP_BEGINNING: GroupPart = GroupPart::Pending(StreamId::MIN);
