//! Cases for checkpoints. A copy of the folder stands for a crash; `tests/simulation/value_log` has power failures.

use super::fixture::{Fixture, Folder, KB, MB, Model, nonce};
use crate::wait::Wait;
use dovetail_seam::cold::{
    CheckpointEnd, Checkpoints, ColdResult, ColdStore, ColdStoreEntry, Handle, Scanner, StartFrom,
};
use dovetail_seam::error::ErrorKind;
use dovetail_tests::setup::by_depth;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::task::Poll;

/// No index of these cases has this many parts, even with one value in each.
const INDEX_PARTS_MAX: u64 = 100_000;

/// The index of a checkpoint, and the values that it must give.
#[derive(Debug)]
struct Saved {
    index: Vec<u8>,
    model: Model,
}

impl Fixture {
    fn checkpoints(&mut self) -> &mut dyn Checkpoints {
        self.store.checkpoints().unwrap()
    }

    /// Begins a checkpoint, and writes its index. `meanwhile` runs before each part.
    fn write_checkpoint(&mut self, mut meanwhile: impl FnMut(&mut Self)) -> Saved {
        let model = self.model.clone();
        let mut index = Vec::new();
        self.checkpoints().begin();
        let mut wait = Wait::until("the index is complete").in_steps(INDEX_PARTS_MAX);
        loop {
            wait.step();
            meanwhile(self);
            let before = index.len();
            let has_more = self.checkpoints().write_index(&mut index);
            assert!(index.len() - before <= 128 * KB, "a part is too long");
            if !has_more {
                return Saved { index, model };
            }
        }
    }

    /// Like the engine, this asks again only after a wake or at the due time.
    fn until_durable(&mut self) {
        self.until("the checkpoint is durable", |fixture| {
            fixture.checkpoints().poll_durable().map(Result::unwrap) == Poll::Ready(())
        });
    }

    fn checkpoint(&mut self, end: CheckpointEnd) -> Saved {
        let saved = self.write_checkpoint(|_| {});
        self.checkpoints().wait_until_durable().unwrap();
        self.checkpoints().end(end);
        saved
    }

    fn remove_all(&mut self) {
        for handle in self.model.keys().copied().collect::<Vec<_>>() {
            self.remove(handle);
        }
    }

    /// Replaces all values by `count` new ones of 64 KB.
    fn renew(&mut self, count: usize) {
        self.remove_all();
        self.fill(count, 64 * KB);
        self.until_written();
    }

    /// Checks that a start after a crash at this moment gives the values of `saved`.
    fn assert_holds(&self, backend: ColdStoreEntry, saved: &Saved) {
        restart(backend, self.folder.copy(), saved);
    }
}

/// Starts a store from a checkpoint, and checks that it has exactly its values.
fn restart(backend: ColdStoreEntry, folder: Folder, saved: &Saved) -> Fixture {
    let followed = [&saved.index[..], b"next"].concat();
    let mut bytes = &followed[..];
    let mut fixture = Fixture::start(backend, folder, StartFrom::Index(&mut bytes));
    assert_eq!(bytes, b"next", "the store finds the end of its index");
    fixture.model = saved.model.clone();
    let mut handles = Vec::new();
    let checkpoints = fixture.checkpoints();
    checkpoints.handles(&mut |handle| handles.push(handle));
    handles.sort_unstable();
    assert!(handles.iter().eq(fixture.model.keys()));
    fixture.check();
    fixture.scan_all(Scanner::Blocking);
    fixture
}

fn try_start(
    backend: ColdStoreEntry,
    folder: &Folder,
    from: StartFrom<'_>,
) -> ColdResult<Box<dyn ColdStore>> {
    let mut store = folder.open(backend)?;
    store.start(nonce(), from).map(|()| store)
}

/// The files of a store that is not running.
fn contents(folder: &Folder) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = |file: PathBuf| (file.clone(), fs::read(file).unwrap());
    folder.files().into_iter().map(read).collect()
}

pub fn a_start_has_the_values_of_the_instant_at_which_the_checkpoint_began(
    backend: ColdStoreEntry,
) {
    let mut fixture = Fixture::new(backend);
    // The index of so many values has several parts.
    fixture.fill(12_000, 9);
    fixture.fill_mixed();
    for round in 0..by_depth(1, 3) {
        let saved = fixture.write_checkpoint(|fixture| {
            fixture.fill(20, KB);
            let value = fixture.repetitive(KB);
            fixture.offer_until_ready(value).unwrap();
        });
        fixture.replace(300, 2 * KB);
        fixture.until_durable();
        if round == 0 {
            fixture.assert_holds(backend, &saved);
        }
        fixture.checkpoints().end(CheckpointEnd::Committed);
        fixture.replace(100, KB);
        let (folder, _) = fixture.stop();
        // A store that is opened and not started leaves the files alone.
        drop(folder.open(backend).unwrap());
        fixture = restart(backend, folder, &saved);
        let bytes: usize = fixture.model.values().map(|value| value.len()).sum();
        let sizes = fixture.store.sizes();
        assert!(sizes.live_bytes + sizes.saved_bytes >= bytes as u64);
        // The handles that were free in the checkpoint are used again.
        let end = *fixture.model.last_key_value().unwrap().0;
        let has_gaps = fixture.model.len() <= end.0 as usize;
        assert!(!has_gaps || fixture.fill(200, 9).iter().any(|&new| new < end));
    }
}

