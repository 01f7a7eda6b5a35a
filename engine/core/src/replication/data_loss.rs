//! Decides whether a replica may replace its data with those of its primary.
//!
//! Shape: before PSYNC, a replica sends INFO, which every server knows ([`ServerReport`]). [`DatasetSummary::refusal`]
//! alone decides. The best evidence is the replication history (IDs and offsets): a server whose history contains
//! the replica's has all the replica's data. A restarted server has a new ID, and reports its previous ID and
//! offset, unless it has loaded an append-only file or has lost everything.
//! Not here: what follows from a refusal (`sync_refusal`).

use super::history::{History, ReplicationId};
use dovetail_base::number::parse_u64;
use std::fmt;

/// A server's description of its role, history and data, from its reply to INFO.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerReport {
    /// The `run_id`, which changes with each start of the server.
    pub run_id: Vec<u8>,
    /// Whether it is a primary.
    pub is_primary: bool,
    /// The server's current and previous replication IDs.
    pub history: History,
    /// The server's older replication IDs. Only Dovetail reports them.
    pub ancestors: Ancestors,
    /// When a primary of its data last dropped the damaged end of its AOF, in unix milliseconds. 0 if none has.
    pub tail_dropped_at: u64,
    /// Whether its current replication ID began with a start without data. Only Dovetail reports it.
    pub has_started_empty: bool,
    /// Whether this process has ever received data from a primary.
    pub has_been_replica: bool,
    /// The number of its keys.
    pub keys: u64,
}

impl ServerReport {
    /// Parses the reply to INFO. `None` if it has no replication ID.
    #[must_use]
    pub fn read(info: &[u8]) -> Option<Self> {
        let mut run_id = Vec::new();
        let mut is_primary = false;
        let mut has_started_empty = false;
        let mut has_been_replica = false;
        let mut keys = 0;
        let mut id = None;
        let mut previous = None;
        let mut first_own = None;
        let mut ancestors = Ancestors::default();
        let mut tail_dropped_at = 0;

        for line in info.split(|byte| *byte == b'\n') {
            let line = line.strip_suffix(b"\r").unwrap_or(line);
            let Some(colon) = line.iter().position(|byte| *byte == b':') else {
                continue;
            };

            let name = &line[..colon];
            let value = &line[colon + 1..];
            match name {
                b"run_id" => run_id = value.to_vec(),
                b"role" => is_primary = value == b"master",
                b"master_replid" => id = ReplicationId::parse(value),
                b"master_replid2" => previous = ReplicationId::parse(value),
                // -1 if there is no previous ID.
                b"second_repl_offset" => first_own = parse_u64(value),
                b"master_replid_ancestors" => ancestors = Ancestors::read(value),
                b"master_tail_dropped_at" => tail_dropped_at = parse_u64(value).unwrap_or(0),
                b"master_replid_origin" => has_started_empty = value == b"empty",
                b"total_net_repl_input_bytes" => has_been_replica = value != b"0",
                // `db0:keys=5,expires=0,avg_ttl=0`
                _ if name.starts_with(b"db") => {
                    let count = value.strip_prefix(b"keys=").unwrap_or_default();
                    let count = count.split(|byte| *byte == b',').next();
                    keys += count.and_then(parse_u64).unwrap_or(0);
                }
                _ => {}
            }
        }

        let previous = previous.filter(|id| *id != ReplicationId::NONE);
        let end = first_own.and_then(|first| first.checked_sub(1));
        let history = History {
            id: id?,
            previous: previous.zip(end),
        };
        Some(Self {
            run_id,
            is_primary,
            history,
            ancestors,
            tail_dropped_at,
            has_started_empty,
            has_been_replica,
            keys,
        })
    }

    /// Whether the server's data have left the stream `id` because a replica was promoted.
    fn has_promotion_from(&self, id: ReplicationId) -> bool {
        if !self.ancestors.is_empty() {
            return self.ancestors.has_promotion_from(id);
        }

        // Redis and Valkey do not say why their ID has changed. But only a promotion turns a replica into a primary.
        let is_previous = self.history.previous.is_some_and(|(left, _)| left == id);
        is_previous && self.is_primary && self.has_been_replica
    }
}

