//! Directives for Redis Cluster, in which several servers share the keys.

use super::{COUNT, LONG, MEMORY, PORT, int};
use crate::Config;
use crate::choice::{ClusterConfigSave, EndpointType, choice};
use crate::directive::group;
use crate::error::{BusPortError, ConfigError};
use crate::lists::SlotStats;
use crate::setting::{Kind, Text};
use crate::subnet::Subnet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The distance between the port for clients and that of the cluster bus, unless `cluster-port` is set.
const BUS_PORT_OFFSET: u16 = 10_000;

fn check_hostname(name: &[u8]) -> Result<(), ConfigError> {
    let allowed = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    let too_long = "Hostnames must be less than 256 characters";
    ConfigError::unless(name.len() < 256, too_long)?;
    let bad_byte = "Hostnames may only contain alphanumeric characters, hyphens or dots";
    ConfigError::unless(name.iter().all(allowed), bad_byte)
}

/// Whether this is empty, or an address of the type `T`.
fn is_address<T: std::str::FromStr>(text: &[u8]) -> bool {
    text.is_empty() || std::str::from_utf8(text).is_ok_and(|text| text.parse::<T>().is_ok())
}

/// A host name takes the place of the IP address in the messages of the bus, so it must be as short as one.
fn check_ip_or_name(address: &[u8]) -> Result<(), ConfigError> {
    if is_address::<IpAddr>(address) {
        return Ok(());
    }

    let too_long = "Hostnames for cluster-announce-ip must be less than 46 characters";
    ConfigError::unless(address.len() < 46, too_long)?;

    // Docker Compose puts underscores into names, and Valkey accepts them.
    let without_underscores: Vec<u8> = address
        .iter()
        .copied()
        .filter(|byte| *byte != b'_')
        .collect();
    check_hostname(&without_underscores)
}

fn check_ipv4(address: &[u8]) -> Result<(), ConfigError> {
    ConfigError::unless(is_address::<Ipv4Addr>(address), "Invalid IPv4 address")
}

fn check_ipv6(address: &[u8]) -> Result<(), ConfigError> {
    ConfigError::unless(is_address::<Ipv6Addr>(address), "Invalid IPv6 address")
}

fn check_subnets(text: &[u8]) -> Result<(), ConfigError> {
    let are_valid = Subnet::all_in(&String::from_utf8_lossy(text)).all(|subnet| subnet.is_some());
    ConfigError::unless(are_valid, "Invalid IP address or prefix length")
}

