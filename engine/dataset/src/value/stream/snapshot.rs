//! Converts streams to and from their RDB encoding, where each node is a listpack.
//!
//! The listpack begins with the number of entries, the number of deleted entries, the number of shared field names,
//! these names, and 0. Each entry then has: its flags; its time and sequence number, relative to the node's first
//! id; its values (with a field count and names, unless it uses the shared names); and its number of listpack items.
//! Deleted entries are not written, and are skipped when read.

use super::groups::{Group, is_release};
use super::node::{Limits, Node, int};
use super::pending::Delivery;
use super::{ENTRIES_MAX, Stream, StreamId};
use crate::value::restore::InvalidValue;
use crate::value::{NodeCodec, item_of};
use dovetail_base::number::Digits;
use dovetail_memory::listpack::{self, EMPTY, Encoded, Item, Iter, Listpack, foreign};
use dovetail_seam::value_type::Page;

/// The flag of a deleted entry.
const DELETED: i64 = 1;
/// The flag of an entry that uses the field names stored at the start of its listpack.
const SHARED_NAMES: i64 = 2;
/// No limits apply while loading, so that each node of the snapshot stays one node.
const NO_LIMITS: Limits = Limits {
    bytes: 0,
    entries: 0,
    codec: None,
};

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

/// Writes the listpack of `node` to `out`, which is cleared before.
fn write_listpack(node: &Node, out: &mut Vec<u8>) {
    out.clear();
    out.extend_from_slice(&EMPTY);
    let mut count = 0;
    let mut push = |item| {
        push_item(out, item);
        count += 1;
    };

    // The master entry: the counts of live and deleted entries, the shared names, and a closing 0.
    let names = node.shared_names();
    let deleted = 0;
    for number in [node.len(), deleted, names.len() as u64] {
        push(int(number));
    }
    names.iter().for_each(|name| push(item_of(name)));
    push(Item::Int(0));

    for entry in node.entries() {
        let fields = entry.len() as u64;
        // An entry ends with the number of its other elements: the flags, the two parts of the id,
        // and the values. With its own names, it also has the field count and these names.
        let has_own_names = !entry.has_shared_names();
        let (flags, elements) = if has_own_names {
            (0, 2 * fields + 4)
        } else {
            (SHARED_NAMES, fields + 3)
        };
        push(Item::Int(flags));
        push(int(entry.id.ms.wrapping_sub(node.first.ms)));
        push(int(entry.id.seq.wrapping_sub(node.first.seq)));
        if has_own_names {
            push(int(fields));
        }
        for (name, value) in entry.fields() {
            if has_own_names {
                push(item_of(name));
            }
            push(item_of(value));
        }
        push(int(elements));
    }

    listpack::set_count(out, count);
}

#[inline(always)]
fn push_item(out: &mut Vec<u8>, item: Item<'_>) {
    match item {
        // The flags, the sequence number and the element count of most entries.
        Item::Int(small @ 0..=0x7f) => out.extend_from_slice(&[small.to_le_bytes()[0], 1]),
        _ => Encoded::new(item).append_to(out),
    }
}

/// A field name or value that was read from the listpack of a stream node.
#[derive(Clone, Copy, Debug)]
enum Text<'a> {
    Int(Digits),
    Bytes(&'a [u8]),
}

impl<'a> Text<'a> {
    fn of(item: Item<'a>) -> Self {
        match item {
            Item::Int(value) => Self::Int(Digits::of(value)),
            Item::Bytes(bytes) => Self::Bytes(bytes),
        }
    }

    #[inline]
    fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Int(digits) => digits.as_bytes(),
            Self::Bytes(bytes) => bytes,
        }
    }
}

/// Reads the elements of a listpack one by one.
struct Elements<'a>(Iter<'a>);

impl<'a> Elements<'a> {
    fn next(&mut self) -> Result<Item<'a>, InvalidValue> {
        self.0.next().ok_or(InvalidValue::StreamNode)
    }

    fn int(&mut self) -> Result<i64, InvalidValue> {
        match self.next()? {
            Item::Int(value) => Ok(value),
            Item::Bytes(_) => Err(InvalidValue::StreamNode),
        }
    }

    fn count(&mut self) -> Result<u64, InvalidValue> {
        u64::try_from(self.int()?).map_err(|_| InvalidValue::StreamNode)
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
    /// Adds a node. `pack`: its listpack, as [`foreign::strip`] returns it. Fails if the listpack is damaged, or its
    /// ids are not above those of the nodes before it.
    pub(crate) fn load_node(
        &mut self,
        first: StreamId,
        pack: &[u8],
        codec: Option<NodeCodec>,
    ) -> Result<(), InvalidValue> {
        // Validate the encoding first, so that the listpack can be read safely.
        foreign::examine(pack, &|_| false, &mut |_| {})?;
        self.finish_tail(codec);

        // The master entry: the counts of live and deleted entries, the shared names, and a closing
        // 0.
        let mut elements = Elements(Listpack::new(pack).iter());
        let live = elements.count()?;
        let deleted = elements.count()?;
        let fields = elements.count()?;
        let mut names = Vec::new();
        for _ in 0..fields {
            names.push(Text::of(elements.next()?));
        }
        if elements.int()? != 0 {
            return Err(InvalidValue::StreamNode);
        }

        let before = self.len;
        let all = live.checked_add(deleted).ok_or(InvalidValue::StreamNode)?;
        let mut texts = Vec::new();
        for _ in 0..all {
            self.load_entry(first, &names, &mut elements, &mut texts)?;
        }
        if elements.0.next().is_some() || self.len - before != live {
            return Err(InvalidValue::StreamNode);
        }
        self.tail.erase_unused_names();
        Ok(())
    }

    /// Reads one entry of a listpack node whose first id is `first` and whose shared names are
    /// `names`, and appends it unless it is deleted. `texts` is a reusable buffer.
    fn load_entry<'a>(
        &mut self,
        first: StreamId,
        names: &[Text<'a>],
        elements: &mut Elements<'a>,
        texts: &mut Vec<Text<'a>>,
    ) -> Result<(), InvalidValue> {
        let flags = elements.int()?;
        let id = StreamId {
            ms: first.ms.wrapping_add_signed(elements.int()?),
            seq: first.seq.wrapping_add_signed(elements.int()?),
        };

        texts.clear();
        if flags & SHARED_NAMES != 0 {
            for name in names {
                texts.extend([*name, Text::of(elements.next()?)]);
            }
        } else {
            for _ in 0..elements.count()? {
                texts.extend([Text::of(elements.next()?), Text::of(elements.next()?)]);
            }
        }
        // Skip the entry's element count, which Redis needs only to iterate backwards.
        let _elements = elements.count()?;

        if flags & DELETED != 0 {
            return Ok(());
        }
        if id <= self.last_id || texts.is_empty() {
            return Err(InvalidValue::StreamNode);
        }

        if self.tail.is_empty() && flags & SHARED_NAMES == 0 {
            // Start the node with the listpack's shared names, so that later entries with these names need not store
            // them.
            let empty = Text::Bytes(b"");
            let shared: Vec<Text<'_>> = names.iter().flat_map(|name| [*name, empty]).collect();
            self.tail.start(shared.iter().map(Text::as_bytes));
        }
        self.append(id, texts.iter().map(Text::as_bytes), NO_LIMITS);
        Ok(())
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
