//! Turns the accesses of a cache into requests that do not depend on its size or policy.
//!
//! An application that misses a key then writes it. That write is a *fill*. In a larger cache it might not have happened,
//! and in a smaller one there would be more of them. So a fill is no request of its own: it only tells the size and the
//! TTL of the object that the read has asked for.

use std::collections::{HashMap, HashSet, VecDeque};

use dovetail_engine::core::{KeyAccess, KeyUse};

use crate::trace::Op;

/// A write is a fill only if it follows the read within this many microseconds.
pub(crate) const FILL_MICROS: u64 = 5_000_000;
/// The most microseconds between two accesses that a library makes for one lookup.
const AT_ONCE_MICROS: u64 = 100_000;

/// How a read is known to have missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Misses {
    /// Its key has no size.
    Reported,
    /// MONITOR shows no replies, so a read also counts as a miss if a write of its key follows.
    Inferred,
}

/// A request of an application to its cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Observed {
    pub(crate) id: u64,
    /// The Unix time in microseconds.
    pub(crate) micros: u64,
    pub(crate) op: Op,
    /// The memory of the key; 0 for a deletion, and for a miss without a fill.
    pub(crate) bytes: u32,
    /// The TTL in milliseconds; 0 for none. A hit has one only if it is the first request for its key.
    pub(crate) ttl_ms: u32,
    /// Whether this is the first request for its key.
    pub(crate) is_first: bool,
    /// Whether this is a read that has missed in the observed cache.
    pub(crate) has_missed: bool,
    /// Whether this is a read of what was just written.
    pub(crate) is_read_back: bool,
}

impl Observed {
    /// Whether this is a miss after which the application has stored the value.
    pub(crate) const fn is_recomputed(&self) -> bool {
        self.has_missed && self.bytes > 0
    }
}

/// Holds requests back until no fill can follow them.
#[derive(Debug)]
pub(crate) struct Fills {
    misses: Misses,
    waiting: VecDeque<Observed>,
    /// How many requests have left `waiting`.
    released: usize,
    /// For each key whose last request is a waiting read that may have missed: the number of that request.
    open_reads: HashMap<u64, usize>,
    seen: HashSet<u64>,
    previous: Option<KeyAccess>,
}

impl Fills {
    pub(crate) fn new(misses: Misses) -> Self {
        Self {
            misses,
            waiting: VecDeque::new(),
            released: 0,
            open_reads: HashMap::new(),
            seen: HashSet::new(),
            previous: None,
        }
    }

    /// Takes the next access, and returns the requests that are now complete.
    pub(crate) fn push(&mut self, access: KeyAccess) -> impl Iterator<Item = Observed> {
        if !self.complete_read(access) {
            self.add_request(access);
        }
        self.previous = Some(access);
        let oldest_open = access.micros.saturating_sub(FILL_MICROS);
        std::iter::from_fn(move || self.release_before(oldest_open))
    }

    /// The remaining requests.
    pub(crate) fn finish(self) -> impl Iterator<Item = Observed> {
        self.waiting.into_iter()
    }

    /// If `access` is a fill, or a part of one such as the EXPIRE after an HSET, adds it to its read and returns true.
    /// A miss that is repeated before the fill also belongs to the first one.
    fn complete_read(&mut self, access: KeyAccess) -> bool {
        let Some(&number) = self.open_reads.get(&access.id) else {
            return false;
        };
        let repeats_read = self.follows(KeyUse::Read, access);
        let read = &mut self.waiting[number - self.released];
        if access.micros > read.micros + FILL_MICROS {
            return false;
        }
        // With MONITOR, a new key can be measured after its fill, so its first misses look like hits.
        let may_repeat_miss = (access.bytes == 0 && read.bytes == 0)
            || (repeats_read && read.is_first && !read.has_missed);
        if access.kind == KeyUse::Read && may_repeat_miss {
            return true;
        }

        let is_fill = match access.kind {
            KeyUse::Write => true,
            KeyUse::Change => read.has_missed,
            KeyUse::Read | KeyUse::Remove => false,
        };
        if !is_fill || access.bytes == 0 {
            return false;
        }

        read.bytes = access.bytes;
        read.ttl_ms = access.ttl_ms;
        read.has_missed = true;
        true
    }

