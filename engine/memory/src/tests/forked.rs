//! Tests that removing records changes no page of records, which the kernel would have to copy for a forked child.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ptr::NonNull;
use std::rc::Rc;

use dovetail_test_depth::by_depth;
use proptest::prelude::*;

use super::{CountedPages, hash, key, mixed, remove};
use crate::{Among, ChunkKind, Due, FreeChunk, NewBody, PageSource, Store};

/// Enough keys that the expiry queue is rebuilt if each of them has two items.
const KEYS: usize = 4000;
const SOON: u64 = 1000;
const LATE: u64 = 1_000_000;

/// A page source that knows its chunks of records.
#[derive(Default)]
struct WatchedPages {
    pages: CountedPages,
    records: RefCell<BTreeMap<NonNull<u8>, usize>>,
}

// SAFETY: the memory is that of `CountedPages`.
unsafe impl PageSource for WatchedPages {
    fn acquire(&self, bytes: usize, kind: ChunkKind) -> Option<NonNull<u8>> {
        let chunk = self.pages.acquire(bytes, kind)?;
        if kind == ChunkKind::Records {
            self.records.borrow_mut().insert(chunk, bytes);
        }
        Some(chunk)
    }

    unsafe fn release(&self, ptr: NonNull<u8>, bytes: usize, kind: ChunkKind) {
        self.records.borrow_mut().remove(&ptr);
        // SAFETY: the caller's promise.
        unsafe { self.pages.release(ptr, bytes, kind) }
    }

    fn disown(&self, _bytes: usize, _kind: ChunkKind) -> FreeChunk {
        unreachable!("these tests make no garbage")
    }
}

/// The content of each chunk of records.
type Contents = BTreeMap<NonNull<u8>, Vec<u8>>;

struct Parent {
    store: Store<()>,
    pages: Rc<WatchedPages>,
    is_forked: Rc<Cell<bool>>,
}

impl Parent {
    /// Has `KEYS` keys that expire late, with values of less than `bytes_max` bytes.
    fn new(bytes_max: u64) -> Self {
        let pages = Rc::new(WatchedPages::default());
        let is_forked = Rc::new(Cell::new(false));
        let mut store = Store::new(pages.clone());
        store.set_forked_flag(is_forked.clone());

        for number in 0..KEYS {
            let name = key(number);
            let value = vec![b'x'; usize::try_from(mixed(number as u64) % bytes_max).unwrap()];
            store.insert_new(hash(&name), &name, 0, NewBody::Bytes(&value), Some(LATE));
        }
        Self {
            store,
            pages,
            is_forked,
        }
    }

    fn contents(&self) -> Contents {
        let copy = |(&chunk, &bytes): (&NonNull<u8>, &usize)| {
            // SAFETY: the chunk is in use, `CountedPages` has initialized it, and the store is borrowed.
            let content = unsafe { std::slice::from_raw_parts(chunk.as_ptr(), bytes) };
            (chunk, content.to_vec())
        };
        self.pages.records.borrow().iter().map(copy).collect()
    }

    /// Returns what the child sees.
    fn fork(&self) -> Contents {
        self.is_forked.set(true);
        self.contents()
    }

    fn shares_all_with(&self, child: &Contents) -> bool {
        let is_same = |(chunk, content)| child.get(&chunk) == Some(&content);
        self.contents().into_iter().all(is_same)
    }

    /// Each call with an earlier time adds an item to the expiry queue.
    fn expire_at(&mut self, number: usize, time: u64) {
        let name = key(number);
        let mut entry = self.store.find_mut(hash(&name), &name).unwrap();
        entry.set_expire_time(Some(time));
    }

    fn queued_items(&self) -> usize {
        self.store.due_len(u64::MAX)
    }

    fn remove_expired(&mut self, now_ms: u64) {
        let mut steps = u32::MAX;
        while let Due::Removed(_) = self.store.remove_due(now_ms, &mut steps, &mut |_| {}) {}
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_depth(4, 64)))]

    #[test]
    fn deletion_eviction_and_expiry_change_no_page(
        bytes_max in 1_u64..1500,
        fates in prop::collection::vec(0_u8..4, 1..40),
    ) {
        let mut parent = Parent::new(bytes_max);
        let with_fate = |fate: u8| {
            let fates = &fates;
            (0..KEYS).filter(move |number| fates[number % fates.len()] == fate)
        };
        with_fate(0).for_each(|number| parent.expire_at(number, SOON));

        let child = parent.fork();
        with_fate(1).for_each(|number| remove(&mut parent.store, number));
        for number in with_fate(2) {
            let locator = Store::<()>::locator(hash(&key(number)));
            let evicted = parent.store.evict_at(locator, Among::All, &mut |_| {});
            prop_assert!(evicted.is_some());
        }
        parent.remove_expired(SOON);

        prop_assert_eq!(parent.store.len(), with_fate(3).count());
        prop_assert!(parent.shares_all_with(&child));
        parent.store.check();
    }
}

#[test]
fn rebuild_of_the_expiry_queue_waits_until_the_child_has_ended() {
    let mut parent = Parent::new(100);
    parent.is_forked.set(true);
    (0..KEYS).for_each(|number| parent.expire_at(number, LATE - 1));

    let child = parent.contents();
    for number in (0..KEYS).step_by(3) {
        remove(&mut parent.store, number);
    }
    parent.remove_expired(SOON);
    assert!(parent.shares_all_with(&child));
    assert!(parent.queued_items() > 2 * parent.store.len());

    parent.is_forked.set(false);
    parent.remove_expired(SOON);
    parent.store.check();
    assert!(parent.queued_items() < parent.store.len() * 6 / 5);
    assert!(!parent.shares_all_with(&child), "it has marked the records");
}

#[test]
fn expiry_queue_stays_bounded_while_a_child_runs() {
    let mut parent = Parent::new(100);
    parent.is_forked.set(true);

    for round in 1..=20 {
        (0..KEYS).for_each(|number| parent.expire_at(number, LATE - round));
        let items = parent.queued_items();
        assert!(items < 4 * KEYS, "{items} items");
    }
    parent.store.check();
}

#[test]
fn removed_records_are_free_at_once_and_their_cells_are_used_again() {
    let mut parent = Parent::new(1);
    parent.is_forked.set(true);
    let before = parent.store.stats();

    // These keys have equal lengths, and so the same size class.
    for number in 1000..KEYS {
        let used_bytes = parent.store.stats().record_bytes;
        remove(&mut parent.store, number);
        assert!(parent.store.stats().record_bytes < used_bytes);

        let name = key(number + KEYS);
        let body = NewBody::Bytes(b"");
        parent
            .store
            .insert_new(hash(&name), &name, 0, body, Some(LATE));
    }

    let after = parent.store.stats();
    assert_eq!(after.record_bytes, before.record_bytes);
    assert_eq!(after.record_chunk_bytes, before.record_chunk_bytes);
    parent.store.check();
}
