//! The rounds of a run: the fewest in which every pair of choices occurs.

use std::fmt;

use anyhow::{Context as _, Result};

use crate::job::{JOBS, Job};
use crate::load::{CROWDS, LOADS, Load};
use crate::servers::{POLLERS, Poller};
use crate::trouble::{TROUBLES, Trouble};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Round {
    pub(crate) load: Load,
    pub(crate) job: Job,
    pub(crate) trouble: Trouble,
    pub(crate) clients: usize,
    pub(crate) poller: Poller,
    names: [&'static str; 5],
}

impl Round {
    /// The round with these positions in the five tables.
    fn at([load, job, trouble, crowd, poller]: [usize; 5]) -> Self {
        Self {
            load: LOADS[load].1,
            job: JOBS[job].1,
            trouble: TROUBLES[trouble].1,
            clients: CROWDS[crowd].1,
            poller: POLLERS[poller].1,
            names: [
                LOADS[load].0,
                JOBS[job].0,
                TROUBLES[trouble].0,
                CROWDS[crowd].0,
                POLLERS[poller].0,
            ],
        }
    }
}

/// The syntax of `DOVETAIL_STRESS`, so that a round can be repeated.
impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.names.join(" "))
    }
}

/// The names in each of the five tables.
fn tables() -> [Vec<&'static str>; 5] {
    [
        LOADS.map(|(name, _)| name).to_vec(),
        JOBS.map(|(name, _)| name).to_vec(),
        TROUBLES.map(|(name, _)| name).to_vec(),
        CROWDS.map(|(name, _)| name).to_vec(),
        POLLERS.map(|(name, _)| name).to_vec(),
    ]
}

/// Each job meets each trouble once, and the other choices take turns. A round without trouble would show nothing more.
fn plan() -> Vec<Round> {
    let mut rounds = Vec::new();
    for job in 0..JOBS.len() {
        for trouble in 1..TROUBLES.len() {
            let load = (job + trouble) % LOADS.len();
            let crowd = usize::from((job + 2 * trouble).is_multiple_of(3));
            let poller = (job / 2 + trouble) % POLLERS.len();
            rounds.push(Round::at([load, job, trouble, crowd, poller]));
        }
    }
    rounds
}

/// The rounds of the plan that have all the names in `selection`. If there is none, the result is one round outside the
/// plan, with the first choice of each table that has no name in `selection`.
pub(crate) fn select(selection: &str) -> Result<Vec<Round>> {
    let names = Vec::from_iter(selection.split_whitespace());
    let has_all_names = |round: &Round| names.iter().all(|name| round.names.contains(name));

    let planned = Vec::from_iter(plan().into_iter().filter(has_all_names));
    if !planned.is_empty() {
        return Ok(planned);
    }

    let chosen = |table: Vec<&str>| table.iter().position(|name| names.contains(name));
    let round = Round::at(tables().map(|table| chosen(table).unwrap_or(0)));
    let rounds = has_all_names(&round).then(|| vec![round]);
    rounds.with_context(|| {
        format!(
            "DOVETAIL_STRESS takes at most one name from each of {:?}",
            tables()
        )
    })
}

#[test]
fn the_plan_has_every_pair() {
    let (plan, mut tables) = (plan(), tables());
    for table in &mut tables {
        table.retain(|name| *name != "no-trouble");
    }

    for (nth, table) in tables.iter().enumerate() {
        for one in table {
            for other in tables[nth + 1..].iter().flatten() {
                let has_both =
                    |round: &Round| [one, other].iter().all(|name| round.names.contains(name));
                assert!(plan.iter().any(has_both), "{one} {other}");
            }
        }
    }
}

#[test]
fn a_round_can_be_repeated_by_its_name() {
    for round in plan() {
        assert_eq!(select(&round.to_string()).unwrap(), [round]);
    }

    let outside = select("no-trouble rewrite epoll").unwrap();
    let name = "deep-pipelines rewrite no-trouble 50-clients epoll";
    assert_eq!(outside[0].to_string(), name);
    assert!(select("snapshot rewrite").is_err());
}
