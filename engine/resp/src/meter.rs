//! Counts the memory of output until it is freed, wherever that happens.
//!
//! The number of unsent bytes says little about memory. A buffer has spare capacity and stays whole until its last byte is
//! sent, a thousand subscribers share one message, and a value outlives its key while a client reads it. So output
//! carries its own count: a [`Charge`] for the buffer and a [`Loan`] for each shared piece. Dropping them ends the count.
//!
//! Invariant: a shared piece counts once, however many buffers have it.

#![expect(
    clippy::disallowed_types,
    reason = "an I/O thread can free output, so its counts are atomic, like the reference counts of its pieces"
)]

use crate::ReplyBuf;
use bytes::Bytes;
use dovetail_base::map::{Map, map};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// At least this many loans begin between two searches for those that have ended.
const LOANS_PER_SWEEP_MIN: usize = 16;

/// The bytes that the allocator counts for a buffer of this capacity. jemalloc has four size classes for each doubling,
/// until they are a page apart.
#[must_use]
pub(crate) fn allocated_bytes(capacity: usize) -> usize {
    const PAGE_BYTES: usize = 4096;

    let step = PAGE_BYTES.min(1 << (capacity.max(64).ilog2() - 2));
    capacity.checked_next_multiple_of(step).unwrap_or(capacity)
}

/// The memory of some output in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutputMemory {
    /// The buffers themselves.
    pub own: usize,
    /// Their shared pieces.
    pub shared: usize,
}

impl OutputMemory {
    /// Both parts together.
    #[must_use]
    pub const fn sum(self) -> usize {
        self.own + self.shared
    }
}

#[derive(Debug, Default)]
struct Counters {
    own: AtomicUsize,
    shared: AtomicUsize,
}

impl Counters {
    #[inline]
    fn read(&self) -> OutputMemory {
        OutputMemory {
            own: self.own.load(Relaxed),
            shared: self.shared.load(Relaxed),
        }
    }
}

/// The charged output of one connection. It allocates nothing before the first charge.
#[derive(Debug, Default)]
pub struct OutputAccount(Option<Arc<Counters>>);

impl OutputAccount {
    /// The memory that is not freed yet. A shared piece counts each time that it occurs.
    #[must_use]
    pub fn memory(&self) -> OutputMemory {
        self.0.as_deref().map(Counters::read).unwrap_or_default()
    }
}

/// Counts one buffer for as long as it exists.
#[derive(Debug)]
pub(crate) struct Charge {
    memory: OutputMemory,
    account: Arc<Counters>,
    totals: Arc<Counters>,
}

impl Charge {
    /// Changes the amount to `memory`.
    pub(crate) fn set(&mut self, memory: OutputMemory) {
        // Atomic additions wrap around too, so these differences can also subtract.
        let own = memory.own.wrapping_sub(self.memory.own);
        let shared = memory.shared.wrapping_sub(self.memory.shared);
        self.memory = memory;

        self.totals.own.fetch_add(own, Relaxed);
        self.account.own.fetch_add(own, Relaxed);
        self.account.shared.fetch_add(shared, Relaxed);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(OutputMemory::default());
    }
}

/// Counts one shared piece for as long as any buffer has it.
#[derive(Debug)]
pub(crate) struct Loan {
    bytes: usize,
    totals: Arc<Counters>,
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.totals.shared.fetch_sub(self.bytes, Relaxed);
    }
}

/// The address and the length of a shared piece.
type PieceId = (usize, usize);

/// Counts the output of many connections.
#[derive(Debug)]
pub struct OutputMeter {
    totals: Arc<Counters>,
    /// All loans, and those that have ended since the last sweep. With a map alone, the meter's own memory would depend on
    /// which addresses the allocator reuses, and a simulation could not be replayed.
    loans: Vec<(PieceId, Weak<Loan>)>,
    /// The position in `loans` of the latest loan of each piece.
    positions: Map<PieceId, usize>,
}

