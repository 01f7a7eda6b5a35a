//! Persistence: RDB snapshots and the AOF, with BGSAVE, AOF rewrites, and loading at the start.
//!
//! Invariants (decisions 0007, 0016 and 0023):
//! - Under `appendfsync always`, output waits until all earlier changes are durable, except for reads whose declared
//!   keys have no unsynced change (`command::unsynced`, decision 0068, which also lists the limits of this guarantee).
//! - A snapshot is written by a child process, or in time slices by the event loop. Before a record changes,
//!   `dovetail_memory::capture` passes the old version to a snapshot in slices. Writers wait while its buffers are full,
//!   so for slow replicas it continues in a file (`transfer_file`).
//! - A save never exhausts the memory. It is cancelled, and begins again (`give_way`).
//! - While switching between two persistence backends that both have an AOF, the server writes both AOFs until the new
//!   one is complete. A separate file records which AOF is complete.
//! - After a full resync, the server confirms no write that a restart would lose: the received snapshot is the base of the new
//!   AOF, or else replies wait for the rewrite (`aof::restart_aof`).
//! - Closing the AOF cancels an unfinished hot backup.

mod aof;
mod aof_position;
mod api;
mod backend;
mod backup;
mod begin_save;
mod bgsave;
mod caches;
mod checkpoint;
pub(crate) mod commands;
mod copies;
mod early_slices;
mod erasure;
mod exit;
mod forkless;
mod give_way;
mod held_writes;
mod history;
pub(crate) mod info;
mod load;
mod locks;
mod received_snapshot;
mod replay_cost;
mod save;
mod save_method;
mod schedule;
mod seed;
mod sending;
mod set_aside;
mod spare_room;
mod spared_copies;
mod state;
mod store;
mod text_file;
mod transfer_file;
mod write_dataset;

pub(crate) use aof::{
    apply_config, flush_aof, next_aof_flush, prepare_aof_for_promotion, restart_aof,
    run_scheduled_aof_switch,
};
pub(crate) use aof_position::STORED_OFFSET_LIMIT;
pub(crate) use backend::selected_name;
pub(crate) use backup::continue_backup;
pub(crate) use begin_save::ReplicaSnapshot;
pub(crate) use bgsave::{
    WriteBackProgress, begin_due_save, cancel_running_save, check_save, feed_snapshot,
    next_snapshot_step, release_writers, report_fork, save_context, save_empty_snapshot,
    start_save, write_snapshot_slice,
};
pub(crate) use checkpoint::write_back_slice;
pub(crate) use erasure::erase_slice;
pub(crate) use exit::{is_all_in_aof, prepare_shutdown};
pub(crate) use give_way::watch_save;
pub(crate) use held_writes::HeldWrites;
pub(crate) use history::keep_history;
pub(crate) use load::end::record_expired;
pub(crate) use load::reload::{Reload, request_reload};
pub use load::snapshot::SnapshotCheck;
pub(crate) use load::snapshot::check_snapshot;
pub(crate) use load::{Loaded, Loader, receiving_options};
pub(crate) use received_snapshot::ReceivedSnapshot;
pub(crate) use save::{FinishedSave, report_listpack_form};
pub(crate) use seed::{ReceivedSeed, Seed, obstacle_to_seeding, seed_format, write_back_for_seed};
pub(crate) use set_aside::{begin_set_aside, continue_set_aside, keep_room_for_aof};
pub(crate) use state::{PersistenceRestriction, PersistenceState, RunningSave, folder};
pub(crate) use text_file::{
    append_text, read_text, read_text_if_present, remove_file, replace_text, with_file,
};
pub(crate) use transfer_file::{Attempt, REMOVAL_TIME, check_transfer_room};
