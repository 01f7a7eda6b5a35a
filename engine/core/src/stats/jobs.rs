//! The time that each kind of background work has taken.

/// Makes [`Job`] from rows: the variant, and its name in `INFO debug`.
macro_rules! jobs {
    ($($(#[$doc:meta])* $job:ident $name:literal,)*) => {
        /// Work that the executor does in slices, between the requests of clients.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Job {
            $($(#[$doc])* $job,)*
        }

        impl Job {
            /// All jobs, each with its field in `INFO debug`.
            pub(crate) const ALL: &[(Self, &str)] = &[$((Self::$job, concat!("eventloop_duration_", $name, "_sum")),)*];
        }
    };
}

jobs! {
    /// Removing expired keys.
    Expiry "expiry",
    /// Evicting keys in the background, in addition to the evictions that commands trigger.
    Eviction "eviction",
    /// Spilling values at the end of an iteration, and waiting for the store to take them while all clients wait.
    Spilling "spilling",
    /// Reading cold values while all clients wait.
    BlockingRead "blocking_read",
    /// Freeing deleted values, and returning empty pages to the system.
    LazyFree "lazyfree",
    /// Active defragmentation of the databases.
    Defrag "defrag",
    /// Compressing and decompressing the strings that are stored already.
    Compression "compression",
    /// Writing a snapshot without a child process, or sending one from files.
    Snapshot "snapshot",
    /// Writing changed values to the cold store ahead of a checkpoint.
    WriteBack "write_back",
    /// Computing a long result, such as that of BITOP or of a search.
    Computation "computation",
    /// The background work of modules, such as building an index.
    Modules "modules",
    /// Encoding records for change data capture.
    Cdc "cdc",
    /// Sending the keys of hash slots to another node.
    SlotExport "slot_export",
    /// Storing the keys that another node sends.
    SlotImport "slot_import",
    /// Deleting the keys of hash slots.
    SlotDeletion "slot_deletion",
}

/// The total run time of each [`Job`], in nanoseconds.
#[derive(Clone, Debug, Default)]
pub(crate) struct JobTimes([u64; Job::ALL.len()]);

impl JobTimes {
    /// Adds the nanoseconds of a slice.
    pub(crate) const fn add(&mut self, job: Job, nanos: u64) {
        self.0[job as usize] += nanos;
    }

    /// The nanoseconds of all slices of a job.
    #[must_use]
    pub(crate) const fn nanos(&self, job: Job) -> u64 {
        self.0[job as usize]
    }
}
