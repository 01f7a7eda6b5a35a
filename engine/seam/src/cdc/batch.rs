//! Encoded records on their way to a sink. A batch needs two allocations, however many records it has.

use std::fmt;

/// A record of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The key, as JSON. [`super::RecordKey`] parses it.
    pub key: &'a [u8],
    /// The envelope, as JSON. `None` is a tombstone, which lets compaction remove the key.
    pub value: Option<&'a [u8]>,
}

/// Where a record lies in the bytes of its batch.
#[derive(Clone, Copy)]
struct Span {
    key: usize,
    value: usize,
    end: usize,
}

/// Records in the order in which the topic must get them.
#[derive(Clone, Default)]
pub struct Batch {
    bytes: Vec<u8>,
    spans: Vec<Span>,
}

impl fmt::Debug for Batch {
    /// Leaves out the keys and values of the users.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Batch of {} records", self.len())
    }
}

impl Batch {
    /// An empty batch with room for this many records of this average size in bytes.
    #[must_use]
    pub fn with_capacity(records: usize, record_bytes: usize) -> Self {
        Self {
            bytes: Vec::with_capacity(records * record_bytes),
            spans: Vec::with_capacity(records),
        }
    }

    /// Adds the record whose key and value these functions append. If the value is empty, the record is a tombstone.
    pub fn push(&mut self, key: impl FnOnce(&mut Vec<u8>), value: impl FnOnce(&mut Vec<u8>)) {
        let key_start = self.bytes.len();
        key(&mut self.bytes);
        let value_start = self.bytes.len();
        value(&mut self.bytes);
        self.spans.push(Span {
            key: key_start,
            value: value_start,
            end: self.bytes.len(),
        });
    }

    /// Removes the last record.
    pub fn pop(&mut self) {
        if let Some(span) = self.spans.pop() {
            self.bytes.truncate(span.key);
        }
    }

    /// The records, in order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Record<'_>> {
        self.spans.iter().map(|span| Record {
            key: &self.bytes[span.key..span.value],
            value: (span.value < span.end).then(|| &self.bytes[span.value..span.end]),
        })
    }

    /// The number of records.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.spans.len()
    }

    /// Whether there is no record.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// The bytes of all keys and values.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The bytes of allocated memory.
    #[must_use]
    pub const fn memory(&self) -> usize {
        self.bytes.capacity() + self.spans.capacity() * size_of::<Span>()
    }
}
