//! How long does a restarted primary wait for its replication log?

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

impl Storage {
    /// How a primary that has loaded this waits for its replication log.
    pub(crate) const fn log_wait(self, is_in_cluster: bool) -> LogWait {
        match self {
            // The nodes of a cluster learn of a successor over the bus, and accept no REPLICAOF to end the wait.
            Self::IntactAof | Self::SyncedAof if is_in_cluster => LogWait::Limited,
            // Even an intact AOF may be an old one, and writes on top of it would be lost when the log answers.
            _ => LogWait::Unlimited,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cluster_node_with_an_aof_stops_waiting_for_its_log() {
        for (storage, in_cluster) in [
            (Storage::Doubtful, LogWait::Unlimited),
            (Storage::IntactAof, LogWait::Limited),
            (Storage::SyncedAof, LogWait::Limited),
        ] {
            assert_eq!(storage.log_wait(false), LogWait::Unlimited);
            assert_eq!(storage.log_wait(true), in_cluster);
        }
    }
}
