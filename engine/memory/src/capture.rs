//! Forkless snapshots: captures the records of a store as they are at one instant, while the store goes on changing.
//!
//! Shape: to *capture* a record is to pass it to the receiver of the capture. The owner of the store calls
//! [`Store::capture_some`](crate::Store::capture_some) to capture the records in small steps. Before anything changes
//! in a home bucket whose records were not captured yet, the store captures them first. Each segment has a bit for each of
//! its home buckets that was captured. Splitting a segment copies the bits, because a record never changes its home
//! bucket. Some records are *deferred* when their home bucket is captured: long ones, which are then captured in parts, and
//! the large neighbours of a change. A locator finds such a record again, even if it has moved. Before it changes, the rest of it
//! is captured. For a *huge* record that would take too much memory, so a writer that can wait makes it *awaited* instead: it is
//! then captured before all other records.
//! Invariants: 1. each record that existed at the start is captured exactly once, unchanged; 2. no later record is
//! captured; 3. all segments before the position of the capture are captured, except for deferred records; 4. at most one
//! record is captured in part.
//! Cost: without a capture, one test for each change. A change captures at most the small records of one home bucket,
//! or of two small segments that it merges, and the record that changes.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use crate::entry_ref::EntryRef;
use crate::hash::{HOME_BUCKETS, PREFIX_END, Probe};
use crate::radix_queue::Locator;
use crate::segment::Segment;
use crate::table::{Among, Table};

/// The capture prefetches records this many home buckets ahead.
const HOMES_AHEAD: usize = 3;

