//! The cost of replication, reconnects after a cut connection, lost writes, and failovers.
//!
//! Servers are controlled only with commands and INFO fields of Redis.

pub(super) mod acks;
pub(super) mod costs;
pub(super) mod failover;
mod group;
