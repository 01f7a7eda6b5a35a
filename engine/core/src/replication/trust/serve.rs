//! May this server serve, and which commands does it refuse?

/// The commands that this server refuses now because of its replication state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ReplicationRestriction {
    /// No command is refused.
    #[default]
    None,
    /// Writes are refused: this server is a replica.
    ReadOnly,
    /// Commands that use the dataset are refused: the replica is not in sync with its primary.
    Stale {
        /// Whether writes would be refused even if the replica were in sync.
        is_read_only: bool,
    },
    /// Writes are refused: fewer than `min-replicas-to-write` replicas are connected.
    TooFewReplicas,
    /// Commands that use the dataset are refused: no majority confirms that this server is the primary.
    NoQuorum {
        /// Clients of a cluster expect another error.
        is_in_cluster: bool,
    },
    /// Writes are refused: the process was suspended and may have been replaced as primary.
    Stalled,
    /// Commands that use the dataset are refused: this primary has restarted and lost data that a replica still has.
    BehindReplica,
    /// Commands that use the dataset are refused: this primary has restarted, and its log has not confirmed its data.
    AwaitsLog,
}

/// The state of a server in its role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It was made the primary of a linearizable shard, and no majority confirms it.
    Unconfirmed,
    /// A restarted primary copies its lost data back, or waits for the replica that has them to take over.
    LostData,
    /// A restarted primary has not been confirmed by its replication log, and will not be soon.
    AwaitingLog,
    /// A primary was suspended, and may have been replaced.
    Stalled,
    /// A primary has fewer than `min-replicas-to-write` replicas.
    LackingReplicas,
    /// Any other primary.
    Leading,
    /// A former primary waits for the target of its FAILOVER.
    HandingOver,
    /// A replica gets the changes of its primary.
    Following,
    /// Any other replica.
    Disconnected,
}

/// The directives that decide what a server refuses in its [`Standing`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServeRules {
    pub(crate) is_read_only: bool,
    pub(crate) serves_stale_data: bool,
    pub(crate) is_in_cluster: bool,
}

impl Standing {
    pub(crate) const fn restriction(self, rules: ServeRules) -> ReplicationRestriction {
        let ServeRules {
            is_read_only,
            serves_stale_data,
            is_in_cluster,
        } = rules;
        match self {
            Self::Unconfirmed => ReplicationRestriction::NoQuorum { is_in_cluster },
            Self::LostData => ReplicationRestriction::BehindReplica,
            Self::AwaitingLog => ReplicationRestriction::AwaitsLog,
            Self::Stalled => ReplicationRestriction::Stalled,
            Self::LackingReplicas => ReplicationRestriction::TooFewReplicas,
            Self::Disconnected if !serves_stale_data => {
                ReplicationRestriction::Stale { is_read_only }
            }
            Self::Following | Self::Disconnected if is_read_only => {
                ReplicationRestriction::ReadOnly
            }
            // During a FAILOVER clients are paused, not refused: their writes go to the new primary or continue here.
            Self::Leading | Self::HandingOver | Self::Following | Self::Disconnected => {
                ReplicationRestriction::None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::trust::documented::assert_table;

    /// The columns of the table.
    #[derive(Clone, Copy, Debug)]
    enum Directives {
        Default,
        Writable,
        NoStale,
        WritableNoStale,
    }

    #[test]
    fn every_restriction_is_the_documented_one() {
        let standings = [
            Standing::Unconfirmed,
            Standing::LostData,
            Standing::AwaitingLog,
            Standing::Stalled,
            Standing::LackingReplicas,
            Standing::Leading,
            Standing::HandingOver,
            Standing::Following,
            Standing::Disconnected,
        ];
        let columns = [
            Directives::Default,
            Directives::Writable,
            Directives::NoStale,
            Directives::WritableNoStale,
        ];

        for is_in_cluster in [false, true] {
            assert_table("Standing", &standings, &columns, |standing, column| {
                let rules = ServeRules {
                    is_read_only: matches!(column, Directives::Default | Directives::NoStale),
                    serves_stale_data: matches!(column, Directives::Default | Directives::Writable),
                    is_in_cluster,
                };
                let restriction = standing.restriction(rules);

                // The table leaves out the fields, which only select the text of the error.
                match restriction {
                    ReplicationRestriction::Stale { is_read_only } => {
                        assert_eq!(is_read_only, rules.is_read_only)
                    }
                    ReplicationRestriction::NoQuorum { is_in_cluster } => {
                        assert_eq!(is_in_cluster, rules.is_in_cluster)
                    }
                    _ => {}
                }
                restriction
            });
        }
    }
}
