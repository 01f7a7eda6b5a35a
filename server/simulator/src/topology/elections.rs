//! The results of elections, from the files of the machines.
//!
//! A deposed primary that is cut off goes on claiming its role, and the machines that know better may be down or paused. But each
//! machine saves the result of an election before it acts on it, so its files have the answer.

use super::Group;
use crate::programs::{SentinelProgram, ServerProgram};
use crate::world::{Node, World};
use dovetail_cluster::{ClusterRecord, NodeFlags};
use std::net::SocketAddr;

/// The primary in the newest configuration of any sentinel.
pub(super) fn named_primary(world: &World, sentinels: &[Node]) -> Option<SocketAddr> {
    let configuration = |sentinel: &Node| {
        let file = world.read_file(*sentinel, SentinelProgram::FILE)?;
        let words_of = |directive| {
            let prefix = format!("sentinel {directive} {} ", Group::NAME);
            let rest = file.lines().find_map(|line| line.strip_prefix(&prefix));
            rest.map(|rest| rest.split(' '))
        };

        let epoch: u64 = words_of("config-epoch")?.next()?.parse().ok()?;
        let ip = words_of("monitor")?.next()?.parse().ok()?;
        Some((epoch, SocketAddr::new(ip, ServerProgram::PORT)))
    };
    let (_, address) = sentinels.iter().filter_map(configuration).max()?;
    Some(address)
}

/// The highest epoch that a majority of a quorum shard has reached. No primary of an earlier epoch can confirm a write.
pub(super) fn quorum_epoch(world: &World, servers: &[Node]) -> u64 {
    let promised = |server: &Node| {
        let file = world.read_file(*server, ServerProgram::QUORUM_FILE)?;
        let (_, promise) = file.split_once(" promise ")?;
        promise.split_once('@')?.0.parse().ok()
    };

    let mut epochs: Vec<u64> = servers.iter().filter_map(promised).collect();
    epochs.sort_unstable();
    epochs.into_iter().nth_back(servers.len() / 2).unwrap_or(0)
}

/// The highest epoch in which a server of a cluster's shard claims slots.
pub(super) fn cluster_epoch(world: &World, servers: &[Node]) -> u64 {
    let claimed = |server: &Node| {
        let file = world.read_file(*server, ServerProgram::NODES_FILE)?;
        let mut nodes = ClusterRecord::read(file.as_bytes()).ok()?.nodes.into_iter();
        let own = nodes.find(|node| node.flags.intersects(NodeFlags::MYSELF))?;
        (!own.slots.is_empty()).then_some(own.config_epoch)
    };
    servers.iter().filter_map(claimed).max().unwrap_or(0)
}
