//! The replication stream, which is the same in both roles: its IDs, and where it is kept.
//!
//! Shape: `history` names the stream, `backlog` has its end in memory, `aof_stream` describes it in the AOF, and `links`
//! pass it to a replication log.
//!
//! Invariants:
//! - The backlog keeps everything that a replica or a link still needs.
//! - If there are two primaries, only one of them can write to a link's log. Under `quorum` and `all`, that is the one
//!   with the higher epoch, and the log gets only changes that a majority has confirmed (`link_stream`).
//! - With a replication log, the AOF describes the replication stream byte for byte, and a snapshot that replaces
//!   records carries the backlog (`aof_stream`). A server therefore knows its position and its backlog after a crash or
//!   a full resync, and the log continues without a gap.
//! - Without a log, the AOF describes the stream too, except for the contents of published messages. A replica that the
//!   backlog in memory cannot serve resumes from the AOF and the files that rewrites have replaced (`disk_backlog`,
//!   decision 0055). It gets only batches of this server's own history, and each complete batch must match its
//!   checksum.

pub(super) mod aof_stream;
pub(super) mod backlog;
pub(super) mod backlog_sizer;
pub(super) mod dropped_tail;
pub(super) mod history;
pub(super) mod link_stream;
pub(super) mod links;