/// The maximum number of earlier replication IDs that a server remembers.
const ANCESTORS_MAX: usize = 8;

/// The word after an earlier replication ID that the dataset has left in a promotion.
const PROMOTED: &str = "promoted";

/// A stream that a dataset has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ancestor {
    id: ReplicationId,
    /// The offset up to which the dataset has the changes of the stream.
    end: u64,
    /// Whether a replica was promoted there. Later changes of the stream were then given up, and not lost in a restart.
    is_promotion: bool,
}

/// The earlier replication IDs of a dataset, oldest first. A primary gets a new ID with each start, and its snapshot may
/// be several starts old.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ancestors([Option<Ancestor>; ANCESTORS_MAX]);

impl Ancestors {
    /// Notes that the dataset has the changes of the stream `id` up to offset `end`.
    pub fn add(&mut self, id: ReplicationId, end: u64) {
        self.add_fork(id, end, false);
    }

    /// Like [`Self::add`]. `is_promotion` says that the dataset has left the stream because a replica was promoted.
    pub(super) fn add_fork(&mut self, id: ReplicationId, end: u64, is_promotion: bool) {
        let is_same = |known: &Option<Ancestor>| known.is_some_and(|known| known.id == id);
        let former = self.0.iter().position(is_same);
        self.0[former.unwrap_or(0)..].rotate_left(1);
        self.0[ANCESTORS_MAX - 1] = Some(Ancestor {
            id,
            end,
            is_promotion,
        });
    }

    /// Notes that the earlier history of the dataset is unknown, because it was loaded from an AOF after a crash.
    pub fn add_unknown(&mut self) {
        self.add(ReplicationId::NONE, 0);
    }

    fn ids(&self) -> impl DoubleEndedIterator<Item = ReplicationId> {
        self.0.iter().flatten().map(|known| known.id)
    }

    /// Parses the text that [`fmt::Display`] writes.
    #[must_use]
    pub fn read(text: &[u8]) -> Self {
        let mut known = Self::default();
        for entry in text.split(|byte| *byte == b',') {
            let mut words = entry.split(|byte| *byte == b':');
            let id = words.next().and_then(ReplicationId::parse);
            if let Some((id, end)) = id.zip(words.next().and_then(parse_u64)) {
                known.add_fork(id, end, words.next() == Some(PROMOTED.as_bytes()));
            }
        }
        known
    }

    /// Whether no earlier replication ID is known.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0[ANCESTORS_MAX - 1].is_none()
    }

    fn find(&self, id: ReplicationId) -> Option<&Ancestor> {
        self.0.iter().flatten().find(|known| known.id == id)
    }

    /// The offset up to which the dataset has the changes of the stream `id`.
    pub(super) fn end_of(&self, id: ReplicationId) -> Option<u64> {
        self.find(id).map(|known| known.end)
    }

    /// Whether the dataset has left the stream `id` because a replica was promoted.
    pub(super) fn has_promotion_from(&self, id: ReplicationId) -> bool {
        self.find(id).is_some_and(|known| known.is_promotion)
    }

    /// Whether it is known how much of the stream `id` the dataset has. A crash erases that for the streams before it.
    pub(super) fn can_judge(&self, id: ReplicationId) -> bool {
        self.end_of(id).is_some() || self.end_of(ReplicationId::NONE).is_none()
    }

    /// Notes that no earlier stream is shared beyond `offset`.
    pub(super) fn limit_to(&mut self, offset: u64) {
        for known in self.0.iter_mut().flatten() {
            known.end = offset.min(known.end);
        }
    }

    pub(super) fn include(&self, id: ReplicationId, offset: u64) -> bool {
        self.end_of(id).is_some_and(|end| offset <= end)
    }
}

/// `id:offset,id:offset:promoted`
impl fmt::Display for Ancestors {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, known) in self.0.iter().flatten().enumerate() {
            let comma = if index > 0 { "," } else { "" };
            write!(out, "{comma}{}:{}", known.id, known.end)?;
            if known.is_promotion {
                write!(out, ":{PROMOTED}")?;
            }
        }
        Ok(())
    }
}

/// How much of its own data a replica may lose when it syncs with its primary.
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
    pub place: Option<(ReplicationId, u64)>,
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
    /// primary with an unknown replication history is refused.
    pub are_acknowledged: bool,
}

