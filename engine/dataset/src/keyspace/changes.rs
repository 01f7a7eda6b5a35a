//! Collects changes of keys. The databases add them. The executor reads them after each command, to serve WATCH,
//! blocked clients, client-side caching, keyspace notifications, the states of modules, the AOF and the replicas.
//!
//! Shape: a database tells its [`Observers`] about each change. They add to [`Changes`] only what a feature in use
//! needs, so an unused feature costs nothing. After a command, the executor tests one flag. If it is set, the
//! executor takes all changes and passes each to its feature. To add such a feature, add a variant to [`Change`] and
//! extend [`Observers::any`] and [`Observers::note_change`].
//! Source: the public page on keyspace notifications; the class letters are parsed in `config`.

use super::common::Common;
use super::expire_elements::ExpiredElements;
use super::journal::{Reason, SharedJournal};
use super::waiters::Waiters;
use super::watch::Watch;
use crate::value::{Value, kind_of_tag, module};
use ahash::RandomState;
use dovetail_base::{ConnId, DbIndex};
pub use dovetail_config::EventClasses;
use dovetail_memory::{EntryRef, NewBody};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// A key with its database.
pub type KeyName = (DbIndex, Box<[u8]>);

/// Selects the keys whose changes the states of modules want to know.
#[derive(Clone)]
pub struct KeyFilter(Rc<KeyTest>);

type KeyTest = dyn Fn(&[u8]) -> bool;

impl KeyFilter {
    /// The keys for which `test` returns true. It runs within each write.
    pub fn new(test: impl Fn(&[u8]) -> bool + 'static) -> Self {
        Self(Rc::new(test))
    }

    /// Whether it selects `key`.
    #[inline]
    #[must_use]
    pub fn selects(&self, key: &[u8]) -> bool {
        self.0(key)
    }
}

impl std::fmt::Debug for KeyFilter {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("KeyFilter")
    }
}

/// One thing that has happened to a key, with the data that the executor needs to pass it on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A key that this client watches has changed: its next EXEC must fail.
    Watched(ConnId),
    /// An event for keyspace notifications, or a removal that the AOF and the replicas must repeat.
    Event(KeyEvent),
    /// Expired elements that the AOF and the replicas must remove as well.
    ElementsExpired(ExpiredElements),
    /// The server has removed this key while emptying its hash slot. The AOF and the replicas must remove the key as
    /// well.
    Dropped(KeyName),
    /// A key has changed that a client may have cached (client-side caching).
    Changed(KeyName),
    /// The whole contents of a database were removed or replaced.
    Replaced(DbIndex),
    /// This key of database 0 has changed, and the state of a module follows the keys.
    Followed(Box<[u8]>),
}

/// A keyspace event, such as `set` or `expired`, with the key that it concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyEvent {
    /// The class, which `notify-keyspace-events` enables or disables.
    pub class: EventClasses,
    /// The event's name, as subscribers see it.
    pub event: &'static str,
    /// The database.
    pub db: DbIndex,
    /// The key.
    pub key: Box<[u8]>,
    /// The fields of the hash that the event concerns. Empty unless the notifications name fields.
    pub fields: Vec<Box<[u8]>>,
}

impl KeyEvent {
    /// Whether the server removed the key by itself (expiry or eviction). No command in the AOF causes that removal,
    /// so the AOF and the replicas need a DEL.
    #[must_use]
    pub fn is_removal(&self) -> bool {
        self.class == EventClasses::EXPIRED || self.class == EventClasses::EVICTED
    }
}

/// The changes of keys in all databases that the executor has not processed yet.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Set while changes wait for the executor, so that it needs to test only this flag after a command.
    is_unread: Cell<bool>,
    list: RefCell<Vec<Change>>,
    /// Expired keys that lookups found. A lookup cannot change the store: the keyspace removes them when
    /// the executor reads the changes.
    expired_found: RefCell<Vec<KeyName>>,
    /// Changed keys that blocked clients wait for, numbered in the order of their first change. The executor reads
    /// them only when the whole transaction or script has ended, not after each of its commands.
    ready: RefCell<BTreeMap<KeyName, usize>>,
    /// Keeps `is_unread` set until the event loop iteration ends; see [`super::Keyspace::collect_until_end_of_iteration`].
    is_collecting: Cell<bool>,
}

impl Changes {
    /// Whether the executor has changes to process.
    #[inline]
    pub(super) fn is_unread(&self) -> bool {
        self.is_unread.get()
    }

    pub(super) fn add(&self, change: Change) {
        self.list.borrow_mut().push(change);
        self.is_unread.set(true);
    }

