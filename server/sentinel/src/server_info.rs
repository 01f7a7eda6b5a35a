//! Parses the fields of an INFO reply that a sentinel needs.

use crate::address::Address;
use dovetail_base::Micros;

/// The largest number of replicas that is read from one INFO.
const REPLICAS_MAX: usize = 1024;
/// Longer run ids and replication ids are cut off.
const ID_CHARS_MAX: usize = 64;
/// The default of `replica-priority`.
const DEFAULT_PRIORITY: u32 = 100;
/// The offset of a replica of Redis or Valkey that has flushed its data. Unlike Dovetail, it still reports its last sync.
const NO_OFFSET: u64 = 1;

/// The role that a server reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Primary,
    Replica,
}

impl Role {
    /// The role as replies and events spell it.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Primary => "master",
            Self::Replica => "slave",
        }
    }
}

/// The state of a server as its INFO describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServerInfo {
    /// The id of the process, new at every start.
    pub(crate) run_id: String,
    pub(crate) role: Option<Role>,
    /// Whether the server is a primary with a FAILOVER command in progress.
    pub(crate) is_handing_over: bool,
    /// The replicas of a primary.
    pub(crate) replicas: Vec<Address>,
    /// Those of them that have skipped a write which they do not know. Only Dovetail reports that.
    pub(crate) incomplete_replicas: Vec<Address>,
    /// The primary of a replica.
    pub(crate) primary_address: Option<Address>,
    pub(crate) is_primary_link_up: bool,
    /// For how many seconds a replica has been disconnected from its primary. -1 if it has not synced since its start.
    pub(crate) primary_link_down_secs: Option<i64>,
    /// Whether a replica has completed a sync since it started, or since it last flushed its data for a resync.
    pub(crate) is_synced: bool,
    pub(crate) has_keys: bool,
    pub(crate) is_loading: bool,
    /// Whether the server has started as a primary, and has not got REPLICAOF NO ONE since. Only Dovetail reports that.
    pub(crate) has_role_from_start: bool,
    /// Whether the server has neither persistence nor a snapshot. Only Dovetail reports that.
    pub(crate) restarts_empty: bool,
    /// Replicas with the lowest number are promoted first; 0 means never.
    pub(crate) priority: u32,
    /// The current replication id, and the previous one.
    pub(crate) replication_ids: [String; 2],
    /// The replication offset of a replica.
    pub(crate) offset: u64,
    /// The server's `replica-announced` setting. If it is off, SENTINEL REPLICAS does not list the replica.
    pub(crate) is_announced: bool,
    /// Whether its `replication-mode` makes the shard linearizable.
    pub(crate) is_linearizable: bool,
}

impl Default for ServerInfo {
    fn default() -> Self {
        Self {
            run_id: String::new(),
            role: None,
            is_handing_over: false,
            replicas: Vec::new(),
            incomplete_replicas: Vec::new(),
            primary_address: None,
            is_primary_link_up: false,
            primary_link_down_secs: None,
            is_synced: false,
            has_keys: false,
            is_loading: false,
            has_role_from_start: false,
            restarts_empty: false,
            priority: DEFAULT_PRIORITY,
            replication_ids: Default::default(),
            offset: 0,
            is_announced: true,
            is_linearizable: false,
        }
    }
}

impl ServerInfo {
    /// Parses the text of INFO. Ignores unknown and malformed fields; missing ones get the defaults of Redis.
    pub(crate) fn read(text: &str) -> Self {
        let mut info = Self::default();
        let mut host = "";
        let mut port = "";

        for (field, value) in text.lines().filter_map(|line| line.split_once(':')) {
            let id = || value.chars().take(ID_CHARS_MAX).collect();
            match field {
                "run_id" => info.run_id = id(),
                "master_replid" => info.replication_ids[0] = id(),
                "master_replid2" => info.replication_ids[1] = id(),
                "role" if value == "master" => info.role = Some(Role::Primary),
                "role" if value == "slave" => info.role = Some(Role::Replica),
                "master_role_origin" => info.has_role_from_start = value == "start",
                "restarts_empty" => info.restarts_empty = value == "1",
                "loading" => info.is_loading = value == "1",
                "master_failover_state" => info.is_handing_over = value != "no-failover",
                "master_host" => host = value,
                "master_port" => port = value,
                "master_link_status" => info.is_primary_link_up = value == "up",
                "master_link_down_since_seconds" => {
                    let secs = value.parse::<i64>().unwrap_or(0);
                    info.is_synced = secs >= 0;
                    info.primary_link_down_secs = Some(secs);
                }
                "slave_priority" => info.priority = value.parse().unwrap_or(DEFAULT_PRIORITY),
                "slave_repl_offset" => info.offset = value.parse().unwrap_or(0),
                "replica_announced" => info.is_announced = value != "0",
                "quorum_state" => info.is_linearizable = true,
                // A line of the section `Keyspace`, such as `db0:keys=5`.
                _ if value.starts_with("keys=") => info.has_keys = true,
                _ if let Some(address) = replica(field, value) => {
                    if value.contains(",skipped=") {
                        info.incomplete_replicas.push(address.clone());
                    }
                    info.replicas.push(address);
                }
                _ => {}
            }
        }

        info.is_synced &= info.offset != NO_OFFSET;
        info.is_synced |= info.is_primary_link_up;
        info.replicas.truncate(REPLICAS_MAX);
        info.incomplete_replicas.truncate(REPLICAS_MAX);
        info.primary_address = Address::read(host.as_bytes(), port.as_bytes()).ok();
        info
    }

