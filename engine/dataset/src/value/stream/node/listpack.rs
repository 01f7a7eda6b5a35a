//! Converts a node to and from the listpack that a snapshot has for it, in one pass.
//!
//! The listpack begins with the number of entries, the number of deleted entries, the number of shared field names,
//! these names, and 0. Each entry then has: its flags; its time and sequence number, relative to the node's first
//! id; its values (with a field count and names, unless it uses the shared names); and its number of listpack items.
//! Deleted entries are not written, and are skipped when read.

use super::{
    BEGIN_BYTES, Data, IdStep, LISTPACK_BYTES, Node, OWN_LENGTHS, OWN_NAMES, StreamId, int, offset,
};
use crate::value::restore::InvalidValue;
use crate::value::{item_of, with_text};
use dovetail_base::number::{short_digits, write_i64};
use dovetail_base::varint::{push, push_text, take};
use dovetail_memory::listpack::foreign::Elements;
use dovetail_memory::listpack::{EMPTY, Encoded, Item, set_count};
use std::ops::Range;

/// The flag of a deleted entry.
const DELETED: i64 = 1;
/// The flag of an entry that uses the field names stored at the start of its listpack.
const SHARED_NAMES: i64 = 2;
/// The elements that each entry begins with: its flags, and the two parts of its id.
const HEAD_ELEMENTS: usize = 3;

/// Writes the listpack of `node` to `out`, which is cleared before.
pub(in crate::value::stream) fn write_listpack(node: &Node, out: &mut Vec<u8>) {
    out.clear();
    out.extend_from_slice(&EMPTY);

    // The master entry: the counts of live and deleted entries, the shared names, and a closing 0.
    let names = node.shared_names();
    let deleted = 0;
    let counts = [node.len(), deleted, names.len() as u64];
    for number in counts {
        push_item(out, int(number));
    }
    for name in &names {
        push_item(out, item_of(name));
    }
    push_item(out, Item::Int(0));
    let mut count = counts.len() + names.len() + 1;

    for stored in node.stored() {
        if stored.is_deleted {
            continue;
        }
        let mut entry = stored.entry;
        let (flags, texts) = if entry.has_shared_names() {
            (SHARED_NAMES, entry.len())
        } else {
            (0, 2 * entry.len())
        };
        push_item(out, Item::Int(flags));
        push_item(out, int(entry.id.ms.wrapping_sub(node.first.ms)));
        push_item(out, int(entry.id.seq.wrapping_sub(node.first.seq)));
        let mut elements = HEAD_ELEMENTS + texts;
        if !entry.has_shared_names() {
            push_item(out, int(entry.fields));
            elements += 1;
        }

        // Both formats have the same texts in the same order.
        for _ in 0..texts {
            let len = usize::try_from(take(&mut entry.lengths)).unwrap_or(usize::MAX);
            let (text, rest) = entry.texts.split_at(len);
            entry.texts = rest;
            push_item(out, item_of(text));
        }
        push_item(out, int(elements as u64));
        count += elements + 1;
    }

    set_count(out, count);
}

#[inline(always)]
fn push_item(out: &mut Vec<u8>, item: Item<'_>) {
    match item {
        // The flags, the sequence number and the element count of most entries.
        Item::Int(small @ 0..=0x7f) => out.extend_from_slice(&[small.to_le_bytes()[0], 1]),
        // Most texts have one byte each for their head and their back-length.
        Item::Bytes(text) if text.len() <= 0x3f => {
            let len = text.len().to_le_bytes()[0];
            out.push(0x80 | len);
            out.extend_from_slice(text);
            out.push(len + 1);
        }
        _ => Encoded::new(item).append_to(out),
    }
}

/// The bytes that the shared names of `pack` take in all nodes after the first, if it becomes several.
pub(crate) fn copied_name_bytes(pack: &[u8]) -> Result<u64, InvalidValue> {
    let reader = NodeReader::new(StreamId::MIN, pack, StreamId::MIN)?;
    // The count is not validated yet, but each entry takes some bytes.
    let entries = reader.live.min(pack.len() as u64);
    let copies = entries.saturating_sub(1) / u64::from(u16::MAX);
    Ok(copies * reader.names.len() as u64)
}

/// Validates a listpack and converts it. It becomes one node, unless it has more entries than a node can count.
pub(in crate::value::stream) struct NodeReader<'a> {
    elements: Elements<'a>,
    /// The id to which those in the listpack are relative.
    base: StreamId,
    last_id: StreamId,
    /// The numbers of live and of deleted entries that are still to come.
    live: u64,
    deleted: u64,
    /// The number of shared names, and these names as a node encodes them.
    fields: u64,
    names: Vec<u8>,
    /// [`Node::listpack_bytes`] without any entry.
    empty_bytes: usize,
    /// The texts of the current entry, and their encoded lengths.
    texts: Vec<u8>,
    lengths: Vec<u8>,
}

