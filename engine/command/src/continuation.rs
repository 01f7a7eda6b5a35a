//! Continuations: requests that yield, and do long work in time slices, such as a search over all documents.
//!
//! Shape: after a slice, the handler leaves its progress here and its request is postponed. The clients wait in one
//! queue, and share the time of an iteration. Then the request runs from the start, and its handler takes the progress back.
//! Invariant: only the request that has left a continuation gets it.

use dovetail_base::ConnId;
use dovetail_base::budget::Pool;
use dovetail_base::node_id::NodeId;
use dovetail_resp::Value;
use std::any::Any;
use std::collections::BTreeMap;

/// A node that was asked, with its reply or the reason why there is none.
pub type Answer = (NodeId, Result<Value, String>);

/// The work that a request has done so far.
#[derive(Debug)]
pub struct Progress {
    /// The number of the request among those of its client.
    pub request: u64,
    /// How long its slices have taken, in nanoseconds.
    pub nanos: u64,
    /// The state that the handler needs to continue.
    pub value: Box<dyn Any>,
}

/// The requests that have begun their work and not ended it.
#[derive(Debug, Default)]
pub struct Continuations {
    /// The memory that handlers hold for such requests. It does not count towards `maxmemory`.
    pub pool: Pool,
    progress: BTreeMap<ConnId, Progress>,
    /// The answers that no handler has taken yet, each with the number of its request.
    answers: BTreeMap<ConnId, (u64, Vec<Answer>)>,
}

impl Continuations {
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

    /// Whether `request` of a client has left any progress.
    #[must_use]
    pub fn has(&self, conn: ConnId, request: u64) -> bool {
        self.progress
            .get(&conn)
            .is_some_and(|progress| progress.request == request)
    }

    /// Each progress that is a `T`, with its client.
    pub fn all_mut<T: Any>(&mut self) -> impl Iterator<Item = (ConnId, &mut T)> {
        let all = self.progress.iter_mut();
        all.filter_map(|(conn, progress)| Some((*conn, progress.value.downcast_mut()?)))
    }

    /// Keeps the answers of other nodes for `request` of a client.
    pub fn keep_answers(&mut self, conn: ConnId, request: u64, answers: Vec<Answer>) {
        self.answers.insert(conn, (request, answers));
    }

    /// Takes the answers for a client, if they belong to `request`.
    pub fn take_answers(&mut self, conn: ConnId, request: u64) -> Vec<Answer> {
        match self.answers.remove(&conn) {
            Some((asked_by, answers)) if asked_by == request => answers,
            _ => Vec::new(),
        }
    }

    /// Drops the progress and the answers of a client if they belong to one of its first `ended` requests. A request that is refused
    /// when it runs again does not take its progress.
    #[inline]
    pub fn drop_ended(&mut self, conn: ConnId, ended: u64) {
        if self
            .progress
            .get(&conn)
            .is_some_and(|progress| progress.request <= ended)
        {
            self.progress.remove(&conn);
        }
        if self
            .answers
            .get(&conn)
            .is_some_and(|(request, _)| *request <= ended)
        {
            self.answers.remove(&conn);
        }
    }

    /// The clients that have a progress or answers here.
    pub fn clients(&self) -> impl Iterator<Item = ConnId> {
        self.progress.keys().chain(self.answers.keys()).copied()
    }
}
