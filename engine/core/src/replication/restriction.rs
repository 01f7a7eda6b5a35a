//! Which commands a server refuses because of its role and its replicas, and with which error.

use super::roles::Purpose;
use super::state::Replication;
use dovetail_base::Micros;
use dovetail_config::{Config, Text};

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
    /// Commands that use the dataset are refused: the replica has never had the data of its primary.
    LacksData {
        /// Whether writes would be refused even if the replica had them.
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

/// The error of a primary that no majority confirms. Its first word makes client libraries look for the primary again.
pub(crate) const fn no_quorum_error(is_in_cluster: bool) -> &'static str {
    if is_in_cluster {
        "CLUSTERDOWN No majority of the copies confirms that this node is the master. The command has changed no data."
    } else {
        "READONLY No majority of the copies confirms that this server is the master. The command has changed no data."
    }
}

impl Replication {
    /// The commands that this server refuses now because of its replication state.
    #[must_use]
    #[inline]
    pub(crate) const fn restriction(&self) -> ReplicationRestriction {
        self.restriction
    }

    /// Whether reads are refused because the data may be outdated: on a replica out of sync, or a primary that has
    /// lost data.
    #[must_use]
    pub(crate) const fn has_stale_data(&self) -> bool {
        matches!(
            self.restriction,
            ReplicationRestriction::Stale { .. }
                | ReplicationRestriction::BehindReplica
                | ReplicationRestriction::AwaitsLog
        )
    }

    /// Whether the replication state may refuse a command, so that it cannot take the fast path.
    /// `writes` tells whether the command may write, or change the role.
    #[must_use]
    #[inline]
    pub(crate) fn may_restrict(&self, writes: impl FnOnce() -> bool) -> bool {
        match self.restriction {
            ReplicationRestriction::None if !self.is_replica() => false,
            ReplicationRestriction::Stale { .. }
            | ReplicationRestriction::LacksData { .. }
            | ReplicationRestriction::BehindReplica => true,
            _ => self.needs_majority || writes(),
        }
    }

    /// The error for a refused command. `writes` is whether the command would write.
    #[must_use]
    pub(crate) const fn restriction_error(&self, writes: bool) -> &'static str {
        const READ_ONLY: &str = "READONLY You can't write against a read only replica.";
        match self.restriction {
            ReplicationRestriction::None | ReplicationRestriction::ReadOnly => READ_ONLY,
            ReplicationRestriction::Stale { is_read_only }
            | ReplicationRestriction::LacksData { is_read_only }
                if is_read_only && writes =>
            {
                READ_ONLY
            }
            // Client libraries retry after LOADING, or ask another server.
            ReplicationRestriction::LacksData { .. } => {
                "LOADING This replica has not received the data of its master yet. See master_link_status in INFO."
            }
            ReplicationRestriction::Stale { .. } => {
                "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'."
            }
            ReplicationRestriction::TooFewReplicas => {
                "NOREPLICAS Not enough good replicas to write."
            }
            ReplicationRestriction::NoQuorum { is_in_cluster } => no_quorum_error(is_in_cluster),
            ReplicationRestriction::Stalled => {
                "NOREPLICAS This server was suspended and may have been replaced as master."
            }
            ReplicationRestriction::BehindReplica => {
                "NOREPLICAS Recovering data from a replica. Try again later."
            }
            ReplicationRestriction::AwaitsLog => {
                "LOADING The replication log has not confirmed that the data of this server are current. See replication_log_problem in INFO."
            }
        }
    }

    /// The address to which this replica can send clients. `None` if it follows a log, which has no port, or a server that may
    /// not be the primary: during FAILOVER, and while it only copies data back.
    pub(crate) fn primary_for_clients(&self) -> Option<(&Text, u16)> {
        let primary = self.primary()?;
        (primary.purpose == Purpose::Follow && primary.port() != 0)
            .then(|| (primary.host(), primary.port()))
    }

    /// Notes that this replica has lost the data of its primary, or has got them. Call [`Self::update_restriction`] next.
    pub(crate) fn set_lacks_data(&mut self, lacks_data: bool) {
        if let Some(primary) = self.primary_mut() {
            primary.lacks_data = lacks_data;
        }
    }

    /// Updates which commands are refused.
    pub(crate) fn update_restriction(&mut self, now: Micros, config: &Config) {
        self.restriction = self.restriction_at(now, config);
    }

    pub(super) fn restriction_at(&self, now: Micros, config: &Config) -> ReplicationRestriction {
        use ReplicationRestriction as Refuses;
        let is_in_cluster = config.cluster.cluster_enabled;
        let is_read_only = config.replication.replica_read_only;
        let serves_stale_data = config.replication.replica_serve_stale_data;
        let check = self.restart_check();

        // The first matching arm wins. `Some` is a replica, and `None` a primary.
        match self.primary() {
            Some(_) if self.is_copying_as_nominee() => Refuses::NoQuorum { is_in_cluster },
            Some(_) if self.has_diverged_keys() => Refuses::NoQuorum { is_in_cluster },
            Some(_) if self.is_copying_lost_data() => Refuses::BehindReplica,
            // During a FAILOVER clients are paused, not refused: their writes go to the new primary or continue here.
            Some(primary) if primary.promotion().is_some() && !self.needs_majority => Refuses::None,
            Some(primary) if !primary.is_online() && !serves_stale_data => {
                Refuses::Stale { is_read_only }
            }
            Some(primary) if primary.lacks_data => Refuses::LacksData { is_read_only },
            Some(_) if is_read_only => Refuses::ReadOnly,
            Some(_) => Refuses::None,
            None if self.needs_majority && !self.is_confirmed_primary() => {
                Refuses::NoQuorum { is_in_cluster }
            }
            None if self.steps_down() => Refuses::BehindReplica,
            None if check.is_some_and(|check| check.refuses_requests(now)) => Refuses::AwaitsLog,
            None if self.is_stalled() => Refuses::Stalled,
            None if self.lacks_replicas(now, config) => Refuses::TooFewReplicas,
            None => Refuses::None,
        }
    }

    fn lacks_replicas(&self, now: Micros, config: &Config) -> bool {
        let this = &config.replication;
        let wanted = this.min_replicas_to_write;
        let lag = this.min_replicas_max_lag_secs;
        wanted > 0 && lag > 0 && self.good_replicas(now, lag) < wanted as usize
    }
}
