//! Has a primary lost data that its replica still has?
//!
//! Shape: before PSYNC, a replica sends INFO, which every server knows ([`ServerReport`]). It compares the replication IDs
//! and offsets in the reply with its own ([`Evidence`]), and counts keys only where those prove nothing.
//! Not here: what the replica does about a loss (`replica::lost_data`).

use super::report::ServerReport;
use crate::replication::stream::history::{Ancestors, History, ReplicationId};

/// How much of its own data a replica expects to lose when it syncs with its primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DataLossPolicy {
    /// No data may be lost. The primary is the same server as before, or the one in the configuration.
    #[default]
    Nothing,
    /// The last few writes may be lost. Sentinel has chosen this primary, and the previous one may have been ahead.
    LastWrites,
    /// All data may be lost. An operator has asked for this primary, or the nodes of the cluster have agreed on it.
    Everything,
}

/// Describes the data that a server would discard if it followed another server.
#[derive(Clone, Debug)]
pub struct DatasetSummary {
    /// The `run_id` of the primary that this server followed last. If that same process lacks keys, commands have
    /// deleted them: they were not lost.
    pub source: Option<Vec<u8>>,
    /// The replication ID of the data, and the offset after their last change. `None` if unknown: the data come from
    /// an AOF, or the server has never had a replica.
    pub position: Option<(ReplicationId, u64)>,
    /// The earlier replication IDs of the data.
    pub ancestors: Ancestors,
    /// The last [`ServerReport::tail_dropped_at`] that these data have accepted. `None` if their holder keeps no record of that.
    pub tail_dropped_at: Option<u64>,
    /// Keys that have not expired.
    pub keys: u64,
    /// `replica-min-keys-percent`: if the replication IDs do not show who has more data, the other server must have
    /// at least this percentage of `keys`.
    pub keys_min_percent: u64,
    /// Whether writes were confirmed to clients only after replicas had them. Then no write may be lost, so a
    /// primary with an unknown replication history counts as having lost some.
    pub are_acknowledged: bool,
}

/// The data that a replica would lose in a sync, because its primary lacks them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataLoss {
    /// Which data the other server lacks, as text for the server's log.
    pub reason: String,
    /// Whether the replica can offer its data to the other server, because that server would lose nothing by taking
    /// them.
    pub can_be_offered: bool,
    /// Whether a failover has given these data up, although they are most of the keys.
    pub is_given_up: bool,
}

/// What a replica learns when it compares another server's data with its own, before a sync would replace them. The
/// replica takes the first variant that applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Evidence {
    /// Its history includes the replica's last change, or the replica's data came from this very process.
    HasAll,
    /// It has dropped the damaged end of its AOF since the replica last followed it.
    DroppedTail,
    /// The replica does not know the position of its own data.
    Incomparable,
    /// Clients have written all its keys since it started without data.
    StartedEmpty,
    /// It has an earlier state of the replica's history.
    Older,
    /// It has another history.
    Unrelated,
    /// It does not know where its data come from.
    NoHistory,
}

impl Evidence {
    /// Why the other server is known to have lost data.
    const fn reason(self) -> &'static str {
        match self {
            Self::DroppedTail => "it has dropped the damaged end of its AOF",
            Self::StartedEmpty => "it has restarted without data",
            Self::Older => "it has come back with older data",
            Self::NoHistory => "it has restarted, and may lack acknowledged writes",
            Self::HasAll | Self::Incomparable | Self::Unrelated => "it has other data",
        }
    }
}

impl DatasetSummary {
    /// The earlier replication IDs of the data of server `other`: those in its INFO, plus those that this server can
    /// infer.
    #[must_use]
    pub fn ancestors_of(&self, other: &ServerReport) -> Ancestors {
        let mut known = other.ancestors;
        if known.is_empty()
            && let Some((id, end)) = self.position
            && other.history.continues(id, end)
        {
            known = self.ancestors;
            known.add(id, end);
        }
        if let Some((id, end)) = other.history.previous {
            known.add_fork(id, end, other.has_promotion_from(id));
        }
        known
    }

    /// Whether these data and those of `other` have no replication ID in common.
    #[must_use]
    pub(crate) fn is_unrelated_to(&self, other: &ServerReport) -> bool {
        let theirs = self.ancestors_of(other);
        let mut own = self.ancestors.ids().chain(self.position.map(|(id, _)| id));
        !own.any(|id| {
            id != ReplicationId::NONE && (id == other.history.id || theirs.end_of(id).is_some())
        })
    }

