//! Writes hashes and sets whose elements have deadlines, in the forms of Redis and of Valkey.

use super::parts::PART_BYTES;
use super::{Sink, WriteResult, Writer, push_length};
use crate::rdb::{Format, value_types};
use crate::value::expiring::{Summary, buckets_of, each_in_bucket, summary_without};
use crate::value::{Item, Kind, Value, kind_of};
use dovetail_memory::listpack::{EMPTY, Encoded, push};
use dovetail_memory::{Body, EntryRef};

impl<S: Sink> Writer<S> {
    /// The RDB type byte for a hash or set with deadlines. Call it before writing any part of the value.
    pub(super) fn elements_type(&mut self, entry: EntryRef<'_, Value>) -> u8 {
        // Fix the cutoff time now, so that all parts of the value omit the same elements even if more expire
        // meanwhile.
        self.hidden_until = self.expired.hidden_until(entry);
        let is_small = matches!(entry.body(), Body::Bytes(_));
        let has_deadlines = self.summary(entry).earliest.is_some();
        match (kind_of(entry), has_deadlines, is_small) {
            (Kind::Hash, false, _) => value_types::HASH,
            (Kind::Hash, true, _) if self.format == Format::Valkey9 => {
                value_types::HASH_DEADLINES_VALKEY
            }
            (Kind::Hash, true, true) => value_types::HASH_DEADLINES_LISTPACK,
            (Kind::Hash, true, false) => value_types::HASH_DEADLINES,
            (_, false, _) => value_types::SET,
            (_, true, true) => value_types::SET_DEADLINES_LISTPACK,
            (_, true, false) => value_types::SET_DEADLINES,
        }
    }

    fn summary(&self, entry: EntryRef<'_, Value>) -> Summary {
        let whole = summary_without(entry, self.hidden_until);
        let has_deadlines = self.format.has_deadlines(kind_of(entry));
        let earliest = whole.earliest.filter(|_| has_deadlines);
        Summary { earliest, ..whole }
    }

    /// Writes about [`PART_BYTES`] of a collection with deadlines, starting at bucket `from`. Returns the next
    /// bucket; `None` at the end.
    pub(super) fn elements_part(
        &mut self,
        entry: EntryRef<'_, Value>,
        from: usize,
    ) -> Result<Option<usize>, S::Error> {
        let Summary { len, earliest } = self.summary(entry);
        debug_assert!(len > 0, "a reader skips an empty collection");
        if from == 0 {
            if let Some(earliest) = earliest
                && self.format != Format::Valkey9
            {
                self.raw(&earliest.to_le_bytes())?;
                if matches!(entry.body(), Body::Bytes(_)) {
                    return self.small(entry).map(|()| None);
                }
            }
            push_length(&mut self.buffer, len as u64);
        }
        let is_hash = kind_of(entry) == Kind::Hash;
        let (until, buckets) = (self.written() + PART_BYTES, buckets_of(entry));
        let mut next = from;
        while next < buckets && self.written() < until {
            let mut written = Ok(());
            each_in_bucket(entry, next, self.hidden_until, |element, value, at| {
                if written.is_ok() {
                    let value = is_hash.then_some(value);
                    written = self.element(earliest, (element, value, at));
                }
            });
            written?;
            next += 1;
        }
        Ok((next < buckets).then_some(next))
    }

    /// Writes a field and its value, or a member, with its deadline (0 for none). `earliest`: the earliest deadline
    /// in the collection; `None` if no deadlines are written.
    fn element(
        &mut self,
        earliest: Option<u64>,
        (element, value, at): (Item<'_>, Option<Item<'_>>, u64),
    ) -> WriteResult<S> {
        let is_valkey = self.format == Format::Valkey9;
        if let Some(earliest) = earliest
            && !is_valkey
        {
            // Store the distance from the earliest deadline plus 1, because 0 means no deadline.
            let distance = match at {
                0 => 0,
                at => at - earliest + 1,
            };
            push_length(&mut self.buffer, distance);
        }
        self.write_item(element)?;
        if let Some(value) = value {
            self.write_item(value)?;
        }
        if earliest.is_some() && is_valkey {
            let at = match at {
                0 => -1,
                at => i64::try_from(at).unwrap_or(i64::MAX),
            };
            self.raw(&at.to_le_bytes())?;
        }
        Ok(())
    }

    /// Writes a listpack in which each element is followed by its deadline. Elements with the earliest deadlines
    /// come first.
    fn small(&mut self, entry: EntryRef<'_, Value>) -> WriteResult<S> {
        let is_hash = kind_of(entry) == Kind::Hash;
        let mut elements = Vec::new();
        each_in_bucket(entry, 0, self.hidden_until, |element, value, at| {
            elements.push((at, element, value));
        });
        elements.sort_by_key(|(at, ..)| at.wrapping_sub(1));
        let mut pack = EMPTY.to_vec();
        for (at, element, value) in elements {
            push(&mut pack, &Encoded::new(element));
            if is_hash {
                push(&mut pack, &Encoded::new(value));
            }
            let at = i64::try_from(at).unwrap_or(i64::MAX);
            push(&mut pack, &Encoded::new(Item::Int(at)));
        }
        self.pack(&pack)
    }
}
