//! Reads streams: their nodes, counters and consumer groups.

use crate::rdb::RdbErrorKind;
use crate::rdb::error::StepResult;
use crate::rdb::input::Input;
use crate::rdb::value_types;
use crate::value::NodeCodec;
use crate::value::restore::{BuiltValue, InvalidValue, stream_value};
use crate::value::stream::{
    Counters, Group, LoadedDelivery, Producers, Retention, Stream, StreamId, copied_name_bytes,
};
use std::ops::RangeInclusive;

/// How many consumers and pending entries a step of [`GroupsReader`] reads.
const STEP_ENTRIES: usize = 1024;

/// Reads one node of a stream (its first id and its listpack) and adds it to `stream`.
pub(super) fn add_node(
    stream: &mut Stream,
    input: &mut Input<'_>,
    codec: Option<NodeCodec>,
) -> StepResult<()> {
    let first = <[u8; 16]>::try_from(input.string()?).map_err(|_| InvalidValue::StreamNode)?;
    let is_from_client = input.expansion_left.is_some();
    let pack = input.listpack()?;

    // Another server has accepted the streams in a snapshot, so they are loaded whatever they cost.
    if is_from_client && copied_name_bytes(pack)? > pack.len() as u64 {
        return Err(RdbErrorKind::RepeatsFieldNames);
    }
    Ok(stream.load_node(StreamId::from_bytes(first), pack, codec)?)
}

/// Reads the consumer groups of a stream in steps, and the data after them. The stream's nodes are already read.
#[derive(Debug)]
pub(super) struct GroupsReader {
    stream: Stream,
    kind: u8,
    /// The number of groups that are still to come.
    left: u64,
    group: Option<GroupReader>,
}

impl GroupsReader {
    /// Reads the data between the nodes and the groups of a stream of type `kind`.
    pub(super) fn begin(mut stream: Stream, kind: u8, input: &mut Input<'_>) -> StepResult<Self> {
        let len = input.length()?;
        let last_id = id(input)?;
        let mut counters = Counters {
            len,
            last_id,
            entries_added: None,
            max_deleted_id: StreamId::MIN,
        };
        if has_counters(kind) {
            let _first = id(input)?;
            counters.max_deleted_id = id(input)?;
            counters.entries_added = Some(input.length()?);
        }
        stream.load_counters(counters)?;

        Ok(Self {
            stream,
            kind,
            left: input.length()?,
            group: None,
        })
    }

    /// Reads the consumer groups for one more step. Returns the stream when it is complete.
    pub(super) fn read_more(&mut self, input: &mut Input<'_>) -> StepResult<Option<BuiltValue>> {
        let mut steps = STEP_ENTRIES;
        while steps > 0 {
            let mut reader = match self.group.take() {
                Some(reader) => reader,
                None if self.left == 0 => return self.finish(input).map(Some),
                None => {
                    self.left -= 1;
                    steps -= 1;
                    GroupReader::begin(self.kind, input)?
                }
            };
            if !reader.read_more(self.kind, input, &mut steps)? {
                self.group = Some(reader);
                break;
            }

            let mut group = reader.group;
            if !has_counters(self.kind) {
                // Redis 5 and 6 do not store how many entries a group has read. Derive it, or the lag would stay
                // unknown.
                group.entries_read = self.stream.entries_until(group.last_delivered);
            }
            if !self.stream.groups_mut().insert(&reader.name, group) {
                return Err(InvalidValue::Duplicate.into());
            }
        }
        Ok(None)
    }

    fn finish(&mut self, input: &mut Input<'_>) -> StepResult<BuiltValue> {
        let mut stream = std::mem::take(&mut self.stream);
        if self.kind >= value_types::STREAM_4
            && let Some(producers) = producers(input)?
        {
            stream.set_producers(producers);
        }
        Ok(stream_value(stream))
    }
}

/// Whether this RDB type of stream stores the counters of Redis 7, such as the number of entries ever added.
const fn has_counters(kind: u8) -> bool {
    kind != value_types::STREAM
}

/// Reads the ids with which a stream detects repeated XADDs. `None` if there are none, and all related settings and
/// counters have their defaults.
pub(in crate::rdb) fn producers(input: &mut Input<'_>) -> StepResult<Option<Producers>> {
    let retention = Retention {
        secs: within(input.length()?, Retention::SECS),
        ids: within(input.length()?, Retention::IDS),
    };
    let mut producers = Producers::new(retention);

    for _ in 0..input.length()? {
        let name = input.string()?.to_vec();
        for _ in 0..input.length()? {
            let text = input.string()?.to_vec();
            let entry = id(input)?;
            // At time 0 no id has expired, so this finds every duplicate.
            let is_duplicate = producers.find(&name, &text, 0).is_some();
            if is_duplicate || name.is_empty() || text.is_empty() {
                return Err(InvalidValue::StreamProducer.into());
            }
            producers.restore(&name, &text, entry);
        }
    }

    producers.added = input.length()?;
    producers.duplicates = input.length()?;
    let is_default = producers == Producers::new(Retention::DEFAULT);
    Ok(if is_default { None } else { Some(producers) })
}

/// The active times of the consumers of a group, from the auxiliary field before their stream.
#[derive(Debug)]
pub(in crate::rdb) struct ActiveTimes {
    group: Vec<u8>,
    consumers: Vec<(Vec<u8>, Option<u64>)>,
}

