//! What a server does for its replicas, and what it does to stay or stop being the primary.
//!
//! Shape: `resync` answers PSYNC, `transfer` sends snapshots, and `send` sends the stream to the `replicas`.
//! `failover`, `restart` and `stall` hold back writes while another server may be the better primary, and
//! `catch_up` copies the data of that server. `skipped_writes` finds the replicas that ignore commands which they do not know.
//!
//! Invariants:
//! - Changes that outgrow the output limit during a full resync come from the AOF, whose rewrites wait meanwhile
//!   (`disk_backlog::hold`).
//! - A snapshot does not count towards an output buffer limit. If full resyncs keep failing, they are retried less and
//!   less often.

pub(super) mod catch_up;
pub(super) mod disk_backlog;
pub(super) mod failover;
mod formats;
pub(super) mod leading;
pub(super) mod memory_limit;
pub(super) mod missing_modules;
pub(super) mod overruns;
mod pace;
pub(super) mod replicas;
pub(super) mod restart;
pub(super) mod resync;
pub(super) mod send;
pub(super) mod skipped_writes;
pub(super) mod stall;
pub(super) mod transfer;
pub(crate) mod wait;