    pub(super) fn take_list(&self) -> Vec<Change> {
        let list = self.list.take();
        self.update_flag();
        list
    }

    pub(super) fn has_expired_found(&self) -> bool {
        !self.expired_found.borrow().is_empty()
    }

    /// Takes the expired keys that lookups found. A key appears once for each time it was found.
    pub(super) fn take_expired_found(&self) -> Vec<KeyName> {
        let keys = self.expired_found.take();
        self.update_flag();
        keys
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.borrow().is_empty()
    }

    /// The changed keys that blocked clients wait for, in the order of the changes.
    #[inline]
    pub(super) fn take_ready(&self) -> Vec<KeyName> {
        let mut keys: Vec<_> = self.ready.take().into_iter().collect();
        keys.sort_by_key(|(_, order)| *order);
        debug_assert!(
            keys.last().is_none_or(|(_, order)| order + 1 == keys.len()),
            "two keys have the same place in the order"
        );
        self.update_flag();
        keys.into_iter().map(|(key, _)| key).collect()
    }

    fn update_flag(&self) {
        let has_list = !self.list.borrow().is_empty();
        let has_keys = self.has_expired_found() || self.has_ready();
        self.is_unread
            .set(has_list || has_keys || self.is_collecting.get());
    }

    pub(super) fn set_collecting(&self, is_collecting: bool) {
        self.is_collecting.set(is_collecting);
        self.update_flag();
    }

    /// Asserts that the executor has processed all changes. Keys that are ready for blocked clients may remain:
    /// those clients are served with the next command.
    pub(super) fn check(&self) {
        let list = self.list.borrow();
        assert!(list.is_empty(), "their readers do not know of {list:?}");
        assert!(
            !self.is_collecting.get(),
            "a reader waits for the end of an iteration that is over"
        );
        assert_eq!(
            self.is_unread(),
            self.has_expired_found() || self.has_ready(),
            "whether the executor looks for expired keys and for keys that blocked clients wait for"
        );
    }
}

/// The clients that want to know when keys of one database change.
#[derive(Debug)]
pub(super) struct Observers {
    db: DbIndex,
    common: Rc<Common>,
    pub(super) watch: Watch,
    /// Blocked clients, by the keys that they wait for.
    pub(super) waiters: Waiters,
    /// Set while any client uses client-side caching. Every changed key is then noted, for invalidation messages.
    pub(super) is_cached: bool,
    /// The keys that the states of modules follow, as the indexes of search do.
    pub(super) followed: Option<KeyFilter>,
    /// The journal of changed keys, for change data capture.
    pub(super) journal: Option<SharedJournal>,
    /// Set while an input lock must learn of changes to its keys.
    is_guarded: bool,
    /// Set if any client watches, is blocked on or caches a key, or if one of the three fields above is in use. If it is
    /// not set, a write skips all these checks.
    any: bool,
}

impl Observers {
    pub(super) fn new(db: DbIndex, hasher: &RandomState, common: Rc<Common>) -> Self {
        Self {
            db,
            common,
            watch: Watch::new(hasher.clone()),
            waiters: Waiters::new(hasher.clone()),
            is_cached: false,
            followed: None,
            journal: None,
            is_guarded: false,
            any: false,
        }
    }

    /// Whether any client or module wants to know of changed keys; see the field `any`.
    #[inline]
    pub(super) fn has_any(&self) -> bool {
        self.any
    }

    /// Recomputes the flag `any`. Call it whenever WATCH, blocking, client-side caching or following starts or ends.
    pub(super) fn note_clients(&mut self) {
        self.any = self.is_needed();
    }

    fn is_needed(&self) -> bool {
        self.has_clients() || self.followed.is_some() || self.journal().is_some() || self.is_guarded
    }

    /// Says whether the input locks must learn of changes, because one of them guards keys of this database.
    pub(super) fn set_guarded(&mut self, is_guarded: bool) {
        self.is_guarded = is_guarded;
        self.note_clients();
    }

    /// Tells the input locks that `key` has changed, if they must know. With `None`, any key may have changed.
    fn note_in_locks(&self, key: Option<&[u8]>) {
        if self.is_guarded {
            self.common.input_locks.note_change(self.db, key);
        }
    }

    fn has_clients(&self) -> bool {
        self.watch.len() + self.waiters.len() > 0 || self.is_cached
    }

    /// Notes that `key` was created, changed or removed, for the clients that watch, wait for or cache it.
    #[inline]
    pub(super) fn key_changed(&self, key: &[u8]) {
        if self.has_any() {
            self.note_change(key);
        }
    }

