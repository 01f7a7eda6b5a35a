//! Converts streams to and from their RDB encoding, where each node is a listpack.

use super::groups::{Group, is_release};
use super::measured::MeasuredMap;
use super::node::listpack::{NodeReader, write_listpack};
use super::pending::Delivery;
use super::{ENTRIES_MAX, Stream, StreamId};
use crate::value::NodeCodec;
use crate::value::restore::InvalidValue;
use dovetail_seam::value_type::Page;

impl Stream {
    /// Calls `visit` with the first id and the listpack of each node, starting at the entry id `from`, until `visit`
    /// returns false. Returns the id at which to continue; `None` at the end. Both functions get `out`. It ends at a cold node that `read`
    /// cannot get.
    pub(crate) fn visit_nodes<O: ?Sized>(
        &self,
        from: StreamId,
        out: &mut O,
        read: impl Fn(&mut O, &Page) -> Option<Vec<u8>>,
        mut visit: impl FnMut(&mut O, StreamId, &[u8]) -> bool,
    ) -> Option<StreamId> {
        let mut pack = Vec::new();
        for (last, node) in self.full.range(from..) {
            if node.is_cold() {
                let mut node = node.clone();
                node.replace_data(read(out, self.page_of(*last))?.into());
                write_listpack(&node, &mut pack);
            } else {
                write_listpack(&node.readable(), &mut pack);
            }
            if !visit(out, node.first, &pack) {
                return last.next();
            }
        }

        if !self.tail.is_empty() {
            write_listpack(&self.tail, &mut pack);
            visit(out, self.tail.first, &pack);
        }
        None
    }
}

/// The length, last id and other counters of a stream, which a snapshot stores after its entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counters {
    /// The number of entries.
    pub len: u64,
    /// The last id.
    pub last_id: StreamId,
    /// The number of entries that were ever added; `None` if it is not stored.
    pub entries_added: Option<u64>,
    /// The highest id that was deleted.
    pub max_deleted_id: StreamId,
}

/// An entry that is pending in a group, before its consumer is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoadedDelivery {
    /// The id of the entry.
    pub id: StreamId,
    /// When the entry was delivered, in unix milliseconds.
    pub time_ms: u64,
    /// How many times it was delivered.
    pub count: u64,
}

/// These methods build a stream from the parts of a snapshot.
impl Stream {
    /// Adds a node. `pack`: its listpack, without the length and end mark. Fails if the listpack is damaged, or its
    /// ids are not above those of the nodes before it.
    pub(crate) fn load_node(
        &mut self,
        first: StreamId,
        pack: &[u8],
        codec: Option<NodeCodec>,
    ) -> Result<(), InvalidValue> {
        debug_assert_eq!(
            self.last_added(),
            self.last_id,
            "the counters are set later"
        );
        let mut reader = NodeReader::new(first, pack, self.last_id)?;
        while let Some(node) = reader.next_node()? {
            self.finish_tail(codec);
            self.last_id = reader.last_id();
            self.len += node.len();
            if let Some(extra) = &mut self.extra {
                extra.entries_added = self.len;
            }
            self.tail = node;
        }
        Ok(())
    }

    /// Frees all nodes but the last one, while a snapshot is only being checked. The length and the last id stay, because
    /// the rest of the stream must match them. The result must not be stored.
    pub(crate) fn forget_full_nodes(&mut self) {
        self.full = MeasuredMap::default();
    }

    /// Sets the counters, after the last node. Fails if they contradict the entries.
    pub(crate) fn load_counters(&mut self, counters: Counters) -> Result<(), InvalidValue> {
        let added = counters.entries_added.unwrap_or(counters.len);
        let added = added.min(ENTRIES_MAX);
        if counters.len != self.len || counters.last_id < self.last_id || added < self.len {
            return Err(InvalidValue::StreamNode);
        }
        let deleted = counters.max_deleted_id.min(counters.last_id);
        self.set_counters(
            counters.last_id,
            Some(added).filter(|added| *added != self.len),
            Some(deleted).filter(|deleted| *deleted != StreamId::MIN),
        );
        Ok(())
    }
}

impl Group {
    /// Assigns the pending entry `id` to the consumer with this number, or marks it as released (XNACK) if the
    /// consumer is `None`. The entry must be in `deliveries`, which are sorted by id.
    ///
    /// # Errors
    /// When there is no such entry, or another consumer has it.
    pub(crate) fn load_pending(
        &mut self,
        consumer: Option<u32>,
        id: StreamId,
        deliveries: &[LoadedDelivery],
    ) -> Result<(), InvalidValue> {
        let at = deliveries.binary_search_by_key(&id, |delivery| delivery.id);
        let delivery = deliveries[at.map_err(|_| InvalidValue::StreamGroup)?];
        if self.pending().get(id).is_some() {
            return Err(InvalidValue::StreamGroup);
        }

        let LoadedDelivery { time_ms, count, .. } = delivery;
        let consumer = consumer.filter(|number| !is_release(&self.consumer(*number).name, time_ms));
        let delivery = Delivery {
            consumer,
            time_us: Delivery::time_from_ms(time_ms),
            count,
        };
        self.deliver(id, delivery);
        Ok(())
    }
}
