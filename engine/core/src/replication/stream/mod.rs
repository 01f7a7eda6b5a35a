//! The replication stream, which is the same in both roles: its IDs, and where it is kept.
//!
//! Shape: `history` names the stream, `backlog` has its end in memory, `aof_stream` describes it in the AOF, and `links`
//! pass it to a replication log.

pub(super) mod aof_stream;
pub(super) mod backlog;
pub(super) mod backlog_sizer;
pub(super) mod dropped_tail;
pub(super) mod history;
pub(super) mod link_stream;
pub(super) mod links;