pub fn an_empty_store_has_a_checkpoint_too(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    let saved = fixture.checkpoint(CheckpointEnd::Committed);
    fixture.fill(10, KB);
    let mut fixture = restart(backend, fixture.stop().0, &saved);
    fixture.fill(10, KB);
    fixture.check();
}

pub fn a_checkpoint_is_held_until_another_is_committed(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    fixture.renew(100);
    let first = fixture.checkpoint(CheckpointEnd::Committed);
    // It makes no difference whether the store has made the checkpoint or has started from it.
    let mut fixture = restart(backend, fixture.stop().0, &first);
    fixture.renew(100);
    fixture.checkpoint(CheckpointEnd::Discarded);
    fixture.renew(100);
    let possible = fixture.checkpoint(CheckpointEnd::Possible);
    fixture.renew(100);
    // This one is given up before its index is written.
    fixture.checkpoints().begin();
    fixture.checkpoints().end(CheckpointEnd::Discarded);
    fixture.renew(1);
    fixture.assert_holds(backend, &first);
    fixture.assert_holds(backend, &possible);
    let last = fixture.checkpoint(CheckpointEnd::Committed);
    fixture.until("the older checkpoints are gone", |fixture| {
        fixture.store.sizes().checkpoint_bytes == 0 && fixture.folder.bytes() < 6 * MB as u64
    });
    fixture.assert_holds(backend, &last);
}

pub fn held_files_do_not_count_towards_the_limit(backend: ColdStoreEntry) {
    const LIMIT: u64 = 16 << 20;
    let mut fixture = Fixture::new(backend);
    fixture.store.set_limit(LIMIT);
    fixture.renew(140);
    let saved = fixture.checkpoint(CheckpointEnd::Committed);
    for _ in 0..3 {
        fixture.renew(140);
    }
    let sizes = fixture.store.sizes();
    assert!(sizes.checkpoint_bytes >= 8 << 20, "{sizes:?}");
    assert!(sizes.disk_bytes >= sizes.live_bytes + sizes.checkpoint_bytes);
    assert!(sizes.disk_bytes - sizes.checkpoint_bytes <= LIMIT + LIMIT / 8);
    fixture.assert_holds(backend, &saved);
    fixture.checkpoints().release();
    fixture.until("the space is free", |fixture| {
        fixture.store.sizes().checkpoint_bytes == 0 && fixture.folder.bytes() <= LIMIT
    });
    fixture.check();
}

pub fn scans_and_checkpoints_run_at_the_same_time(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    fixture.fill_mixed();
    let mut scan = fixture.begin_scan();
    let saved = fixture.write_checkpoint(|fixture| {
        fixture.scan(&mut scan, Scanner::Slices);
        let handle = fixture.any();
        fixture.start_read(handle);
        fixture.put(KB);
    });
    fixture.until_durable();
    fixture.checkpoints().end(CheckpointEnd::Committed);
    fixture.finish_reads();
    fixture.finish_scan(&mut scan, Scanner::Slices);
    fixture.store.end_scan();
    restart(backend, fixture.stop().0, &saved);
}

pub fn only_a_committed_checkpoint_prevents_an_empty_start(backend: ColdStoreEntry) {
    let stopped = |end, is_released| {
        let mut fixture = Fixture::new(backend);
        fixture.renew(20);
        let saved = fixture.checkpoint(end);
        if is_released {
            fixture.checkpoints().release();
        }
        (fixture.stop().0, saved)
    };
    let assert_starts_empty = |folder: &Folder, from| {
        let store = try_start(backend, folder, from).unwrap();
        assert_eq!(store.sizes().values, 0);
        assert!(folder.bytes() < MB as u64);
    };
    for (end, is_released) in [
        (CheckpointEnd::Discarded, false),
        (CheckpointEnd::Possible, false),
        (CheckpointEnd::Committed, true),
    ] {
        assert_starts_empty(&stopped(end, is_released).0, StartFrom::Empty);
    }
    let (mut folder, saved) = stopped(CheckpointEnd::Committed, false);
    for _ in 0..2 {
        let error = try_start(backend, &folder, StartFrom::Empty).unwrap_err();
        assert!(
            error.message().contains(folder.path().to_str().unwrap()),
            "{error}"
        );
        folder = restart(backend, folder, &saved).stop().0;
    }
    assert_starts_empty(&folder, StartFrom::Replaced);
    assert_starts_empty(&folder, StartFrom::Empty);
}

