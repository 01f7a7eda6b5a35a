//! Commands on keys of any type.

mod basic;
mod dump;
mod expiry;
mod migrate;
mod object;
mod scan;
mod sort;
mod transfer;
mod wait;

pub use basic::SPECS as BASIC_SPECS;
pub use dump::SPECS as DUMP_SPECS;
pub use expiry::SPECS as EXPIRY_SPECS;
pub use migrate::SPECS as MIGRATE_SPECS;
pub use object::SPECS as OBJECT_SPECS;
pub use scan::SPECS as SCAN_SPECS;
pub use sort::SPECS as SORT_SPECS;
pub use transfer::SPECS as TRANSFER_SPECS;
pub use wait::SPECS as WAIT_SPECS;

use dovetail_base::DbIndex;
use dovetail_context::command::Ctx;
use dovetail_context::command::collections::notify_key_miss;
use dovetail_dataset::keyspace::{EventClasses, Key, Keyspace};

/// Whether there is a record for `key`. For assertions after a change: it is no access to the key.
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
