//! Sets: code that their commands share.
//!
//! Not here: single members (`members`); SSCAN and random members (`scan`); set operations (`algebra`), and the
//! sizes of their results (`sizes`); members with deadlines (`expiry`).

pub(crate) mod algebra;
pub(crate) mod expiry;
pub(crate) mod members;
pub(crate) mod scan;
pub(crate) mod sizes;

use dovetail_context::{CmdError, Ctx};
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::value::Value;
use dovetail_dataset::value::set::{Limits, SetRef};
use dovetail_memory::EntryMut;

/// Returns the set in `entry`, or WRONGTYPE for another type.
#[inline]
fn set_of(entry: Entry<'_>) -> Result<SetRef<'_>, CmdError> {
    let set = SetRef::of(entry).ok_or(CmdError::WrongType)?;
    debug_assert!(!set.is_empty(), "a key holds an empty set");
    Ok(set)
}

/// For debug assertions: whether `entry` holds a set of `len` members.
fn has_len(entry: &EntryMut<'_, Value>, len: usize) -> bool {
    SetRef::of(entry.as_ref()).is_some_and(|set| set.len() == len)
}

/// The configured size limits of the intset and listpack encodings, and the hasher for sets that exceed them.
#[inline]
fn limits(ctx: &Ctx<'_>) -> Limits {
    let encodings = &ctx.config.encodings;
    let size = |limit: u64| usize::try_from(limit).unwrap_or(usize::MAX);
    Limits {
        ints: size(encodings.set_max_intset_entries),
        entries: size(encodings.set_max_listpack_entries),
        value_bytes: size(encodings.set_max_listpack_value),
        hasher: ctx.keyspace.hasher().clone(),
    }
}
