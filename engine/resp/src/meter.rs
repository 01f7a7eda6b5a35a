//! Counts the memory of output until it is freed, wherever that happens.
//!
//! The number of unsent bytes says little about memory. A buffer has spare capacity and stays whole until its last byte is
//! sent, a thousand subscribers share one message, and a value outlives its key while a client reads it. So output
//! carries its own count: a [`Charge`] for the buffer and a [`Loan`] for each shared piece. Dropping them ends the count.
//!
//! Invariant: a shared piece counts once, with its spare capacity, however many buffers have it.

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

/// What a charged buffer takes beside its contents: the charge, and its place in the queue of a poller, which may be half empty.
/// That is most of the memory of a reply that only shares a value.
pub(crate) const CHARGED_BUFFER_BYTES: usize = size_of::<Charge>() + 2 * size_of::<ReplyBuf>();
/// What a lent piece takes beside its contents: the loan, and its entries in the meter, whose tables may be half empty.
const LOAN_BYTES: usize = size_of::<(usize, usize, Loan)>() + 4 * size_of::<(PieceId, usize)>();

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

/// What a meter shares with its charges and loans.
#[derive(Debug)]
struct Totals {
    counters: Counters,
    /// See [`OutputMeter::new`].
    block_bytes: fn(usize) -> usize,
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
    totals: Arc<Totals>,
}

impl Charge {
    /// A further charge, of no bytes yet, for the same connection.
    pub(crate) fn sibling(&self) -> Self {
        Self {
            memory: OutputMemory::default(),
            account: Arc::clone(&self.account),
            totals: Arc::clone(&self.totals),
        }
    }

    /// The bytes that the allocator counts for a buffer of this capacity.
    pub(crate) fn block_bytes(&self, capacity: usize) -> usize {
        (self.totals.block_bytes)(capacity)
    }

    /// Changes the amount to `memory`.
    pub(crate) fn set(&mut self, memory: OutputMemory) {
        // Atomic additions wrap around too, so these differences can also subtract.
        let own = memory.own.wrapping_sub(self.memory.own);
        let shared = memory.shared.wrapping_sub(self.memory.shared);
        self.memory = memory;

        self.totals.counters.own.fetch_add(own, Relaxed);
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
    totals: Arc<Totals>,
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.totals.counters.shared.fetch_sub(self.bytes, Relaxed);
    }
}

/// The address and the length of a shared piece.
type PieceId = (usize, usize);

/// Counts the output of many connections.
#[derive(Debug)]
pub struct OutputMeter {
    totals: Arc<Totals>,
    /// All loans, and those that have ended since the last sweep. With a map alone, the meter's own memory would depend on
    /// which addresses the allocator reuses, and a simulation could not be replayed.
    loans: Vec<(PieceId, Weak<Loan>)>,
    /// The position in `loans` of the latest loan of each piece.
    positions: Map<PieceId, usize>,
}

impl OutputMeter {
    /// Creates a meter. `block_bytes` returns the bytes that the allocator counts for a buffer of a given capacity.
    #[must_use]
    pub fn new(block_bytes: fn(usize) -> usize) -> Self {
        Self {
            totals: Arc::new(Totals {
                counters: Counters::default(),
                block_bytes,
            }),
            loans: Vec::new(),
            // Clients do not choose addresses, so the seed need not be secret.
            positions: map(0),
        }
    }

    /// The memory of all charged buffers and lent pieces.
    #[must_use]
    #[inline]
    pub fn memory(&self) -> OutputMemory {
        self.totals.counters.read()
    }

    /// Counts the buffer of `output`, here and in `account`, until it is cleared or dropped.
    pub fn charge(&self, output: &mut ReplyBuf, account: &mut OutputAccount) {
        output.set_charge(Box::new(Charge {
            memory: OutputMemory::default(),
            account: Arc::clone(account.0.get_or_insert_default()),
            totals: Arc::clone(&self.totals),
        }));
    }

    /// Counts the shared pieces that `output` has got since it was last lent, until no buffer has them.
    pub fn lend(&mut self, output: &mut ReplyBuf) {
        output.add_loans(|piece, capacity| self.loan_of(piece, capacity));
    }

    fn loan_of(&mut self, piece: &Bytes, capacity: usize) -> Arc<Loan> {
        let id = (piece.as_ptr().addr(), piece.len());
        let position = self.positions.get(&id);
        if let Some(loan) = position.and_then(|&at| self.loans[at].1.upgrade()) {
            return loan;
        }

        let bytes = (self.totals.block_bytes)(capacity) + LOAN_BYTES;
        self.totals.counters.shared.fetch_add(bytes, Relaxed);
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
        let mut meter = OutputMeter::new(usize::next_power_of_two);
        let pieces = Vec::from_iter((0..100).map(|_| Bytes::from(vec![0; 1000])));
        let [first, mut second] = [(); 2].map(|()| {
            let mut output = ReplyBuf::new();
            pieces.iter().for_each(|piece| output.splice(piece.clone()));
            meter.lend(&mut output);
            output
        });

        assert_eq!(meter.memory().shared, 100 * (1024 + LOAN_BYTES));
        drop(first);
        assert_eq!(meter.memory().shared, 100 * (1024 + LOAN_BYTES));
        second.clear(0);
        assert_eq!(meter.memory().shared, 0);
    }

    #[test]
    fn a_charge_follows_its_bytes_into_another_buffer() {
        let (meter, mut account) = (
            OutputMeter::new(usize::next_power_of_two),
            OutputAccount::default(),
        );
        let mut queued = ReplyBuf::new();
        for _ in 0..3 {
            let mut output = ReplyBuf::new();
            output.tail().extend([0; 900]);
            meter.charge(&mut output, &mut account);
            queued.append(&mut output);

            let block = queued.capacity().next_power_of_two();
            assert_eq!(meter.memory().own, block + CHARGED_BUFFER_BYTES);
            assert_eq!(account.memory(), meter.memory());
        }

        queued.clear(usize::MAX);
        assert_eq!(meter.memory().sum() + account.memory().sum(), 0);
    }
}
