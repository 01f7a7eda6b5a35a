//! Lists: code that their commands share.
//!
//! Not here: pushing and popping, including blocking commands (`push_pop`); moving several elements (`move_many`);
//! elements by index or value (`index`).

pub(crate) mod index;
pub(crate) mod move_many;
pub(crate) mod push_pop;

use dovetail_context::{CmdError, Ctx};
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::value::Value;
use dovetail_dataset::value::list::{Limits, ListRef};
use dovetail_memory::EntryMut;

/// Returns the list in `entry`, or WRONGTYPE for another type.
#[inline]
fn list_of(entry: Entry<'_>) -> Result<ListRef<'_>, CmdError> {
    let list = ListRef::of(entry).ok_or(CmdError::WrongType)?;
    debug_assert!(!list.is_empty(), "a key holds an empty list");
    Ok(list)
}

/// The configured limits for the size and compression of list nodes.
#[inline]
fn limits(ctx: &Ctx<'_>) -> Limits {
    let encodings = &ctx.config.encodings;
    Limits {
        max_listpack_size: encodings.list_max_listpack_size,
        compress_depth: encodings.list_compress_depth as usize,
    }
}

/// For debug assertions: whether `entry` holds a list of `len` elements.
fn has_len(entry: &EntryMut<'_, Value>, len: usize) -> bool {
    ListRef::of(entry.as_ref()).is_some_and(|list| list.len() == len)
}

/// Whether the list in `entry` has become empty.
fn is_emptied(entry: &EntryMut<'_, Value>) -> bool {
    let list = ListRef::of(entry.as_ref());
    debug_assert!(list.is_some(), "removing elements does not change the type");
    list.is_some_and(ListRef::is_empty)
}
