//! The global allocator, with counters of the memory in use (`zmalloc` in Redis).
//!
//! It is jemalloc. In a portable build, or without the cargo feature `jemalloc`, it is the `malloc` of the C library.
//!
//! Shape: each thread has its own counter slot, which no other thread writes. So counting needs only plain
//! loads and stores, and the sum is exact at any time. A slot belongs to an [`Account`]; a thread that enters
//! an account counts for it until it leaves. If one thread allocates memory and another frees it, the two
//! slots cancel out in the sum.
//! Units: the usable size of each block, which is what a request really uses.

#[cfg(jemalloc)]
mod defrag;
#[cfg(jemalloc)]
mod jemalloc;
#[cfg(not(jemalloc))]
mod libc_malloc;
#[cfg(jemalloc)]
mod mallctl;

#[cfg(jemalloc)]
use jemalloc as heap;
#[cfg(not(jemalloc))]
use libc_malloc as heap;

pub use heap::{
    class_bytes, control, figures, movable_heap, name, purge, purge_huge_blocks_at_once, report,
    resume_background_threads, set_huge_blocks_temporary,
};

use heap::{ALLOCATOR, usable_bytes};
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicU32, AtomicUsize, Ordering};

/// Number of counter slots; each belongs to one thread at a time.
const SLOTS: usize = 256;

/// The counter of one thread, on its own cache line.
#[derive(Debug)]
#[repr(align(64))]
struct Slot {
    net: AtomicIsize,
    account: AtomicU32,
    /// Set while a thread counts its allocations in this slot.
    taken: AtomicBool,
}

impl Slot {
    const fn new() -> Self {
        Self {
            net: AtomicIsize::new(0),
            account: AtomicU32::new(0),
            taken: AtomicBool::new(false),
        }
    }

    #[inline]
    fn add(&self, change: isize) {
        let net = self.net.load(Ordering::Relaxed);
        self.net.store(net.wrapping_add(change), Ordering::Relaxed);
    }
}

static TABLE: [Slot; SLOTS] = [const { Slot::new() }; SLOTS];
/// How many counter slots have been handed out to threads. It is also the index of the next unused slot.
static SLOTS_USED: AtomicUsize = AtomicUsize::new(0);
/// The shared counter of all threads that found no free slot.
static SHARED_NET: AtomicIsize = AtomicIsize::new(0);
/// Number of accounts opened so far. Account 0 is the whole process.
static ACCOUNTS_OPENED: AtomicU32 = AtomicU32::new(0);

thread_local! {
    static CURRENT: Cell<Counter> = const { Cell::new(Counter::Unassigned) };
    /// Releases the slot of a thread when it ends.
    static SLOT_GUARD: SlotGuard = const { SlotGuard };
}

struct SlotGuard;

impl Drop for SlotGuard {
    fn drop(&mut self) {
        // The thread may still allocate and free after this: count that in the shared counter.
        release_slot(CURRENT.replace(Counter::Shared));
    }
}

fn release_slot(counter: Counter) {
    if let Counter::Slot(slot) = counter {
        slot.taken.store(false, Ordering::Release);
    }
}

