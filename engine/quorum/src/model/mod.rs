//! A model of a shard with one write, in which all orders of events are explored.
//!
//! Shape: `world` has the states. Any server may be nominated, or told to follow any other, at any time. The network needs no
//! state: a message that is lost is an event that does not happen, and a nominee keeps reports while their senders move on.
//! The claim is that no read lacks the write after a reply has shown it. That also covers lost writes and dirty reads.

mod world;

use crate::Rule;
use dovetail_test_depth::{by_depth, cases_by_depth, is_long};
use std::collections::{BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use world::{Event, Limits, World};

/// Visits each state that can follow `start`, nearest first, until it has found `states_max`. Returns their number, or the
/// shortest way to one that `is_wrong`.
fn explore(
    start: World,
    states_max: usize,
    is_wrong: impl Fn(&World) -> bool,
) -> Result<usize, Vec<Event>> {
    let mut seen = BTreeSet::new();
    // How each state was reached: from which other one, and by what.
    let mut origins: Vec<(Option<usize>, Event)> = Vec::new();
    let mut queue = VecDeque::from([(None, start)]);
    while let Some((number, world)) = queue.pop_front() {
        if is_wrong(&world) {
            let way = std::iter::successors(number, |at: &usize| origins[*at].0);
            let way: Vec<Event> = way.map(|at| origins[at].1).collect();
            return Err(way.into_iter().rev().collect());
        }
        if origins.len() >= states_max {
            continue;
        }
        for event in world.events() {
            let mut next = world.clone();
            next.apply(event);
            if next != world && next.is_within_limits() && seen.insert(fingerprint(&next)) {
                queue.push_back((Some(origins.len()), next));
                origins.push((number, event));
            }
        }
    }
    Ok(origins.len())
}

fn fingerprint(world: &World) -> u64 {
    let mut hasher = DefaultHasher::new();
    world.hash(&mut hasher);
    hasher.finish()
}

/// Nominates a server, and lets all others follow it without faults. Returns whether it serves then.
fn nominate(world: &mut World, nominee: usize, followers: usize) -> bool {
    for _ in 0..16 {
        for other in (0..followers).filter(|other| *other != nominee) {
            world.apply(Event::EndLease(other));
            world.apply(Event::EndLease(nominee));
            world.apply(if world.is_ahead(other, nominee) {
                Event::Copy(nominee, other)
            } else if world.is_outbid(nominee, other) {
                Event::Nominate(other, nominee)
            } else {
                Event::Follow(other, nominee)
            });
        }
    }
    world.serves(nominee)
}

/// A shard with three members, in which the first `joined` of `servers` follow the first one.
fn shard(servers: usize, joined: usize, limits: Limits) -> World {
    let mut world = World::new(servers, Limits::default());
    assert!(nominate(&mut world, 0, joined));
    world.limits = limits;
    world
}

const fn limits(epochs: u64, changes: u8, losses: u8) -> Limits {
    Limits {
        epochs,
        changes,
        losses,
        has_leases: false,
    }
}

const fn with_leases(limits: Limits) -> Limits {
    Limits {
        has_leases: true,
        ..limits
    }
}

/// Asserts that no order of events gives a stale read, and that there are at least so many states. A quick run
/// checks only the shorter orders.
#[track_caller]
fn assert_linearizable(start: World, states_min: usize) {
    let states_max = by_depth(20_000, usize::MAX);
    let states = explore(start, states_max, World::has_stale_read).unwrap();
    assert!(states >= states_min.min(states_max), "only {states} states");
}

#[test]
fn no_read_is_stale_in_two_further_epochs() {
    assert_linearizable(shard(3, 3, limits(3, 0, 0)), 40_000);
}

#[test]
fn no_read_is_stale_after_a_server_has_lost_data() {
    assert_linearizable(shard(3, 3, limits(2, 0, 1)), 80_000);
}

#[test]
fn no_read_is_stale_under_leases() {
    assert_linearizable(shard(3, 3, with_leases(limits(2, 0, 0))), 5_000);
}

#[test]
fn no_read_is_stale_if_several_nominees_found_a_shard() {
    assert_linearizable(World::new(3, limits(2, 0, 0)), 10_000);
    assert_linearizable(World::new(4, limits(1, 0, 0)), 1_000);
}

#[test]
#[ignore = "needs a full run: it explores a million states, and four million in a long run"]
fn no_read_is_stale_while_the_members_change() {
    let changes = if is_long() { 2 } else { 1 };
    assert_linearizable(shard(4, 4, limits(2, changes, 0)), 500_000);
}

#[test]
#[ignore = "needs a full run: it explores 400,000 states"]
fn no_read_is_stale_while_a_member_that_has_lost_its_disk_is_replaced() {
    let start = shard(3, 3, limits(2, 2, 1));
    let replacement = explore(
        start.clone(),
        usize::MAX,
        World::has_replaced_a_wiped_member,
    );
    assert!(replacement.is_err(), "the limits allow no whole change");

    assert_linearizable(start, 400_000);
}

#[test]
fn any_nominee_serves_once_all_servers_follow_it() {
    let is_stuck = |world: &World| {
        let mut servers = 0..world.len();
        servers.any(|nominee| !nominate(&mut world.clone(), nominee, world.len()))
    };
    let states_max = by_depth(1_000, usize::MAX);
    explore(
        shard(3, 3, with_leases(limits(2, 0, 0))),
        states_max,
        is_stuck,
    )
    .unwrap();
    explore(shard(3, 3, limits(1, 0, 1)), states_max, is_stuck).unwrap();
    explore(shard(4, 4, limits(1, 2, 0)), states_max, is_stuck).unwrap();
}

#[test]
fn each_rule_is_needed() {
    // A start after the write makes the search shorter.
    let written = |mut world: World| {
        world.apply(Event::Write(0));
        world.apply(Event::Follow(world.len() - 1, 0));
        world
    };
    let plain = shard(3, 3, limits(2, 0, 0));
    let lossy = written(shard(3, 3, limits(2, 0, 1)));
    let cases = [
        (Rule::ReadsWaitForRound, &plain),
        (Rule::RoundNeedsMajority, &plain),
        (Rule::PromiseBinds, &plain),
        (Rule::PromiseIsStored, &plain),
        (Rule::NomineeNeedsMajority, &lossy),
        (Rule::NomineeCatchesUp, &plain),
        (Rule::PositionNeverFalls, &lossy),
        (Rule::ForgetfulHaveNoVote, &lossy),
        (Rule::JointConsensus, &written(shard(4, 4, limits(2, 1, 0)))),
        (
            Rule::OneChangeAtATime,
            &written(shard(4, 4, limits(2, 2, 0))),
        ),
        (Rule::FoundersAgree, &World::new(4, limits(1, 0, 0))),
        (Rule::AllCopiesFound, &shard(4, 3, limits(1, 0, 1))),
        (
            Rule::LeasesEndFirst,
            &shard(3, 3, with_leases(limits(2, 0, 0))),
        ),
    ];
    for (rule, start) in cases_by_depth(6, cases) {
        let found = rule.without(|| explore(start.clone(), usize::MAX, World::has_stale_read));
        assert!(found.is_err(), "no read is stale without {rule:?}");
    }
}
