//! Measures the memory that one simulated process has taken from the global allocator.
//!
//! The test program needs `Counting` as its global allocator. The contents of simulated disks and of the network are not measured.

use dovetail_backends::sys::alloc::{Account, AccountGuard, is_counting};
use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// An account cannot show less than 0 bytes. It starts with this many, because a process also frees memory that the
/// test has allocated.
const BALLAST_BYTES: usize = 32 << 20;

/// The accounts that no meter uses. They are reused, because the allocator can count for only a few hundred.
static UNUSED: Mutex<Vec<Account>> = Mutex::new(Vec::new());

/// Counts the bytes that are allocated and freed inside [`Meter::measure`].
#[derive(Debug)]
pub struct Meter {
    account: Account,
    /// The reading of the account that counts as 0 bytes.
    zero: Cell<usize>,
    /// The highest result of [`Self::used`] since [`Self::take_peak`].
    peak: Cell<u64>,
    _ballast: Vec<u8>,
}

impl Default for Meter {
    fn default() -> Self {
        Self::open().expect("the global allocator counts")
    }
}

impl Meter {
    /// A meter that shows 0 bytes. `None` if the global allocator does not count, or has no counter left.
    pub(crate) fn open() -> Option<Self> {
        if !is_counting() {
            return None;
        }

        let unused = UNUSED.lock().unwrap_or_else(PoisonError::into_inner).pop();
        let account = unused.unwrap_or_else(Account::open);
        let entered = account.enter();
        let ballast = std::hint::black_box(Vec::with_capacity(BALLAST_BYTES));
        drop(entered);
        (account.used() > 0).then(|| Self {
            account,
            zero: Cell::new(account.used()),
            peak: Cell::default(),
            _ballast: ballast,
        })
    }

    /// Counts the memory that this thread allocates and frees while the result lives.
    pub(crate) fn enter(&self) -> AccountGuard {
        self.account.enter()
    }

    /// Runs `work`, and counts the memory that it allocates and frees.
    pub fn measure<R>(&self, work: impl FnOnce() -> R) -> R {
        let _entered = self.enter();
        work()
    }

    /// Runs `work`, and afterwards shows the same number of bytes as before.
    pub fn ignore<R>(&self, work: impl FnOnce() -> R) -> R {
        let before = self.account.used();
        let result = work();
        self.zero
            .set(self.zero.get() + self.account.used() - before);
        result
    }

    /// The bytes in use.
    #[must_use]
    pub fn used(&self) -> u64 {
        let used = self.account.used().saturating_sub(self.zero.get()) as u64;
        self.peak.set(self.peak.get().max(used));
        used
    }

    /// The most bytes that [`Self::used`] has shown since the last call. A server asks for them before it spills.
    pub fn take_peak(&self) -> u64 {
        self.peak.take()
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        let mut unused = UNUSED.lock().unwrap_or_else(PoisonError::into_inner);
        unused.push(self.account);
    }
}

/// No meter counts the memory of this thread while the result lives.
#[must_use]
pub fn unmeasured() -> Option<AccountGuard> {
    (Account::current() != Account::PROCESS).then(|| Account::PROCESS.enter())
}

/// Locked state that belongs to no process: no meter counts the memory of this thread until it is unlocked.
pub(super) struct Unmeasured<'a, T> {
    state: MutexGuard<'a, T>,
    _entered: Option<AccountGuard>,
}

impl<'a, T> Unmeasured<'a, T> {
    pub(super) fn lock(state: &'a Mutex<T>) -> Self {
        Self {
            state: state.lock().unwrap_or_else(PoisonError::into_inner),
            _entered: unmeasured(),
        }
    }
}

impl<T> Deref for Unmeasured<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.state
    }
}

impl<T> DerefMut for Unmeasured<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.state
    }
}
