//! Input locks keep the keys that a long command reads, such as BITOP or a SORT on disk, unchanged between its slices.
//!
//! The command takes the [`InputLock`] of its [`Lane`], guards its keys with it, and keeps it in its continuation. Meanwhile the
//! executor postpones the requests that would change those keys, and those that want the lock. When the lock is dropped, the
//! writers run first, and then the executor passes it on to the client that has waited longest. That happens within
//! the iteration, for as long as the share of long requests lasts.
//!
//! Not every change can wait: expiry, eviction, FLUSHALL and undeclared keys of scripts do not. So the databases also report
//! each change, and the command starts again if one has concerned an input.

use super::common::Common;
use super::{KeyHasher, Keyspace};
use dovetail_base::ids::PRIMARY;
use dovetail_base::{ConnId, DbIndex};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// After this many attempts, a command runs to its end while all clients wait.
const ATTEMPTS_MAX: u8 = 3;

/// Each lane runs one command at a time, which bounds the memory of unfinished results. There are two, so that a BITCOUNT of
/// a millisecond does not queue behind a sort of a minute.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Computations on strings. They share the memory of their inputs, so spilling one would free nothing, and a change
    /// would copy it.
    Strings,
    /// External operations on collections, which work through the cold store.
    External,
}

impl Lane {
    /// Both lanes.
    pub const ALL: [Self; 2] = [Self::Strings, Self::External];
}

/// The client for which the executor reserves a free lock, so that new requests cannot overtake the queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Next {
    #[default]
    Anybody,
    /// Others may have waited for the lock, and the executor has not passed it on yet.
    Undecided,
    Only(ConnId),
}

/// The keys that a command needs unchanged. A hash collision only causes a needless wait or restart.
#[derive(Debug)]
struct Guarded {
    db: DbIndex,
    hasher: KeyHasher,
    sorted_hashes: Vec<u64>,
    has_changed: bool,
}

impl Guarded {
    fn contains(&self, hash: u64) -> bool {
        self.sorted_hashes.binary_search(&hash).is_ok()
    }
}

#[derive(Debug, Default)]
struct LaneState {
    holder: Cell<Option<ConnId>>,
    next: Cell<Next>,
    guarded: RefCell<Option<Guarded>>,
}

/// The state of the locks of both lanes.
#[derive(Debug, Default)]
pub struct InputLocks {
    lanes: [LaneState; 2],
    /// The number of locks that are held, so that an ordinary request needs only one test.
    held: Cell<u8>,
    /// The databases that report their changes.
    observed: RefCell<Vec<DbIndex>>,
    /// Set when keys are no longer guarded, until the executor has woken their writers.
    has_released_keys: Cell<bool>,
}

impl InputLocks {
    const fn lane(&self, lane: Lane) -> &LaneState {
        &self.lanes[lane as usize]
    }

    /// Whether any lock is held.
    #[inline]
    pub const fn is_any_held(&self) -> bool {
        self.held.get() > 0
    }

    /// The connection whose command holds the lock of `lane`.
    #[inline]
    pub const fn holder(&self, lane: Lane) -> Option<ConnId> {
        self.lane(lane).holder.get()
    }

    /// Whether the command of `conn` holds a lock.
    pub fn is_held_by(&self, conn: ConnId) -> bool {
        self.lanes
            .iter()
            .any(|lane| lane.holder.get() == Some(conn))
    }

    /// Whether the lock of `lane` guards the key with this `hash`.
    pub fn guards(&self, lane: Lane, db: DbIndex, hash: u64) -> bool {
        let guarded = self.lane(lane).guarded.borrow();
        guarded
            .as_ref()
            .is_some_and(|guarded| guarded.db == db && guarded.contains(hash))
    }

    /// Whether the executor must call [`Self::pass_on`].
    #[inline]
    pub fn needs_passing_on(&self, lane: Lane) -> bool {
        self.lane(lane).next.get() != Next::Anybody && self.holder(lane).is_none()
    }

    /// Reserves the lock of `lane` for the `next` client. With `None`, anybody may take it.
    pub fn pass_on(&self, lane: Lane, next: Option<ConnId>) {
        let next = next.map_or(Next::Anybody, Next::Only);
        self.lane(lane).next.set(next);
    }

    /// Makes the executor wake the writers that wait for keys.
    pub(super) fn release_keys(&self) {
        self.has_released_keys.set(true);
    }

