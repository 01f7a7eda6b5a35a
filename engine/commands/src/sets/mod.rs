//! Sets: code that their commands share.
//!
//! Not here: single members (`members`); SSCAN and random members (`scan`); set operations (`algebra`), and the
//! sizes of their results (`sizes`); members with expire times (`expiry`).

pub(crate) mod algebra;
pub(crate) mod expiry;
pub(crate) mod members;
pub(crate) mod scan;
pub(crate) mod sizes;

use dovetail_command::collections::reply_item;
use dovetail_command::spec::Handler;
use dovetail_command::{CmdError, Ctx, Flags, Group, Spec};
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::value::Value;
use dovetail_dataset::value::set::{Limits, SetRef};
use dovetail_memory::EntryMut;
use dovetail_resp::Reply;

/// The row of a command of this family. Its cost is O(1) unless [`Spec::cost()`] sets another.
const fn row(
    name: &'static str,
    arity: i16,
    since: &'static str,
    flags: Flags,
    run: Handler,
) -> Spec {
    let spec = Spec::new(name, arity, run).flags(flags);
    spec.of(Group::Set, since, "O(1)")
}

/// Returns the set in `entry`, or WRONGTYPE for another type.
#[inline]
fn set_of(entry: Entry<'_>) -> Result<SetRef<'_>, CmdError> {
    let set = CmdError::unless_wrong_type(SetRef::of(entry))?;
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

/// Writes all members of `set` to the reply.
fn reply_members(reply: &mut Reply<'_>, set: SetRef<'_>) {
    let mut written = 0;
    reply.set(set.len());
    set.visit(|member| {
        reply_item(reply, member);
        written += 1;
        true
    });
    debug_assert_eq!(written, set.len(), "the members in the reply");
}
