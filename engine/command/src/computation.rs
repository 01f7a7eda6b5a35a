//! Long computations on strings, such as BITOP of 100 MB. In one piece they would stall the server.
//!
//! Shape: a handler passes the strings and the steps of its computation to `Ctx::compute`. If the strings are long,
//! there is no result yet: the request waits, and has changed nothing. The executor computes the
//! result in slices, between the requests of other clients. Then it runs the command again from the start, and this
//! time the result is ready. So the command itself stays atomic, and an event in between, such as a role change,
//! affects it like a request that arrives after the event.
//!
//! Invariant: a result is used only for a request equal to the one it was computed for, and only if the strings are
//! still the same. Other clients' writes to these strings wait, because they would have to copy the whole string first.

use super::{Ctx, Wait, Waiting};
use crate::Server;
use bytes::Bytes;
use dovetail_base::{ConnId, DbIndex};
use dovetail_dataset::keyspace::cold::FrozenStrings;
use dovetail_dataset::value::string::{INLINE_BYTES_MAX, as_paged};
use dovetail_resp::{Args, OwnedArgs};
use std::any::Any;
use std::fmt;
use std::ops::Range;

/// The default of [`Steps::at_once_bytes`].
pub const AT_ONCE_BYTES: usize = 256 << 10;
/// A computation restarts if an input string changes (its key expires, or a script writes it undeclared). After this
/// many attempts it runs to its end at once, blocking other clients.
const ATTEMPTS_MAX: u8 = 3;

impl<S: Server + ?Sized> Ctx<'_, S> {
    /// Runs the computation `steps` on `strings`: the values of the keys at the indexes `keys`, followed by other
    /// arguments. Returns the finished `steps`, which hold the result. A paged string is empty in `strings`: see
    /// [`Steps::frozen_input`].
    ///
    /// # Errors
    /// [`Waiting`] if the computation takes long. The command runs again from its start when the
    /// result is ready, so call this before any change.
    pub fn compute<T: Steps>(
        &mut self,
        args: &Args<'_>,
        keys: Range<usize>,
        strings: Vec<Bytes>,
        mut steps: T,
    ) -> Result<T, Waiting> {
        debug_assert!(keys.len() <= strings.len(), "each key has one string");

        // If the request has waited before, its result is ready, unless an input has changed.
        let mut attempt = 1;
        if let Some(done) = self.server.take_computation(self.conn) {
            attempt = done.attempt + 1;
            let is_current = done.is_result_of(self.db, args, &strings);
            let result: Box<dyn Any> = done.steps;
            if is_current
                && let Ok(result) = result.downcast::<T>()
                && has_same_pages(&*result, &steps)
            {
                self.server.set_earlier_ns(done.nanos);
                return Ok(*result);
            }
        }

        let bytes = match steps.frozen_input() {
            Some(input) => input.total_len(),
            None => strings.iter().map(Bytes::len).sum(),
        };
        // A replayed change may wait only outside a transaction. A command whose inputs keep
        // changing stops waiting after `ATTEMPTS_MAX` attempts, and computes at once.
        let may_wait = if self.replays_records() {
            self.server.is_lone_change(self.conn)
        } else {
            self.may_block()
        };
        let may_wait = may_wait && attempt <= ATTEMPTS_MAX;
        if bytes <= steps.at_once_bytes() || !may_wait {
            while !steps.advance(&strings) {}
            return Ok(steps);
        }

        steps.allow_waiting();
        let locked_keys = self.prepare_rerun(args, keys, &strings);
        let computation = Box::new(Computation {
            client: self.conn,
            request: OwnedArgs::copy_of(args),
            db: self.db,
            strings,
            keys: locked_keys,
            steps: Box::new(steps),
            attempt,
            nanos: 0,
            is_complete: false,
        });
        Err(self.server.wait(Wait::Computation(computation)))
    }

    /// Takes back the hits and misses of the keys at the indexes `keys`, because the command looks
    /// them up again when it reruns. Returns the sorted hashes of those whose `strings` are long:
    /// writes to them must wait until the computation has ended.
    fn prepare_rerun(&self, args: &Args<'_>, keys: Range<usize>, strings: &[Bytes]) -> Vec<u64> {
        let mut hashes = Vec::new();
        let db = self.keyspace.peek_db(self.db);
        for (index, string) in keys.zip(strings) {
            let key = self.keyspace.key(args.get(index));
            let entry = db.peek(&key);
            db.uncount_lookup(entry.is_some());
            if string.len() > INLINE_BYTES_MAX || entry.and_then(as_paged).is_some() {
                hashes.push(key.hash);
            }
        }
        hashes.sort();
        hashes
    }
}

