//! Long computations on strings, such as BITOP of 100 MB. In one piece they would stall the server.
//!
//! Shape: a handler passes the strings and the steps of its computation to `Ctx::compute`. If the strings are long,
//! there is no result yet: the handler returns without a reply, and its client waits. The executor computes the
//! result in slices, between the requests of other clients. Then it runs the command again from the start, and this
//! time the result is ready. So the command itself stays atomic, and an event in between, such as a role change,
//! affects it like a request that arrives after the event.
//!
//! Invariant: a result is used only for the request that it was computed for, and only if the strings are still the
//! same. Other clients' writes to these strings wait, because they would have to copy the whole string first.

use super::{Clients, PRIMARY};
use bytes::Bytes;
use dovetail_base::{ConnId, DbIndex};
use dovetail_resp::{Args, OwnedArgs};
use std::any::Any;
use std::fmt::Debug;

/// How many bytes of the strings a step reads.
pub const STEP_BYTES: usize = 64 << 10;
/// Strings up to this length are compared by content, not by address, because a computation gets a copy of them.
const SHORT_BYTES: usize = 4096;

/// The steps of a computation, and its result.
pub trait Steps: Any + Debug {
    /// Computes the next part of the result from about [`STEP_BYTES`] of the strings. Returns whether the result is
    /// complete.
    fn advance(&mut self, strings: &[Bytes]) -> bool;
}

/// A computation that takes long, and the request that needs its result.
#[derive(Debug)]
pub struct Computation {
    /// The client that waits for the result.
    pub client: ConnId,
    /// The request that needs the result.
    pub request: OwnedArgs,
    /// The database of the keys.
    pub db: DbIndex,
    /// The input strings.
    pub strings: Vec<Bytes>,
    /// The hashes of the input keys that hold long strings, sorted. Writes to these keys wait for the computation.
    pub keys: Vec<u64>,
    /// The algorithm and its state, including the result so far.
    pub steps: Box<dyn Steps>,
    /// How many times the computation has begun, this time included. It begins again if a string has changed
    /// meanwhile.
    pub attempt: u8,
    /// How long the steps have taken, in nanoseconds.
    pub nanos: u64,
    /// Whether the result is complete.
    pub is_complete: bool,
}

impl Computation {
    /// Does the next step. Returns whether the result is complete.
    pub fn advance(&mut self) -> bool {
        debug_assert!(!self.is_complete, "the result would change");
        self.is_complete = self.steps.advance(&self.strings);
        self.is_complete
    }

    /// Whether the computation reads the key with this hash. A hash collision can give a false positive.
    #[must_use]
    pub fn reads(&self, db: DbIndex, key_hash: u64) -> bool {
        self.db == db && self.keys.binary_search(&key_hash).is_ok()
    }

    /// Whether this computation was made for `request` and the same input `strings`, so that its result can be used.
    #[must_use]
    pub fn is_result_of(&self, db: DbIndex, request: &Args<'_>, strings: &[Bytes]) -> bool {
        let words = self.request.args();
        self.db == db
            && words.len() == request.len()
            && words
                .iter_from(0)
                .zip(request.iter_from(0))
                .all(is_same_word)
            && self.strings.len() == strings.len()
            && self.strings.iter().zip(strings).all(|(a, b)| is_same(a, b))
    }
}

/// Whether two words are equal. Compares their addresses first, so that a long word need not be read.
fn is_same_word((a, b): (&[u8], &[u8])) -> bool {
    std::ptr::eq(a, b) || a == b
}

/// Whether a string is unchanged. Long strings are compared by address only: editing a shared string copies it to a
/// new address.
fn is_same(a: &Bytes, b: &Bytes) -> bool {
    a.len() == b.len() && (a.as_ptr() == b.as_ptr() || (a.len() <= SHORT_BYTES && a == b))
}

/// The state of long computations. Only one runs at a time, and clients take turns in the order of arrival.
#[derive(Debug, Default)]
pub(super) struct Computations {
    running: Option<Box<Computation>>,
    /// Whether clients are waiting to begin a computation. If so, a new computation must queue behind theirs.
    has_queue: bool,
    /// Whether a computation has ended in this turn. The next one then waits, so that the primary's changes can run
    /// first.
    has_just_ended: bool,
}

impl Clients {
    /// The computation that is running, or whose result was not used yet.
    #[must_use]
    pub fn computation(&self) -> Option<&Computation> {
        self.computations.running.as_deref()
    }

    /// The running computation, to continue it. Call this once in each turn.
    pub fn continue_computation(&mut self) -> Option<&mut Computation> {
        self.computations.has_just_ended = false;
        self.computations.running.as_deref_mut()
    }

    /// Whether the long computation that `client` waits for is complete.
    #[must_use]
    pub fn has_result_for(&self, client: ConnId) -> bool {
        let running = self.computation();
        running.is_some_and(|it| it.client == client && it.is_complete)
    }

    /// Begins a computation. Returns false if another one is running or waiting: the client must then retry later.
    pub fn begin_computation(&mut self, computation: Box<Computation>) -> bool {
        let state = &mut self.computations;
        let is_first = !state.has_queue && !state.has_just_ended;
        // Two kinds of computation skip the queue: a restarted one, which has waited already, and one for a command
        // from the primary, which holds up the replication stream.
        let comes_first = computation.attempt > 1 || computation.client == PRIMARY;
        if state.running.is_none() && (is_first || comes_first) {
            state.running = Some(computation);
            self.delaying += 1;
            return true;
        }
        state.has_queue = true;
        false
    }

    /// Marks the queue for computations as empty. Called before the waiting clients retry in the order of their
    /// arrival.
    pub const fn clear_computation_queue(&mut self) {
        self.computations.has_queue = false;
    }

    /// Ends the running computation.
    pub fn end_computation(&mut self) -> Option<Box<Computation>> {
        let ended = self.computations.running.take()?;
        self.computations.has_just_ended = true;
        self.delaying -= 1;
        Some(ended)
    }
}
