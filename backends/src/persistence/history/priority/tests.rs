//! The order of priority, on histories whose sizes are in megabytes.

use super::Keep::{All, Base, Nothing, PinnedLog};
use super::*;

const MB: u64 = 1 << 20;

/// Generations of 100 seconds, each with the size of its base and of its log.
fn history(sizes: &[(u64, u64)]) -> Vec<Generation> {
    let generation = |(id, &(base, log)): (usize, &(u64, u64))| Generation {
        time: 100 * id as u64,
        end: 100 * (id as u64 + 1),
        files: vec![File {
            id,
            len: base * MB,
            frees_space: true,
        }],
        is_base_empty: base == 0,
        pinned_bytes: None,
        log_bytes: log * MB,
    };
    sizes.iter().enumerate().map(generation).collect()
}

/// A size limit on a large disk, for a dataset of 10 MB.
fn size(megabytes: u64) -> Limits {
    Limits {
        oldest_wanted: 0,
        bytes: megabytes * MB,
        next_base: 10 * MB,
        volume: Volume {
            total: 100_000 * MB,
            free: 50_000 * MB,
            last_save: 10 * MB,
            next_save: 10 * MB,
            ..Volume::default()
        },
    }
}

#[test]
fn logs_go_first_and_then_the_bases_between_the_oldest_and_the_newest() {
    let history = history(&[(10, 5), (10, 5), (10, 5), (10, 0)]);
    for (megabytes, expected) in [
        (55, [All, All, All, All]),
        (50, [Base, All, All, All]),
        (45, [Base, Base, All, All]),
        (35, [Base, Nothing, All, All]),
        (20, [Base, Nothing, Nothing, All]),
        (10, [Nothing, Nothing, Nothing, All]),
    ] {
        let plan = plan(&history, &size(megabytes));
        assert_eq!(plan.keep, expected, "{megabytes}");
        assert_eq!((plan.bytes, plan.is_full), (megabytes * MB, false));
    }
}

#[test]
fn an_empty_base_and_its_log_neither_displace_the_oldest_data_nor_cause_a_pause() {
    let history = history(&[(0, 10), (10, 5), (10, 5), (10, 0)]);
    let plan = plan(&history, &size(20));
    assert_eq!(plan.keep, [Nothing, Base, Nothing, All]);
    assert!(!plan.is_full);
}

#[test]
fn an_inflated_dataset_pauses_the_history_and_leaves_the_oldest_base() {
    let history = history(&[(10, 0), (35, 0)]);
    for (next_base, oldest_wanted, is_full, oldest) in [
        (35, 0, true, All),
        (10, 0, false, All),
        (35, 100, false, Nothing),
    ] {
        let limits = Limits {
            oldest_wanted,
            next_base: next_base * MB,
            ..size(40)
        };
        let plan = plan(&history, &limits);
        assert_eq!(plan.keep, [oldest, All], "{limits:?}");
        assert_eq!(plan.is_full, is_full, "{limits:?}");
    }
}

#[test]
fn a_burst_pushes_out_only_its_own_log() {
    let history = history(&[(10, 5), (10, 5), (10, 9000), (10, 9000)]);
    assert_eq!(plan(&history, &size(100)).keep, [All, All, Base, All]);
}

#[test]
fn links_to_one_base_count_once() {
    let mut history = history(&[(10, 1); 6]);
    for generation in &mut history {
        generation.files[0].id = 0;
    }
    assert_eq!(plan(&history, &size(16)).keep, [All; 6]);
}

#[test]
fn a_pin_outranks_the_size_but_not_the_age() {
    let mut history = history(&[(9, 5), (9, 5), (10, 5), (10, 0)]);
    history[1].pinned_bytes = Some(5 * MB);
    assert_eq!(
        plan(&history, &size(33)).keep,
        [Base, PinnedLog, Nothing, All]
    );

    let full = plan(&history, &size(32));
    assert!(full.is_full);
    assert_eq!(full.keep, [All; 4]);

    let later = Limits {
        oldest_wanted: 200,
        ..size(32)
    };
    assert_eq!(plan(&history, &later).keep, [Nothing, Nothing, All, All]);
}

#[test]
fn a_full_disk_deletes_only_what_gives_the_live_data_their_room() {
    let mut history = history(&[(10, 5), (10, 0), (10, 0)]);
    history[1].pinned_bytes = Some(5 * MB);
    history[2].files[0].frees_space = false;
    for (free, save, expected) in [
        (20, 10, [All, All, All]),
        (15, 10, [Base, All, All]),
        (5, 10, [Nothing, All, All]),
        (0, 10, [Nothing, Base, All]),
        (0, 30, [Nothing, Nothing, All]),
        (0, 31, [All, All, All]),
    ] {
        let mut limits = size(1000);
        limits.volume.free = free * MB;
        limits.volume.last_save = save * MB;
        limits.volume.next_save = save * MB;
        assert_eq!(plan(&history, &limits).keep, expected, "{free} {save}");
    }
}
