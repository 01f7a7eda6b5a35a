//! The suite for acknowledgement policies, which compares them with a simple model.

use dovetail_base::ConnId;
use dovetail_seam::replication::{AckPolicy, AckPolicyEntry};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeMap;

/// The largest number of copies that is tried, and the number of replicas.
const COPIES_MAX: u32 = 8;

/// How many copies must have a write before it is released, given the number of all copies.
type Promise = fn(u32) -> u32;

/// Tests the `AckPolicy` of an `AckPolicyEntry`: `ack_policy!(quorum: QUORUM => |copies| copies / 2 + 1);`.
///
/// The function gets the number of all copies, and returns how many must have a write before it is released. The primary
/// is one of them.
#[macro_export]
macro_rules! ack_policy {
    ($($module:ident: $row:expr => $promise:expr);* $(;)?) => { $(
        mod $module {
            use super::*;
            $crate::ack_policy!(@cases $row, $promise =>
                only_writes_that_enough_copies_have_are_released,
                a_policy_that_delays_replies_releases_nothing_without_replicas,
                a_new_connection_in_a_reused_slot_is_another_replica,
            );
        }
    )* };
    (@cases $row:expr, $promise:expr => $($case:ident,)*) => { $(
        #[test]
        fn $case() {
            $crate::acks::$case($row, $promise);
        }
    )* };
}

fn replica(slot: u32) -> ConnId {
    ConnId {
        slot,
        generation: 1,
    }
}

/// Runs a case with every number of copies.
fn each(row: AckPolicyEntry, promise: Promise, case: impl Fn(Box<dyn AckPolicy>, usize)) {
    for copies in 1..=COPIES_MAX {
        let policy = (row.open)(copies);
        assert_eq!(policy.name(), row.name);
        case(policy, promise(copies) as usize);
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

pub fn only_writes_that_enough_copies_have_are_released(row: AckPolicyEntry, promise: Promise) {
    each(row, promise, |mut policy, promised| {
        let mut random = SmallRng::seed_from_u64(promised as u64);
        let mut heard = BTreeMap::new();
        for _ in 0..2000 {
            let slot = random.random_range(0..COPIES_MAX);
            let before = policy.released_offset();
            if random.random_ratio(1, 10) {
                policy.on_replica_gone(replica(slot));
                heard.remove(&slot);
            } else {
                // The offset of a replica never decreases.
                let offset = heard.entry(slot).or_insert(0);
                *offset += random.random_range(0..5);
                policy.on_ack(replica(slot), *offset);
                assert!(policy.released_offset() >= before, "{policy:?} goes back");
            }
            let want = with_enough(&heard, promised);
            assert_eq!(policy.released_offset(), want, "{policy:?} of {heard:?}");
        }
    });
}

pub fn a_policy_that_delays_replies_releases_nothing_without_replicas(
    row: AckPolicyEntry,
    promise: Promise,
) {
    each(row, promise, |policy, promised| {
        assert_eq!(policy.needs_acks(), promised > 1);
        assert_eq!(policy.min_acks() as usize, promised - 1);
        assert_eq!(
            policy.released_offset(),
            if policy.needs_acks() { 0 } else { u64::MAX }
        );
    });
}

pub fn a_new_connection_in_a_reused_slot_is_another_replica(row: AckPolicyEntry, promise: Promise) {
    each(row, promise, |mut policy, promised| {
        let again = |generation| ConnId {
            slot: 1,
            generation,
        };
        policy.on_ack(again(1), 100);
        policy.on_ack(again(2), 50);
        policy.on_replica_gone(again(1));
        let heard = BTreeMap::from([(1, 50)]);
        assert_eq!(policy.released_offset(), with_enough(&heard, promised));
    });
}

#[cfg(test)]
mod built_in {
    use dovetail_backends::replication::ACK_POLICIES;
    use dovetail_seam::replication::AckPolicyEntry;

    fn row(name: &str) -> AckPolicyEntry {
        *ACK_POLICIES.iter().find(|row| row.name == name).unwrap()
    }

    crate::ack_policy! {
        asynchronous: row("async") => |_| 1;
        quorum: row("quorum") => |copies| copies / 2 + 1;
        all: row("all") => |copies| copies;
    }

    #[test]
    fn no_policy_is_left_out() {
        let names = ACK_POLICIES.iter().map(|row| row.name);
        assert!(names.eq(["async", "quorum", "all"]));
    }
}