/// What [`NodeReader`] knows of an entry besides its texts.
struct EntryHead {
    id: StreamId,
    /// The number of fields, unless the entry has the shared names.
    own_fields: Option<u64>,
    listpack_bytes: u32,
}

impl<'a> NodeReader<'a> {
    /// Reads the master entry of `pack`, whose ids are relative to `base` and must be above `last_id`.
    pub(in crate::value::stream) fn new(
        base: StreamId,
        pack: &'a [u8],
        last_id: StreamId,
    ) -> Result<Self, InvalidValue> {
        let mut elements = Elements::new(pack)?;
        let live = read_count(&mut elements)?;
        let deleted = read_count(&mut elements)?;

        let before = elements.bytes_left();
        let fields = read_count(&mut elements)?;
        let mut names = Vec::new();
        for _ in 0..fields {
            with_text(read_item(&mut elements)?, |name| {
                push_text(&mut names, name)
            });
        }
        if read_int(&mut elements)? != 0 {
            return Err(InvalidValue::StreamNode);
        }

        Ok(Self {
            empty_bytes: LISTPACK_BYTES + before - elements.bytes_left(),
            elements,
            base,
            last_id,
            live,
            deleted,
            fields,
            names,
            texts: Vec::new(),
            lengths: Vec::new(),
        })
    }

    /// The id of the last entry of the node that was returned last.
    pub(in crate::value::stream) const fn last_id(&self) -> StreamId {
        self.last_id
    }

    /// The next node. `None` once the whole listpack was found to be valid.
    pub(in crate::value::stream) fn next_node(&mut self) -> Result<Option<Node>, InvalidValue> {
        let mut node = Node::default();
        let mut data = Vec::new();
        let mut shared_lengths = 0..0;

        while node.live < u16::MAX
            && let Some(entry) = self.next_entry()?
        {
            let step = if node.is_empty() {
                node.first = entry.id;
                node.listpack_bytes = offset(self.empty_bytes);
                shared_lengths = self.write_shared(&entry, &mut data);
                IdStep::NONE
            } else {
                IdStep::between(self.last_id, entry.id)
            };

            if let Some(fields) = entry.own_fields {
                step.write(OWN_NAMES, &mut data);
                push(&mut data, fields);
                data.extend_from_slice(&self.lengths);
            } else if data[shared_lengths.clone()].iter().eq(&self.lengths) {
                step.write(0, &mut data);
            } else {
                step.write(OWN_LENGTHS, &mut data);
                data.extend_from_slice(&self.lengths);
            }
            data.extend_from_slice(&self.texts);

            self.last_id = entry.id;
            node.live += 1;
            node.listpack_bytes = node.listpack_bytes.saturating_add(entry.listpack_bytes);
            // The position of each entry must fit into the node's `begin`.
            if offset(data.len()) >= u32::MAX / 2 {
                break;
            }
        }

        node.data = Data::Plain(data.into());
        node.erase_unused_names();
        Ok((!node.is_empty()).then_some(node))
    }

    /// Writes what precedes the `first` entry of a node. Returns where the shared lengths are.
    fn write_shared(&self, first: &EntryHead, data: &mut Vec<u8>) -> Range<usize> {
        // A node is smaller than its listpack, unless it consists of long integers.
        data.reserve(self.empty_bytes + first.listpack_bytes as usize + self.elements.bytes_left());
        data.extend_from_slice(&[0; BEGIN_BYTES]);
        push(data, self.fields);
        data.extend_from_slice(&self.names);

        let lengths_at = data.len();
        match first.own_fields {
            None => data.extend_from_slice(&self.lengths),
            Some(_) => data.extend((0..self.fields).map(|_| 0)),
        }
        let begin = data.len();
        data[..BEGIN_BYTES].copy_from_slice(&offset(begin).to_le_bytes());
        lengths_at..begin
    }

    /// Reads the next entry that is not deleted.
    #[inline(always)]
    fn next_entry(&mut self) -> Result<Option<EntryHead>, InvalidValue> {
        while self.live > 0 || self.deleted > 0 {
            let before = self.elements.bytes_left();
            let flags = read_int(&mut self.elements)?;
            let ms = read_int(&mut self.elements)?;
            let seq = read_int(&mut self.elements)?;
            let own_fields = match flags & SHARED_NAMES {
                0 => Some(read_count(&mut self.elements)?),
                _ => None,
            };
            self.read_texts(own_fields.map_or(self.fields, |fields| 2 * fields))?;
            // Skip the entry's element count, which Redis needs only to iterate backwards.
            read_count(&mut self.elements)?;

            if flags & DELETED != 0 {
                self.deleted = self
                    .deleted
                    .checked_sub(1)
                    .ok_or(InvalidValue::StreamNode)?;
                continue;
            }
            let id = StreamId {
                ms: self.base.ms.wrapping_add_signed(ms),
                seq: self.base.seq.wrapping_add_signed(seq),
            };
            if self.live == 0 || id <= self.last_id || self.lengths.is_empty() {
                return Err(InvalidValue::StreamNode);
            }
            self.live -= 1;
            return Ok(Some(EntryHead {
                id,
                own_fields,
                listpack_bytes: offset(before - self.elements.bytes_left()),
            }));
        }

        match self.elements.read()? {
            None => Ok(None),
            Some(_) => Err(InvalidValue::StreamNode),
        }
    }

