//! The rounds of a run: the fewest in which every pair of a load, a job and a trouble occurs.

use std::fmt;

use anyhow::{Result, ensure};

use crate::job::{JOBS, Job};
use crate::load::{LOADS, Load};
use crate::trouble::{TROUBLES, Trouble};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Round {
    pub(crate) load: Load,
    pub(crate) job: Job,
    pub(crate) trouble: Trouble,
    names: [&'static str; 3],
}

impl Round {
    /// The round with these positions in the three tables.
    fn at(load: usize, job: usize, trouble: usize) -> Self {
        Self {
            load: LOADS[load].1,
            job: JOBS[job].1,
            trouble: TROUBLES[trouble].1,
            names: [LOADS[load].0, JOBS[job].0, TROUBLES[trouble].0],
        }
    }
}

/// The syntax of `DOVETAIL_STRESS`, so that a round can be repeated.
impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.names.join(" "))
    }
}

/// Each job meets each trouble once, and the loads take turns. Each `shift` gives another plan.
fn plan(shift: usize) -> Vec<Round> {
    let mut rounds = Vec::new();
    for job in 0..JOBS.len() {
        for trouble in 0..TROUBLES.len() {
            let load = (job + trouble + shift) % LOADS.len();
            rounds.push(Round::at(load, job, trouble));
        }
    }
    rounds
}

/// The rounds of the plan that have all the names in `selection`. Three names may also select a round outside the plan.
pub(crate) fn select(selection: &str) -> Result<Vec<Round>> {
    let names = Vec::from_iter(selection.split_whitespace());
    let shifts = if names.len() == 3 { LOADS.len() } else { 1 };

    let mut rounds = Vec::from_iter((0..shifts).flat_map(plan));
    rounds.retain(|round| names.iter().all(|name| round.names.contains(name)));
    ensure!(
        !rounds.is_empty(),
        "DOVETAIL_STRESS takes at most one name from each of {:?}, {:?} and {:?}",
        LOADS.map(|(name, _)| name),
        JOBS.map(|(name, _)| name),
        TROUBLES.map(|(name, _)| name)
    );
    Ok(rounds)
}

#[test]
fn the_plan_has_every_pair() {
    for round in (0..LOADS.len()).flat_map(plan) {
        let [load, job, trouble] = round.names;
        for pair in [[load, job], [load, trouble], [job, trouble]] {
            assert!(select(&pair.join(" ")).is_ok(), "{pair:?}");
        }
        assert_eq!(select(&round.to_string()).unwrap(), [round]);
    }
    assert!(select("snapshot rewrite").is_err());
}
