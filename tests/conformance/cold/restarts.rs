//! Cases for values that are kept across a restart.

use super::rig::{Folder, KB, MB, Model, Rig};
use dovetail_seam::cold::{ColdStoreEntry, Handle, Scanner};

const STAMP: u64 = 0x0123_4567_89ab_cdef;

/// Fills a store, keeps its values with [`STAMP`], and drops it.
fn kept(member: ColdStoreEntry) -> (Folder, Model) {
    let mut rig = Rig::new(member);
    rig.fill_mixed();
    rig.store.keep(STAMP).unwrap();
    rig.stop()
}

/// Starts a store, and checks that it is empty and works. Returns its folder after it is dropped.
fn assert_starts_empty(member: ColdStoreEntry, folder: Folder, stamp: Option<u64>) -> Folder {
    let (mut rig, has_values) = Rig::start(member, folder, stamp);
    assert!(!has_values);
    rig.until("the files are gone", |rig| rig.folder.bytes() < MB as u64);
    rig.fill(10, KB);
    rig.check();
    rig.scan_all(Scanner::Blocking);
    rig.stop().0
}

pub fn kept_values_come_back_under_their_handles(member: ColdStoreEntry) {
    let (mut folder, mut model) = kept(member);
    for stamp in STAMP..STAMP + 2 {
        // A store that is opened and not started leaves the files alone.
        drop(folder.open(member).unwrap());
        let (mut rig, has_values) = Rig::start(member, folder, Some(stamp));
        assert!(has_values);
        rig.model = model;
        rig.check();
        rig.scan_all(Scanner::Slices);
        let bytes: usize = rig.model.values().map(|value| value.len()).sum();
        assert!(rig.store.sizes().live_bytes >= bytes as u64);
        // The handles that were free before the restart are used again.
        let end = rig.model.last_key_value().unwrap().0.0;
        assert!(rig.fill(20, KB).iter().any(|&new| new < Handle(end)));
        rig.replace(300, 2 * KB);
        rig.check();
        rig.put(KB);
        rig.store.keep(stamp + 1).unwrap();
        (folder, model) = rig.stop();
    }
}

pub fn an_empty_store_can_be_kept(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    rig.store.keep(0).unwrap();
    let (mut rig, has_values) = Rig::start(member, rig.stop().0, Some(0));
    assert!(has_values);
    rig.fill(10, KB);
    rig.check();
}

pub fn another_stamp_or_none_gives_an_empty_store(member: ColdStoreEntry) {
    for stamp in [None, Some(STAMP + 1), Some(STAMP ^ (1 << 63))] {
        let folder = assert_starts_empty(member, kept(member).0, stamp);
        assert_starts_empty(member, folder, Some(STAMP));
    }
}

pub fn kept_values_come_back_once_at_most(member: ColdStoreEntry) {
    let (rig, has_values) = Rig::start(member, kept(member).0, Some(STAMP));
    assert!(has_values);
    // It makes no difference whether the process is killed or ends in order.
    assert_starts_empty(member, rig.folder.copy(), Some(STAMP));
    assert_starts_empty(member, rig.stop().0, Some(STAMP));
}

pub fn the_store_says_that_it_keeps_nothing(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    rig.fill_mixed();
    assert!(rig.store.keep(STAMP).is_err());
    assert_starts_empty(member, rig.stop().0, Some(STAMP));
}
