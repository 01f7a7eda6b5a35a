//! The configurations of the rounds of a run: a greedy covering array, in which every pair of choices occurs.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::{Context as _, Result, ensure};
use rand::rngs::SmallRng;
use rand::seq::{IteratorRandom as _, SliceRandom as _};

/// Each round is the best of this many random ones. More candidates would save hardly any rounds.
const CANDIDATES: usize = 8;

/// A feature, a directive or the topology, with the values from which a round chooses.
#[derive(Clone)]
pub(super) struct Dimension {
    pub(super) name: &'static str,
    /// The first round gets the first value.
    pub(super) values: Vec<&'static str>,
}

/// The value of each dimension in one round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Choices(Vec<(&'static str, &'static str)>);

impl Choices {
    pub(super) fn get(&self, dimension: &str) -> &'static str {
        let choice = self.0.iter().find(|(name, _)| *name == dimension);
        choice.expect("the dimension exists").1
    }
}

/// The syntax of pins, so that a round can be repeated.
impl fmt::Display for Choices {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pins = self.0.iter().map(|(name, value)| format!("{name}={value}"));
        f.write_str(&Vec::from_iter(pins).join(" "))
    }
}

/// Restricts the dimension `name` to the values in a comma-separated list.
pub(super) fn pin(dimensions: &mut [Dimension], name: &str, list: &str) -> Result<()> {
    let dimension = dimensions.iter_mut().find(|known| known.name == name);
    let values = &mut dimension
        .context(format!("no choice is named {name}"))?
        .values;

    for wanted in list.split(',') {
        ensure!(values.contains(&wanted), "{name} is one of {values:?}");
    }
    values.retain(|value| list.split(',').any(|wanted| wanted == *value));
    Ok(())
}

/// The number of different pairs of choices in these rounds.
pub(super) fn count_pairs(rounds: &[Choices]) -> usize {
    let mut pairs = BTreeSet::new();
    for Choices(choices) in rounds {
        for (at, first) in choices.iter().enumerate() {
            pairs.extend(choices[at + 1..].iter().map(|second| (first, second)));
        }
    }
    pairs.len()
}

/// The index of a dimension, and the index of one of its values.
type Choice = (usize, usize);
/// Two choices, in ascending order.
type Pair = [Choice; 2];

fn pair(one: Choice, other: Choice) -> Pair {
    [one.min(other), one.max(other)]
}

/// All pairs of these choices, except those within one dimension.
fn pairs_in(choices: &[Choice]) -> impl Iterator<Item = Pair> {
    choices.iter().flat_map(move |&one| {
        let later = choices.iter().filter(move |other| one.0 < other.0);
        later.map(move |&other| [one, other])
    })
}

/// Chooses rounds until every pair of values of two dimensions has occurred.
pub(super) fn cover(dimensions: &[Dimension], rng: &mut SmallRng) -> Vec<Choices> {
    let choices_of = |at: usize| (0..dimensions[at].values.len()).map(move |value| (at, value));
    let all = Vec::from_iter((0..dimensions.len()).flat_map(choices_of));
    let mut missing = BTreeSet::from_iter(pairs_in(&all));

    let mut rounds = Vec::new();
    let mut round = Vec::from_iter((0..dimensions.len()).map(|at| (at, 0)));
    loop {
        for covered in pairs_in(&round) {
            missing.remove(&covered);
        }
        let named = |&(at, value): &Choice| (dimensions[at].name, dimensions[at].values[value]);
        rounds.push(Choices(round.iter().map(named).collect()));

        let gain =
            |round: &Vec<Choice>| pairs_in(round).filter(|new| missing.contains(new)).count();
        let candidates = (0..CANDIDATES).filter_map(|_| candidate(dimensions, &missing, rng));
        match candidates.max_by_key(gain) {
            Some(best) => round = best,
            None => return rounds,
        }
    }
}

/// A round that has one of the missing pairs, and gives each other dimension the value that adds the most of them.
fn candidate(
    dimensions: &[Dimension],
    missing: &BTreeSet<Pair>,
    rng: &mut SmallRng,
) -> Option<Vec<Choice>> {
    let [first, second] = *missing.iter().choose(rng)?;
    let mut round = vec![first, second];

    let mut open =
        Vec::from_iter((0..dimensions.len()).filter(|&at| at != first.0 && at != second.0));
    open.shuffle(rng);
    for at in open {
        // The order breaks ties.
        let mut choices = Vec::from_iter((0..dimensions[at].values.len()).map(|value| (at, value)));
        choices.shuffle(rng);

        let gain = |&choice: &Choice| {
            let is_new = |&&other: &&Choice| missing.contains(&pair(choice, other));
            round.iter().filter(is_new).count()
        };
        let best = choices.into_iter().max_by_key(gain)?;
        round.push(best);
    }

    round.sort_unstable();
    Some(round)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;
    use crate::soak::round::dimensions;

    #[test]
    fn few_rounds_cover_every_pair_of_choices() {
        let dimensions = dimensions(&["epoll", "poll", "select", "io_uring"], true);
        let rounds = cover(&dimensions, &mut SmallRng::seed_from_u64(1));

        let mut pairs = 0;
        for (at, one) in dimensions.iter().enumerate() {
            assert_eq!(rounds[0].get(one.name), one.values[0]);
            for other in &dimensions[at + 1..] {
                let values = |round: &Choices| (round.get(one.name), round.get(other.name));
                let seen = BTreeSet::from_iter(rounds.iter().map(values));
                assert_eq!(seen.len(), one.values.len() * other.values.len());
                pairs += seen.len();
            }
        }
        assert_eq!(count_pairs(&rounds), pairs);
        assert!(rounds.len() <= 30, "{} rounds", rounds.len());
    }

    #[test]
    fn the_choices_of_a_round_as_pins_leave_only_that_round() {
        let mut dimensions = dimensions(&["epoll"], false);
        let rng = &mut SmallRng::seed_from_u64(2);
        let round = cover(&dimensions, rng).swap_remove(3);
        assert!(pin(&mut dimensions, "poller", "epoll,kqueue").is_err());
        assert!(pin(&mut dimensions, "polar", "epoll").is_err());

        for word in round.to_string().split(' ') {
            let (name, value) = word.split_once('=').unwrap();
            pin(&mut dimensions, name, value).unwrap();
        }
        assert_eq!(cover(&dimensions, rng), [round]);
    }
}