/// How many bytes of the strings a step reads.
pub const STEP_BYTES: usize = 64 << 10;

/// Strings up to this length are compared by content, not by address, because a computation gets a copy of those that are in
/// their records, compressed or not.
const SHORT_BYTES: usize = dovetail_seam::compression::VALUE_BYTES_MAX;

/// The steps of a computation, and its result.
///
/// A BITCOUNT that other clients need not wait for:
///
/// ```
/// use bytes::Bytes;
/// use dovetail_command::computation::{STEP_BYTES, Steps};
///
/// #[derive(Debug, Default)]
/// struct BitCount {
///     offset: usize,
///     ones: u32,
/// }
///
/// impl Steps for BitCount {
///     fn advance(&mut self, strings: &[Bytes]) -> bool {
///         let end = strings[0].len().min(self.offset + STEP_BYTES);
///         self.ones += strings[0][self.offset..end].iter().map(|byte| byte.count_ones()).sum::<u32>();
///         self.offset = end;
///         end == strings[0].len()
///     }
/// }
///
/// let strings = [Bytes::from(vec![1; STEP_BYTES + 1])];
/// let mut count = BitCount::default();
/// assert!(!count.advance(&strings));
/// assert!(count.advance(&strings));
/// assert_eq!(count.ones as usize, STEP_BYTES + 1);
/// ```
pub trait Steps: Any {
    /// Computes the next part of the result from about [`STEP_BYTES`] of the strings. Returns whether the result is
    /// complete.
    fn advance(&mut self, strings: &[Bytes]) -> bool;

    /// If the strings have at most this many bytes in total, the result is computed at once. That should take about 0.1 ms.
    fn at_once_bytes(&self) -> usize {
        AT_ONCE_BYTES
    }

    /// A copy of the complete result, for other clients that wait with the same request. `None` if a copy is not cheap.
    fn share(&self) -> Option<Box<dyn Steps>> {
        None
    }

    /// All input strings, if the steps read them in this form because some can have cold pages.
    fn frozen_input(&self) -> Option<&FrozenStrings> {
        None
    }

    /// Says that other clients are served between the steps. A step may then end early, instead of blocking for the disk.
    fn allow_waiting(&mut self) {}

    /// Whether the next step would only wait for the cold store, which wakes the event loop.
    fn is_waiting(&self) -> bool {
        false
    }
}

// With `Debug` as a supertrait, the program would contain the formatting code of all implementations.
impl fmt::Debug for dyn Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Steps").finish_non_exhaustive()
    }
}

/// Whether the paged strings that `done` has read are still those of `new`.
fn has_same_pages<T: Steps>(done: &T, new: &T) -> bool {
    let inputs = done.frozen_input().zip(new.frozen_input());
    inputs.is_none_or(|(done, new)| done.has_versions_of(new))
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

    /// A copy of a complete computation for another client, if its result can be shared.
    #[must_use]
    pub fn share_with(&self, client: ConnId) -> Option<Self> {
        if !self.is_complete {
            return None;
        }

        // The other client has spent neither time nor an attempt.
        Some(Self {
            steps: self.steps.share()?,
            client,
            request: self.request.clone(),
            db: self.db,
            strings: self.strings.clone(),
            keys: Vec::new(),
            attempt: 0,
            nanos: 0,
            is_complete: true,
        })
    }

    /// Whether the computation reads the key with this hash. A hash collision can give a false positive.
    #[must_use]
    pub fn reads(&self, db: DbIndex, key_hash: u64) -> bool {
        self.db == db && self.keys.binary_search(&key_hash).is_ok()
    }

    /// Whether this computation was made for `request` and the same input `strings`, so that its result can be used.
    #[must_use]
    pub fn is_result_of(&self, db: DbIndex, request: &Args<'_>, strings: &[Bytes]) -> bool {
        let argv = self.request.args();
        self.db == db
            && argv.len() == request.len()
            && argv
                .iter_from(0)
                .zip(request.iter_from(0))
                .all(|(own, other)| is_same_arg(own, other))
            && self.strings.len() == strings.len()
            && self.strings.iter().zip(strings).all(|(a, b)| is_same(a, b))
    }
}

/// Whether two arguments are equal. Compares their addresses first, so that a long argument need not be read.
fn is_same_arg(a: &[u8], b: &[u8]) -> bool {
    std::ptr::eq(a, b) || a == b
}

/// Whether a string is unchanged. Long strings are compared by address only: editing a shared string copies it to a
/// new address.
fn is_same(a: &Bytes, b: &Bytes) -> bool {
    a.len() == b.len() && (a.as_ptr() == b.as_ptr() || (a.len() <= SHORT_BYTES && a == b))
}
