//! The state machines of atomic slot migration: [`export`] for the source, and [`import`] for the target.
//!
//! Shape: each side has one enum of phases. The server translates messages, timers and facts of the
//! bus into events, gives them to `step`, and performs the action that `step` returns. The machines
//! know no keys, no connections and no bytes. So `model` can explore all orders of their events.
//! Invariant: at any time at most one of the two nodes accepts writes to the slots (decision 0021). A Valkey source can
//! break this rule, if it abandons the migration while the target is taking over.

pub mod export;
mod failure;
pub mod import;
#[cfg(test)]
mod model;
mod rule;
mod stage;

pub use failure::Failure;
pub use stage::{Operation, Stage};

use dovetail_base::Micros;

/// How long a target that runs Dovetail may use `FAILOVER-GRANTED`, counted from its
/// `REQUEST-FAILOVER`.
pub const LEASE: Micros = Micros::from_secs(2);
