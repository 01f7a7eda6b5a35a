//! Stores the replication stream in the AOF, so that replicas and a replication log continue without a gap after a crash.
//!
//! Shape: replicas and the log trail the server, so they can still need the end of the stream after a restart. The records of an AOF
//! are already the bytes of the stream, with a few exceptions: only the stream has heartbeats and published messages,
//! a script can send different changes to each, and a replica records some commands in another form. Annotations
//! (`note`) say where each batch of records begins in the stream, and spell out every difference. They are part of the
//! same write as the records, so they need no fsync of their own.
//!
//! | module | what it does |
//! | --- | --- |
//! | `note` | the format of the annotations |
//! | `writer` | annotates each batch of records |
//! | `saved` | puts the backlog into a snapshot that replaces the AOF, or the dataset of a replica |
//! | `loader` | rebuilds the position and the backlog while a dataset is loaded |
//! | `decoder` | rebuilds the stream for a replica that resumes from disk |
//! | `messages` | leaves out published messages, unless a replication log needs them |
//!
//! Invariants: 1. annotations never change which records the AOF has; 2. wherever an AOF is cut off, the loader finds
//! either the exact position of the loaded data or none; 3. a rebuilt backlog has the original bytes, except for
//! the messages that were left out.
//! Not here: comparing the position with the end of the log, which the link does with what INFO reports.

mod decoder;
mod loader;
mod messages;
mod note;
mod saved;
#[cfg(test)]
mod tests;
mod writer;

pub(in crate::replication) use decoder::{FileStart, StreamDecoder};
pub(crate) use loader::StreamLoader;
pub(crate) use saved::SavedBacklog;
pub(in crate::replication) use writer::{StreamWriter, aof_has_id, describe_before_trimming};
pub(crate) use writer::{describe_heartbeats, keep_aof_current};
