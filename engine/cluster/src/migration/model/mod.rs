//! A model of one slot migration, in which all orders of events are explored.
//!
//! Shape: `world` joins the real [`ExportMachine`](super::export::ExportMachine) and
//! [`ImportMachine`](super::import::ImportMachine) with a connection, a bus, a disk and a clock.
//! Messages are late or lost, the connection breaks, either node freezes or restarts, timers fire,
//! and clients cancel.
//! The claim: the target never accepts writes while the source does, or after the source has
//! accepted a write that the target lacks. The source accepts none after a takeover, so it does not
//! drop the target's writes. It reports success only if the target has taken over.
//!
//! # Assumptions
//!
//! 1. The stream has each write that the source accepts before the last change (`Transfer` in the
//!    core has its own tests). TCP keeps the order, so only the end of a stream can be lost.
//! 2. Both clocks have the same speed, and also run while a process is frozen. A node does not
//!    freeze between reading the clock and acting on it.
//! 3. The answer to a PING claims all slots that the target has taken: it has not passed them on
//!    to a third node of whose claim the source has not heard either.
//! 4. Three seconds after the source has closed the connection, a target that answers a PING has
//!    read or dropped all that was sent on it.
//! 5. Both nodes can write `nodes.conf`, and keep it.
//! 6. An operator forgets only a target that has stopped, and so gives up the writes that it has
//!    accepted.
//! 7. Such a target does not start again before the source serves the slots. It then exchanges
//!    heartbeats with the source before it serves.
//! 8. The slot record keeps what a majority has confirmed (the model of `dovetail-quorum`), and the
//!    question for the outcome ends the import. The simulations test that with whole servers.
//!
//! Failovers of shards that are not linearizable are left out: they can lose writes by design.
//! So the claim says nothing about the writes of a third node that takes slots from the source.

mod world;

use super::rule::Rule;
use std::collections::{BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use world::{Step, Target, World};

/// Visits each state that can follow `start`. Returns their number, or the shortest way to one that
/// `is_wanted`.
fn explore(start: World, is_wanted: impl Fn(&World) -> bool) -> Result<usize, Vec<Step>> {
    let mut seen = BTreeSet::from([fingerprint(&start)]);
    // How each state was reached: from which other one, and by which step.
    let mut origins: Vec<(Option<usize>, Step)> = Vec::new();
    let mut queue = VecDeque::from([(None, start)]);

    while let Some((number, state)) = queue.pop_front() {
        if is_wanted(&state) {
            let way = std::iter::successors(number, |number: &usize| origins[*number].0);
            let way: Vec<Step> = way.map(|number| origins[number].1).collect();
            return Err(way.into_iter().rev().collect());
        }

        for &step in World::STEPS {
            let mut next = state.clone();
            next.apply(step);
            if next != state && seen.insert(fingerprint(&next)) {
                queue.push_back((Some(origins.len()), next));
                origins.push((number, step));
            }
        }
    }
    Ok(seen.len())
}

fn fingerprint(state: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    state.hash(&mut hasher);
    hasher.finish()
}

/// Asserts that no order of events breaks the claim, and that there are at least so many states.
#[track_caller]
fn assert_one_writer(start: World, states_min: usize) {
    let states = explore(start, World::breaks_claim).unwrap();
    assert!(states >= states_min, "only {states} states");
}

#[track_caller]
fn assert_needed(rule: Rule, start: World) {
    let found = rule.without(|| explore(start, World::breaks_claim));
    assert!(found.is_err(), "{rule:?} is not needed");
}

#[test]
fn one_node_accepts_writes_if_the_target_has_a_lease() {
    assert_one_writer(World::new(Target::Dovetail), 6_000);
}

#[test]
fn one_node_accepts_writes_if_the_target_runs_valkey() {
    assert_one_writer(World::new(Target::Valkey), 6_000);
}

#[test]
fn one_node_accepts_writes_between_linearizable_shards() {
    assert_one_writer(World::new(Target::Linearizable), 4_000);
}

/// A model in which nothing moves would also have only one writer.
#[test]
fn the_slots_can_move_and_can_stay_after_a_grant() {
    for target in [Target::Dovetail, Target::Valkey, Target::Linearizable] {
        assert!(
            explore(World::new(target), World::has_moved).is_err(),
            "{target:?}"
        );
        assert!(
            explore(World::new(target), World::has_stayed).is_err(),
            "{target:?}"
        );
    }
}

#[test]
fn each_rule_is_needed() {
    let cases = [
        (Rule::PauseHoldsWrites, Target::Dovetail),
        (Rule::GrantIsSavedFirst, Target::Dovetail),
        (Rule::GrantIsSavedFirst, Target::Valkey),
        (Rule::TargetNeedsGrant, Target::Dovetail),
        (Rule::TargetKeepsLease, Target::Dovetail),
        (Rule::GrantCannotBeCancelled, Target::Dovetail),
        (Rule::GrantOutlivesConnection, Target::Dovetail),
        (Rule::GrantOutlivesFaults, Target::Valkey),
        (Rule::SourceWaitsForExpiry, Target::Dovetail),
        (Rule::OnlyLeasesExpire, Target::Valkey),
        (Rule::ClaimIsRespected, Target::Dovetail),
        (Rule::SilentTargetIsAwaited, Target::Dovetail),
        (Rule::SilentTargetIsAwaited, Target::Valkey),
        (Rule::GrantOutlivesPartialLoss, Target::Dovetail),
        (Rule::SuccessNeedsTarget, Target::Dovetail),
        (Rule::RevocationNeedsMajority, Target::Dovetail),
        (Rule::RevocationIsSavedFirst, Target::Dovetail),
        (Rule::OfferIsConfirmedFirst, Target::Linearizable),
    ];
    for (rule, target) in cases {
        assert_needed(rule, World::new(target));
    }
}