impl ActiveTimes {
    pub(in crate::rdb) fn read(input: &mut Input<'_>) -> StepResult<Self> {
        let group = input.string()?.to_vec();
        let mut consumers = Vec::new();
        for _ in 0..input.length()? {
            consumers.push((input.string()?.to_vec(), time(input)?));
        }
        Ok(Self { group, consumers })
    }

    /// Gives the times to those of the consumers that `stream` has.
    pub(in crate::rdb) fn apply(self, stream: &mut Stream) {
        let Some(mut group) = stream.groups_mut().get_mut(&self.group) else {
            return;
        };
        for (name, active_ms) in self.consumers {
            if let Some(number) = group.find_consumer(&name) {
                group.consumer_mut(number).active_ms = active_ms;
            }
        }
    }
}

/// The number in `range` that is closest to `value`.
fn within(value: u64, range: RangeInclusive<u32>) -> u32 {
    let value = u32::try_from(value).unwrap_or(u32::MAX);
    value.clamp(*range.start(), *range.end())
}

fn id(input: &mut Input<'_>) -> StepResult<StreamId> {
    Ok(StreamId {
        ms: input.length()?,
        seq: input.length()?,
    })
}

/// Reads a time in unix milliseconds; -1 stands for never.
fn time(input: &mut Input<'_>) -> StepResult<Option<u64>> {
    Ok(u64::try_from(i64::from_le_bytes(input.array()?)).ok())
}

/// A consumer group that is being read: first its pending entries, then its consumers, each with the ids of its
/// pending entries.
#[derive(Debug)]
struct GroupReader {
    name: Vec<u8>,
    group: Group,
    deliveries: Vec<LoadedDelivery>,
    /// The number of pending entries that are still to come.
    deliveries_left: u64,
    /// The number of consumers that remain to be read. `None` until all pending entries have been read.
    consumers_left: Option<u64>,
    /// The consumer whose pending ids are read next. `None` for entries that XNACK has released.
    consumer: Option<u32>,
    ids_left: u64,
    /// Set once all consumers are read, and the reader is at the ids of the pending entries that XNACK has released,
    /// which have no consumer.
    has_begun_released: bool,
}

impl GroupReader {
    fn begin(kind: u8, input: &mut Input<'_>) -> StepResult<Self> {
        let name = input.string()?.to_vec();
        let last_delivered = id(input)?;
        let read = if has_counters(kind) {
            Some(input.length()?).filter(|read| i64::try_from(*read).is_ok())
        } else {
            None
        };
        Ok(Self {
            name,
            group: Group::new(last_delivered, read),
            deliveries: Vec::new(),
            deliveries_left: input.length()?,
            consumers_left: None,
            consumer: None,
            ids_left: 0,
            has_begun_released: false,
        })
    }

    /// Reads up to `steps` entries and consumers, and subtracts their number. Returns whether the group is complete.
    fn read_more(
        &mut self,
        kind: u8,
        input: &mut Input<'_>,
        steps: &mut usize,
    ) -> StepResult<bool> {
        while *steps > 0 {
            *steps -= 1;
            if self.deliveries_left > 0 {
                self.deliveries_left -= 1;
                self.read_delivery(input)?;
                continue;
            }

            // After the deliveries come the consumers, each followed by the ids of its pending
            // entries.
            let consumers_left = match self.consumers_left {
                Some(left) => left,
                None => input.length()?,
            };
            self.consumers_left = Some(consumers_left);
            if self.ids_left > 0 {
                self.ids_left -= 1;
                let id = StreamId::from_bytes(input.array()?);
                self.group
                    .load_pending(self.consumer, id, &self.deliveries)?;
            } else if consumers_left > 0 {
                self.consumers_left = Some(consumers_left - 1);
                self.read_consumer(kind, input)?;
            } else if kind == value_types::STREAM_5 && !self.has_begun_released {
                // The newest format ends with the ids that XNACK has released, which have no
                // consumer.
                self.has_begun_released = true;
                self.consumer = None;
                self.ids_left = input.length()?;
            } else if self.group.pending().len() == self.deliveries.len() {
                return Ok(true);
            } else {
                return Err(InvalidValue::StreamGroup.into());
            }
        }
        Ok(false)
    }

    fn read_delivery(&mut self, input: &mut Input<'_>) -> StepResult<()> {
        let id = StreamId::from_bytes(input.array()?);
        let last = self.deliveries.last();
        if last.map_or(StreamId::MIN, |last| last.id) >= id {
            return Err(InvalidValue::StreamGroup.into());
        }
        self.deliveries.push(LoadedDelivery {
            id,
            time_ms: time(input)?.unwrap_or(0),
            count: input.length()?,
        });
        Ok(())
    }

    /// Reads a consumer and the number of its pending ids, and makes it the current one.
    fn read_consumer(&mut self, kind: u8, input: &mut Input<'_>) -> StepResult<()> {
        let name = input.string()?.to_vec();
        let seen_ms = time(input)?;
        let active_ms = match kind {
            value_types::STREAM | value_types::STREAM_2 => seen_ms,
            _ => time(input)?,
        };

        // A consumer with an empty name and no seen time is not real: it holds the entries that XNACK has released.
        // See `is_release`.
        self.consumer = None;
        if !name.is_empty() || seen_ms.is_some() {
            let (number, is_new) = self.group.add_consumer(&name, seen_ms.unwrap_or(0));
            if !is_new {
                return Err(InvalidValue::Duplicate.into());
            }
            self.group.consumer_mut(number).active_ms = active_ms;
            self.consumer = Some(number);
        }

        self.ids_left = input.length()?;
        Ok(())
    }
}
