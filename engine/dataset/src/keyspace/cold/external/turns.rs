//! Lets one external operation at a time run in slices, and keeps its inputs unchanged between them.
//!
//! Shape: the client of the operation has the [`Turn`]. Clients that want it, or want to change an input, wait in one queue.
//! When the turn or its protection ends, all of them run again in the order of their arrival, so none starves.
//! Not every change can wait: expiry, eviction, FLUSHALL, a primary and undeclared keys of scripts do not. So the databases
//! also report each change, and the turn remembers whether one has concerned an input.

use crate::keyspace::cold::{Tier, TieredKeyspace};
use dovetail_base::{ConnId, DbIndex};
use dovetail_seam::cold::Refusal;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

/// The keys that the running operation needs unchanged.
#[derive(Debug)]
struct Guarded {
    db: DbIndex,
    keys: BTreeSet<Box<[u8]>>,
    has_changed: bool,
}

/// The tier's state for external operations.
#[derive(Debug, Default)]
pub(in crate::keyspace::cold) struct Turns {
    owner: Cell<Option<ConnId>>,
    /// Set while the owner waits for the store to take pages again.
    awaits_store: Cell<bool>,
    guarded: RefCell<Option<Guarded>>,
    /// The database that reports its changes. It can outlast `guarded` by an iteration.
    observed_db: Cell<Option<DbIndex>>,
    queue: RefCell<Vec<ConnId>>,
    /// Set when the reason for which some clients in the queue wait has ended.
    is_queue_due: Cell<bool>,
}

/// The right to run an external operation in slices. Dropping it lets the waiting clients go on.
#[derive(Debug)]
pub struct Turn(Rc<Tier>);

impl Turn {
    /// Whether the inputs are still protected.
    #[must_use]
    pub fn guards_inputs(&self) -> bool {
        self.0.guards_inputs()
    }

    /// Whether a protected input has changed all the same.
    #[must_use]
    pub fn has_input_changed(&self) -> bool {
        let guarded = self.0.turns.guarded.borrow();
        guarded.as_ref().is_some_and(|guarded| guarded.has_changed)
    }

    /// Ends the protection of the inputs.
    pub fn release_inputs(&self) {
        let turns = &self.0.turns;
        if turns.guarded.take().is_some() {
            turns.is_queue_due.set(true);
        }
    }

    /// Makes [`TieredKeyspace::finish_fetches`] wake the owner when the store is no longer busy.
    pub fn await_store(&self) {
        self.0.turns.awaits_store.set(true);
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let turns = &self.0.turns;
        turns.guarded.take();
        turns.is_queue_due.set(true);
        // An owner that has disconnected while it waited is still woken once, as it would be after a read.
        let owner = turns.owner.take();
        if turns.awaits_store.take() {
            turns.queue.borrow_mut().extend(owner);
        }
    }
}

impl Tier {
    /// Gives `conn` the turn, unless another client has it or has waited for it.
    pub fn take_turn(self: &Rc<Self>, conn: ConnId) -> Option<Turn> {
        let turns = &self.turns;
        if turns.owner.get().is_some() || !turns.queue.borrow().is_empty() {
            return None;
        }
        turns.owner.set(Some(conn));
        Some(Turn(Rc::clone(self)))
    }

    /// Makes [`TieredKeyspace::finish_fetches`] wake `conn` when the present turn or its protection has ended.
    pub fn await_turn(&self, conn: ConnId) {
        self.turns.queue.borrow_mut().push(conn);
    }

    /// Whether `conn` is between two slices of its external operation.
    pub fn has_turn(&self, conn: ConnId) -> bool {
        self.turns.owner.get() == Some(conn)
    }

    /// Whether an external operation protects its inputs.
    #[inline]
    pub fn guards_inputs(&self) -> bool {
        self.turns.guarded.borrow().is_some()
    }

    /// Whether `conn` must wait before it changes `key`, because the operation of another client reads it.
    pub fn is_guarded_from(&self, conn: ConnId, db: DbIndex, key: &[u8]) -> bool {
        let guarded = self.turns.guarded.borrow();
        let has_key = |guarded: &Guarded| guarded.db == db && guarded.keys.contains(key);
        !self.has_turn(conn) && guarded.as_ref().is_some_and(has_key)
    }

    /// Notes a change of `key` in `db`; with `None`, of any key.
    pub(in crate::keyspace) fn note_change(&self, db: DbIndex, key: Option<&[u8]>) {
        if let Some(guarded) = &mut *self.turns.guarded.borrow_mut()
            && guarded.db == db
        {
            guarded.has_changed |= key.is_none_or(|key| guarded.keys.contains(key));
        }
    }

    /// Whether [`TieredKeyspace::finish_fetches`] would wake a client that has waited for a turn, or during one.
    #[inline]
    pub fn has_due_turn(&self) -> bool {
        self.turns.is_queue_due.get() || self.may_owner_resume()
    }

    fn may_owner_resume(&self) -> bool {
        self.turns.awaits_store.get() && self.refusal() != Some(Refusal::Busy)
    }

    /// The clients that wait for a turn, or during one. Some may have disconnected.
    pub(in crate::keyspace::cold) fn clients_of_turns(&self) -> Vec<ConnId> {
        let turns = &self.turns;
        let mut clients = turns.queue.borrow().clone();
        clients.extend(turns.owner.get().filter(|_| turns.awaits_store.get()));
        clients
    }
}

impl TieredKeyspace<'_> {
    /// Protects `keys` in `db` for the owner of `turn`, and forgets earlier changes.
    pub fn guard_inputs<'k>(
        &mut self,
        turn: &Turn,
        db: DbIndex,
        keys: impl Iterator<Item = &'k [u8]>,
    ) {
        self.observe(Some(db));
        turn.0.turns.guarded.replace(Some(Guarded {
            db,
            keys: keys.map(Box::from).collect(),
            has_changed: false,
        }));
    }

    /// Makes only `db` report its changes.
    fn observe(&mut self, db: Option<DbIndex>) {
        if let Some(before) = self.tier.turns.observed_db.replace(db) {
            self.keyspace.db(before).observers.set_guarded(false);
        }
        if let Some(db) = db {
            self.keyspace.db(db).observers.set_guarded(true);
        }
    }

    /// Appends the clients to `clients` whose wait for a turn, or during one, has ended.
    #[inline]
    pub(in crate::keyspace::cold) fn take_due_turns(&mut self, clients: &mut Vec<ConnId>) {
        let turns = &self.tier.turns;
        if self.tier.may_owner_resume() {
            turns.awaits_store.set(false);
            clients.extend(turns.owner.get());
        }
        if turns.is_queue_due.take() {
            clients.extend(turns.queue.take());
            if !self.tier.guards_inputs() {
                self.observe(None);
            }
        }
    }
}