    /// For how long a replica is known to be disconnected. One that has not synced since its start cannot tell the age of
    /// its data. As in Redis, it is never too stale for a promotion, because it may be the only server left.
    pub(crate) fn primary_link_down_for(&self) -> Micros {
        let secs = self.primary_link_down_secs.unwrap_or(0);
        Micros::from_secs(u64::try_from(secs).unwrap_or(0))
    }
}

/// Parses the address in `slave0:ip=10.0.0.2,port=6379,state=online...`, or in the older format
/// `slave0:10.0.0.2,6379,online`.
fn replica(field: &str, value: &str) -> Option<Address> {
    let number = field.strip_prefix("slave")?;
    if number.is_empty() || !number.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let parts = || value.split(',');
    let named = |prefix: &str| parts().find_map(|part| part.strip_prefix(prefix));
    let by_position = parts().next().zip(parts().nth(1));
    let (host, port) = named("ip=").zip(named("port=")).or(by_position)?;
    Address::read(host.as_bytes(), port.as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_replicas_of_a_primary_are_parsed() {
        let server_info = ServerInfo::read(
            "# Replication\r\nrole:master\r\nconnected_slaves:2\r\n\
             slave0:ip=10.0.0.2,port=1,state=online,offset=1,lag=0,skipped=arset\r\n\
             slave1:10.0.0.3,2,online\r\nslave2:ip=,port=0\r\nslave_x:1,2\r\n\
             quorum_state:primary\r\nrun_id:abc\r\n",
        );
        let replicas: Vec<String> = server_info
            .replicas
            .iter()
            .map(Address::to_string)
            .collect();
        assert_eq!(replicas, ["10.0.0.2 1", "10.0.0.3 2"]);
        assert_eq!(server_info.incomplete_replicas, server_info.replicas[..1]);
        assert_eq!(server_info.role, Some(Role::Primary));
        assert!(server_info.is_linearizable);
        assert_eq!(server_info.run_id, "abc");
    }

    #[test]
    fn the_primary_and_offset_of_a_replica_are_parsed() {
        let server_info = ServerInfo::read(
            "role:slave\r\nmaster_host:db.example\r\nmaster_port:7\r\nmaster_link_status:down\r\n\
             master_link_down_since_seconds:-1\r\nslave_priority:0\r\nslave_repl_offset:99\r\n\
             replica_announced:0\r\n",
        );
        assert_eq!(server_info.primary_link_down_secs, Some(-1));
        assert_eq!(server_info.primary_link_down_for(), Micros(0));
        let primary_address = server_info
            .primary_address
            .map(|address| address.to_string());
        assert_eq!(primary_address.as_deref(), Some("db.example 7"));
        assert_eq!((server_info.priority, server_info.offset), (0, 99));
        assert_eq!(
            (server_info.is_announced, server_info.is_linearizable),
            (false, false)
        );
    }

    #[test]
    fn keys_and_a_completed_sync_are_told_apart() {
        let read = |text| {
            let info = ServerInfo::read(text);
            (info.has_keys, info.is_synced)
        };
        assert_eq!(read("master_link_down_since_seconds:-1"), (false, false));
        assert_eq!(read("master_link_down_since_seconds:0"), (false, true));
        let flushed_redis = "slave_repl_offset:1\r\nmaster_link_down_since_seconds:5";
        assert_eq!(read(flushed_redis), (false, false));
        assert_eq!(read("master_link_status:up"), (false, true));
        assert_eq!(read("db0:keys=5,expires=0"), (true, false));
    }
}