/// The counter in which a thread's allocations are counted.
#[derive(Clone, Copy, Debug)]
enum Counter {
    /// The thread has not allocated yet.
    Unassigned,
    Slot(&'static Slot),
    Shared,
    /// The thread is inside [`uncounted`].
    Off,
}

/// The allocator with counting. [`Account::used`] works only if this is the program's global allocator.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counting;

#[inline]
fn add(bytes: usize) {
    count_change(bytes.cast_signed());
}

#[inline]
fn subtract(bytes: usize) {
    count_change(bytes.cast_signed().wrapping_neg());
}

#[inline]
fn count_change(change: isize) {
    match CURRENT.get() {
        Counter::Slot(slot) => slot.add(change),
        other => count_change_slowly(other, change),
    }
}

/// Counts an allocation if it succeeded, and returns its address.
///
/// # Safety
/// `at` is null, or a block of [`ALLOCATOR`] with this `size` and alignment.
#[inline]
unsafe fn count_allocation(at: *mut u8, size: usize, align: usize) -> *mut u8 {
    if !at.is_null() {
        // SAFETY: the caller's promise.
        add(unsafe { usable_bytes(at, size, align) });
    }
    at
}

#[cold]
fn count_change_slowly(counter: Counter, change: isize) {
    match counter {
        Counter::Unassigned => {
            CURRENT.set(take_slot(0));
            count_change(change);
            if SLOT_GUARD.try_with(|_| ()).is_err() {
                release_slot(CURRENT.replace(Counter::Shared));
            }
        }
        Counter::Slot(slot) => slot.add(change),
        Counter::Shared => {
            SHARED_NET.fetch_add(change, Ordering::Relaxed);
        }
        Counter::Off => {}
    }
}

/// Takes a free slot for `account`: a released one of this account, or a new one.
fn take_slot(account: u32) -> Counter {
    let is_left = |slot: &&Slot| {
        slot.account.load(Ordering::Relaxed) == account && !slot.taken.swap(true, Ordering::Acquire)
    };
    if let Some(slot) = slots().iter().find(is_left) {
        return Counter::Slot(slot);
    }
    // Each index is handed out once. Indexes beyond the table mean that no slot is free.
    while let Some(slot) = TABLE.get(SLOTS_USED.fetch_add(1, Ordering::Relaxed)) {
        // Claim the new slot atomically: a thread that searches for released slots may have taken it.
        if !slot.taken.swap(true, Ordering::Acquire) {
            slot.account.store(account, Ordering::Relaxed);
            return Counter::Slot(slot);
        }
    }
    Counter::Shared
}

fn slots() -> &'static [Slot] {
    &TABLE[..SLOTS_USED.load(Ordering::Relaxed).min(SLOTS)]
}

/// The value of the counter in which this thread's allocations are counted.
fn own_net() -> Option<isize> {
    match CURRENT.get() {
        Counter::Slot(slot) => Some(slot.net.load(Ordering::Relaxed)),
        Counter::Shared => Some(SHARED_NET.load(Ordering::Relaxed)),
        Counter::Unassigned | Counter::Off => None,
    }
}

/// Drops `value`, and returns how many bytes that has freed.
pub(crate) fn drop_and_count<T>(value: T) -> usize {
    let before = own_net().unwrap_or(0);
    drop(value);
    let freed = before.wrapping_sub(own_net().unwrap_or(0));
    usize::try_from(freed).unwrap_or(0)
}

/// Runs `work` without counting what it allocates or frees, so that no [`Account`] has it.
///
/// The caller must also resize and free those blocks inside `uncounted`, on whichever thread. A counted free would
/// subtract bytes that the account never had.
#[inline]
pub fn uncounted<T>(work: impl FnOnce() -> T) -> T {
    let counter = CURRENT.replace(Counter::Off);
    let result = work();
    CURRENT.set(counter);
    result
}

/// Whether [`Counting`] is the global allocator of the program. Only an allocation can show that.
#[must_use]
pub fn is_counting() -> bool {
    // The compiler may neither remove the allocation, nor move it across the two readings.
    let before = own_net();
    let size = std::hint::black_box(1000);
    let _probe = std::hint::black_box(vec![0_u8; size]);
    own_net() != before
}

/// Lets the `malloc` of the C library keep up to 32 MiB of freed memory in each arena, for a C library that allocates in bursts.
///
/// By default, glibc returns the memory to the kernel after each burst, and takes a page fault for every page in the next one.
/// This has no effect with another C library, or if that `malloc` also holds the dataset.
pub fn keep_freed_memory_of_c_libraries() {
    #[cfg(all(target_env = "gnu", jemalloc))]
    for (parameter, bytes) in [
        (libc::M_TRIM_THRESHOLD, 32 << 20),
        (libc::M_TOP_PAD, 4 << 20),
        (libc::M_MMAP_THRESHOLD, 4 << 20),
    ] {
        // SAFETY: the call takes the allocator's lock, and only sets how it gets and returns memory.
        unsafe { libc::mallopt(parameter, bytes) };
    }
}