    /// Notes a change of `key` in `db`; with `None`, of any key.
    pub(super) fn note_change(&self, db: DbIndex, key: Option<&[u8]>) {
        for lane in &self.lanes {
            if let Some(guarded) = &mut *lane.guarded.borrow_mut()
                && guarded.db == db
                && key.is_none_or(|key| guarded.contains(guarded.hasher.hash(key)))
            {
                guarded.has_changed = true;
            }
        }
    }

    fn guards_keys_in(&self, db: DbIndex) -> bool {
        self.lanes.iter().any(|lane| {
            let guarded = lane.guarded.borrow();
            guarded.as_ref().is_some_and(|guarded| guarded.db == db)
        })
    }
}

/// The right to run a command in a [`Lane`]. Dropping it lets the waiting clients go on.
#[derive(Debug)]
pub struct InputLock {
    common: Rc<Common>,
    lane: Lane,
    /// How often the command has started, this time included.
    attempt: u8,
}

impl InputLock {
    fn state(&self) -> &LaneState {
        self.common.input_locks.lane(self.lane)
    }

    /// Guards `keys` in `db`, and forgets earlier changes. Call it before the first slice of each attempt ends.
    pub fn guard<'k>(
        &self,
        keyspace: &mut Keyspace,
        db: DbIndex,
        keys: impl Iterator<Item = &'k [u8]>,
    ) {
        let hasher = keyspace.hasher.clone();
        let mut sorted_hashes: Vec<u64> = keys.map(|key| hasher.hash(key)).collect();
        sorted_hashes.sort_unstable();

        keyspace.db(db).observers.set_guarded(true);
        let mut observed = self.common.input_locks.observed.borrow_mut();
        if !observed.contains(&db) {
            observed.push(db);
        }

        self.state().next.set(Next::Undecided);
        self.state().guarded.replace(Some(Guarded {
            db,
            hasher,
            sorted_hashes,
            has_changed: false,
        }));
    }

    /// Whether the inputs are guarded.
    #[must_use]
    pub fn guards_inputs(&self) -> bool {
        self.state().guarded.borrow().is_some()
    }

    /// Whether a guarded input has changed all the same.
    #[must_use]
    pub fn has_input_changed(&self) -> bool {
        let guarded = self.state().guarded.borrow();
        guarded.as_ref().is_some_and(|guarded| guarded.has_changed)
    }

    /// Lets clients change the inputs again, because the command has read them.
    pub fn release_inputs(&self) {
        if self.state().guarded.take().is_some() {
            self.common.input_locks.release_keys();
        }
    }

    /// Keeps the lock for a command that starts again.
    #[must_use]
    pub const fn for_next_attempt(mut self) -> Self {
        self.attempt += 1;
        self
    }

    /// Whether the command may work in slices. One whose inputs keep changing would otherwise never end.
    #[must_use]
    pub const fn allows_slices(&self) -> bool {
        self.attempt <= ATTEMPTS_MAX
    }
}

impl Drop for InputLock {
    fn drop(&mut self) {
        self.release_inputs();
        self.state().holder.set(None);
        self.common.input_locks.held.update(|held| held - 1);
    }
}

impl Keyspace {
    /// The state of the input locks.
    #[must_use]
    #[inline]
    pub fn input_locks(&self) -> &InputLocks {
        &self.common.input_locks
    }

    /// Gives `conn` the lock of `lane`, unless another command holds it or has waited for it.
    #[must_use]
    pub fn try_lock_inputs(&self, lane: Lane, conn: ConnId) -> Option<InputLock> {
        let locks = self.input_locks();
        let state = locks.lane(lane);
        // A change of the primary skips the queue, because the whole replication stream waits behind it.
        let is_next = [Next::Anybody, Next::Only(conn)].contains(&state.next.get());
        if state.holder.get().is_some() || !(is_next || conn == PRIMARY) {
            return None;
        }

        state.holder.set(Some(conn));
        locks.held.update(|held| held + 1);
        Some(InputLock {
            common: Rc::clone(&self.common),
            lane,
            attempt: 1,
        })
    }

    /// Whether a lock or a capture has released keys since the last call. The caller then wakes the writers that wait for keys.
    #[inline]
    pub fn take_released_inputs(&mut self) -> bool {
        let has_released = self.input_locks().has_released_keys.take();
        if has_released {
            self.stop_observing_released_inputs();
        }
        has_released
    }

    #[cold]
    fn stop_observing_released_inputs(&mut self) {
        let locks = &self.common.input_locks;
        locks.observed.borrow_mut().retain(|db| {
            let is_guarded = locks.guards_keys_in(*db);
            self.dbs[db.index()].observers.set_guarded(is_guarded);
            is_guarded
        });
    }
}
