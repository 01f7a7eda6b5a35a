//! What another server says about its data in INFO.

use crate::replication::info::NO_HOST;
use crate::replication::stream::history::{Ancestors, History, ReplicationId};
use dovetail_base::number::parse_u64;

/// A server's description of its role, history and data, from its reply to INFO.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerReport {
    /// The `run_id`, which changes with each start of the server.
    pub run_id: Vec<u8>,
    /// Whether it is a primary.
    pub is_primary: bool,
    /// Whether it is a replica without a connection to its own primary, and so serves no sync.
    pub is_cut_off: bool,
    /// The server's current and previous replication IDs.
    pub history: History,
    /// Its replication offset.
    pub offset: u64,
    /// The server's older replication IDs. Only Dovetail reports them.
    pub ancestors: Ancestors,
    /// When a primary of its data last dropped the damaged end of its AOF, in unix milliseconds. 0 if none has.
    pub tail_dropped_at: u64,
    /// Whether its current replication ID began with a start without data. Only Dovetail reports it.
    pub has_started_empty: bool,
    /// Whether it takes data back from a replica after a restart. Only Dovetail does.
    pub takes_data_back: bool,
    /// Whether this process has ever received data from a primary.
    pub has_been_replica: bool,
    /// Whether it is the primary of a linearizable shard that does not exist yet, or waits for its first members.
    pub is_founder: bool,
    /// The number of its keys.
    pub keys: u64,
}

impl ServerReport {
    /// Whether this primary has begun its own stream before `offset` of another stream `id`, and so lacks that change.
    ///
    /// The ancestors would prove nothing: a replica that catches up with a new primary notes too early an end of the old stream.
    #[must_use]
    pub fn has_forked_before(&self, id: ReplicationId, offset: u64) -> bool {
        let own_start = self.history.previous.map_or(0, |(_, end)| end);
        id != self.history.id && offset > own_start
    }

    /// Whether the server is at `offset` of the stream `id`, or further.
    pub(in crate::replication) fn has_reached(&self, id: ReplicationId, offset: u64) -> bool {
        self.history.id == id && self.offset >= offset
    }

    /// Parses the reply to INFO. `None` if it has no replication ID.
    #[must_use]
    pub fn read(info: &[u8]) -> Option<Self> {
        let mut run_id = Vec::new();
        let mut is_primary = false;
        let mut is_link_down = false;
        let mut has_started_empty = false;
        let mut takes_data_back = false;
        let mut has_been_replica = false;
        let mut is_founder = false;
        let mut keys = 0;
        let mut id = None;
        let mut offset = 0;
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
                // A nominee tells its clients that it is a replica until a majority has confirmed it.
                b"master_host" => is_primary |= value == NO_HOST.as_bytes(),
                b"master_link_status" => is_link_down = value == b"down",
                b"master_replid" => id = ReplicationId::parse(value),
                b"master_replid2" => previous = ReplicationId::parse(value),
                b"master_repl_offset" => offset = parse_u64(value).unwrap_or(0),
                // -1 if there is no previous ID.
                b"second_repl_offset" => first_own = parse_u64(value),
                b"master_replid_ancestors" => ancestors = Ancestors::read(value),
                b"master_tail_dropped_at" => tail_dropped_at = parse_u64(value).unwrap_or(0),
                b"master_replid_origin" => has_started_empty = value == b"empty",
                b"master_takes_data_back" => takes_data_back = value == b"1",
                b"total_net_repl_input_bytes" => has_been_replica = value != b"0",
                // INFO has these two in this order, and the second only once the shard exists.
                b"quorum_state" => is_founder = value != b"replica" && value != b"copying",
                b"quorum_members" => is_founder &= value.starts_with(b"!"),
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
            is_cut_off: is_link_down && !is_primary,
            history,
            offset,
            ancestors,
            tail_dropped_at,
            has_started_empty,
            takes_data_back,
            has_been_replica,
            is_founder,
            keys,
        })
    }

    /// The offset at which the server's data have left the stream `id`. `None` if they still have that ID, or never had it.
    pub(in crate::replication) fn fork_from(&self, id: ReplicationId) -> Option<u64> {
        match self.history.previous {
            _ if id == self.history.id => None,
            Some((previous, end)) if previous == id => Some(end),
            _ => self.ancestors.end_of(id),
        }
    }

    /// Whether the server's data have left the stream `id` because a replica was promoted.
    pub(super) fn has_promotion_from(&self, id: ReplicationId) -> bool {
        if !self.ancestors.is_empty() {
            return self.ancestors.has_promotion_from(id);
        }

        // Redis and Valkey do not say why their ID has changed. But only a promotion turns a replica into a primary.
        let is_previous = self.history.previous.is_some_and(|(left, _)| left == id);
        is_previous && self.is_primary && self.has_been_replica
    }
}
