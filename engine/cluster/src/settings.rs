//! The directives that the cluster bus follows. All of them can change while it runs.

use crate::host_name::HostName;
use crate::node::Announced;
use crate::nodes_conf::NodeAddress;
use dovetail_base::Micros;
use dovetail_config::{ClusterConfigSave, Config};
use std::net::IpAddr;

/// The settings of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `cluster-node-timeout`: a node that does not answer for so long is suspected (PFAIL).
    pub node_timeout: Micros,
    /// `cluster-ping-interval`: the time between two PINGs to a node. `None`: it depends on the size of the cluster.
    pub ping_pause: Option<Micros>,
    /// `cluster-require-full-coverage`: the cluster refuses all keys while any slot has no owner.
    pub requires_full_coverage: bool,
    /// `cluster-replica-no-failover`: this node never starts an automatic failover.
    pub never_fails_over: bool,
    /// `cluster-replica-validity-factor`: a replica whose data is older than this many node timeouts does not start
    /// a failover; 0 allows any age.
    pub validity_factor: u32,
    /// `cluster-allow-replica-migration`: this node may change its primary by itself.
    pub allows_migration: bool,
    /// `cluster-migration-barrier`: the minimum number of replicas that stay with a primary.
    pub migration_barrier: u32,
    /// `cluster-manual-failover-timeout`: a primary holds back writes no longer than this.
    pub manual_failover_timeout: Micros,
    /// `cluster-blacklist-ttl`: how long a removed node is banned.
    pub forgotten_for: Micros,
    /// `cluster-link-sendbuf-limit`: a connection with more unsent bytes is closed; 0 is no limit.
    pub unsent_bytes_max: usize,
    /// `cluster-announce-ip`, if it is an IP address.
    pub announced_ip: Option<IpAddr>,
    /// `cluster-announce-ip`, if it is a host name.
    pub announced_name: Option<HostName>,
    /// `cluster-announce-hostname` and related directives.
    pub announced: Announced,
    /// `cluster-config-save-behavior`: whether the process exits when it cannot write `nodes.conf`. Otherwise it
    /// goes on, but does not vote.
    pub ends_without_file: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self::from_config(&Config::default())
    }
}

impl Settings {
    /// `count` times the node timeout.
    pub(crate) fn node_timeouts(&self, count: u64) -> Micros {
        Micros(self.node_timeout.0.saturating_mul(count))
    }

    /// How long a report that a node does not answer stays valid.
    pub(crate) fn report_lifetime(&self) -> Micros {
        self.node_timeouts(2)
    }

    /// The settings from the directives of `config`.
    #[must_use]
    pub fn from_config(config: &Config) -> Self {
        let cluster = &config.cluster;
        Self {
            node_timeout: Micros::from_millis(cluster.cluster_node_timeout_ms),
            ping_pause: match config.test_aids.cluster_ping_interval_ms {
                0 => None,
                millis => Some(Micros::from_millis(millis.into())),
            },
            requires_full_coverage: cluster.cluster_require_full_coverage,
            never_fails_over: cluster.cluster_replica_no_failover,
            validity_factor: cluster.cluster_replica_validity_factor,
            allows_migration: cluster.cluster_allow_replica_migration,
            migration_barrier: cluster.cluster_migration_barrier,
            manual_failover_timeout: Micros::from_millis(u64::from(
                cluster.cluster_manual_failover_timeout_ms,
            )),
            forgotten_for: Micros::from_secs(cluster.cluster_blacklist_ttl_secs),
            unsent_bytes_max: usize::try_from(cluster.cluster_link_sendbuf_limit)
                .unwrap_or(usize::MAX),
            announced_ip: cluster.cluster_announce_ip.to_text().parse().ok(),
            announced_name: HostName::parse(&cluster.cluster_announce_ip.to_text()),
            announced: Announced {
                hostname: cluster.cluster_announce_hostname.to_text(),
                human_name: cluster.cluster_announce_human_nodename.to_text(),
                client_ipv4: cluster.cluster_announce_client_ipv4.to_text(),
                client_ipv6: cluster.cluster_announce_client_ipv6.to_text(),
                client_port: cluster.cluster_announce_client_port,
                client_tls_port: cluster.cluster_announce_client_tls_port,
                zone: config.network.availability_zone.to_text(),
            },
            ends_without_file: cluster.cluster_config_save_behavior == ClusterConfigSave::Sync,
        }
    }
}

impl NodeAddress {
    /// The ports that a node with these directives announces. The other nodes find out its IP address themselves.
    #[must_use]
    pub fn from_config(config: &Config) -> Self {
        let cluster = &config.cluster;
        let announced = |announced: u16, own: u16| if announced == 0 { own } else { announced };
        let plain = announced(cluster.cluster_announce_port, config.network.port);
        let tls = announced(cluster.cluster_announce_tls_port, config.tls.tls_port);
        let (port, secondary_port) = if config.tls.tls_cluster {
            (tls, plain)
        } else {
            (plain, tls)
        };

        // `bus_port` cannot fail here: with an invalid bus port, the server does not start, and CONFIG SET fails.
        let bus_port = config.bus_port().unwrap_or_default();
        Self {
            ip: None,
            name: None,
            port,
            secondary_port,
            bus_port: announced(cluster.cluster_announce_bus_port, bus_port),
        }
    }
}
