//! One attempt to replace a primary. `watch::attempts` decides when an attempt begins.
//!
//! | module | what it does |
//! | --- | --- |
//! | `attempt` | goes through the stages, from the election to the promotion |
//! | `fence` | collects the promises of the replicas |
//! | `handover` | asks a primary that still works to hand over |
//! | `reconfigure` | makes the other servers follow the new primary |

mod attempt;
mod fence;
mod handover;
mod reconfigure;

pub(crate) use attempt::{Abort, Attempt, Cause, FollowUp, Retry, Step};
pub(crate) use reconfigure::Reconf;