impl Default for OutputMeter {
    fn default() -> Self {
        Self {
            totals: Arc::default(),
            loans: Vec::new(),
            // Clients do not choose addresses, so the seed need not be secret.
            positions: map(0),
        }
    }
}

impl OutputMeter {
    /// The memory of all charged buffers and lent pieces.
    #[must_use]
    #[inline]
    pub fn memory(&self) -> OutputMemory {
        self.totals.read()
    }

    /// Counts the buffer of `output`, here and in `account`, until it is cleared or dropped.
    pub fn charge(&self, output: &mut ReplyBuf, account: &mut OutputAccount) {
        output.set_charge(Box::new(Charge {
            memory: OutputMemory::default(),
            account: Arc::clone(account.0.get_or_insert_default()),
            totals: Arc::clone(&self.totals),
        }));
    }

    /// Counts the shared pieces of `output` until no buffer has them.
    pub fn lend(&mut self, output: &mut ReplyBuf) {
        output.add_loans(|piece| self.loan_of(piece));
    }

    fn loan_of(&mut self, piece: &Bytes) -> Arc<Loan> {
        let id = (piece.as_ptr().addr(), piece.len());
        let position = self.positions.get(&id);
        if let Some(loan) = position.and_then(|&at| self.loans[at].1.upgrade()) {
            return loan;
        }

        let bytes = allocated_bytes(piece.len());
        self.totals.shared.fetch_add(bytes, Relaxed);
        let totals = Arc::clone(&self.totals);
        let loan = Arc::new(Loan { bytes, totals });

        if self.loans.len() == self.loans.capacity() {
            self.sweep();
        }
        self.positions.insert(id, self.loans.len());
        self.loans.push((id, Arc::downgrade(&loan)));
        loan
    }

    /// Forgets the loans that have ended, and makes room for as many new ones as are left.
    fn sweep(&mut self) {
        self.loans.retain(|(_, loan)| loan.strong_count() > 0);
        let room = self.loans.len().max(LOANS_PER_SWEEP_MIN);
        self.loans.shrink_to(self.loans.len() + room);
        self.loans.reserve_exact(room);

        self.positions.clear();
        self.positions.shrink_to(self.loans.capacity());
        self.positions.reserve(self.loans.capacity());
        let ids = self.loans.iter().map(|(id, _)| *id);
        self.positions.extend(ids.zip(0..));
    }

    /// Frees the memory that a burst of loans has left behind.
    pub fn trim(&mut self) {
        if self.memory().shared == 0 && !self.loans.is_empty() {
            self.sweep();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_counts_once_until_its_last_buffer_is_freed() {
        let mut meter = OutputMeter::default();
        let pieces = Vec::from_iter((0..100).map(|_| Bytes::from(vec![0; 1000])));
        let [first, mut second] = [(); 2].map(|()| {
            let mut output = ReplyBuf::new();
            pieces.iter().for_each(|piece| output.splice(piece.clone()));
            meter.lend(&mut output);
            output
        });

        assert_eq!(meter.memory().shared, 100 * 1024);
        drop(first);
        assert_eq!(meter.memory().shared, 100 * 1024);
        second.clear(0);
        assert_eq!(meter.memory().shared, 0);
    }

    #[test]
    fn a_charge_follows_its_bytes_into_another_buffer() {
        let (meter, mut account) = (OutputMeter::default(), OutputAccount::default());
        let mut queued = ReplyBuf::new();
        for _ in 0..3 {
            let mut output = ReplyBuf::new();
            output.tail().extend([0; 900]);
            meter.charge(&mut output, &mut account);
            queued.append(&mut output);

            assert_eq!(meter.memory().own, allocated_bytes(queued.capacity()));
            assert_eq!(account.memory(), meter.memory());
        }

        queued.clear(usize::MAX);
        assert_eq!(meter.memory().sum() + account.memory().sum(), 0);
    }
}
