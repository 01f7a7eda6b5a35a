//! One attempt to replace a primary. `watched_primary::attempts` decides when an attempt begins.
//!
//! | module | what it does |
//! | --- | --- |
//! | `attempt` | goes through the stages, from the election to the promotion |
//! | `failover_to` | asks a primary that still works to swap roles with a replica |
//! | `reconfigure` | makes the other servers follow the new primary |

mod attempt;
mod failover_to;
mod reconfigure;

pub(crate) use attempt::{Abort, Attempt, Cause, FollowUp, Retry, StageOutcome};
pub(crate) use reconfigure::Reconf;
