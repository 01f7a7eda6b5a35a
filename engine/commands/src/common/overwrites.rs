//! The notifications `overwritten` and `type_changed`, for commands that do not send them as SET does.
//!
//! `Db::put` adds them before the event of the command. In Redis, some commands add them later, and others not at all.

use dovetail_base::DbIndex;
use dovetail_dataset::keyspace::{Db, EventClasses, Key, Keyspace};
use dovetail_dataset::value::type_name_of;
use dovetail_seam::value_type::TypeName;

const CLASSES: EventClasses = EventClasses::OVERWRITTEN.union(EventClasses::TYPE_CHANGED);

/// Calls `write`, which replaces a value in `db`, without the events `overwritten` and `type_changed`.
pub(crate) fn without_overwrite_events<T>(
    keyspace: &mut Keyspace,
    db: DbIndex,
    write: impl FnOnce(&mut Db) -> T,
) -> T {
    let enabled = keyspace.notifies();
    keyspace.set_notify(enabled.difference(CLASSES));
    let result = write(keyspace.db(db));
    keyspace.set_notify(enabled);
    result
}

/// A key that is about to get a new value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Overwrite<'k> {
    db: DbIndex,
    key: &'k Key<'k>,
    /// `None` if there is nothing to notify.
    old_type: Option<TypeName>,
}

impl<'k> Overwrite<'k> {
    /// Notes what `key` holds before the write.
    pub(crate) fn of(keyspace: &Keyspace, db: DbIndex, key: &'k Key<'k>) -> Self {
        let old_type = if keyspace.notifies().intersects(CLASSES) {
            keyspace.peek_db(db).peek(key).map(type_name_of)
        } else {
            None
        };
        Self { db, key, old_type }
    }

    /// Adds the notifications, after the write.
    pub(crate) fn notify(self, keyspace: &mut Keyspace) {
        let Some(old_type) = self.old_type else {
            return;
        };
        let name = self.key.bytes;
        keyspace.notify(EventClasses::OVERWRITTEN, "overwritten", self.db, name);

        let new_type = keyspace.peek_db(self.db).peek(self.key).map(type_name_of);
        if new_type != Some(old_type) {
            keyspace.notify(EventClasses::TYPE_CHANGED, "type_changed", self.db, name);
        }
    }
}