group! {
    /// Redis Cluster, in which several servers share the keys.
    Cluster at cluster {
        /// Whether to run as a cluster node.
        cluster_enabled: bool = false,
        "cluster-enabled", Kind::Bool, StartOnly, Live;

        /// File in which the node stores the cluster's state, relative to the value of `dir` at startup. The
        /// server maintains it; do not edit it.
        cluster_config_file: Text = Text::from("nodes.conf"),
        "cluster-config-file", Kind::PlainText, StartOnly, Live;

        /// What the server does when it cannot write the cluster configuration file. With `sync`, it exits.
        /// With `best-effort`, it logs the error and keeps running, but does not vote until it can write the
        /// file again.
        cluster_config_save_behavior: ClusterConfigSave = ClusterConfigSave::Sync,
        "cluster-config-save-behavior", choice::<ClusterConfigSave>(), Mutable(ClusterBus), Live;

        /// Number of databases in cluster mode, where `databases` has no effect.
        cluster_databases: u32 = 1,
        "cluster-databases", int(1, i32::MAX as i64), StartOnly, Live;

        /// A node is considered to have failed if it does not respond for this many milliseconds.
        cluster_node_timeout_ms: u64 = 15_000,
        "cluster-node-timeout", LONG, Mutable(ClusterBus), Live;

        /// Port for connections between nodes (the cluster bus). 0 means `port` plus 10000, or `tls-port`
        /// plus 10000 with `tls-cluster`. The bus listens on the addresses in `bind`.
        cluster_port: u16 = 0,
        "cluster-port", PORT, StartOnly, Live;

        /// Whether to refuse all commands on keys while any hash slot is not served by a node. The default
        /// is `no` if the node starts with `replication-mode quorum` or `all`.
        cluster_require_full_coverage: bool = true,
        "cluster-require-full-coverage", Kind::Bool, Mutable(ClusterBus), Live;

        /// Whether to serve reads while the cluster is down.
        cluster_allow_reads_when_down: bool = false,
        "cluster-allow-reads-when-down", Kind::Bool, Mutable(ClusterBus), Live;

        /// Whether sharded pub/sub works while the cluster is down.
        cluster_allow_pubsubshard_when_down: bool = true,
        "cluster-allow-pubsubshard-when-down", Kind::Bool, Mutable(ClusterBus), Live;

        /// Whether a replica can migrate to another primary that has no replicas.
        cluster_allow_replica_migration: bool = true,
        "cluster-allow-replica-migration", Kind::Bool, Mutable(ClusterBus), Live;

        /// Minimum number of replicas that a primary must keep when one of its replicas migrates to another
        /// primary.
        cluster_migration_barrier: u32 = 1,
        "cluster-migration-barrier", COUNT, Mutable(ClusterBus), Live;

        /// Whether to prevent this replica from taking over automatically when its primary fails.
        cluster_replica_no_failover: bool = false,
        "cluster-replica-no-failover" | "cluster-slave-no-failover", Kind::Bool, Mutable(ClusterBus), Live;

        /// A replica does not attempt a failover if it has been disconnected from its primary for longer than
        /// this many node timeouts; 0 means no limit.
        cluster_replica_validity_factor: u32 = 10,
        "cluster-replica-validity-factor" | "cluster-slave-validity-factor", COUNT,
        Mutable(ClusterBus), Live;

        /// Timeout for a manual failover, in milliseconds.
        cluster_manual_failover_timeout_ms: u32 = 5000,
        "cluster-manual-failover-timeout", int(1, i32::MAX as i64), Mutable(ClusterBus), Live;

        /// Maximum number of unsent bytes on each link between cluster nodes; 0 means no limit.
        cluster_link_sendbuf_limit: u64 = 0,
        "cluster-link-sendbuf-limit", MEMORY, Mutable(ClusterBus), Live;

        /// IP address that this node announces to the cluster. If empty, it announces its real address. You
        /// can also give a host name of up to 45 characters. Clients then get that name instead of an
        /// address, and other nodes resolve it each time they connect.
        cluster_announce_ip: Text = Text::default(),
        "cluster-announce-ip",
        Kind::Checked { shape: "IP address or host name", check: check_ip_or_name },
        Mutable(ClusterBus), Live;

        /// IPv4 address that the cluster reports to clients for this node.
        cluster_announce_client_ipv4: Text = Text::default(),
        "cluster-announce-client-ipv4",
        Kind::Checked { shape: "IPv4 address", check: check_ipv4 },
        Mutable(ClusterBus), Live;

        /// IPv6 address that the cluster reports to clients for this node.
        cluster_announce_client_ipv6: Text = Text::default(),
        "cluster-announce-client-ipv6",
        Kind::Checked { shape: "IPv6 address", check: check_ipv6 },
        Mutable(ClusterBus), Live;

        /// Port that this node announces to the cluster. With 0, its actual port is used.
        cluster_announce_port: u16 = 0,
        "cluster-announce-port", PORT, Mutable(ClusterBus), Live;

        /// TLS port that this node announces to the cluster. With 0, its actual TLS port is used.
        cluster_announce_tls_port: u16 = 0,
        "cluster-announce-tls-port", PORT, Mutable(ClusterBus), Live;

        /// Cluster bus port that this node announces to the cluster. With 0, its actual bus port is used.
        cluster_announce_bus_port: u16 = 0,
        "cluster-announce-bus-port", PORT, Mutable(ClusterBus), Live;

        /// Port that the cluster reports to clients for this node. With 0, the announced port is used.
        cluster_announce_client_port: u16 = 0,
        "cluster-announce-client-port", PORT, Mutable(ClusterBus), Live;

        /// TLS port that the cluster reports to clients for this node. With 0, the announced TLS port is
        /// used.
        cluster_announce_client_tls_port: u16 = 0,
        "cluster-announce-client-tls-port", PORT, Mutable(ClusterBus), Live;

        /// Host name that this node announces to the cluster.
        cluster_announce_hostname: Text = Text::default(),
        "cluster-announce-hostname",
        Kind::Checked { shape: "host name", check: check_hostname }, Mutable(ClusterBus), Live;

        /// Human-readable name for this node, used in log messages.
        cluster_announce_human_nodename: Text = Text::default(),
        "cluster-announce-human-nodename", Kind::Text, Mutable(ClusterBus), Live;

        /// Which endpoint the cluster reports to clients for each node: its IP address, its host name, or
        /// none.
        cluster_preferred_endpoint_type: EndpointType = EndpointType::Ip,
        "cluster-preferred-endpoint-type", choice::<EndpointType>(), Mutable(ClusterBus), Live;

        /// Addresses of nodes that receive `masterauth` without first proving that they know it. Redis and
        /// Valkey nodes need this, because they cannot provide the proof. List IP addresses or subnets in one
        /// string, such as `"10.0.1.7 10.0.2.0/24"`. Not needed with `tls-cluster yes`.
        cluster_trusted_networks: Text = Text::default(),
        "cluster-trusted-networks",
        Kind::Checked { shape: "IP addresses or subnets", check: check_subnets }, Mutable(ClusterBus), Live;

        /// Number of seconds after CLUSTER FORGET during which the node cannot rejoin the cluster.
        cluster_blacklist_ttl_secs: u64 = 60,
        "cluster-blacklist-ttl", LONG, Mutable(ClusterBus), Live;

        /// Percentage of commands that a standalone server checks for cluster compatibility; 0 checks none.
        /// `cluster_incompatible_ops` in INFO counts the commands that a cluster would refuse.
        cluster_compatibility_sample_ratio: u32 = 0,
        "cluster-compatibility-sample-ratio", int(0, 100), Mutable(ClusterBus), Live;

        /// Maximum number of entries in the slot migration log.
        cluster_slot_migration_log_max_len: u64 = 1000,
        "cluster-slot-migration-log-max-len" | "cluster-slot-migration-max-archived-tasks", LONG, Mutable(ClusterBus), Live;

        /// Which statistics CLUSTER SLOT-STATS reports for each hash slot: CPU time (cpu), network bytes
        /// (net), memory (mem), or all of them (yes). Memory statistics do not slow down writes, because they
        /// are computed on request by scanning the keys in time slices.
        cluster_slot_stats_enabled: SlotStats = SlotStats::default(),
        "cluster-slot-stats-enabled", Kind::Choices(SlotStats::KEYWORDS), Mutable(ClusterBus), Live;

        /// A slot migration pauses writes for the handover once at most this many bytes remain to be sent; -1
        /// means no limit. If the backlog stays larger for a second, it pauses writes anyway.
        slot_migration_max_failover_repl_bytes: i64 = 0,
        "slot-migration-max-failover-repl-bytes" | "cluster-slot-migration-handoff-max-lag-bytes",
        Kind::SignedMemory, Mutable, Live;

        /// How long the source of a slot migration can pause writes to its slots while it waits for the
        /// target, in milliseconds. It never waits longer than 3 seconds. Once the target has permission to
        /// take over, a separate time limit applies.
        cluster_slot_migration_write_pause_timeout_ms: u64 = 10_000,
        "cluster-slot-migration-write-pause-timeout", LONG, Mutable(ClusterBus), Live;

        /// How long the target of a slot migration may take to catch up with the buffered changes, in milliseconds.
        cluster_slot_migration_sync_buffer_drain_timeout_ms: u64 = 60_000,
        "cluster-slot-migration-sync-buffer-drain-timeout", LONG, Mutable(ClusterBus),
        Ignored("Dovetail migrates slots differently"), Hidden;
    }
}

