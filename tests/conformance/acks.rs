//! The suite for acknowledgement policies, which compares them with a simple model.

use dovetail_base::ConnId;
use dovetail_seam::parameters::ParameterValues;
use dovetail_seam::replication::{AckPolicy, AckPolicyEntry};
use dovetail_tests::setup::by_depth;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;

/// The largest number of copies that is tried, and the number of replicas.
const COPIES_MAX: u32 = 8;

/// How many copies must have a write before it is released, given the number of all copies.
type RequiredCopies = fn(u32) -> u32;

/// Tests the `AckPolicy` of an `AckPolicyEntry`: `ack_policy!(quorum: QUORUM => |copies| copies / 2 + 1);`.
///
/// The function gets the number of all copies, and returns how many must have a write before it is released. The primary
/// is one of them.
#[macro_export]
macro_rules! ack_policy {
    ($($module:ident: $entry:expr => $required_copies:expr);* $(;)?) => { $(
        mod $module {
            use super::*;
            $crate::ack_policy!(@cases $entry, $required_copies =>
                only_writes_that_enough_copies_have_are_released [1, 2],
                a_policy_that_delays_replies_releases_nothing_without_replicas [1],
                a_new_connection_in_a_reused_slot_is_another_replica [1],
            );
        }
    )* };
    (@cases $entry:expr, $required_copies:expr => $($case:ident $rules:tt,)*) => { $(
        #[test]
        fn $case() {
            $crate::rules::ACK_POLICY.check(&$rules, || $crate::acks::$case($entry, $required_copies));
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
fn each(
    row: AckPolicyEntry,
    required_copies: RequiredCopies,
    case: impl Fn(Box<dyn AckPolicy>, usize),
) {
    for copies in 1..=COPIES_MAX {
        let policy = (row.open)(copies, ParameterValues::defaults(row.parameters));
        assert_eq!(policy.name(), row.name);
        case(policy, required_copies(copies) as usize);
    }
}

/// The offset up to which `required` copies have all writes. The primary is one of them.
fn with_enough(acked: &BTreeMap<u32, u64>, required: usize) -> u64 {
    let mut offsets: Vec<u64> = acked.values().copied().collect();
    offsets.push(u64::MAX);
    offsets.sort_unstable();
    let last = offsets.len().checked_sub(required);
    last.map_or(0, |last| offsets[last])
}

pub fn only_writes_that_enough_copies_have_are_released(
    row: AckPolicyEntry,
    required_copies: RequiredCopies,
) {
    each(row, required_copies, |mut policy, required| {
        let mut random = SmallRng::seed_from_u64(required as u64);
        let mut acked = BTreeMap::new();
        for _ in 0..by_depth(200, 2000) {
            let slot = random.random_range(0..COPIES_MAX);
            let before = policy.released_offset();
            if random.random_ratio(1, 10) {
                policy.on_replica_gone(replica(slot));
                acked.remove(&slot);
            } else {
                // The offset of a replica never decreases.
                let offset = acked.entry(slot).or_insert(0);
                *offset += random.random_range(0..5);
                policy.on_ack(replica(slot), *offset);
                assert!(policy.released_offset() >= before, "{policy:?} goes back");
            }
            let want = with_enough(&acked, required);
            assert_eq!(policy.released_offset(), want, "{policy:?} of {acked:?}");
        }
    });
}

pub fn a_policy_that_delays_replies_releases_nothing_without_replicas(
    row: AckPolicyEntry,
    required_copies: RequiredCopies,
) {
    each(row, required_copies, |policy, required| {
        assert_eq!(policy.needs_acks(), required > 1);
        assert_eq!(policy.min_acks() as usize, required - 1);
        assert_eq!(
            policy.released_offset(),
            if policy.needs_acks() { 0 } else { u64::MAX }
        );
    });
}

pub fn a_new_connection_in_a_reused_slot_is_another_replica(
    row: AckPolicyEntry,
    required_copies: RequiredCopies,
) {
    each(row, required_copies, |mut policy, required| {
        let again = |generation| ConnId {
            slot: 1,
            generation,
        };
        policy.on_ack(again(1), 100);
        policy.on_ack(again(2), 50);
        policy.on_replica_gone(again(1));
        let acked = BTreeMap::from([(1, 50)]);
        assert_eq!(policy.released_offset(), with_enough(&acked, required));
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
