//! Cases for values that are kept across a restart.

use super::fixture::{Fixture, Folder, KB, MB, Model};
use dovetail_seam::cold::{ColdStoreEntry, Handle, Scanner};

const STAMP: u64 = 0x0123_4567_89ab_cdef;

/// Fills a store, keeps its values with [`STAMP`], and drops it.
fn kept(backend: ColdStoreEntry) -> (Folder, Model) {
    let mut fixture = Fixture::new(backend);
    fixture.fill_mixed();
    fixture.store.keep(STAMP).unwrap();
    fixture.stop()
}

/// Starts a store, and checks that it is empty and works. Returns its folder after it is dropped.
fn assert_starts_empty(backend: ColdStoreEntry, folder: Folder, stamp: Option<u64>) -> Folder {
    let (mut fixture, has_values) = Fixture::start(backend, folder, stamp);
    assert!(!has_values);
    fixture.until("the files are gone", |fixture| {
        fixture.folder.bytes() < MB as u64
    });
    fixture.fill(10, KB);
    fixture.check();
    fixture.scan_all(Scanner::Blocking);
    fixture.stop().0
}

pub fn kept_values_come_back_under_their_handles(backend: ColdStoreEntry) {
    let (mut folder, mut model) = kept(backend);
    for stamp in STAMP..STAMP + 2 {
        // A store that is opened and not started leaves the files alone.
        drop(folder.open(backend).unwrap());
        let (mut fixture, has_values) = Fixture::start(backend, folder, Some(stamp));
        assert!(has_values);
        fixture.model = model;
        fixture.check();
        fixture.scan_all(Scanner::Slices);
        let bytes: usize = fixture.model.values().map(|value| value.len()).sum();
        let sizes = fixture.store.sizes();
        assert!(sizes.live_bytes + sizes.saved_bytes >= bytes as u64);
        // The handles that were free before the restart are used again.
        let end = fixture.model.last_key_value().unwrap().0.0;
        assert!(fixture.fill(20, KB).iter().any(|&new| new < Handle(end)));
        fixture.replace(300, 2 * KB);
        fixture.check();
        fixture.put(KB);
        fixture.store.keep(stamp + 1).unwrap();
        (folder, model) = fixture.stop();
    }
}

pub fn an_empty_store_can_be_kept(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    fixture.store.keep(0).unwrap();
    let (mut fixture, has_values) = Fixture::start(backend, fixture.stop().0, Some(0));
    assert!(has_values);
    fixture.fill(10, KB);
    fixture.check();
}

pub fn another_stamp_or_none_gives_an_empty_store(backend: ColdStoreEntry) {
    for stamp in [None, Some(STAMP + 1), Some(STAMP ^ (1 << 63))] {
        let folder = assert_starts_empty(backend, kept(backend).0, stamp);
        assert_starts_empty(backend, folder, Some(STAMP));
    }
}

pub fn kept_values_come_back_once_at_most(backend: ColdStoreEntry) {
    let (fixture, has_values) = Fixture::start(backend, kept(backend).0, Some(STAMP));
    assert!(has_values);
    // It makes no difference whether the process is killed or ends in order.
    assert_starts_empty(backend, fixture.folder.copy(), Some(STAMP));
    assert_starts_empty(backend, fixture.stop().0, Some(STAMP));
}

pub fn the_store_says_that_it_keeps_nothing(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    fixture.fill_mixed();
    assert!(fixture.store.keep(STAMP).is_err());
    assert_starts_empty(backend, fixture.stop().0, Some(STAMP));
}