impl Cluster {
    /// Whether `cluster-trusted-networks` has this address.
    #[must_use]
    pub fn trusts(&self, ip: IpAddr) -> bool {
        let text = self.cluster_trusted_networks.to_text();
        Subnet::all_in(&text)
            .flatten()
            .any(|subnet| subnet.contains(ip))
    }
}

impl Config {
    /// The port of the cluster bus.
    ///
    /// # Errors
    /// Why this server cannot be a node of a cluster with these ports.
    pub fn bus_port(&self) -> Result<u16, BusPortError> {
        let port = if self.tls.tls_cluster {
            self.tls.tls_port
        } else {
            self.network.port
        };
        match (port, self.cluster.cluster_port) {
            (0, _) => Err(BusPortError::NoClientPort),
            (port, 0) => port
                .checked_add(BUS_PORT_OFFSET)
                .ok_or(BusPortError::TooHigh),
            (_, bus_port) => Ok(bus_port),
        }
    }

    /// The number of databases.
    #[must_use]
    pub const fn databases(&self) -> u32 {
        if self.cluster.cluster_enabled {
            self.cluster.cluster_databases
        } else {
            self.limits.databases
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_of_the_bus_follows_the_port_of_the_nodes() {
        let port_of = |port, tls_port, tls_cluster, cluster_port| {
            let mut config = Config::default();
            config.network.port = port;
            config.tls.tls_port = tls_port;
            config.tls.tls_cluster = tls_cluster;
            config.cluster.cluster_port = cluster_port;
            config.bus_port().ok()
        };
        assert_eq!(port_of(6379, 0, false, 0), Some(16_379));
        assert_eq!(port_of(6379, 6380, true, 0), Some(16_380));
        assert_eq!(port_of(55_536, 0, false, 0), None);
        assert_eq!(port_of(55_536, 0, false, 7), Some(7));
        assert_eq!(port_of(0, 6380, false, 7), None);
        assert_eq!(port_of(6379, 0, true, 7), None);
    }

    #[test]
    fn only_addresses_in_the_listed_subnets_are_trusted() {
        let trusts = |networks: &str, ip: &str| {
            let cluster = Cluster {
                cluster_trusted_networks: Text::from(networks),
                ..Config::default().cluster
            };
            cluster.trusts(ip.parse().unwrap())
        };
        assert!(!trusts("", "10.0.1.7"));
        assert!(trusts("::1 10.0.1.7", "10.0.1.7") && !trusts("10.0.1.7", "10.0.1.6"));
        assert!(trusts("10.0.2.0/23", "10.0.3.9") && !trusts("10.0.2.0/23", "10.0.4.0"));
        assert!(trusts("::/0", "fd00::1") && !trusts("::/0", "10.0.1.7"));
        for wrong in ["10.0.0.0/33", "10.0.0.0/", "node-1", "10.0.0.1,10.0.0.2"] {
            assert!(check_subnets(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }

    #[test]
    fn invalid_host_names_and_ip_addresses_are_refused() {
        assert_eq!(check_hostname(b"node-1.example"), Ok(()));
        assert!(check_hostname(b"a_b").is_err());
        assert!(check_hostname(&[b'a'; 256]).is_err());
        assert!(check_ipv4(b"10.0.0.1").is_ok() && check_ipv4(b"").is_ok());
        assert!(check_ipv4(b"10.0.0").is_err());
        assert!(check_ipv6(b"::1").is_ok() && check_ipv6(b"abc").is_err());
    }
}
