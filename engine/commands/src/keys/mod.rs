//! Commands on keys of any type.

pub(crate) mod basic;
pub(crate) mod dump;
pub(crate) mod expiry;
pub(crate) mod object;
pub(crate) mod presize;
pub(crate) mod scan;
pub(crate) mod sort;
pub(crate) mod transfer;

use dovetail_base::DbIndex;
use dovetail_command::spec::Handler;
use dovetail_command::{Ctx, Flags, Group, Spec};
use dovetail_dataset::keyspace::{EventClasses, Key, Keyspace};

/// The row of a command of this family. Its cost is O(1) unless [`Spec::cost()`] sets another.
const fn row(
    name: &'static str,
    arity: i16,
    since: &'static str,
    flags: Flags,
    run: Handler,
) -> Spec {
    let spec = Spec::new(name, arity, run).flags(flags);
    spec.of(Group::Generic, since, "O(1)")
}

/// Whether `key` is stored in `db`. This does not count as an access to the key, so assertions can use it.
fn is_stored(keyspace: &Keyspace, db: DbIndex, key: &Key<'_>) -> bool {
    let store = keyspace.peek_db(db).store();
    store.find(key.hash, key.bytes).is_some()
}

/// Removes a key if it exists, and adds the notification `del`. Returns whether it existed.
fn delete(ctx: &mut Ctx<'_>, key: &Key<'_>) -> bool {
    let removed = ctx.keyspace.db(ctx.db).remove(key);
    debug_assert!(
        !is_stored(ctx.keyspace, ctx.db, key),
        "the key is still there"
    );
    if removed {
        ctx.notify(EventClasses::GENERIC, "del", key.bytes);
    }
    removed
}
