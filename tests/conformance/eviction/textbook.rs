//! Compares policies with direct implementations of the textbook algorithms.

use super::built_in::row;
use super::model::PolicyFixture;
use super::traces::skewed;
use dovetail_tests::setup::by_depth;
use std::collections::VecDeque;

fn lru(capacity: usize, trace: &[u64]) -> usize {
    let mut queue = VecDeque::new();
    let mut hits = 0;
    for &key in trace {
        if let Some(at) = queue.iter().position(|&known| known == key) {
            queue.remove(at);
            hits += 1;
        } else if queue.len() == capacity {
            queue.pop_front();
        }
        queue.push_back(key);
    }
    hits
}

fn sieve(capacity: usize, trace: &[u64]) -> usize {
    // The keys from the oldest on, each with its visited bit. The hand is an index.
    let mut queue = Vec::<(u64, bool)>::new();
    let mut hand = 0;
    let mut hits = 0;
    for &key in trace {
        if let Some(known) = queue.iter_mut().find(|known| known.0 == key) {
            known.1 = true;
            hits += 1;
            continue;
        }
        if queue.len() == capacity {
            loop {
                hand %= queue.len();
                if !queue[hand].1 {
                    queue.remove(hand);
                    hand %= queue.len().max(1);
                    break;
                }
                queue[hand].1 = false;
                hand += 1;
            }
        }
        queue.push((key, false));
    }
    hits
}

/// Removes `key` from `list`; returns whether it was there.
fn take(list: &mut Vec<u64>, key: u64) -> bool {
    let at = list.iter().position(|&known| known == key);
    at.map(|at| list.remove(at)).is_some()
}

/// ARC with the four cases of its paper. Each list begins with its least recently used key.
pub(super) fn arc(capacity: usize, trace: &[u64]) -> usize {
    let [mut t1, mut t2, mut b1, mut b2] = [const { Vec::new() }; 4];
    let mut target = 0.0;
    let mut hits = 0;
    for &key in trace {
        if take(&mut t1, key) || take(&mut t2, key) {
            t2.push(key);
            hits += 1;
            continue;
        }
        let ratio = |one: &[u64], other: &[u64]| (one.len() as f64 / other.len() as f64).max(1.0);
        let (in_b1, in_b2) = (b1.contains(&key), b2.contains(&key));
        if in_b1 {
            target = f64::min(target + ratio(&b2, &b1), capacity as f64);
        } else if in_b2 {
            target = f64::max(target - ratio(&b1, &b2), 0.0);
        } else if t1.len() == capacity {
            t1.remove(0);
        } else if t1.len() + b1.len() == capacity {
            b1.remove(0);
        } else if t1.len() + t2.len() + b1.len() + b2.len() == 2 * capacity {
            b2.remove(0);
        }
        if t1.len() + t2.len() == capacity {
            let recent = t1.len() as f64;
            if !t1.is_empty() && (recent > target || in_b2 && recent == target) {
                b1.push(t1.remove(0));
            } else {
                b2.push(t2.remove(0));
            }
        }
        if take(&mut b1, key) || take(&mut b2, key) {
            t2.push(key);
        } else {
            t1.push(key);
        }
    }
    hits
}

/// The most LIR keys in a cache of this capacity.
fn lir_limit(capacity: usize) -> usize {
    capacity - (capacity / 100).max(1)
}

/// LIRS with the stack, the queue and the pruning of its paper. The stack has at most `capacity` keys that are not
/// resident. `limit` is the most LIR keys until the cache overflows.
pub(super) fn lirs(capacity: usize, mut limit: usize, trace: &[u64]) -> usize {
    let [mut stack, mut queue, mut lir] = [const { Vec::new() }; 3];
    let mut hits = 0;
    for &key in trace {
        let is_hit = take(&mut lir, key) | take(&mut queue, key);
        hits += usize::from(is_hit);
        if take(&mut stack, key) || lir.len() < limit {
            lir.push(key);
        } else {
            queue.push(key);
        }
        stack.push(key);
        let overflows = lir.len() + queue.len() > capacity;
        if overflows {
            limit = lir_limit(capacity);
        }
        loop {
            let bottom = stack.iter().position(|it| lir.contains(it));
            stack.drain(..bottom.unwrap_or(stack.len()));
            if lir.len() <= limit {
                break;
            }
            take(&mut lir, stack[0]);
            queue.push(stack[0]);
        }
        if overflows {
            queue.remove(0);
            let is_ghost = |key: &u64| !lir.contains(key) && !queue.contains(key);
            let ghosts: Vec<u64> = stack.iter().copied().filter(is_ghost).collect();
            if ghosts.len() > capacity {
                take(&mut stack, ghosts[0]);
            }
        }
    }
    hits
}

/// 2Q as in its paper, with a quarter of the cache for A1in and half as many ghosts as keys.
fn two_queues(capacity: usize, trace: &[u64]) -> usize {
    let [mut a1_in, mut a1_out, mut am] = [const { Vec::new() }; 3];
    let mut hits = 0;
    for &key in trace {
        if take(&mut am, key) {
            am.push(key);
        }
        if am.contains(&key) || a1_in.contains(&key) {
            hits += 1;
            continue;
        }

        let is_back = take(&mut a1_out, key);
        if a1_in.len() + am.len() == capacity {
            if a1_in.len() > capacity / 4 || am.is_empty() {
                a1_out.push(a1_in.remove(0));
                a1_out.drain(..a1_out.len().saturating_sub(capacity / 2));
            } else {
                am.remove(0);
            }
        }
        if is_back {
            am.push(key)
        } else {
            a1_in.push(key)
        }
    }
    hits
}

fn agree(name: &str, textbook: fn(usize, &[u64]) -> usize) {
    for seed in 1..by_depth(2, 6) {
        let trace = skewed(5000, seed);
        for capacity in [1, 2, 17, 60, 150] {
            let found = PolicyFixture::new(row(name)).hits(capacity, &trace);
            assert_eq!(found, textbook(capacity, &trace), "{capacity} keys");
        }
    }
}

#[test]
fn exact_lru_equals_the_textbook_algorithm() {
    agree("exact-lru", lru);
}

/// Keys enter in any order when the policy is chosen for a database that has keys already.
#[test]
fn exact_lru_sorts_old_keys_that_enter_between_evictions() {
    const KEYS: u64 = 3000;
    let mut fixture = PolicyFixture::new(row("exact-lru"));
    fixture.row.enters = false;
    (0..KEYS).for_each(|id| fixture.insert(id));
    fixture.row.enters = true;

    (2000..KEYS).for_each(|id| fixture.enter(id));
    assert_eq!(fixture.evict(), Some(2000));
    (0..2000).for_each(|nth| fixture.enter(nth * 7919 % 2000));
    assert_eq!(fixture.drain(), Vec::from_iter((0..2000).chain(2001..KEYS)));
}

#[test]
fn arc_equals_the_textbook_algorithm() {
    agree("arc", arc);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn lirs_equals_the_textbook_algorithm() {
    agree("lirs", |capacity, trace| {
        lirs(capacity, lir_limit(capacity), trace)
    });
}

#[test]
fn sieve_equals_the_textbook_algorithm() {
    agree("sieve", sieve);
}

#[test]
fn two_queues_equals_the_textbook_algorithm() {
    agree("2q", two_queues);
}
