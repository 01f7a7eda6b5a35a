//! What a server does to follow its primary.
//!
//! Shape: `connection` leads through the `handshake`, at whose end the replica may refuse to sync (`sync_refusal`). It
//! then gets a snapshot if it needs one (`receive_snapshot`), and executes the stream (`apply`).

pub(super) mod apply;
pub(super) mod connection;
pub(super) mod disconnect;
pub(super) mod durable_offset;
pub(super) mod handshake;
pub(super) mod own_changes;
pub(super) mod primary_state;
pub(super) mod receive_snapshot;
pub(super) mod received_stream;
pub(super) mod rewind;
pub(super) mod snapshot_framing;
pub(super) mod sync_refusal;