/// Counts memory for the whole process, or for one engine of several in the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Account(u32);

impl Account {
    /// All memory of the process.
    pub const PROCESS: Self = Self(0);

    /// Opens a new account, with nothing in use.
    #[must_use]
    pub fn open() -> Self {
        Self(ACCOUNTS_OPENED.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// The account to which this thread's allocations are charged.
    #[must_use]
    pub fn current() -> Self {
        match CURRENT.get() {
            Counter::Slot(slot) => Self(slot.account.load(Ordering::Relaxed)),
            Counter::Unassigned | Counter::Shared | Counter::Off => Self::PROCESS,
        }
    }

    /// Charges this thread's allocations to this account until the returned guard is dropped.
    #[must_use]
    pub fn enter(self) -> AccountGuard {
        let before = CURRENT.replace(take_slot(self.0));
        AccountGuard {
            before,
            of_this_thread: PhantomData,
        }
    }

    /// The bytes in use in this account. Threads beyond the 256 counter slots count only towards the whole process.
    #[must_use]
    pub fn used(self) -> usize {
        let net = |slot: &Slot| slot.net.load(Ordering::Relaxed);
        let sum: isize = match self {
            Self::PROCESS => {
                slots().iter().map(net).sum::<isize>() + SHARED_NET.load(Ordering::Relaxed)
            }
            Self(number) => slots()
                .iter()
                .filter(|slot| slot.account.load(Ordering::Relaxed) == number)
                .map(net)
                .sum(),
        };
        usize::try_from(sum).unwrap_or(0)
    }
}

/// While this guard lives, the thread's allocations are charged to an account; see [`Account::enter`].
#[derive(Debug)]
pub struct AccountGuard {
    before: Counter,
    /// Keeps the value on its thread: it is not `Send`.
    of_this_thread: PhantomData<*const ()>,
}

impl Drop for AccountGuard {
    fn drop(&mut self) {
        release_slot(CURRENT.replace(self.before));
    }
}

// SAFETY: all calls go to the allocator; counting does not allocate and cannot panic.
unsafe impl GlobalAlloc for Counting {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promise.
        let at = unsafe { ALLOCATOR.alloc(layout) };
        // SAFETY: it has just been allocated with this layout.
        unsafe { count_allocation(at, layout.size(), layout.align()) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promise.
        let at = unsafe { ALLOCATOR.alloc_zeroed(layout) };
        // SAFETY: it has just been allocated with this layout.
        unsafe { count_allocation(at, layout.size(), layout.align()) }
    }

    #[inline]
    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        // SAFETY: the caller's promise.
        subtract(unsafe { usable_bytes(at, layout.size(), layout.align()) });
        // SAFETY: the caller's promise.
        unsafe { heap::free(at, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, at: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller's promise.
        let before = unsafe { usable_bytes(at, layout.size(), layout.align()) };
        // SAFETY: the caller's promise.
        let moved = unsafe { heap::resize(at, layout, size) };
        if !moved.is_null() {
            // SAFETY: it has just been allocated with the new size and the old alignment.
            add(unsafe { usable_bytes(moved, size, layout.align()) });
            subtract(before);
        }
        moved
    }
}

/// The allocator's own statistics, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Bytes in use, rounded up to size classes.
    pub allocated: usize,
    /// Bytes in pages with at least one allocation.
    pub active: usize,
    /// Bytes in pages that are backed by physical memory.
    pub resident: usize,
    /// Bytes in unused pages that the kernel may reclaim when it needs them.
    pub muzzy: usize,
}

// The expected numbers are size classes of jemalloc.
#[cfg(all(test, jemalloc))]
mod tests {
    use super::*;

    fn take(bytes: usize, align: usize) -> (*mut u8, Layout) {
        let layout =
            Layout::from_size_align(bytes, align).expect("the alignment is a power of two");
        // SAFETY: the size is not zero.
        (unsafe { Counting.alloc(layout) }, layout)
    }

    fn give(at: *mut u8, layout: Layout) {
        // SAFETY: the tests give back what they have taken, with its layout.
        unsafe { Counting.dealloc(at, layout) }
    }

    #[test]
    fn freed_memory_is_subtracted() {
        let account = Account::open();
        let entered = account.enter();
        assert_eq!((Account::current(), account.used()), (account, 0));
        let (at, layout) = take(1000, 8);
        assert_eq!(account.used(), 1024);
        // SAFETY: the pointer is of that layout.
        let at = unsafe { Counting.realloc(at, layout, 3000) };
        assert_eq!(account.used(), 3072);
        give(at, Layout::from_size_align(3000, 8).unwrap());
        assert_eq!(account.used(), 0);
        drop(entered);
        assert_eq!(Account::current(), Account::PROCESS);
    }

    #[test]
    fn uncounted_memory_is_in_no_account() {
        let account = Account::open();
        let _entered = account.enter();
        let input = uncounted(|| take(1000, 8));
        let data = take(100, 8);
        assert_eq!(account.used(), 112);

        uncounted(|| give(input.0, input.1));
        assert_eq!(account.used(), 112);
        give(data.0, data.1);
    }

    #[test]
    fn failed_allocation_is_not_counted() {
        let account = Account::open();
        let _entered = account.enter();
        let (at, _) = take(isize::MAX.cast_unsigned() - 4096, 8);
        assert!(at.is_null());
        assert_eq!(account.used(), 0);
    }

    #[test]
    fn aligned_allocation_counts_its_real_size() {
        let account = Account::open();
        let _entered = account.enter();
        for (bytes, align) in [(10, 64), (100, 64), (5000, 4096), (24, 16), (200, 32)] {
            let (at, layout) = take(bytes, align);
            // SAFETY: the pointer has just been allocated by it.
            let usable = unsafe { tikv_jemallocator::usable_size(at) };
            assert_eq!(account.used(), usable, "{bytes} bytes at {align}");
            give(at, layout);
        }
    }

    #[test]
    fn memory_freed_by_another_thread_is_subtracted_at_once() {
        let account = Account::open();
        let _entered = account.enter();
        for _ in 0..3 {
            let (at, layout) = take(100, 8);
            let address = at.expose_provenance();
            let other = std::thread::spawn(move || {
                let _entered = account.enter();
                give(std::ptr::with_exposed_provenance_mut(address), layout);
                let taken = take(50, 8);
                (taken.0.expose_provenance(), taken.1)
            });
            let (left, layout) = other.join().unwrap();
            assert_eq!(account.used(), 64);
            give(std::ptr::with_exposed_provenance_mut(left), layout);
            assert_eq!(account.used(), 0);
        }
    }

    #[test]
    fn slots_of_ended_threads_are_reused() {
        for _ in 0..2 * SLOTS {
            let thread = std::thread::spawn(|| {
                let (at, layout) = take(100, 8);
                give(at, layout);
            });
            thread.join().unwrap();
        }
        let account = Account::open();
        let _entered = account.enter();
        let (at, layout) = take(100, 8);
        assert_eq!(account.used(), 112);
        give(at, layout);
    }

    #[test]
    fn accounts_are_separate_and_the_process_account_has_their_sum() {
        let one = Account::open();
        let other = Account::open();
        let in_one = one.enter();
        let first = take(1 << 20, 8);
        let in_other = other.enter();
        let second = take(2 << 20, 8);
        assert_eq!((one.used(), other.used()), (1 << 20, 2 << 20));
        assert!(Account::PROCESS.used() >= 3 << 20);
        give(second.0, second.1);
        drop(in_other);
        give(first.0, first.1);
        assert_eq!((one.used(), other.used()), (0, 0));
        drop(in_one);
    }
}