    /// How many keys a primary must have at least to replace this dataset, if the replication IDs do not show who is
    /// ahead.
    #[must_use]
    pub const fn keys_min(&self) -> u64 {
        let hundredths = self.keys.saturating_mul(self.keys_min_percent);
        hundredths.div_ceil(100)
    }

    /// The replication IDs of `other` that can be compared with this server's. Leaves out its previous ID if the
    /// origin of its data is unknown and it shares no earlier ID with this server: that ID then proves nothing.
    fn comparable_history(&self, other: &ServerReport) -> History {
        let own = || self.ancestors.ids().chain(self.position.map(|(id, _)| id));
        let is_common = |id| id != ReplicationId::NONE && own().any(|own| own == id);
        let is_unknown = other.ancestors.include(ReplicationId::NONE, 0);
        if is_unknown && !other.ancestors.ids().any(is_common) {
            History::new(other.history.id)
        } else {
            other.history
        }
    }

    /// Whether a failover has replaced these data with those of `other`: where the two histories part, the other one
    /// continues with a promotion, and this one does not.
    fn is_superseded_by(&self, other: &ServerReport) -> bool {
        let Some((own_id, _)) = self.position else {
            return false;
        };

        let theirs = self.ancestors_of(other);
        let is_shared = |id: &ReplicationId| {
            *id != ReplicationId::NONE && (*id == other.history.id || theirs.end_of(*id).is_some())
        };
        let last_shared = self.ancestors.ids().chain([own_id]).rfind(is_shared);
        last_shared.is_some_and(|id| {
            other.has_promotion_from(id) && (id == own_id || !self.ancestors.has_promotion_from(id))
        })
    }

    /// Compares these data with those of `other`, whose comparable history is `theirs`.
    fn evidence(&self, other: &ServerReport, theirs: &History) -> Evidence {
        let is_source = other.is_primary && self.source.as_ref() == Some(&other.run_id);
        let has_change = |(id, end)| theirs.continues(id, end) || other.ancestors.include(id, end);
        if is_source || self.position.is_some_and(has_change) {
            return Evidence::HasAll;
        }
        if self
            .tail_dropped_at
            .is_some_and(|accepted| accepted < other.tail_dropped_at)
        {
            return Evidence::DroppedTail;
        }
        let Some((own_id, _)) = self.position else {
            return Evidence::Incomparable;
        };

        match theirs.previous {
            _ if other.has_started_empty && self.ancestors.end_of(theirs.id).is_none() => {
                Evidence::StartedEmpty
            }
            Some((id, end)) if id == own_id || self.ancestors.include(id, end) => Evidence::Older,
            Some(_) => Evidence::Unrelated,
            // This server was promoted from that very stream, and has been a primary itself.
            None if self.ancestors.has_promotion_from(theirs.id) => Evidence::Unrelated,
            // A replica has no previous ID after a full resync, but it knows the earlier IDs of its primary.
            None if !other.is_primary && other.ancestors.has_exact_end_of(own_id) => {
                Evidence::Older
            }
            None => Evidence::NoHistory,
        }
    }

    /// What this server would lose beyond `policy` if it replaced its data with those of `other`.
    #[must_use]
    pub fn loss(&self, other: &ServerReport, policy: DataLossPolicy) -> Option<DataLoss> {
        let theirs = self.comparable_history(other);
        let evidence = self.evidence(other, &theirs);
        let is_protected = self.keys_min() > 0 && policy != DataLossPolicy::Everything;
        if !is_protected || evidence == Evidence::HasAll {
            return None;
        }

        // A failover costs the last writes, and histories that cannot be compared prove nothing.
        let is_superseded = !self.are_acknowledged && self.is_superseded_by(other);
        let counts_keys = is_superseded
            || policy == DataLossPolicy::LastWrites
            || evidence == Evidence::Incomparable
            || (evidence == Evidence::NoHistory && !self.are_acknowledged);
        if counts_keys {
            return (other.keys < self.keys_min()).then(|| DataLoss {
                reason: format!(
                    "it has only {} keys, and this server has {}",
                    other.keys, self.keys
                ),
                can_be_offered: theirs.previous.is_none() || other.keys == 0,
                is_given_up: is_superseded,
            });
        }

        let can_be_offered = match evidence {
            // The replica may lack more writes than the other server has dropped.
            Evidence::DroppedTail => false,
            Evidence::Unrelated => other.keys == 0,
            _ => true,
        };
        Some(DataLoss {
            reason: evidence.reason().to_owned(),
            can_be_offered,
            is_given_up: false,
        })
    }
}

#[cfg(test)]
mod tests;
