//! Cases for all stores: putting, reading and removing values, and the limit.

use super::fixture::{Fixture, KB, MB, Scan};
use dovetail_base::Micros;
use dovetail_base::rng::Rng;
use dovetail_seam::cold::{ColdStoreEntry, Handle, Refusal, Scanned, Scanner, VALUE_BYTES_MAX};
use dovetail_tests::setup::{by_depth, is_long};
use std::sync::OnceLock;

pub fn a_new_store_is_empty_and_has_nothing_to_do(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    let sizes = fixture.store.sizes();
    assert_eq!(
        [sizes.values, sizes.live_bytes, sizes.waiting_bytes],
        [0; 3]
    );
    assert_eq!(fixture.store.refusal(), None);
    fixture.store.wait_until_ready();
    fixture.take_reads();
    fixture.until("it is idle", |fixture| fixture.tick() == Micros::NEVER);
    fixture.fill_mixed();
    fixture.check();
    fixture.until("it is idle again", |fixture| {
        fixture.tick() == Micros::NEVER
    });
}

pub fn values_of_any_length_are_read_exactly(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    // Lengths near the powers of two fill pages and buffers exactly, with or without a header.
    let near = |power: usize| [32, 16, 12, 8, 1, 0].map(|less| (1 << power) - less);
    let lengths = (1..70).chain((7..18).flat_map(near));
    for len in lengths.chain([MB - 1, MB, MB + 1, 9 * MB, 1]) {
        let handle = fixture.put(len);
        let bytes = usize::try_from(fixture.store.value_bytes(handle)).unwrap();
        assert!((len..len + len / 16 + 64).contains(&bytes), "{len}");
        fixture.read_now(handle);
        fixture.start_read(handle);
        fixture.finish_reads();
    }
    if is_long() {
        static LONGEST: OnceLock<Vec<u8>> = OnceLock::new();
        let longest = LONGEST.get_or_init(|| fixture.noise(MB).repeat(VALUE_BYTES_MAX / MB));
        fixture.offer_until_ready(longest).unwrap();
    }
    fixture.until_written();
    fixture.check();
    fixture.scan_all(Scanner::Slices);
}

pub fn a_value_is_the_concatenation_of_its_parts(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    for (len, cut) in [(1, 0), (1, 1), (100, 1), (9 * KB, 4 * KB), (2 * MB, 7)] {
        let value = fixture.noise(len);
        fixture.store.wait_until_ready();
        let parts = [&value[..cut], &[], &value[cut..]];
        fixture
            .model
            .insert(fixture.store.put(&parts).unwrap(), value);
    }
    fixture.check();
}

pub fn many_reads_end_once_each(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    let handles = fixture.fill(3000, KB);
    fixture.until_written();
    handles
        .iter()
        .for_each(|&handle| fixture.start_read(handle));
    // A read that waits must not take the results of the others, or their wake.
    fixture.tick();
    fixture.read_now(handles[0]);
    fixture.finish_reads();
    // With one read at a time, no other read causes the wake that this one forgets.
    for &handle in handles.iter().step_by(20) {
        fixture.start_read(handle);
        fixture.finish_reads();
    }
    fixture.tick();
    fixture.take_reads();
}

pub fn a_reused_handle_gives_the_new_value(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    // The old value is removed before its write begins, while it runs, and after it.
    for round in 0..by_depth(12, 60) {
        let old = fixture.put(if round % 10 == 2 { 2 * MB } else { 40 * KB });
        match round % 3 {
            0 => {}
            1 => _ = fixture.tick(),
            _ => fixture.until_written(),
        }
        fixture.remove(old);
        let new = fixture.put(round + 1);
        fixture.read_now(new);
    }
    fixture.check();
    fixture.scan_all(Scanner::Blocking);
}

pub fn handles_stay_small(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    fixture.fill(500, 50);
    for _ in 0..10 {
        fixture.replace(500, 50);
        let largest = fixture.model.last_key_value().unwrap().0;
        assert!(*largest < Handle(1000), "{largest:?} for 500 values");
    }
    fixture.check();
}

/// Puts values until the store says that it is full. Returns their bytes.
pub(super) fn fill_to_limit(fixture: &mut Fixture, limit: usize) -> usize {
    let mut bytes = 0;
    for len in [30 * KB, KB, 1] {
        loop {
            let value = fixture.noise(len);
            match fixture.offer_until_ready(value) {
                Ok(_) => bytes += len,
                Err(refusal) => break assert_eq!(refusal, Refusal::Full),
            }
            assert!(bytes <= limit + 30 * KB, "the limit is ignored");
        }
    }
    assert_eq!(fixture.store.refusal(), Some(Refusal::Full));
    bytes
}

