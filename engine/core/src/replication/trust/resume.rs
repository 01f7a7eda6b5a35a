//! Can a restarted primary resume at once, or whom must it hear first?

/// What a primary has loaded at its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Storage {
    /// Nothing, a snapshot, or an AOF that is blank or damaged.
    Doubtful,
    /// An intact AOF, which may lack the last writes before a crash.
    IntactAof,
    /// An intact AOF under `appendfsync always`, which has every write that was answered.
    SyncedAof,
}

/// Whether replicas or a replication log may have writes that a primary has lost in its restart. The primary must
/// allow for that, because a full resync from it would erase those writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Witness {
    /// It takes no data back, its data were never sent to a replica, or its cluster knows none.
    Nobody,
    Replicas,
    /// A replication log, and perhaps replicas.
    Log,
    /// The same for a node of a cluster.
    LogInCluster,
}

/// How a primary waits for its replication log to confirm that its data are current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogWait {
    /// There is no log, or it has confirmed the data.
    Over,
    /// An operator has promoted this follower. Only writes wait, until the log refuses or a minute has passed.
    AfterPromotion,
    /// A node of a cluster has loaded an intact AOF. It serves no data for up to a minute.
    Limited,
    /// The data may be old or missing. The server serves none until the log or an operator decides.
    Unlimited,
}

/// How a restarted primary begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    Serve,
    /// It waits briefly for offers of its replicas, and for its log.
    Check(LogWait),
}

impl Storage {
    pub(crate) const fn start(self, witness: Witness) -> Start {
        match (self, witness) {
            (_, Witness::Nobody) | (Self::SyncedAof, Witness::Replicas) => Start::Serve,
            (_, Witness::Replicas) => Start::Check(LogWait::Over),
            // Even an intact AOF may be an old one, and writes on top of it would be lost when the log answers.
            (_, Witness::Log) | (Self::Doubtful, _) => Start::Check(LogWait::Unlimited),
            // The nodes of a cluster learn of a successor over the bus, and accept no REPLICAOF to end the wait.
            (_, Witness::LogInCluster) => Start::Check(LogWait::Limited),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_synced_aof_needs_no_replica_and_every_start_needs_its_log() {
        for (storage, with_replicas, log_in_cluster) in [
            (
                Storage::Doubtful,
                Start::Check(LogWait::Over),
                LogWait::Unlimited,
            ),
            (
                Storage::IntactAof,
                Start::Check(LogWait::Over),
                LogWait::Limited,
            ),
            (Storage::SyncedAof, Start::Serve, LogWait::Limited),
        ] {
            assert_eq!(storage.start(Witness::Nobody), Start::Serve);
            assert_eq!(storage.start(Witness::Replicas), with_replicas);
            assert_eq!(
                storage.start(Witness::Log),
                Start::Check(LogWait::Unlimited)
            );
            assert_eq!(
                storage.start(Witness::LogInCluster),
                Start::Check(log_in_cluster)
            );
        }
    }
}
