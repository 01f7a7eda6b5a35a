//! Cases for all stores: putting, reading and removing values, and the limit.

use super::rig::{KB, MB, Rig, Scan, is_long};
use dovetail_base::Micros;
use dovetail_base::rng::Rng;
use dovetail_seam::cold::{ColdStoreEntry, Handle, Refusal, Scanned, Scanner, VALUE_BYTES_MAX};

pub fn a_new_store_is_empty_and_has_nothing_to_do(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    let sizes = rig.store.sizes();
    assert_eq!(
        [sizes.values, sizes.live_bytes, sizes.waiting_bytes],
        [0; 3]
    );
    assert_eq!(rig.store.refusal(), None);
    rig.store.wait_until_ready();
    rig.take_reads();
    rig.until("it is idle", |rig| rig.tick() == Micros::NEVER);
    rig.fill_mixed();
    rig.check();
    rig.until("it is idle again", |rig| rig.tick() == Micros::NEVER);
}

pub fn values_of_any_length_are_read_exactly(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    // Lengths near the powers of two fill pages and buffers exactly, with or without a header.
    let near = |power: usize| [32, 16, 12, 8, 1, 0].map(|less| (1 << power) - less);
    let lengths = (1..70).chain((7..18).flat_map(near));
    for len in lengths.chain([MB - 1, MB, MB + 1, 9 * MB, 1]) {
        let handle = rig.put(len);
        let bytes = usize::try_from(rig.store.value_bytes(handle)).unwrap();
        assert!((len..len + len / 16 + 64).contains(&bytes), "{len}");
        rig.read_now(handle);
        rig.start_read(handle);
        rig.finish_reads();
    }
    if is_long() {
        let longest = rig.noise(MB).repeat(VALUE_BYTES_MAX / MB).leak();
        rig.offer_patiently(longest).unwrap();
    }
    rig.until_written();
    rig.check();
    rig.scan_all(Scanner::Slices);
}

pub fn a_value_is_the_concatenation_of_its_parts(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    for (len, cut) in [(1, 0), (1, 1), (100, 1), (9 * KB, 4 * KB), (2 * MB, 7)] {
        let value = rig.noise(len);
        rig.store.wait_until_ready();
        let parts = [&value[..cut], &[], &value[cut..]];
        rig.model.insert(rig.store.put(&parts).unwrap(), value);
    }
    rig.check();
}

pub fn many_reads_end_once_each(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    let handles = rig.fill(3000, KB);
    rig.until_written();
    handles.iter().for_each(|&handle| rig.start_read(handle));
    // A read that waits must not take the results of the others, or their wake.
    rig.tick();
    rig.read_now(handles[0]);
    rig.finish_reads();
    // With one read at a time, no other read causes the wake that this one forgets.
    for &handle in handles.iter().step_by(20) {
        rig.start_read(handle);
        rig.finish_reads();
    }
    rig.tick();
    rig.take_reads();
}

pub fn a_reused_handle_gives_the_new_value(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    // The old value is removed before its write begins, while it runs, and after it.
    for round in 0..60 {
        let old = rig.put(if round % 10 == 2 { 2 * MB } else { 40 * KB });
        match round % 3 {
            0 => {}
            1 => _ = rig.tick(),
            _ => rig.until_written(),
        }
        rig.remove(old);
        let new = rig.put(round + 1);
        rig.read_now(new);
    }
    rig.check();
    rig.scan_all(Scanner::Blocking);
}

pub fn handles_stay_small(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    rig.fill(500, 50);
    for _ in 0..10 {
        rig.replace(500, 50);
        let largest = rig.model.last_key_value().unwrap().0;
        assert!(*largest < Handle(1000), "{largest:?} for 500 values");
    }
    rig.check();
}

/// Puts values until the store says that it is full. Returns their bytes.
pub(super) fn fill_to_limit(rig: &mut Rig, limit: usize) -> usize {
    let mut bytes = 0;
    for len in [30 * KB, KB, 1] {
        loop {
            let value = rig.noise(len);
            match rig.offer_patiently(value) {
                Ok(_) => bytes += len,
                Err(refusal) => break assert_eq!(refusal, Refusal::Full),
            }
            assert!(bytes <= limit + 30 * KB, "the limit is ignored");
        }
    }
    assert_eq!(rig.store.refusal(), Some(Refusal::Full));
    bytes
}

