//! The table of acknowledgement policies, and threads for replication links that block.

mod ack_count;
mod thread;

pub use thread::{on_thread, read_on_thread, store_on_threads};

use ack_count::AckCount;
use dovetail_seam::replication::{ASYNCHRONOUS, AckPolicyEntry};

/// All policies. The directive `replication-mode` selects one by its name.
pub static ACK_POLICIES: &[AckPolicyEntry] = &[
    ASYNCHRONOUS,
    // The primary is one of the `copies`, so it needs only `copies / 2` replicas for a majority.
    AckPolicyEntry::new("quorum", |copies, _| {
        Box::new(AckCount::new("quorum", copies / 2))
    }),
    AckPolicyEntry::new("all", |copies, _| {
        Box::new(AckCount::new("all", copies.saturating_sub(1)))
    }),
];
