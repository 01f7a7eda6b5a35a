//! What a server does to follow its primary.
//!
//! Shape: `connection` leads through the `handshake`, at whose end the replica asks for a sync (`sync_request`),
//! unless it must first save data that its primary has lost (`lost_data`). It then gets a snapshot if it needs one
//! (`receive_snapshot`), and executes the stream (`apply`).
//!
//! Invariants:
//! - A replica's offset moves back only over commands that have changed no data, and only to where its primary has left
//!   the stream (`rewind`). In a linearizable shard, it can also move back over writes, whose keys the replica then
//!   *repairs* (`quorum::repair`, decision 0038). Until that is done, it keeps its old position and votes, but
//!   acknowledges nothing, serves no data, is not copied from and never leads.
//! - A replica executes everything it has received before it reconnects, leaves its primary or shuts down
//!   (`apply::execute_received`).
//! - A replica never skips a change. If a change fails, the replica stops there. The exception is a replica that
//!   accepts writes or evicts keys, which skips changes that fail because its data differs. A repair skips the changes
//!   of keys that it will replace.
//! - A replica discards its data only for a snapshot that it can load.

pub(super) mod apply;
pub(super) mod connection;
pub(super) mod disconnect;
pub(super) mod durable_offset;
pub(super) mod handshake;
pub(super) mod lost_data;
pub(super) mod origin;
pub(super) mod own_changes;
pub(super) mod primary_state;
pub(super) mod receive_snapshot;
pub(super) mod received_stream;
pub(super) mod rewind;
pub(super) mod snapshot_framing;
pub(super) mod sync_request;