    /// Like [`Self::key_changed`], for a key that the server itself has removed. The removal aborts no transaction of a
    /// client for which the key did not exist at WATCH, for example because it had already expired.
    #[inline]
    pub(super) fn key_removed(&self, key: &[u8]) {
        if self.has_any() {
            self.note_in_journal(key, Reason::Expiry);
            self.note_change_for(key, &mut self.watch.witnesses(key));
        }
    }

    /// The journal, while there is one.
    #[inline]
    pub(super) const fn journal(&self) -> Option<&SharedJournal> {
        if cfg!(feature = "cdc") {
            self.journal.as_ref()
        } else {
            None
        }
    }

    /// Adds `key` to the journal, if there is one, and tells the input locks. A later call for the same key replaces the reason.
    pub(super) fn note_in_journal(&self, key: &[u8], reason: Reason) {
        self.note_in_locks(Some(key));
        if let Some(journal) = self.journal() {
            let unix_ms = self.common.unix_ms.get();
            journal.borrow_mut().note(self.db, key, reason, unix_ms);
        }
    }

    /// Tells the journal, if there is one, and the input locks that any key may have changed.
    pub(super) fn note_gap_in_journal(&self) {
        self.note_in_locks(None);
        if let Some(journal) = self.journal() {
            journal.borrow_mut().note_replaced(self.db);
        }
    }

    #[inline(never)]
    fn note_change(&self, key: &[u8]) {
        self.note_in_journal(key, Reason::Write);
        if self.has_clients() {
            self.note_change_for(key, &mut self.watch.watchers(key));
        } else {
            self.followed_changed(key);
        }
    }

    #[inline(never)]
    fn note_change_for(&self, key: &[u8], watchers: &mut dyn Iterator<Item = ConnId>) {
        self.abort_transactions(watchers);
        self.wake_waiters(key);
        self.cached_key_changed(key);
        self.followed_changed(key);
    }

    fn abort_transactions(&self, watchers: &mut dyn Iterator<Item = ConnId>) {
        watchers.for_each(|conn| self.common.changes.add(Change::Watched(conn)));
    }

    fn followed_changed(&self, key: &[u8]) {
        if self
            .followed
            .as_ref()
            .is_some_and(|followed| followed.selects(key))
        {
            self.common.changes.add(Change::Followed(key.into()));
        }
    }

    /// Notes a change of `key` only for the clients that may have cached it.
    pub(super) fn cached_key_changed(&self, key: &[u8]) {
        if self.is_cached {
            let name = (self.db, key.into());
            self.common.changes.add(Change::Changed(name));
        }
    }

    /// Adds the keyspace notifications `overwritten` and `type_changed`, if enabled. A command is about to replace the
    /// value of `old` with the one that has `tag` and `body`.
    #[cold]
    pub(super) fn overwritten(&self, old: EntryRef<'_, Value>, tag: u8, body: &NewBody<'_, Value>) {
        let key = old.key();
        let module_type = self.common.modules.borrow().types.type_of(tag, body);
        let has_changed = kind_of_tag(old.tag()) != kind_of_tag(tag)
            || module::name_of(old) != module_type.map(|module_type| module_type.name);

        let classes = self.common.notify.get();
        if classes.contains(EventClasses::OVERWRITTEN) {
            self.common
                .add_event(EventClasses::OVERWRITTEN, "overwritten", self.db, key);
        }
        if has_changed && classes.contains(EventClasses::TYPE_CHANGED) {
            self.common
                .add_event(EventClasses::TYPE_CHANGED, "type_changed", self.db, key);
        }
    }

    /// Notes that the database was flushed or replaced, so that clients which cache its keys are told.
    pub(super) fn all_replaced(&self) {
        self.note_gap_in_journal();
        if self.is_cached {
            self.common.changes.add(Change::Replaced(self.db));
        }
    }

    /// Notes that expired fields or members of `key` were removed; the last one expired at `latest`. A client that
    /// ran WATCH after that time sees no difference, so its EXEC does not fail.
    pub(super) fn elements_expired(&self, key: &[u8], latest: u64) {
        self.note_in_journal(key, Reason::Expiry);
        self.abort_transactions(&mut self.watch.watchers_before(key, latest));
        self.wake_waiters(key);
        self.followed_changed(key);
    }

    /// Notes a change of each key that clients watch or are blocked on, if `has_changed` returns true for it.
    pub(super) fn keys_changed(&self, has_changed: &dyn Fn(&[u8]) -> bool) {
        self.abort_transactions(&mut self.watch.watchers_where(has_changed).into_iter());
        for key in self.waiters.sorted_keys() {
            if has_changed(key) {
                self.wake_waiters(key);
            }
        }
    }