pub fn a_damaged_index_fails_the_start_and_changes_no_file(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    fixture.fill(10, KB);
    let value = fixture.repetitive(KB);
    fixture.offer_until_ready(value).unwrap();
    let saved = fixture.checkpoint(CheckpointEnd::Committed);
    let (folder, _) = fixture.stop();
    let before = contents(&folder);
    let mut store = folder.open(backend).unwrap();
    let len = saved.index.len();
    for at in (0..len).filter(|at| at % 101 == 0 || *at < 64 || at + 256 > len) {
        let mut changed = saved.index.clone();
        changed[at] ^= 1 << (at % 8);
        for mut index in [&changed[..], &saved.index[..at]] {
            let started = store.start(nonce(), StartFrom::Index(&mut index));
            let kind = started.map_err(|error| error.kind());
            assert_eq!(kind, Err(ErrorKind::Damaged), "offset {at}");
        }
    }
    assert!(contents(&folder) == before);
    // The engine may try again.
    let mut index = &saved.index[..];
    store.start(nonce(), StartFrom::Index(&mut index)).unwrap();
    assert_eq!(store.sizes().values, 11);
    drop(store);
    restart(backend, folder, &saved);
}

pub fn a_stale_or_foreign_index_gives_no_other_bytes(backend: ColdStoreEntry) {
    // All these values have the same lengths and handles, so they are likely to have the same places.
    let mut fixture = Fixture::new(backend);
    fixture.fill(50, KB);
    let stale = fixture.checkpoint(CheckpointEnd::Committed);
    let mut fixture = Fixture::start(backend, fixture.stop().0, StartFrom::Replaced);
    let mut other = Fixture::new(backend);
    for (fixture, skipped) in [(&mut fixture, 1), (&mut other, 2)] {
        (0..skipped).for_each(|_| _ = fixture.noise(1));
        fixture.fill(50, KB);
    }
    fixture.checkpoint(CheckpointEnd::Committed);
    let foreign = other.checkpoint(CheckpointEnd::Committed);
    let (folder, _) = fixture.stop();
    for saved in [stale, foreign] {
        let (copy, mut index) = (folder.copy(), &saved.index[..]);
        let Ok(mut store) = try_start(backend, &copy, StartFrom::Index(&mut index)) else {
            continue;
        };
        for (&handle, &expected) in &saved.model {
            let mut value = Vec::new();
            assert!(store.read_now(handle, &mut value).is_err() || value == expected);
        }
    }
}

/// Changes one bit of the value `text` in the files.
fn damage(folder: &Folder, text: &[u8]) {
    for (file, mut bytes) in contents(folder) {
        if let Some(at) = bytes.windows(text.len()).position(|it| it == text) {
            bytes[at + text.len() / 2] ^= 1;
            fs::write(file, bytes).unwrap();
        }
    }
}

pub fn a_damaged_value_fails_no_start_and_no_checkpoint(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    let handles: Vec<Handle> = fixture.fill(100, KB);
    let mut saved = fixture.checkpoint(CheckpointEnd::Committed);
    let (mut folder, mut model) = fixture.stop();
    let damaged = [handles[0], handles[50]];
    for handle in damaged {
        damage(&folder, model.remove(&handle).unwrap());
    }
    for _ in 0..2 {
        let mut index = &saved.index[..];
        let mut fixture = Fixture::start(backend, folder, StartFrom::Index(&mut index));
        fixture.model = model;
        for &handle in &handles {
            if damaged.contains(&handle) {
                let read = fixture.store.read_now(handle, &mut Vec::new());
                assert_eq!(read.unwrap_err().kind(), ErrorKind::Damaged);
            } else {
                fixture.read_now(handle);
            }
        }
        saved = fixture.checkpoint(CheckpointEnd::Committed);
        (folder, model) = fixture.stop();
    }
}

pub fn the_store_has_no_checkpoints_and_refuses_an_index(backend: ColdStoreEntry) {
    let folder = Folder::new();
    let mut store = folder.open(backend).unwrap();
    assert!(store.checkpoints().is_none());
    let mut index = &[0; 100][..];
    let started = store.start(nonce(), StartFrom::Index(&mut index));
    assert_eq!(started.unwrap_err().kind(), ErrorKind::Unsupported);
    store.start(nonce(), StartFrom::Replaced).unwrap();
}
