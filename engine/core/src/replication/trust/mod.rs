//! Decides whose data to trust: has that primary lost data, and whom does a restart wait for?
//!
//! Shape: each answer is a pure function of named states. Nothing here sees the server.
//! Not here: collecting the inputs and acting on the answers (`lost_data`, `restart`), and the votes of a
//! linearizable shard (`quorum`).
//!
//! Invariant: a restarted primary with a replication log serves no data until the log, a replica, an election or an
//! operator establishes which data is current. Only a cluster node with an AOF stops waiting after a minute.

mod follow;
mod report;
mod restart_check;

pub(super) use follow::DataLoss;
pub use follow::{DataLossPolicy, DatasetSummary};
pub use report::ServerReport;
pub(super) use restart_check::{LogWait, Offer, REPLICA_WAIT, RestartCheck};
