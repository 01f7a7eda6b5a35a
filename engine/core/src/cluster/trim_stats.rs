//! The fields of CLUSTER INFO about slot migrations, and about the deletion of the keys that they leave behind (active trim in Redis).

use crate::ctx::ServerCtx;

/// Counts the trims. One trim lasts until no slot waits for the deletion of its keys.
#[derive(Debug, Default)]
pub(crate) struct Trims {
    started: u64,
    completed: u64,
    /// Trims that ended early, for example because this node got the slots back.
    cancelled: u64,
    /// The keys that the running or the last trim has deleted.
    deleted_keys: u64,
}

impl Trims {
    const fn is_running(&self) -> bool {
        self.started > self.completed + self.cancelled
    }

    /// Starts a trim, unless one is running.
    pub(super) const fn begin(&mut self) {
        if !self.is_running() {
            self.started += 1;
            self.deleted_keys = 0;
        }
    }

    pub(super) const fn count_deleted(&mut self, keys: usize) {
        self.deleted_keys += keys as u64;
    }

    pub(super) const fn complete(&mut self) {
        self.completed += 1;
    }

    /// Ends the running trim, if there is one.
    pub(super) const fn cancel(&mut self) {
        self.cancelled = self.started - self.completed;
    }
}

/// The fields, without their common prefix `cluster_slot_migration_`.
pub(crate) fn migration_fields(ctx: &ServerCtx<'_>) -> [(&'static str, u64); 7] {
    let migrations = &*ctx.server.migrations;
    let tasks = migrations.running().filter(|job| !job.is_inherited).count();

    let trims = &migrations.trims;
    let mut keys = trims.deleted_keys;
    if trims.is_running() {
        for slot in migrations.slots.emptying().iter() {
            let left = ctx.keyspace.iter().map(|db| db.count_in_slot(slot) as u64);
            keys += left.sum::<u64>();
        }
    }

    [
        ("active_tasks", tasks as u64),
        ("active_trim_running", trims.is_running().into()),
        ("active_trim_current_job_keys", keys),
        ("active_trim_current_job_trimmed", trims.deleted_keys),
        ("stats_active_trim_started", trims.started),
        ("stats_active_trim_completed", trims.completed),
        ("stats_active_trim_cancelled", trims.cancelled),
    ]
}