    /// Whether `access` comes right after a use of this `kind` of the same key.
    fn follows(&self, kind: KeyUse, access: KeyAccess) -> bool {
        self.previous.is_some_and(|previous| {
            (previous.id, previous.kind) == (access.id, kind)
                && access.micros <= previous.micros + AT_ONCE_MICROS
        })
    }

    fn add_request(&mut self, access: KeyAccess) {
        let exists = access.bytes > 0;
        let op = match (access.kind, exists) {
            (KeyUse::Read, _) => Op::Get,
            (KeyUse::Write, true) => Op::Set,
            (KeyUse::Change | KeyUse::Remove, true) => Op::Replace,
            (KeyUse::Remove, false) => Op::Delete,
            // The command has failed, or has not found its key.
            (KeyUse::Write | KeyUse::Change, false) => return,
        };

        let is_read_back = op == Op::Get && exists && self.follows(KeyUse::Write, access);
        if op == Op::Get && !is_read_back && (!exists || self.misses == Misses::Inferred) {
            let number = self.released + self.waiting.len();
            self.open_reads.insert(access.id, number);
        } else {
            self.open_reads.remove(&access.id);
        }

        // A hit sees only what is left of the TTL, and a fill would set the whole TTL again.
        let is_first = self.seen.insert(access.id);
        let has_ttl = op != Op::Get || is_first;
        self.waiting.push_back(Observed {
            id: access.id,
            micros: access.micros,
            op,
            bytes: access.bytes,
            ttl_ms: if has_ttl { access.ttl_ms } else { 0 },
            is_first,
            has_missed: op == Op::Get && !exists,
            is_read_back,
        });
    }

    fn release_before(&mut self, micros: u64) -> Option<Observed> {
        let request = self.waiting.pop_front_if(|first| first.micros < micros)?;
        if self.open_reads.get(&request.id) == Some(&self.released) {
            self.open_reads.remove(&request.id);
        }
        self.released += 1;
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use KeyUse::{Change, Read, Remove, Write};

    /// Takes the second, the kind, the size and the TTL of each access to one key.
    fn requests(misses: Misses, accesses: &[(u64, KeyUse, u32, u32)]) -> Vec<(Op, u32, u32, bool)> {
        let mut fills = Fills::new(misses);
        let mut all = Vec::new();
        for &(second, kind, bytes, ttl_ms) in accesses {
            all.extend(fills.push(KeyAccess {
                id: 7,
                micros: second * 1_000_000,
                bytes,
                ttl_ms,
                kind,
            }));
        }
        all.extend(fills.finish());
        let fields = |one: &Observed| (one.op, one.bytes, one.ttl_ms, one.has_missed);
        all.iter().map(fields).collect()
    }

    #[test]
    fn fill_gives_its_size_and_ttl_to_the_read_that_missed() {
        let accesses = [
            (0, Read, 0, 0),
            (1, Write, 90, 0),
            (1, Change, 98, 60_000),
            (9, Read, 98, 52_000),
            (9, Remove, 0, 0),
        ];
        let expected = [
            (Op::Get, 98, 60_000, true),
            (Op::Get, 98, 0, false),
            (Op::Delete, 0, 0, false),
        ];
        assert_eq!(requests(Misses::Reported, &accesses), expected);
        assert_eq!(requests(Misses::Inferred, &accesses), expected);
    }

    #[test]
    fn write_after_a_hit_is_a_fill_only_if_misses_are_inferred() {
        let accesses = [(0, Read, 50, 0), (0, Write, 70, 0)];
        let update = [(Op::Get, 50, 0, false), (Op::Set, 70, 0, false)];
        assert_eq!(requests(Misses::Reported, &accesses), update);
        assert_eq!(
            requests(Misses::Inferred, &accesses),
            [(Op::Get, 70, 0, true)]
        );
    }

    #[test]
    fn repeated_miss_is_one_request() {
        for (misses, bytes) in [(Misses::Reported, 0), (Misses::Inferred, 70)] {
            let accesses = [(0, Read, bytes, 0), (0, Read, bytes, 0), (0, Write, 70, 0)];
            assert_eq!(requests(misses, &accesses), [(Op::Get, 70, 0, true)]);
        }
    }

    #[test]
    fn late_write_is_a_request_of_its_own() {
        let accesses = [(0, Read, 0, 0), (6, Write, 70, 0), (7, Change, 0, 0)];
        let expected = [(Op::Get, 0, 0, true), (Op::Set, 70, 0, false)];
        assert_eq!(requests(Misses::Reported, &accesses), expected);
    }
}