/// Why a replica refuses to sync with a primary: it would lose data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncRefusal {
    /// Which data the other server lacks, as text for the server's log.
    pub reason: String,
    /// Whether the replica can offer its data to the other server, because that server would lose nothing by taking
    /// them.
    pub is_offer: bool,
}

impl DatasetSummary {
    /// The earlier replication IDs of the data of server `other`: those in its INFO, plus those that this server can
    /// infer.
    #[must_use]
    pub fn ancestors_of(&self, other: &ServerReport) -> Ancestors {
        let mut known = other.ancestors;
        if known.is_empty()
            && let Some((id, end)) = self.place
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
        let own = || self.ancestors.ids().chain(self.place.map(|(id, _)| id));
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
        let Some((own_id, _)) = self.place else {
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

    /// Why this server must not replace its data with those of `other`. `None` if it may.
    #[must_use]
    pub fn refusal(
        &self,
        other: &ServerReport,
        data_loss_policy: DataLossPolicy,
    ) -> Option<SyncRefusal> {
        // Nothing needs protection if any loss is allowed, if the data came from this very process,
        // or if no minimum number of keys applies.
        let is_same = other.is_primary && self.source.as_ref() == Some(&other.run_id);
        if data_loss_policy == DataLossPolicy::Everything || is_same || self.keys_min() == 0 {
            return None;
        }
        // `place` is the replication ID and offset of this server's last change. Nothing is lost if
        // the other server's history includes it.
        let theirs = &self.comparable_history(other);
        let has_all = |(own, end)| theirs.continues(own, end) || other.ancestors.include(own, end);
        if self.place.is_some_and(has_all) {
            return None;
        }

        let must_keep_all = data_loss_policy == DataLossPolicy::Nothing
            && (self.are_acknowledged || !self.is_superseded_by(other));
        let has_dropped_tail = self
            .tail_dropped_at
            .is_some_and(|accepted| accepted < other.tail_dropped_at);
        if has_dropped_tail && must_keep_all {
            // No offer: an AOF has no offsets, so this server may lack more writes than the other one has dropped.
            return Some(SyncRefusal {
                reason: "it has dropped the damaged end of its AOF".to_owned(),
                is_offer: false,
            });
        }

        // `is_offer` says that the other server would lose nothing by taking this server's data.
        let has_nothing_to_lose = theirs.previous.is_none() || other.keys == 0;
        if must_keep_all && let Some((own_id, _)) = self.place {
            let is_unrelated = !self.ancestors.ids().any(|id| id == theirs.id);
            if other.has_started_empty && is_unrelated {
                // Its keys prove nothing, however many they are: clients have written all of them since.
                return Some(SyncRefusal {
                    reason: "it has restarted without data".to_owned(),
                    is_offer: true,
                });
            }

            let is_included = |(id, end)| id == own_id || self.ancestors.include(id, end);
            let is_older = theirs.previous.is_some_and(is_included);
            if theirs.previous.is_some() || self.are_acknowledged {
                let reason = match theirs.previous {
                    Some(_) if is_older => "it has come back with older data",
                    Some(_) => "it has other data",
                    None => "it has restarted, and may lack acknowledged writes",
                };
                return Some(SyncRefusal {
                    reason: reason.to_owned(),
                    is_offer: is_older || has_nothing_to_lose,
                });
            }
        }

        // Last resort: compare the numbers of keys.
        if other.keys >= self.keys_min() {
            return None;
        }
        Some(SyncRefusal {
            reason: format!(
                "it has only {} keys, and this server has {}",
                other.keys, self.keys
            ),
            is_offer: has_nothing_to_lose,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "1111111111111111111111111111111111111111";
    const NEW: &str = "2222222222222222222222222222222222222222";
    const OTHER: &str = "3333333333333333333333333333333333333333";

    fn id(text: &str) -> ReplicationId {
        ReplicationId::parse(text.as_bytes()).unwrap()
    }

    /// INFO of a primary that continues `previous` until an offset, with this many keys.
    fn report(own: &str, previous: Option<(&str, u64)>, keys: u64) -> ServerReport {
        let (before, first) = match previous {
            Some((id, end)) => (id.to_owned(), (end + 1).to_string()),
            None => ("0".repeat(40), "-1".to_owned()),
        };
        let info = format!(
            "# Server\r\nrun_id:{own}\r\n# Replication\r\nrole:master\r\nmaster_replid:{own}\r\n\
             master_replid2:{before}\r\nsecond_repl_offset:{first}\r\n# Keyspace\r\n\
             db0:keys={keys},expires=1,avg_ttl=0\r\ndb12:keys=1,expires=0,avg_ttl=0\r\n"
        );
        ServerReport::read(info.as_bytes()).unwrap()
    }

    /// A replica with 100 keys and all changes before offset 500.
    fn dataset_summary() -> DatasetSummary {
        DatasetSummary {
            source: None,
            place: Some((id(OWN), 500)),
            ancestors: Ancestors::default(),
            tail_dropped_at: Some(0),
            keys: 100,
            keys_min_percent: 50,
            are_acknowledged: false,
        }
    }

    fn verdict(dataset_summary: &DatasetSummary, other: &ServerReport) -> Option<bool> {
        let refusal = dataset_summary.refusal(other, DataLossPolicy::Nothing);
        refusal.map(|refusal| refusal.is_offer)
    }

    #[test]
    fn a_report_has_the_history_and_all_keys() {
        let known = report(NEW, Some((OWN, 500)), 7);
        assert_eq!(known.run_id, NEW.as_bytes());
        assert_eq!(known.history.id, id(NEW));
        assert_eq!(known.history.previous, Some((id(OWN), 500)));
        assert_eq!((known.keys, known.is_primary), (8, true));
        let mut ancestors = Ancestors::default();
        ancestors.add(id(OTHER), 5);
        ancestors.add(id(OWN), 7);
        let info = format!("master_replid:{NEW}\r\nmaster_replid_ancestors:{ancestors}\r\n");
        let known = ServerReport::read(info.as_bytes()).unwrap();
        assert_eq!(known.ancestors, ancestors);
        assert_eq!(report(NEW, None, 0).history.previous, None);
        assert_eq!(ServerReport::read(b"run_id:1\r\n"), None);
    }

    #[test]
    fn data_are_given_up_only_for_those_of_a_server_that_has_them_all() {
        let cases = [
            // The same history, or one that continues it behind the last change.
            (report(OWN, None, 0), None),
            (report(NEW, Some((OWN, 500)), 0), None),
            // An older state: the other server can have the newer one.
            (report(NEW, Some((OWN, 499)), 100), Some(true)),
            // Data of another origin.
            (report(NEW, Some((OTHER, 500)), 100), Some(false)),
            // A restart from an AOF, and one without any data.
            (report(NEW, None, 49), None),
            (report(NEW, None, 48), Some(true)),
        ];
        for (other, expected) in cases {
            assert_eq!(verdict(&dataset_summary(), &other), expected, "{other:?}");
        }
    }

    #[test]
    fn an_older_state_is_known_after_several_restarts_of_the_primary() {
        let dataset_summary = dataset_summary();
        let restarted = report(NEW, Some((OWN, 500)), 100);
        let mut later = DatasetSummary {
            place: Some((id(NEW), 700)),
            ancestors: dataset_summary.ancestors_of(&restarted),
            ..dataset_summary
        };
        later.ancestors = later.ancestors_of(&report(OTHER, Some((NEW, 700)), 100));
        later.place = Some((id(OTHER), 900));
        for (end, expected) in [(500, Some(true)), (501, Some(false))] {
            let other = report(
                "4444444444444444444444444444444444444444",
                Some((OWN, end)),
                100,
            );
            assert_eq!(verdict(&later, &other), expected, "{end}");
        }
    }

    /// The report of a Dovetail primary with 100 keys and these earlier IDs.
    fn descendant(ancestors: &str) -> ServerReport {
        let ancestors = Ancestors::read(ancestors.as_bytes());
        let last = ancestors.ids().next_back().unwrap();
        let previous = (last.to_string(), ancestors.end_of(last).unwrap());
        ServerReport {
            ancestors,
            ..report(NEW, Some((&previous.0, previous.1)), 99)
        }
    }

    #[test]
    fn a_promotion_gives_up_the_last_writes_and_a_restart_does_not() {
        let cases = [
            (format!("{OWN}:499:promoted"), None),
            // The promoted server has restarted since, or was replaced in turn.
            (format!("{OWN}:499:promoted,{OTHER}:600"), None),
            (format!("{OWN}:499:promoted,{OTHER}:600:promoted"), None),
            // The promotion is not what has cost the writes.
            (format!("{OTHER}:300:promoted,{OWN}:499"), Some(true)),
            (format!("{OWN}:499,{OTHER}:600:promoted"), Some(false)),
        ];
        for (ancestors, expected) in cases {
            let other = descendant(&ancestors);
            assert_eq!(other.ancestors.to_string(), ancestors);
            assert_eq!(verdict(&dataset_summary(), &other), expected, "{ancestors}");
        }
    }

    #[test]
    fn a_promotion_costs_neither_acknowledged_writes_nor_most_keys() {
        let promoted = descendant(&format!("{OWN}:499:promoted"));
        let acknowledged = DatasetSummary {
            are_acknowledged: true,
            ..dataset_summary()
        };
        assert_eq!(verdict(&acknowledged, &promoted), Some(true));

        let small = ServerReport {
            keys: 49,
            ..promoted
        };
        assert_eq!(verdict(&dataset_summary(), &small), Some(false));
    }

    #[test]
    fn a_server_that_has_restarted_gives_way_to_a_promoted_one_unless_it_was_promoted_too() {
        let promoted = descendant(&format!("{OTHER}:300:promoted"));
        for (ending, expected) in [("", None), (":promoted", Some(true))] {
            let own = DatasetSummary {
                ancestors: Ancestors::read(format!("{OTHER}:310{ending}").as_bytes()),
                ..dataset_summary()
            };
            assert_eq!(verdict(&own, &promoted), expected, "{ending}");
        }
    }

    #[test]
    fn a_redis_primary_was_promoted_if_its_process_has_been_a_replica() {
        for (bytes, expected) in [(0, Some(true)), (171, None)] {
            let info = format!(
                "total_net_repl_input_bytes:{bytes}\r\nrole:master\r\nmaster_replid:{NEW}\r\n\
                 master_replid2:{OWN}\r\nsecond_repl_offset:500\r\ndb0:keys=100\r\n"
            );
            let other = ServerReport::read(info.as_bytes()).unwrap();
            assert_eq!(verdict(&dataset_summary(), &other), expected, "{bytes}");
        }
    }

    #[test]
    fn new_keys_of_a_primary_that_has_started_empty_do_not_replace_the_old_ones() {
        let started_empty = |id| ServerReport {
            has_started_empty: true,
            ..report(id, None, 1000)
        };
        assert_eq!(verdict(&dataset_summary(), &started_empty(NEW)), Some(true));
        assert_eq!(verdict(&dataset_summary(), &started_empty(OWN)), None);
    }

    #[test]
    fn acknowledged_writes_need_a_server_that_surely_has_them() {
        let dataset_summary = DatasetSummary {
            are_acknowledged: true,
            ..dataset_summary()
        };
        assert_eq!(
            verdict(&dataset_summary, &report(NEW, None, 1000)),
            Some(true)
        );
        assert_eq!(
            verdict(&dataset_summary, &report(NEW, Some((OWN, 500)), 9)),
            None
        );
    }

    #[test]
    fn a_process_that_was_followed_before_has_deleted_what_is_missing() {
        let dataset_summary = DatasetSummary {
            source: Some(NEW.into()),
            ..dataset_summary()
        };
        assert_eq!(verdict(&dataset_summary, &report(NEW, None, 0)), None);
        assert_eq!(
            verdict(&dataset_summary, &report(OTHER, None, 0)),
            Some(true)
        );
    }

    #[test]
    fn after_a_failover_the_last_writes_may_go_and_after_an_order_everything() {
        let older = report(NEW, Some((OWN, 499)), 100);
        let empty = report(NEW, None, 0);
        let refusal =
            |other, data_loss_policy| dataset_summary().refusal(other, data_loss_policy).is_some();
        assert!(!refusal(&older, DataLossPolicy::LastWrites));
        assert!(refusal(&empty, DataLossPolicy::LastWrites));
        assert!(!refusal(&empty, DataLossPolicy::Everything));
    }
}
