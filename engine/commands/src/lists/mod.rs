//! Lists: code that their commands share.
//!
//! Not here: pushing and popping, including blocking commands (`push_pop`); moving several elements (`move_many`);
//! elements by index or value (`index`).

pub(crate) mod index;
pub(crate) mod move_many;
mod paged;
mod pages;
pub(crate) mod push_pop;

use dovetail_command::spec::Handler;
use dovetail_command::{CmdError, Ctx, Flags, Group, Spec};
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::value::Value;
use dovetail_dataset::value::list::{Limits, ListRef};
use dovetail_memory::EntryMut;

/// The row of a command of this family. Its cost is O(1) unless [`Spec::cost()`] sets another.
const fn row(
    name: &'static str,
    arity: i16,
    since: &'static str,
    flags: Flags,
    run: Handler,
) -> Spec {
    let spec = Spec::new(name, arity, run).flags(flags);
    spec.of(Group::List, since, "O(1)")
}

/// Returns the list in `entry`, or WRONGTYPE for another type.
#[inline]
fn list_of(entry: Entry<'_>) -> Result<ListRef<'_>, CmdError> {
    let list = CmdError::unless_wrong_type(ListRef::of(entry))?;
    debug_assert!(!list.is_empty(), "a key holds an empty list");
    Ok(list)
}

/// The configured limits for the size and compression of list nodes.
#[inline]
fn limits(ctx: &Ctx<'_>) -> Limits {
    Limits::of(&ctx.config.encodings, ctx.keyspace.node_codec())
}

/// For debug assertions: whether `entry` holds a list of `len` elements.
fn has_len(entry: &EntryMut<'_, Value>, len: usize) -> bool {
    ListRef::of(entry.as_ref()).is_some_and(|list| list.len() == len)
}