    /// Notes that `key` has changed, so that any clients which are blocked on it are tried again.
    pub(super) fn wake_waiters(&self, key: &[u8]) {
        if self.waiters.has(key) {
            let changes = &self.common.changes;
            let mut ready = changes.ready.borrow_mut();
            let order = ready.len();
            ready.entry((self.db, key.into())).or_insert(order);
            changes.is_unread.set(true);
        }
    }

    /// Asserts that the lists of watching and blocked clients are consistent, and that the flag `any` matches them.
    pub(super) fn check(&self) {
        self.watch.check();
        self.waiters.check();
        assert_eq!(self.any, self.is_needed(), "whether changes are noted");
    }

    /// Notes that a lookup found `key` expired, so that the keyspace removes it later.
    #[cold]
    pub(super) fn expired_found(&self, key: &[u8]) {
        let changes = &self.common.changes;
        let name = (self.db, key.into());
        changes.expired_found.borrow_mut().push(name);
        changes.is_unread.set(true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::{ExpireTime, Keyspace};
    use crate::value::string::{TAG_STRING, body_of};
    use dovetail_base::Now;
    use dovetail_memory::HeapPages;

    const DB: DbIndex = DbIndex(0);
    const CLIENT: ConnId = ConnId {
        slot: 7,
        generation: 1,
    };

    fn keyspace() -> Keyspace {
        let mut keyspace = Keyspace::new(2, 1, Rc::new(HeapPages));
        keyspace.set_now(Now {
            unix_us: 9_000_000,
            ..Now::default()
        });
        keyspace
    }

    fn set(keyspace: &mut Keyspace, db: DbIndex, arg: &[u8], expire_time: ExpireTime) {
        let key = keyspace.key(arg);
        keyspace
            .db(db)
            .put(&key, TAG_STRING, body_of(b"1"), expire_time);
    }

    #[test]
    fn only_changes_that_a_client_wants_are_noted() {
        let mut keyspace = keyspace();
        let key = keyspace.key(b"watched");
        keyspace.db(DB).watch(&key, CLIENT);
        set(&mut keyspace, DB, b"other", ExpireTime::Clear);
        set(&mut keyspace, DbIndex(1), b"watched", ExpireTime::Clear);
        assert!(!keyspace.has_changes());
        set(&mut keyspace, DB, b"watched", ExpireTime::Clear);
        assert!(keyspace.has_changes());
        assert_eq!(keyspace.take_changes(), [Change::Watched(CLIENT)]);
        assert!(!keyspace.has_changes());
    }

    #[test]
    fn only_the_selected_keys_of_database_0_are_followed() {
        let mut keyspace = keyspace();
        keyspace.set_followed(Some(KeyFilter::new(|key| key != b"unwanted")));
        set(&mut keyspace, DB, b"unwanted", ExpireTime::Clear);
        set(&mut keyspace, DbIndex(1), b"other", ExpireTime::Clear);
        set(&mut keyspace, DB, b"first", ExpireTime::Clear);
        keyspace.set_followed(None);
        set(&mut keyspace, DB, b"second", ExpireTime::Clear);
        let first = Change::Followed(b"first"[..].into());
        assert_eq!(keyspace.take_changes(), [first]);
    }

    #[test]
    fn keys_of_blocked_clients_stay_until_they_are_taken() {
        let mut keyspace = keyspace();
        for (ticket, arg) in [(1, b"a"), (2, b"b")] {
            keyspace.db(DB).wait_for(arg, ticket, CLIENT, None);
        }
        for arg in [b"b", b"a", b"b"] {
            set(&mut keyspace, DB, arg, ExpireTime::Clear);
        }
        assert_eq!(keyspace.take_changes(), []);
        assert!(keyspace.has_changes());
        let in_order: [KeyName; 2] = [(DB, b"b"[..].into()), (DB, b"a"[..].into())];
        assert_eq!(keyspace.take_ready(), in_order);
        assert!(!keyspace.has_changes());
    }

    #[test]
    fn expired_key_that_is_found_twice_is_removed_once() {
        let mut keyspace = keyspace();
        keyspace.records_removed = true;
        set(&mut keyspace, DB, b"old", ExpireTime::At(1));
        let key = keyspace.key(b"old");
        for _ in 0..2 {
            assert!(keyspace.peek_db(DB).read(&key).is_none());
        }
        let changes = keyspace.take_changes();
        assert!(
            matches!(changes.as_slice(), [Change::Event(event)] if event.is_removal()),
            "{changes:?}"
        );
        assert!(keyspace.peek_db(DB).is_empty() && !keyspace.has_changes());
    }
}
