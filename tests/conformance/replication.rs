//! Checks that every policy for acknowledged writes keeps its contract, by comparison with a simple model.

use dovetail_backends::replication::ACK_POLICIES;
use dovetail_base::ConnId;
use dovetail_seam::replication::AckPolicy;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeMap;

/// The largest number of copies that is tried, and the number of replicas.
const COPIES_MAX: u32 = 8;

/// How many copies must have a write before it is released, given the number of all copies.
type Promise = fn(u32) -> u32;

/// Each replication mode, and how many copies must have a write under it.
const PROMISES: &[(&str, Promise)] = &[
    ("async", |_| 1),
    ("quorum", |copies| copies / 2 + 1),
    ("all", |copies| copies),
];

fn replica(slot: u32) -> ConnId {
    ConnId {
        slot,
        generation: 1,
    }
}

/// Runs a case with every policy and every number of copies.
fn each(case: impl Fn(Box<dyn AckPolicy>, usize)) {
    for row in ACK_POLICIES {
        let (name, promise) = PROMISES.iter().find(|(name, _)| *name == row.name).unwrap();
        for copies in 1..=COPIES_MAX {
            let link = (row.open)(copies);
            assert_eq!(link.name(), *name);
            case(link, promise(copies) as usize);
        }
    }
}

/// The offset up to which `promised` copies have all writes. The primary is one of them.
fn with_enough(heard: &BTreeMap<u32, u64>, promised: usize) -> u64 {
    let mut offsets: Vec<u64> = heard.values().copied().collect();
    offsets.push(u64::MAX);
    offsets.sort_unstable();
    let last = offsets.len().checked_sub(promised);
    last.map_or(0, |last| offsets[last])
}

#[test]
fn every_replication_mode_has_a_policy_and_a_promise() {
    let rows: Vec<&str> = ACK_POLICIES.iter().map(|row| row.name).collect();
    let promises: Vec<&str> = PROMISES.iter().map(|(name, _)| *name).collect();
    assert_eq!(rows, promises);
}

#[test]
fn only_writes_that_enough_copies_have_are_released() {
    each(|mut link, promised| {
        let mut random = SmallRng::seed_from_u64(promised as u64);
        let mut heard = BTreeMap::new();
        for _ in 0..2000 {
            let (slot, before) = (random.random_range(0..COPIES_MAX), link.released_offset());
            if random.random_ratio(1, 10) {
                link.on_replica_gone(replica(slot));
                heard.remove(&slot);
            } else {
                // The offset of a replica never decreases.
                let offset = heard.entry(slot).or_insert(0);
                *offset += random.random_range(0..5);
                link.on_ack(replica(slot), *offset);
                assert!(link.released_offset() >= before, "{link:?} goes back");
            }
            let want = with_enough(&heard, promised);
            assert_eq!(link.released_offset(), want, "{link:?} of {heard:?}");
        }
    });
}

#[test]
fn a_policy_that_delays_replies_releases_nothing_without_replicas() {
    each(|link, promised| {
        assert_eq!(link.needs_acks(), promised > 1);
        assert_eq!(
            link.released_offset(),
            if link.needs_acks() { 0 } else { u64::MAX }
        );
    });
}

#[test]
fn a_new_connection_in_a_reused_slot_is_another_replica() {
    each(|mut link, promised| {
        let again = |generation| ConnId {
            slot: 1,
            generation,
        };
        link.on_ack(again(1), 100);
        link.on_ack(again(2), 50);
        link.on_replica_gone(again(1));
        let heard = BTreeMap::from([(1, 50)]);
        assert_eq!(link.released_offset(), with_enough(&heard, promised));
    });
}
