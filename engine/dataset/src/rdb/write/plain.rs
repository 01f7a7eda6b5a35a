//! Writes collections element by element, for servers that do not know the compact forms of Redis 7.

use super::{Sink, WriteResult, Writer, push_length};
use crate::rdb::value_types;
use crate::value::hash::HashRef;
use crate::value::list::ListRef;
use crate::value::zset::{Direction, ZsetRef};
use crate::value::{Kind, Value};
use dovetail_memory::EntryRef;

/// The RDB type byte of a value that [`Writer::plain`] writes element by element; `None` if even old servers can
/// load the usual encoding of this type.
pub(super) const fn type_byte(kind: Kind) -> Option<u8> {
    match kind {
        Kind::List => Some(value_types::LIST),
        Kind::Hash => Some(value_types::HASH),
        Kind::SortedSet => Some(value_types::ZSET),
        Kind::Stream => Some(value_types::STREAM),
        Kind::String | Kind::Set | Kind::Module => None,
    }
}

impl<S: Sink> Writer<S> {
    /// Writes the elements of a list, a hash or a sorted set. Returns false, and writes nothing, for another value.
    pub(super) fn plain(&mut self, entry: EntryRef<'_, Value>) -> Result<bool, S::Error> {
        let mut written: WriteResult<S> = Ok(());
        if let Some(list) = ListRef::of(entry) {
            push_length(&mut self.buffer, list.len() as u64);
            list.range(0..list.len(), |element| {
                if written.is_ok() {
                    written = self.write_item(element);
                }
            });
        } else if let Some(hash) = HashRef::of(entry) {
            push_length(&mut self.buffer, hash.len() as u64);
            hash.for_each(|field, value| {
                if written.is_ok() {
                    written = self.write_item(field).and_then(|()| self.write_item(value));
                }
            });
        } else if let Some(zset) = ZsetRef::of(entry) {
            push_length(&mut self.buffer, zset.len() as u64);
            zset.range(0..zset.len(), Direction::Descending, |member, score| {
                if written.is_ok() {
                    written = self.member(member, score);
                }
            });
        } else {
            return Ok(false);
        }
        written.map(|()| true)
    }
}