/// Receives the records of a store as they were when a capture began.
///
/// ```
/// use dovetail_memory::{Capture, EntryRef, HeapPages, Lookup, NewBody, Store};
/// use std::cell::Cell;
/// use std::rc::Rc;
///
/// struct Count(Cell<usize>);
///
/// impl Capture<()> for Count {
///     fn is_long(&self, _: EntryRef<'_, ()>) -> bool {
///         false
///     }
///     fn receive(&self, _: EntryRef<'_, ()>) {
///         self.0.set(self.0.get() + 1);
///     }
///     fn receive_part(&self, _: EntryRef<'_, ()>) -> bool {
///         unreachable!("no record is long")
///     }
/// }
///
/// let add = |store: &mut Store<()>, hash, key: &[u8]| {
///     if let Lookup::Vacant(vacant) = store.entry(hash, key) {
///         vacant.insert(0, NewBody::Int(1), None);
///     }
/// };
/// let mut store = Store::new(Rc::new(HeapPages));
/// add(&mut store, 1, b"before");
/// let count = Rc::new(Count(Cell::new(0)));
/// store.begin_capture(count.clone());
/// add(&mut store, 2, b"after");
/// store.capture_some(&mut || true);
/// assert_eq!(count.0.get(), 1);
/// ```
pub trait Capture<T> {
    /// Whether the record is so large that it should be passed in parts, with `receive_part`.
    fn is_long(&self, entry: EntryRef<'_, T>) -> bool;
    /// Whether the record takes so much memory that it should not be received early just because a neighbour changes.
    fn is_large(&self, _entry: EntryRef<'_, T>) -> bool {
        false
    }
    /// Whether the record is so long that a change should wait until it has been passed in parts.
    fn is_huge(&self, _entry: EntryRef<'_, T>) -> bool {
        false
    }
    /// Receives a record as it was when the capture began. Only its access clock and eviction mark may be newer, and
    /// it may have become cold or got its body back.
    fn receive(&self, entry: EntryRef<'_, T>);
    /// Receives the next part of a long record, and returns whether it was the last part. Between two parts, whole
    /// records may arrive, but no part of another long record.
    fn receive_part(&self, entry: EntryRef<'_, T>) -> bool;
}

/// A function that sees each record before it is changed or removed.
pub type ChangeHook<T> = Rc<dyn Fn(EntryRef<'_, T>)>;

/// The records that are not yet fully captured, although their home buckets are marked as captured.
#[derive(Debug, Default)]
struct Deferred {
    /// The locators of the records that wait to be captured. Each identifies exactly one record.
    waiting: BTreeSet<Locator>,
    /// The long record that is partly captured, if any.
    begun: Option<Locator>,
    /// Those among `waiting` for which a writer waits.
    awaited: BTreeSet<Locator>,
}

impl Deferred {
    /// The record that must come before all others: the one that is partly captured, or else the first awaited one.
    fn urgent(&self) -> Option<Locator> {
        self.begun.or_else(|| self.awaited.first().copied())
    }

    fn remove(&mut self, locator: Locator) {
        self.waiting.remove(&locator);
        self.awaited.remove(&locator);
    }
}

/// A capture in progress.
struct Capturing<T> {
    to: Rc<dyn Capture<T>>,
    /// The sequence number of this capture. Segments store it with their "captured" bits, so that bits left by an
    /// earlier capture are ignored.
    number: u64,
    /// The hash prefix at which the capture continues: all segments before it are captured.
    next: u32,
    deferred: RefCell<Deferred>,
}

impl<T> Capturing<T> {
    fn has_captured(&self, segment: &Segment, home: usize) -> bool {
        segment.captured(self.number) >> home & 1 == 1
    }

    /// The deferred record to continue with: an urgent one, or else the first that waits.
    fn next_deferred(&self) -> Option<Locator> {
        let deferred = self.deferred.borrow();
        deferred
            .urgent()
            .or_else(|| deferred.waiting.first().copied())
    }

    fn is_waiting(&self, locator: Locator) -> bool {
        self.deferred.borrow().waiting.contains(&locator)
    }

    /// Passes a deferred record to the receiver, or the next part of a long one.
    fn capture_step(&self, locator: Locator, entry: EntryRef<'_, T>) {
        if self.deferred.borrow().begun.is_some() || self.to.is_long(entry) {
            self.capture_part(locator, entry);
        } else {
            self.capture_rest(locator, entry);
        }
    }

    /// Passes the next part of a long record to the receiver.
    fn capture_part(&self, locator: Locator, entry: EntryRef<'_, T>) {
        let is_complete = self.to.receive_part(entry);
        let deferred = &mut *self.deferred.borrow_mut();
        deferred.begun = (!is_complete).then_some(locator);
        if is_complete {
            deferred.remove(locator);
        }
    }

    /// Passes all that remains of a deferred record to the receiver.
    fn capture_rest(&self, locator: Locator, entry: EntryRef<'_, T>) {
        if self.deferred.borrow().begun != Some(locator) {
            self.to.receive(entry);
            self.deferred.borrow_mut().remove(locator);
        }
        while self.is_waiting(locator) {
            self.capture_part(locator, entry);
        }
    }

    /// Passes the records of a home bucket to the receiver. Those for which `may_wait` returns true are deferred.
    fn capture_home(
        &self,
        table: &Table<T>,
        segment: &Segment,
        home: usize,
        may_wait: impl Fn(Locator, EntryRef<'_, T>) -> bool,
    ) {
        segment.each_of_home(home, |pos| {
            let entry = table.entry_ref(segment, pos);
            let locator = segment.locator(pos);
            if may_wait(locator, entry) && is_only_one(segment, home, locator) {
                self.deferred.borrow_mut().waiting.insert(locator);
            } else {
                self.to.receive(entry);
            }
        });

        let captured = segment.captured(self.number) | 1 << home;
        segment.set_captured(self.number, captured);
    }

    /// Whether a record is left to the scan when a neighbour changes. Otherwise each write would fill the receiver's buffers
    /// with about five values.
    fn is_left_to_scan(&self, entry: EntryRef<'_, T>) -> bool {
        self.to.is_large(entry) || self.to.is_long(entry)
    }

    /// Makes the record at `probe` awaited. Returns false if it has been captured already.
    #[cold]
    fn await_record(&self, table: &Table<T>, probe: Probe) -> bool {
        if let Some(segment) = table.directory().segment(probe)
            && !self.has_captured(segment, probe.home())
        {
            self.capture_home(table, segment, probe.home(), |_, entry| {
                self.is_left_to_scan(entry)
            });
        }

        let locator = probe.locator();
        let deferred = &mut *self.deferred.borrow_mut();
        let is_waiting = deferred.waiting.contains(&locator);
        if is_waiting {
            deferred.awaited.insert(locator);
        }
        is_waiting
    }

    #[cold]
    fn capture_before_change(&self, table: &Table<T>, probe: Probe) {
        let Some(segment) = table.directory().segment(probe) else {
            return;
        };
        let home = probe.home();
        let locator = probe.locator();
        if !self.has_captured(segment, home) {
            prefetch_home(table, segment, home);
            self.capture_home(table, segment, home, |other, entry| {
                other != locator && self.is_left_to_scan(entry)
            });
        } else if self.is_waiting(locator) {
            self.capture_rest(locator, deferred_record(table, locator));
        }
    }
}

/// The capture state of one store. At most one capture runs at a time.
pub(crate) struct Captures<T> {
    running: Option<Capturing<T>>,
    /// The number of captures that have begun.
    begun: u64,
    hook: Option<ChangeHook<T>>,
    /// Whether there is a capture or a hook, so that a change needs only one test for both.
    is_active: bool,
}

impl<T> Captures<T> {
    pub(crate) fn new() -> Self {
        Self {
            running: None,
            begun: 0,
            hook: None,
            is_active: false,
        }
    }

    fn update_active(&mut self) {
        self.is_active = self.running.is_some() || self.hook.is_some();
    }

    pub(crate) fn set_hook(&mut self, hook: Option<ChangeHook<T>>) {
        self.hook = hook;
        self.update_active();
    }

    /// Whether [`Self::before_edit`] has anything to do.
    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        self.is_active
    }

    /// Shows `entry`, which is at `probe`, to the capture and to the hook. Call it before the record is changed or
    /// removed.
    pub(crate) fn before_edit(&self, table: &Table<T>, probe: Probe, entry: EntryRef<'_, T>) {
        self.before_change(table, probe);
        if let Some(hook) = &self.hook {
            hook(entry);
        }
    }

    pub(crate) fn begin(&mut self, table: &Table<T>, to: Rc<dyn Capture<T>>) {
        self.begun += 1;
        // An empty store needs no capture. A segment created later would be mistaken for one that existed at the
        // start.
        self.running = (!table.is_empty()).then(|| Capturing {
            to,
            number: self.begun,
            next: 0,
            deferred: RefCell::default(),
        });
        self.update_active();
    }

    #[inline]
    pub(crate) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Whether the receiver has got some parts of a long record, but not yet the last one.
    pub(crate) fn has_begun_record(&self) -> bool {
        let capturing = self.running.as_ref();
        capturing.is_some_and(|capturing| capturing.deferred.borrow().begun.is_some())
    }

    /// See [`Store::await_capture`](crate::Store::await_capture). `entry` is at `probe`.
    pub(crate) fn await_if_huge(
        &self,
        table: &Table<T>,
        probe: Probe,
        entry: EntryRef<'_, T>,
    ) -> bool {
        let capturing = self.running.as_ref();
        capturing.is_some_and(|it| it.to.is_huge(entry) && it.await_record(table, probe))
    }

    /// Whether the running capture lacks all or a part of the record at `probe`, if there is such a record.
    #[inline]
    pub(crate) fn needs(&self, table: &Table<T>, probe: Probe) -> bool {
        let Some((capturing, segment)) =
            self.running.as_ref().zip(table.directory().segment(probe))
        else {
            return false;
        };
        !capturing.has_captured(segment, probe.home()) || capturing.is_waiting(probe.locator())
    }

    /// See [`Store::await_uncaptured`](crate::Store::await_uncaptured).
    pub(crate) fn await_any(&self, table: &Table<T>, probe: Probe) -> bool {
        let capturing = self.running.as_ref();
        capturing.is_some_and(|it| it.await_record(table, probe))
    }

    /// The number of awaited records.
    pub(crate) fn awaited(&self) -> usize {
        let capturing = self.running.as_ref();
        capturing.map_or(0, |capturing| capturing.deferred.borrow().awaited.len())
    }

    /// See [`Store::capture_urgent`](crate::Store::capture_urgent).
    pub(crate) fn capture_urgent(
        &self,
        table: &Table<T>,
        goes_on: &mut dyn FnMut() -> bool,
    ) -> bool {
        let Some(capturing) = &self.running else {
            return false;
        };
        let next = || capturing.deferred.borrow().urgent();
        while let Some(locator) = next() {
            if !goes_on() {
                return true;
            }
            capturing.capture_step(locator, deferred_record(table, locator));
        }
        false
    }

    /// About the bytes that the locators of deferred records take. The nodes of their tree are at least half full.
    pub(crate) fn memory(&self) -> usize {
        let capturing = self.running.as_ref();
        let count = capturing.map_or(0, |capturing| capturing.deferred.borrow().waiting.len());
        2 * count * size_of::<Locator>()
    }

    pub(crate) fn end(&mut self) {
        self.running = None;
        self.update_active();
    }

    /// Passes the next records to the receiver, as long as `goes_on` returns true.
    pub(crate) fn capture_some(&mut self, table: &Table<T>, goes_on: &mut dyn FnMut() -> bool) {
        while let Some(capturing) = &self.running {
            // Deferred records come first, so that few locators are kept.
            if let Some(locator) = capturing.next_deferred() {
                if !goes_on() {
                    return;
                }
                capturing.capture_step(locator, deferred_record(table, locator));
                continue;
            }

            // The scan visits the segments in the order of their hash prefixes; `next` is the next
            // prefix.
            let next = capturing.next;
            let found = if next < PREFIX_END {
                table.directory().at(next)
            } else {
                None
            };
            let Some((segment, end)) = found else {
                self.end();
                return;
            };

            for home in 0..HOME_BUCKETS {
                if capturing.has_captured(segment, home) {
                    continue;
                }
                if !goes_on() {
                    return;
                }
                prefetch_home(table, segment, home + HOMES_AHEAD);
                capturing
                    .capture_home(table, segment, home, |_, entry| capturing.to.is_long(entry));
            }

            if let Some(capturing) = &mut self.running {
                capturing.next = end;
            }
        }
    }

    /// Captures the records that a change at `probe` could affect, unless that is already done. Call it before the
    /// record of `probe` is inserted.
    #[inline]
    pub(crate) fn before_change(&self, table: &Table<T>, probe: Probe) {
        if let Some(capturing) = &self.running {
            capturing.capture_before_change(table, probe);
        }
    }

    /// Captures the rest of the record at `locator` if it is deferred. Call it before the record becomes
    /// cold.
    pub(crate) fn before_spill(&self, table: &Table<T>, locator: Locator) {
        if let Some(capturing) = self
            .running
            .as_ref()
            .filter(|capturing| capturing.is_waiting(locator))
        {
            capturing.capture_rest(locator, deferred_record(table, locator));
        }
    }

    /// Captures the remaining home buckets of `segment`. Call it before a merge, because the other segment may be
    /// captured already.
    pub(crate) fn before_merge(&self, table: &Table<T>, segment: &Segment) {
        if let Some(capturing) = &self.running {
            for home in 0..HOME_BUCKETS {
                if !capturing.has_captured(segment, home) {
                    capturing.capture_home(table, segment, home, |_, entry| {
                        capturing.is_left_to_scan(entry)
                    });
                }
            }
        }
    }
}

/// Loads the records of a home bucket into the CPU cache, if there is such a bucket.
fn prefetch_home<T>(table: &Table<T>, segment: &Segment, home: usize) {
    if home < HOME_BUCKETS {
        segment.each_of_home(home, |pos| table.prefetch_at(segment, pos));
    }
}

/// The deferred record with this locator.
fn deferred_record<T>(table: &Table<T>, locator: Locator) -> EntryRef<'_, T> {
    let entry = table.find_at(locator, Among::All);
    entry.expect("a deferred record is captured completely before it is removed")
}

/// Whether `locator` (a few bits of a key's hash) identifies a single record in the bucket `home`.
fn is_only_one(segment: &Segment, home: usize, locator: Locator) -> bool {
    let mut found = 0;
    segment.each_of_home(home, |pos| {
        found += usize::from(segment.locator(pos) == locator);
    });
    found == 1
}