    #[inline(always)]
    fn read_texts(&mut self, count: u64) -> Result<(), InvalidValue> {
        self.texts.clear();
        self.lengths.clear();
        for _ in 0..count {
            let start = self.texts.len();
            match read_item(&mut self.elements)? {
                Item::Bytes(text) => self.texts.extend_from_slice(text),
                Item::Int(value) => push_digits(&mut self.texts, value),
            }
            push(&mut self.lengths, (self.texts.len() - start) as u64);
        }
        Ok(())
    }
}

#[inline(always)]
fn push_digits(out: &mut Vec<u8>, value: i64) {
    let Some((digits, len)) = short_digits(value) else {
        return write_i64(out, value);
    };
    // A copy of a constant size needs no call of `memcpy`.
    let end = out.len() + len;
    out.extend_from_slice(&digits);
    out.truncate(end);
}

#[inline(always)]
fn read_item<'a>(elements: &mut Elements<'a>) -> Result<Item<'a>, InvalidValue> {
    elements.read()?.ok_or(InvalidValue::StreamNode)
}

#[inline(always)]
fn read_int(elements: &mut Elements<'_>) -> Result<i64, InvalidValue> {
    match read_item(elements)? {
        Item::Int(value) => Ok(value),
        Item::Bytes(_) => Err(InvalidValue::StreamNode),
    }
}

#[inline(always)]
fn read_count(elements: &mut Elements<'_>) -> Result<u64, InvalidValue> {
    u64::try_from(read_int(elements)?).map_err(|_| InvalidValue::StreamNode)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: StreamId = StreamId { ms: 1, seq: 0 };

    fn load(pack: &[u8]) -> Result<Vec<Node>, InvalidValue> {
        let mut reader = NodeReader::new(FIRST, pack, StreamId::MIN)?;
        let mut nodes = Vec::new();
        while let Some(node) = reader.next_node()? {
            node.check(reader.last_id());
            nodes.push(node);
        }
        Ok(nodes)
    }

    /// A node with each kind of entry, and its listpack.
    fn sample() -> (Node, Vec<u8>) {
        let long = "x".repeat(130);
        let entries = [
            (1, 0, ["a", "text", "7", "12"]),
            (1, 1, ["a", "same", "7", "-3"]),
            (1, 500, ["a", &long[..63], "7", "123456789"]),
            (3, 0, ["b", &long[..64], "", "007"]),
            (9000, 4, ["a", &long, "7", "0"]),
        ];
        let (mut node, mut last) = (Node::default(), StreamId::MIN);
        for (ms, seq, texts) in entries {
            let id = StreamId { ms, seq };
            node.append(last, id, texts.into_iter().map(str::as_bytes));
            last = id;
        }
        let mut pack = Vec::new();
        write_listpack(&node, &mut pack);
        (node, pack)
    }

    #[test]
    fn a_loaded_node_equals_one_that_was_appended_to() {
        let (node, pack) = sample();
        let (mut appended, mut loaded) = (Vec::new(), Vec::new());
        node.pack(&mut appended);
        load(&pack).unwrap()[0].pack(&mut loaded);
        assert_eq!(loaded, appended);
    }

    #[test]
    fn a_damaged_listpack_gives_an_error_or_a_valid_node() {
        let (_, pack) = sample();
        for at in 0..pack.len() {
            assert!(load(&pack[..at]).is_err(), "{at}");
            for bit in 0..8 {
                let mut damaged = pack.clone();
                damaged[at] ^= 1 << bit;
                let is_count = at < EMPTY.len();
                assert!(load(&damaged).is_err() || !is_count, "{at}");
            }
        }
    }

    #[test]
    fn deleted_entries_are_skipped_and_too_many_others_are_split() {
        let live = i64::from(u16::MAX) + 2;
        let mut numbers = vec![live, 1, 1, 7, 0, SHARED_NAMES | DELETED, 0, 0, 9, 4];
        numbers.extend((1..=live).flat_map(|seq| [SHARED_NAMES, 0, seq, 9, 4]));
        let mut pack = EMPTY.to_vec();
        for number in &numbers {
            push_item(&mut pack, Item::Int(*number));
        }
        set_count(&mut pack, numbers.len());

        let nodes = load(&pack).unwrap();
        let parts: Vec<_> = nodes
            .iter()
            .map(|node| (node.first.seq, node.live))
            .collect();
        assert_eq!(parts, [(1, u16::MAX), (1 << 16, 2)]);
    }
}
