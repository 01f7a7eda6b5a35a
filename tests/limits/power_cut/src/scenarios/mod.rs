//! What happens before a cut, and what must be true after it.

mod backup;
mod failed_write;
mod replica;
mod shard;
mod single;

use anyhow::Result;

use crate::machine::Machine;
use crate::promises::{Promised, Promises};
use crate::server::CommandLine;

pub(crate) use backup::Backup;
pub(crate) use failed_write::FailedWrite;
pub(crate) use replica::Replica;
pub(crate) use shard::Shard;
pub(crate) use single::Single;

/// The writes to each list between two actions of the operator. With more, few cuts would hit those actions.
const WRITES: usize = 4;

/// A value lives for one series of rounds, which begins with empty file systems.
pub(crate) trait Scenario: Sized {
    /// The number of machines that lose power together.
    const MACHINES: usize = 1;
    /// The length of a series. Each round but the first begins on what a cut has left, so cuts also hit recoveries.
    const ROUNDS: usize = 3;

    fn new(command: &CommandLine) -> Result<Self>;

    /// Runs the servers while the power is on, and notes what they promise.
    fn run(
        &self,
        command: &CommandLine,
        machines: &[Machine],
        promises: &mut Promises,
    ) -> Result<()>;

    /// Starts the servers after a cut, without any repair, and checks their data.
    fn verify(
        &self,
        command: &CommandLine,
        machines: &[Machine],
        promised: &Promised,
    ) -> Result<()>;
}