pub fn a_full_store_takes_values_as_soon_as_others_are_removed(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    rig.store.set_limit(8 * MB as u64);
    let bytes = fill_to_limit(&mut rig, 8 * MB);
    assert!(bytes >= 4 * MB, "it is full with {bytes} bytes");
    // Waiting does not help, and must end.
    rig.store.wait_until_ready();
    assert_eq!(rig.store.refusal(), Some(Refusal::Full));
    let long = rig.model.iter().filter(|(_, value)| value.len() > KB);
    let removed: Vec<Handle> = long.map(|(&handle, _)| handle).take(2).collect();
    removed.into_iter().for_each(|handle| rig.remove(handle));
    assert_ne!(rig.store.refusal(), Some(Refusal::Full));
    rig.put(KB);
    rig.check();
}

pub fn a_new_limit_applies_at_once_and_removes_nothing(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    rig.fill(100, 30 * KB);
    for wider in [64 * MB as u64, 0] {
        rig.store.set_limit(MB as u64);
        assert_eq!(rig.store.refusal(), Some(Refusal::Full));
        assert_eq!(rig.offer(b"x"), Err(Refusal::Full));
        rig.until_written();
        rig.check();
        rig.store.set_limit(wider);
        assert_ne!(rig.store.refusal(), Some(Refusal::Full));
        rig.put(KB);
    }
}

/// This is how the engine loads a snapshot that is larger than memory.
pub fn waiting_until_ready_needs_no_iterations(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    for _ in 0..400 {
        rig.store.wait_until_ready();
        assert_eq!(rig.store.refusal(), None);
        let value = rig.noise(60 * KB);
        rig.offer(value).unwrap();
    }
    for _ in 0..50 {
        let handle = rig.any();
        rig.read_now(handle);
    }
}

pub fn sizes_follow_the_values(member: ColdStoreEntry) {
    let mut rig = Rig::new(member);
    let handles = rig.fill(400, 10_000);
    let sizes = rig.store.sizes();
    assert_eq!(sizes.values, 400);
    assert!(
        (4_000_000..8_000_000).contains(&sizes.live_bytes),
        "{sizes:?}"
    );
    rig.until_written();
    let written = rig.store.sizes();
    assert_eq!(written.live_bytes, sizes.live_bytes);
    handles.into_iter().for_each(|handle| rig.remove(handle));
    let empty = rig.store.sizes();
    assert_eq!([empty.values, empty.live_bytes], [0, 0]);
    assert!(empty.written_bytes >= written.written_bytes.max(empty.copied_bytes));
}

pub fn random_calls_agree_with_a_model(member: ColdStoreEntry) {
    for seed in 0..if is_long() { 40 } else { 2 } {
        let mut rig = Rig::new(member);
        rig.rng = Rng::new(seed);
        // With a small limit the store must reclaim space often.
        rig.store.set_limit(seed % 2 * 6 * MB as u64);
        let mut scan = None;
        for step in 0..6000 {
            random_call(&mut rig, &mut scan, step / 1000 % 2 == 0);
            assert_eq!(
                rig.store.sizes().values,
                rig.model.len() as u64,
                "seed {seed}"
            );
        }
        if let Some(mut scan) = scan {
            rig.finish_scan(&mut scan, Scanner::Slices);
            rig.store.end_scan();
        }
        rig.check();
        rig.scan_all(Scanner::Blocking);
    }
}

/// Makes one of the calls that the engine may make now.
fn random_call(rig: &mut Rig, scan: &mut Option<Scan>, is_growing: bool) {
    let choice = rig.below(100);
    if rig.model.is_empty() || choice < if is_growing { 45 } else { 25 } {
        let longest = match rig.below(500) {
            0 => 2 * MB,
            1..25 => 80 * KB,
            25..250 => 5 * KB,
            _ => 200,
        };
        let len = 1 + rig.below(longest);
        let value = rig.noise(len);
        let offered = rig.offer(value);
        return assert!(!matches!(offered, Err(Refusal::Failed(_))), "{offered:?}");
    }
    let handle = rig.any();
    match (choice, scan.as_mut()) {
        (..65, None) if !rig.reading.contains(&handle) => rig.remove(handle),
        (..65, Some(running)) => {
            if rig.scan(running, Scanner::Slices) == Scanned::End || rig.below(100) == 0 {
                rig.store.end_scan();
                *scan = None;
            }
        }
        (..78, _) => rig.start_read(handle),
        (78..84, _) => rig.read_now(handle),
        (84..90, _) => rig.take_reads(),
        (90, _) => rig.finish_reads(),
        (91, None) if rig.below(8) == 0 => *scan = Some(rig.begin_scan()),
        (92, None) => rig.store.wait_until_ready(),
        _ => _ = rig.tick(),
    }
}
