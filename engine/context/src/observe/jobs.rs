//! The time that each kind of background work has taken.

/// Work that the executor does in slices, between the requests of clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    /// Removing expired keys.
    Expiry,
    /// Evicting keys beyond those that commands evict themselves.
    Eviction,
    /// Compacting the databases.
    Defrag,
    /// Writing a snapshot without a child process.
    Snapshot,
    /// Computing a long result, such as that of BITOP.
    Computation,
    /// Sending the keys of hash slots to another node.
    SlotExport,
    /// Storing the keys that another node sends.
    SlotImport,
    /// Deleting the keys of hash slots.
    SlotDeletion,
}

impl Job {
    /// All jobs, each with its field in `INFO debug`.
    pub const ALL: [(Self, &str); 8] = [
        (Self::Expiry, "eventloop_duration_expiry_sum"),
        (Self::Eviction, "eventloop_duration_eviction_sum"),
        (Self::Defrag, "eventloop_duration_defrag_sum"),
        (Self::Snapshot, "eventloop_duration_snapshot_sum"),
        (Self::Computation, "eventloop_duration_computation_sum"),
        (Self::SlotExport, "eventloop_duration_slot_export_sum"),
        (Self::SlotImport, "eventloop_duration_slot_import_sum"),
        (Self::SlotDeletion, "eventloop_duration_slot_deletion_sum"),
    ];
}

/// The nanoseconds of each [`Job`].
#[derive(Clone, Debug, Default)]
pub struct JobTimes([u64; Job::ALL.len()]);

impl JobTimes {
    /// Adds the nanoseconds of a slice.
    pub const fn add(&mut self, job: Job, nanos: u64) {
        self.0[job as usize] += nanos;
    }

    /// The nanoseconds of all slices of a job.
    #[must_use]
    pub const fn nanos(&self, job: Job) -> u64 {
        self.0[job as usize]
    }
}
