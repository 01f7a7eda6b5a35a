//! The search for a value to spill, in a memory that is full of values that must stay there.

use super::behaviour::Rig;
use super::run::TIERED_POLICIES;
use dovetail_tests::Value;
use dovetail_tests::setup::cases_by_depth;

/// Creates the time series with this number. It has a label and no samples, so nothing of it can be spilled.
fn set_unspillable(rig: &mut Rig, number: usize) -> Value {
    rig.ask(&format!(
        "TS.CREATE t{number} CHUNK_SIZE 48 LABELS name {:0800}",
        0
    ))
}

/// A server whose memory has been full of values that cannot be spilled, and has room for a few more now.
fn crowded(policy: &str) -> Rig {
    let mut rig = Rig::new(&format!("tiered-policy {policy}\nmaxmemory 1200kb"));
    let count = (0..5_000).find(|number| set_unspillable(&mut rig, *number).is_error());
    assert!(count > Some(500), "{policy}: {count:?} values fit");
    rig.ask("CONFIG SET maxmemory 1340kb");
    rig
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn no_write_is_refused_and_no_key_is_evicted_while_a_value_can_be_spilled() {
    for policy in cases_by_depth(1, TIERED_POLICIES) {
        for (db, evicting) in [(0, "noeviction"), (1, "allkeys-lru")] {
            let mut rig = crowded(policy);
            rig.ask(&format!("CONFIG SET maxmemory-policy {evicting}"));
            rig.ask(&format!("SELECT {db}"));
            for number in 0..150 {
                assert_eq!(rig.set(number), Value::ok(), "{policy}, key {number}");
            }
            assert_eq!(rig.metric("evicted_keys"), 0, "{policy}");
        }
    }
}

#[test]
fn a_value_is_found_at_once_when_it_no_longer_has_to_stay() {
    for policy in cases_by_depth(1, TIERED_POLICIES) {
        let mut rig = crowded(policy);
        // A compaction rule keeps both of its series in memory, apart from their samples.
        for number in 0..20 {
            rig.ask(&format!("TS.CREATE raw{number} CHUNK_SIZE 48"));
            rig.ask(&format!(
                "TS.CREATERULE raw{number} t{number} AGGREGATION sum 1000"
            ));
        }
        rig.ask("CONFIG SET maxmemory 100kb");
        for number in 0..20 {
            assert!(rig.set(0).is_error(), "{policy}");
            let cold = rig.metric("tiered_entries");
            rig.ask(&format!("TS.DELETERULE raw{number} t{number}"));
            assert_eq!(rig.metric("tiered_entries"), cold + 1, "{policy}");
        }
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn values_that_must_stay_are_not_searched_again_for_each_command() {
    let steps = |rig: &Rig| {
        let tier = rig.node.engine.keyspace().tier();
        tier.map_or(0, |it| it.stats().search_steps)
    };
    for policy in cases_by_depth(1, TIERED_POLICIES) {
        let mut rig = crowded(policy);
        rig.ask("CONFIG SET maxmemory-policy allkeys-lru");
        (5_000..5_400).for_each(|number| drop(set_unspillable(&mut rig, number)));
        let before = steps(&rig);
        for number in 0..200 {
            assert!(!set_unspillable(&mut rig, 6_000 + number).is_error());
            rig.ask(&format!("SET k{number} {:0200}", 0));
        }
        // One pass over the values takes more than 500 steps.
        let mean = (steps(&rig) - before) / 400;
        assert!(mean < 150, "{policy}: {mean} steps for each command");
    }
}
