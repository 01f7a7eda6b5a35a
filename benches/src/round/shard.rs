//! Splits a sweep among jobs: `shard=2/8` is the second of eight.
//!
//! All systems of a scenario stay in one job, so those that are compared still take turns on one machine.

use std::cmp::Reverse;

use anyhow::{Context as _, Result};
use xxhash_rust::xxh3::xxh3_64;

use crate::parameters::{Parameter, Role};
use crate::record::Shards;

pub(crate) const SHARD: Parameter<Option<&str>> = Parameter::new(
    "shard",
    "",
    "the share of the sweep that this job takes, such as 2/8; compare joins the --json files",
)
.checked_by(Shard::normalized)
.with_role(Role::Execution);

/// A part of a sweep that one job measures, by its name and its weight: a scenario, or a trace with its bytes.
pub(crate) type Share = (String, u64);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Shard {
    /// From 1 to `count`.
    number: usize,
    count: usize,
}

impl Shard {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let numbers = text.split_once('/');
        let numbers =
            numbers.and_then(|(number, count)| number.parse().ok().zip(count.parse().ok()));
        let valid =
            numbers.filter(|&(number, count)| (1..=count).contains(&number) && count <= 100_000);
        let (number, count) = valid.with_context(|| {
            format!(
                "shard={text} is not of the form 2/8, in which the shards are numbered from 1 to 8"
            )
        })?;
        Ok(Self { number, count })
    }

    fn normalized(text: &str) -> Result<String> {
        let Self { number, count } = Self::parse(text)?;
        Ok(format!("{number}/{count}"))
    }

    /// The description of this shard, for a sweep with this `command` and these `units`.
    pub(super) fn of_sweep(self, command: &str, units: &[Share]) -> Shards {
        let mut sorted = units.to_vec();
        sorted.sort_unstable();
        Shards {
            numbers: vec![self.number],
            count: self.count,
            // JavaScript and jq keep 53 bits of a number.
            checksum: xxh3_64(format!("{command} {sorted:?}").as_bytes()) >> 11,
        }
    }

    /// Whether some shards would have nothing to do unless the rounds of the units are shared out too.
    pub(super) fn outnumbers(self, units: &[Share]) -> bool {
        self.count > units.len()
    }

    /// For each unit, whether this shard measures it. If the shards outnumber the units, they take turns from round to round.
    pub(super) fn owns(self, units: &[Share], round: u32) -> Vec<bool> {
        let turn = if self.outnumbers(units) {
            round as usize * units.len()
        } else {
            0
        };
        let owners = owners(units, self.count).into_iter();
        owners
            .map(|owner| (owner + turn) % self.count == self.number - 1)
            .collect()
    }
}

/// The index of the shard for each unit. From the heaviest down, each goes to the shard that has the least so far.
fn owners(units: &[Share], count: usize) -> Vec<usize> {
    let mut order = Vec::from_iter(0..units.len());
    order.sort_by_key(|&index| (Reverse(units[index].1), &units[index].0));

    let mut loads = vec![0; count];
    let mut owners = vec![0; units.len()];
    for index in order {
        let lightest = (0..count).min_by_key(|&shard| loads[shard]).unwrap_or(0);
        // A built-in trace has no file, but must not count as nothing.
        loads[lightest] += units[index].1.max(1);
        owners[index] = lightest;
    }
    owners
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_get_about_the_same_weight() {
        let units =
            [("a", 3), ("b", 9), ("c", 4), ("d", 2)].map(|(name, bytes)| (name.to_owned(), bytes));
        assert_eq!(owners(&units, 2), [1, 0, 1, 1]);
    }

    #[test]
    fn each_round_of_each_unit_has_one_owner_and_spare_shards_take_rounds() {
        let units = ["b", "a", "c"].map(|name| (name.to_owned(), 0));
        for count in 1..=12 {
            let mut work = vec![0; count];
            for round in 0..4 {
                let owned = Vec::from_iter(
                    (1..=count).map(|number| Shard { number, count }.owns(&units, round)),
                );
                for (unit, (name, _)) in units.iter().enumerate() {
                    let owners = Vec::from_iter((0..count).filter(|&shard| owned[shard][unit]));
                    assert_eq!(owners.len(), 1, "{name}");
                    work[owners[0]] += 1;
                }
            }
            assert!(!work.contains(&0), "{work:?}");
        }
    }

    #[test]
    fn shards_are_numbered_from_one() {
        assert_eq!(Shard::normalized("02/8").unwrap(), "2/8");
        for wrong in ["0/8", "9/8", "2", "1/0", "a/b"] {
            assert!(Shard::parse(wrong).is_err(), "{wrong}");
        }
    }
}
