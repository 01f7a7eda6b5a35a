//! Writes hashes and sets whose elements have TTLs, in the forms of Redis and of Valkey.

use super::Encoder;
use super::parts::PART_BYTES;
use crate::keyspace::cold::paged_value;
use crate::rdb::{Format, value_types};
use crate::value::expiring::{buckets_of, each_in_bucket, is_listpack, len_and_earliest};
use crate::value::table::{Table, elements_of_page};
use crate::value::write_position::PartStart;
use crate::value::{Item, Kind, Value, kind_of};
use dovetail_memory::EntryRef;
use dovetail_memory::listpack::{EMPTY, Encoded, push};

impl Encoder<'_> {
    /// The RDB type byte for a hash or set with TTLs. Call it before writing any part of the value.
    pub(super) fn elements_type(&mut self, entry: EntryRef<'_, Value>) -> u8 {
        // Fix the cutoff time now, so that all parts of the value omit the same elements even if more expire
        // meanwhile.
        self.hidden_until = self.expired.hidden_until(entry);
        let is_small = is_listpack(entry);
        let has_ttls = self.summary(entry).1.is_some();
        match (kind_of(entry), has_ttls, is_small) {
            (Kind::Hash, false, _) => value_types::HASH,
            (Kind::Hash, true, _) if self.format == Format::Valkey9 => {
                value_types::HASH_EXPIRE_TIMES_VALKEY
            }
            (Kind::Hash, true, true) => value_types::HASH_EXPIRE_TIMES_LISTPACK,
            (Kind::Hash, true, false) => value_types::HASH_EXPIRE_TIMES,
            (_, false, _) => value_types::SET,
            (_, true, true) => value_types::SET_EXPIRE_TIMES_LISTPACK,
            (_, true, false) => value_types::SET_EXPIRE_TIMES,
        }
    }

    /// The number of elements to write, and their earliest expire time. `None` if no expire times are written.
    fn summary(&self, entry: EntryRef<'_, Value>) -> (usize, Option<u64>) {
        let (len, earliest) = len_and_earliest(entry, self.hidden_until);
        let has_ttls = self.format.has_ttls(kind_of(entry));
        (len, if has_ttls { earliest } else { None })
    }

    /// Writes a part of a collection with TTLs: first the elements in memory, then those of cold pages. Returns where the
    /// next part begins; `None` at the end.
    pub(super) fn expiring_part(
        &mut self,
        entry: EntryRef<'_, Value>,
        from: PartStart,
    ) -> Option<PartStart> {
        let Some(Value::Hash(table) | Value::Set(table)) = paged_value(entry) else {
            return self.elements_part(entry, from);
        };
        if let PartStart::Page(position) = from {
            let next = self.expiring_pages(entry, table, position);
            return next.map(PartStart::Page);
        }

        self.elements_part(entry, from).or(Some(PartStart::Page(0)))
    }

    /// Writes about [`PART_BYTES`] of the cold pages of `table`, which is the value of `entry`. Returns the position of
    /// the next part.
    fn expiring_pages(
        &mut self,
        entry: EntryRef<'_, Value>,
        table: &Table,
        mut position: u64,
    ) -> Option<u64> {
        let (_, earliest) = self.summary(entry);
        let is_hash = kind_of(entry) == Kind::Hash;

        // Count what is read, because the output does not grow for expired elements.
        let mut read = 0;
        while read < PART_BYTES {
            let (page, next) = table.cold_page_from(position)?;
            let bytes = self.read_page(page)?;
            read += bytes.len() as u64;
            for (element, value) in elements_of_page(&bytes) {
                let expire_time = table.expire_time(element);
                if expire_time.is_none_or(|at| at > self.hidden_until) {
                    let value = is_hash.then_some(Item::Bytes(value));
                    let at = expire_time.unwrap_or(0);
                    self.element(earliest, Item::Bytes(element), value, at);
                }
            }
            position = next?;
        }
        Some(position)
    }

    /// Writes about [`PART_BYTES`] of the elements in memory. Returns where the next part begins; `None` at the end.
    fn elements_part(&mut self, entry: EntryRef<'_, Value>, from: PartStart) -> Option<PartStart> {
        let (len, earliest) = self.summary(entry);
        debug_assert!(len > 0, "a reader skips an empty collection");
        if from == PartStart::BEGINNING {
            if let Some(earliest) = earliest
                && self.format != Format::Valkey9
            {
                self.raw(&earliest.to_le_bytes());
                if is_listpack(entry) {
                    self.small(entry);
                    return None;
                }
            }
            self.length(len as u64);
        }

        let is_hash = kind_of(entry) == Kind::Hash;
        self.buckets_part(buckets_of(entry), from, |out, bucket, visit| {
            each_in_bucket(entry, bucket, out.hidden_until, |element, value, at| {
                if visit.admits(out.written()) {
                    out.element(earliest, element, is_hash.then_some(value), at);
                }
            });
        })
    }

    /// Writes a field and its value, or a member, with its expire time (0 for none). `earliest`: the earliest expire
    /// time in the collection; `None` if no expire times are written.
    fn element(
        &mut self,
        earliest: Option<u64>,
        element: Item<'_>,
        value: Option<Item<'_>>,
        expire_time: u64,
    ) {
        let is_valkey = self.format == Format::Valkey9;
        if let Some(earliest) = earliest
            && !is_valkey
        {
            // Store the distance from the earliest expire time plus 1, because 0 means no TTL.
            let distance = match expire_time {
                0 => 0,
                _ => expire_time - earliest + 1,
            };
            self.length(distance);
        }

        self.write_item(element);
        if let Some(value) = value {
            self.write_item(value);
        }
        if earliest.is_some() && is_valkey {
            self.time((expire_time > 0).then_some(expire_time));
        }
    }

    /// Writes a listpack in which each element is followed by its expire time. Elements with the earliest expire times
    /// come first.
    fn small(&mut self, entry: EntryRef<'_, Value>) {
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
        self.pack(&pack);
    }
}
