//! Splits the traces of a sweep among jobs: `shard=2/8` is the second of eight.

use std::cmp::Reverse;

use anyhow::{Context as _, Result};
use xxhash_rust::xxh3::xxh3_64;

use crate::record::Shards;
use crate::trace::Source;

#[derive(Clone, Copy, Debug)]
pub(super) struct Shard {
    /// From 1 to `count`.
    number: usize,
    count: usize,
}

impl Shard {
    pub(super) fn parse(text: &str) -> Result<Self> {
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

    pub(super) fn normalized(text: &str) -> Result<String> {
        let Self { number, count } = Self::parse(text)?;
        Ok(format!("{number}/{count}"))
    }

    /// Keeps only the traces of this shard. Returns its description, for a sweep with this `command`.
    pub(super) fn select(self, sources: &mut Vec<Source>, command: &str) -> Shards {
        let files = Vec::from_iter(
            sources
                .iter()
                .map(|source| (source.name.as_str(), source.stamp.bytes)),
        );
        let checksum = xxh3_64(format!("{command} {files:?}").as_bytes());

        let mut owners = owners(&files, self.count).into_iter();
        sources.retain(|_| owners.next() == Some(self.number - 1));
        Shards {
            numbers: vec![self.number],
            count: self.count,
            checksum,
        }
    }
}

/// The index of the shard for each file, given its name and size. From the largest down, each file goes to the shard that
/// has the fewest bytes so far.
fn owners(files: &[(&str, u64)], count: usize) -> Vec<usize> {
    let mut order = Vec::from_iter(0..files.len());
    order.sort_by_key(|&index| (Reverse(files[index].1), files[index].0));

    let mut loads = vec![0; count];
    let mut owners = vec![0; files.len()];
    for index in order {
        let lightest = (0..count).min_by_key(|&shard| loads[shard]).unwrap_or(0);
        // A built-in trace has no file, but must not count as nothing.
        loads[lightest] += files[index].1.max(1);
        owners[index] = lightest;
    }
    owners
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_get_about_the_same_number_of_bytes() {
        let files = [("a", 3), ("b", 9), ("c", 4), ("d", 2)];
        assert_eq!(owners(&files, 2), [1, 0, 1, 1]);
        assert_eq!(owners(&[("zipf", 0), ("scan", 0)], 3), [1, 0]);
    }

    #[test]
    fn shards_are_numbered_from_one() {
        assert_eq!(Shard::normalized("02/8").unwrap(), "2/8");
        for wrong in ["0/8", "9/8", "2", "1/0", "a/b"] {
            assert!(Shard::parse(wrong).is_err(), "{wrong}");
        }
    }
}
