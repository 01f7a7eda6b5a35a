//! Replication: the comparison of its modes, resyncs, consistency, failover by Sentinel, and a lock with a TTL.
//!
//! Servers are controlled only with commands and INFO fields of Redis.

pub(crate) mod consistency;
pub(crate) mod failover;
pub(crate) mod link;
pub(crate) mod lock;
pub(crate) mod modes;
pub(crate) mod resync;
mod screen;
pub(crate) mod sentinels;

use std::thread;

use anyhow::{Result, anyhow};

use crate::parameters::{Parameter, values_of};
use crate::record::Row;
use crate::round::{Round, Trial};

const PARALLEL: Parameter<bool> = Parameter::switch(
    "parallel",
    "run all trials of a round at the same time, each with its own servers",
);

/// Measures every system in every scenario, in two steps. `prepare` starts the servers, one trial after the other.
/// `run` mostly waits, so with `parallel=yes` all trials of the round take this step at the same time.
fn measure_in_steps<T: Send>(
    round: &mut Round,
    prepare: fn(Trial<'_>, &mut Row) -> Result<T>,
    run: fn(T, &mut Row) -> Result<()>,
) -> Result<()> {
    if values_of(&round.params, PARALLEL.name) != ["yes"] {
        return round.measure_each(|trial, row| run(prepare(trial, row)?, row));
    }

    let (mut states, mut rows) = (Vec::new(), Vec::new());
    round.measure_each(|trial, empty| {
        let mut row = empty.clone();
        states.push(prepare(trial, &mut row)?);
        rows.push(row);
        Ok(())
    })?;

    let results: Vec<Result<()>> = thread::scope(|scope| {
        let trials = states.into_iter().zip(&mut rows);
        let threads = trials.map(|(state, row)| scope.spawn(move || run(state, row)));
        let ended = Vec::from_iter(threads)
            .into_iter()
            .map(|thread| thread.join());
        ended
            .map(|result| result.unwrap_or_else(|_| Err(anyhow!("a trial has panicked"))))
            .collect()
    });

    // Record the results even if the deadline has passed meanwhile.
    round.deadline = None;
    let mut ended: Vec<_> = rows.into_iter().zip(results).collect();
    round.measure_each(|_, row| {
        let is_same = |other: &Row| other.key() == row.key();
        let Some(index) = ended.iter().position(|(other, _)| is_same(other)) else {
            return Ok(());
        };
        let (measured, result) = ended.swap_remove(index);
        *row = measured;
        result
    })
}
