//! Requests that do long work in slices, such as a search over all documents.
//!
//! Shape: after a slice, the handler leaves its progress here and its request is postponed. The clients wait in one
//! queue, and share the time of a turn. Then the request runs from the start, and its handler takes the progress back.
//! Invariant: only the request that has left a progress gets it.

use dovetail_base::ConnId;
use std::any::Any;
use std::collections::{BTreeMap, VecDeque};

/// What a request has done so far.
#[derive(Debug)]
pub struct Progress {
    /// The number of the request among those of its client.
    pub request: u64,
    /// How long its slices have taken, in nanoseconds.
    pub nanos: u64,
    /// What the handler needs to go on.
    pub value: Box<dyn Any>,
}

/// The requests that have begun their work and not ended it.
#[derive(Debug, Default)]
pub struct Unfinished {
    /// The clients that wait for their next slice, the next one first. The others wait for cold values or in a pause.
    pub queue: VecDeque<ConnId>,
    progress: BTreeMap<ConnId, Progress>,
}

impl Unfinished {
    /// Keeps the progress of a client's request.
    pub fn keep(&mut self, conn: ConnId, progress: Progress) {
        self.progress.insert(conn, progress);
    }

    /// Takes the progress of a client, with its nanoseconds, if it is a `T` that belongs to `request`.
    pub fn take<T: Any>(&mut self, conn: ConnId, request: u64) -> Option<(T, u64)> {
        let found = self.progress.get(&conn)?;
        if found.request != request || !found.value.is::<T>() {
            return None;
        }
        let found = self.progress.remove(&conn)?;
        Some((*found.value.downcast().ok()?, found.nanos))
    }

    /// Drops the progress of a client if it belongs to one of its first `ended` requests. A request that is refused
    /// when it runs again does not take its progress.
    #[inline]
    pub fn drop_ended(&mut self, conn: ConnId, ended: u64) {
        if (self.progress.get(&conn)).is_some_and(|it| it.request <= ended) {
            self.progress.remove(&conn);
        }
    }

    /// Removes a client that has disconnected.
    pub fn forget(&mut self, conn: ConnId) {
        if self.progress.remove(&conn).is_some() {
            self.queue.retain(|other| *other != conn);
        }
    }

    /// The clients that have a progress here.
    pub fn clients(&self) -> impl Iterator<Item = ConnId> {
        self.progress.keys().copied()
    }
}