pub fn a_full_store_takes_values_as_soon_as_others_are_removed(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    fixture.store.set_limit(8 * MB as u64);
    let bytes = fill_to_limit(&mut fixture, 8 * MB);
    assert!(bytes >= 4 * MB, "it is full with {bytes} bytes");
    // Waiting does not help, and must end.
    fixture.store.wait_until_ready();
    assert_eq!(fixture.store.refusal(), Some(Refusal::Full));
    let long = fixture.model.iter().filter(|(_, value)| value.len() > KB);
    let removed: Vec<Handle> = long.map(|(&handle, _)| handle).take(2).collect();
    removed
        .into_iter()
        .for_each(|handle| fixture.remove(handle));
    assert_ne!(fixture.store.refusal(), Some(Refusal::Full));
    fixture.put(KB);
    fixture.check();
}

pub fn a_new_limit_applies_at_once_and_removes_nothing(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    fixture.fill(100, 30 * KB);
    for wider in [64 * MB as u64, 0] {
        fixture.store.set_limit(MB as u64);
        assert_eq!(fixture.store.refusal(), Some(Refusal::Full));
        assert_eq!(fixture.offer(b"x"), Err(Refusal::Full));
        fixture.until_written();
        fixture.check();
        fixture.store.set_limit(wider);
        assert_ne!(fixture.store.refusal(), Some(Refusal::Full));
        fixture.put(KB);
    }
}

/// This is how the engine loads a snapshot that is larger than memory.
pub fn waiting_until_ready_needs_no_iterations(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    for _ in 0..400 {
        fixture.store.wait_until_ready();
        assert_eq!(fixture.store.refusal(), None);
        let value = fixture.noise(60 * KB);
        fixture.offer(value).unwrap();
    }
    for _ in 0..50 {
        let handle = fixture.any();
        fixture.read_now(handle);
    }
}

pub fn sizes_follow_the_values(backend: ColdStoreEntry) {
    let mut fixture = Fixture::new(backend);
    let handles = fixture.fill(400, 10_000);
    let sizes = fixture.store.sizes();
    assert_eq!(sizes.values, 400);
    assert!(
        (4_000_000..8_000_000).contains(&sizes.live_bytes),
        "{sizes:?}"
    );
    fixture.until_written();
    let written = fixture.store.sizes();
    assert_eq!(written.live_bytes, sizes.live_bytes);
    handles
        .into_iter()
        .for_each(|handle| fixture.remove(handle));
    let empty = fixture.store.sizes();
    assert_eq!([empty.values, empty.live_bytes], [0, 0]);
    assert!(empty.written_bytes >= written.written_bytes.max(empty.copied_bytes));
}

pub fn random_calls_agree_with_a_model(backend: ColdStoreEntry) {
    for seed in 0..if is_long() { 40 } else { 2 } {
        let mut fixture = Fixture::new(backend);
        fixture.rng = Rng::new(seed);
        // With a small limit the store must reclaim space often.
        fixture.store.set_limit(seed % 2 * 6 * MB as u64);
        let mut scan = None;
        let phase = by_depth(100, 1000);
        for step in 0..6 * phase {
            random_call(&mut fixture, &mut scan, step / phase % 2 == 0);
            assert_eq!(
                fixture.store.sizes().values,
                fixture.model.len() as u64,
                "seed {seed}"
            );
        }
        if let Some(mut scan) = scan {
            fixture.finish_scan(&mut scan, Scanner::Slices);
            fixture.store.end_scan();
        }
        fixture.check();
        fixture.scan_all(Scanner::Blocking);
    }
}

/// Makes one of the calls that the engine may make now.
fn random_call(fixture: &mut Fixture, scan: &mut Option<Scan>, is_growing: bool) {
    let choice = fixture.below(100);
    if fixture.model.is_empty() || choice < if is_growing { 45 } else { 25 } {
        let longest = match fixture.below(500) {
            0 => 2 * MB,
            1..25 => 80 * KB,
            25..250 => 5 * KB,
            _ => 200,
        };
        let len = 1 + fixture.below(longest);
        let value = match fixture.below(4) {
            0 => fixture.repetitive(len),
            _ => fixture.noise(len),
        };
        let offered = fixture.offer(value);
        return assert!(!matches!(offered, Err(Refusal::Failed(_))), "{offered:?}");
    }
    let handle = fixture.any();
    match (choice, scan.as_mut()) {
        (..65, None) if !fixture.reading.contains(&handle) => fixture.remove(handle),
        (..65, Some(running)) => {
            if fixture.scan(running, Scanner::Slices) == Scanned::End || fixture.below(100) == 0 {
                fixture.store.end_scan();
                *scan = None;
            }
        }
        (..78, _) => fixture.start_read(handle),
        (78..84, _) => fixture.read_now(handle),
        (84..90, _) => fixture.take_reads(),
        (90, _) => fixture.finish_reads(),
        (91, None) if fixture.below(8) == 0 => *scan = Some(fixture.begin_scan()),
        (92, None) => fixture.store.wait_until_ready(),
        _ => _ = fixture.tick(),
    }
}
