//! Hellos: messages through which sentinels discover each other and spread newer epochs and addresses.
//!
//! A hello has eight fields, separated by commas: ip, port, run id and epoch of the sender, then name, ip,
//! port and configuration epoch of one primary.

use crate::address::Address;
use crate::config::is_id;
use crate::connections::PendingRequest;
use crate::maintain::HELLO_CHANNEL;
use crate::node::{NodeId, PeerId};
use crate::primary::{Primary, PrimaryId};
use crate::sentinel::Sentinel;
use dovetail_resp::Value;
use dovetail_seam::log_event;

/// The largest number of sentinels per primary. It is limited because any client that can publish can send
/// hellos of sentinels that do not exist.
const SENTINELS_MAX: usize = 256;
/// Larger epochs are refused: after the largest possible one there could be no further election.
pub(crate) const EPOCH_MAX: u64 = 1 << 62;

/// A parsed hello.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Hello<'a> {
    run_id: &'a str,
    address: Address,
    epoch: u64,
    primary: &'a str,
    primary_address: Address,
    config_epoch: u64,
}

impl<'a> Hello<'a> {
    fn read(text: &'a [u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok()?;
        let words: Vec<&str> = text.split(',').collect();
        let [
            ip,
            port,
            run_id,
            epoch,
            primary,
            primary_ip,
            primary_port,
            config_epoch,
        ] = words[..]
        else {
            return None;
        };
        let address = |ip: &str, port: &str| Address::read(ip.as_bytes(), port.as_bytes()).ok();
        let epoch_of = |word: &str| word.parse().ok().filter(|epoch| *epoch <= EPOCH_MAX);
        Some(Self {
            run_id: Some(run_id).filter(|id| is_id(id.as_bytes()))?,
            address: address(ip, port)?,
            epoch: epoch_of(epoch)?,
            primary,
            primary_address: address(primary_ip, primary_port)?,
            config_epoch: epoch_of(config_epoch)?,
        })
    }
}

impl Sentinel {
    /// Publishes a hello on a primary or replica if it is due.
    pub(crate) fn send_hello(&mut self, node_id: NodeId) {
        let (NodeId::Primary(id) | NodeId::Replica(id, _)) = node_id else {
            return;
        };
        let (now, period) = (self.time(), self.timers.publish_period);
        let Some(node) = self.node(node_id) else {
            return;
        };
        if node.hello_sent_at.is_some_and(|at| now.minus(at) <= period) {
            return;
        }
        if self.publish_hello(id, node_id)
            && let Some(node) = self.node(node_id)
        {
            node.hello_sent_at = Some(now);
        }
    }

    /// Sends hellos directly to the other sentinels of a primary if they are due.
    pub(crate) fn send_hellos_to_peers(&mut self, id: PrimaryId) {
        let (now, period) = (self.time(), self.timers.publish_period);
        let Some(primary) = self.primaries.get(&id) else {
            return;
        };
        let is_due = |at: Option<_>| at.is_none_or(|at| now.minus(at) > period);
        let due = primary
            .peer_views
            .iter()
            .filter(|(_, view)| is_due(view.hello_sent_at));
        for peer in due.map(|(peer, _)| *peer).collect::<Vec<_>>() {
            if self.publish_hello(id, NodeId::Peer(peer))
                && let Some(primary) = self.primaries.get_mut(&id)
                && let Some(view) = primary.peer_views.get_mut(&peer)
            {
                view.hello_sent_at = Some(now);
            }
        }
    }

    /// Sends hellos to all nodes and sentinels of a primary without waiting for the next period.
    pub(crate) fn send_hellos_now(&mut self, id: PrimaryId) {
        for node_id in self.nodes_of(id) {
            if let Some(node) = self.node(node_id) {
                node.hello_sent_at = None;
            }
            self.send_hello(node_id);
        }
        if let Some(primary) = self.primaries.get_mut(&id) {
            for view in primary.peer_views.values_mut() {
                view.hello_sent_at = None;
            }
        }
        self.send_hellos_to_peers(id);
    }

    fn publish_hello(&mut self, id: PrimaryId, to: NodeId) -> bool {
        let ticket = self.node(to).and_then(|node| node.command_connection);
        let own_ip = self
            .connections
            .get(ticket)
            .and_then(|connection| connection.own_ip);
        let own_ip = own_ip.map(|ip| ip.to_string());
        let ip = self.options.announce_ip.clone().or(own_ip);
        let (Some(ip), Some(primary)) = (ip, self.primaries.get(&id)) else {
            return false;
        };
        let port = self.options.announce_port.unwrap_or(self.port);
        let at = primary.current_address();
        let (host, at_port) = (self.announced_host(at), at.port);
        let (name, version) = (&primary.name, primary.config_epoch);
        let (own, epoch) = (&self.id, self.epoch);
        let hello = format!("{ip},{port},{own},{epoch},{name},{host},{at_port},{version}");
        let words = [HELLO_CHANNEL, hello.as_bytes()];
        self.send_command(to, PendingRequest::ReplyIgnored, "PUBLISH", &words)
    }

    /// A pub/sub message has arrived from a watched server.
    pub(crate) fn on_message(&mut self, value: &Value) {
        let (Value::Array(words) | Value::Push(words)) = value else {
            return;
        };
        if let [Value::Bulk(kind), Value::Bulk(_), Value::Bulk(text)] = &words[..]
            && kind == b"message"
        {
            self.on_hello(text);
        }
    }

    /// Applies a hello of another sentinel. Ignores malformed ones and those about primaries that this
    /// sentinel does not watch.
    pub(crate) fn on_hello(&mut self, text: &[u8]) {
        let Some(hello) = Hello::read(text) else {
            return;
        };
        let Some(id) = self.find(hello.primary.as_bytes()) else {
            return;
        };
        if hello.run_id == self.id {
            return;
        }
        let Some(peer) = self.register_peer(id, hello.run_id, &hello.address) else {
            return;
        };
        // An edited configuration file may have a newer epoch for an address than for its sentinel. The next failover
        // needs a newer one than both.
        self.adopt_epoch(hello.epoch.max(hello.config_epoch));
        let now = self.time();
        let Some(primary) = self.primaries.get_mut(&id) else {
            return;
        };
        if let Some(view) = primary.peer_views.get_mut(&peer) {
            view.hello_received_at = now;
        }
        if hello.config_epoch > primary.config_epoch {
            primary.config_epoch = hello.config_epoch;
            self.is_unsaved = true;
            self.adopt_address(id, peer, hello.primary_address);
        } else if self.watches_replica_of(id, &hello.primary_address) {
            self.switch_primary(id, hello.primary_address);
        }
    }

    /// Whether the configuration names a replica of the server that another sentinel watches. Sentinels with such different
    /// files would never agree. The address that a failover has chosen counts whatever the server says.
    fn watches_replica_of(&self, id: PrimaryId, address: &Address) -> bool {
        self.primaries.get(&id).is_some_and(|primary| {
            let info = &primary.node.server_info;
            let is_there = |followed: &Address| self.host_cache.are_same(followed, address);
            primary.config_epoch == 0
                && primary.failover.is_none()
                && !primary.node.was_primary
                && info.is_primary_link_up
                && info.primary_address.as_ref().is_some_and(is_there)
                && (!address.is_name() || self.options.resolve_hostnames)
        })
    }

    /// Records that the sentinel with this run id and address watches the primary. Returns `None` if the
    /// primary has too many sentinels.
    fn register_peer(&mut self, id: PrimaryId, run_id: &str, address: &Address) -> Option<PeerId> {
        let same = |known: &Address| self.host_cache.are_same(known, address);
        let named = self.peers.iter().find(|(_, peer)| peer.run_id == run_id);
        match named.map(|(peer, known)| (*peer, same(&known.node.address))) {
            Some((peer, true)) if self.primaries.get(&id)?.peer_views.contains_key(&peer) => {
                return Some(peer);
            }
            Some((peer, false)) => self.change_peer_address(peer, address),
            Some((_, true)) => {}
            None => {
                let there = self.peers.iter().find(|(_, peer)| same(&peer.node.address));
                // Another run id at the same address: the old sentinel has lost its configuration file and
                // has a new id.
                if let Some(other) = there.map(|(peer, _)| *peer) {
                    self.remove_peer(other);
                }
            }
        }
        if self.primaries.get(&id)?.peer_views.len() >= SENTINELS_MAX {
            return None;
        }
        let peer = self.find_or_add_peer(run_id, address);
        if !self.primaries.get(&id)?.peer_views.contains_key(&peer) {
            self.add_peer_view(id, peer);
            self.emit_node_event(log_event::PLUS_SENTINEL, id, NodeId::Peer(peer), "");
            self.is_unsaved = true;
            self.maintain(NodeId::Peer(peer));
        }
        Some(peer)
    }

    fn change_peer_address(&mut self, peer: PeerId, address: &Address) {
        let Some(known) = self.peers.get_mut(&peer) else {
            return;
        };
        known.node.address = address.clone();
        known.node.connect_attempted_at = None;
        let (old, run_id) = (known.node.command_connection.take(), known.run_id.clone());
        self.connections.close(old);
        let more = format!(" ip {} port {} for {run_id}", address.host, address.port);
        for id in self.primaries_of(NodeId::Peer(peer)) {
            let event = log_event::PLUS_SENTINEL_ADDRESS_SWITCH;
            self.emit_node_event(event, id, NodeId::Primary(id), &more);
        }
        self.is_unsaved = true;
    }

    /// Forgets a sentinel whose address now belongs to another one.
    fn remove_peer(&mut self, peer: PeerId) {
        for id in self.primaries_of(NodeId::Peer(peer)) {
            let event = log_event::PLUS_SENTINEL_INVALID_ADDR;
            self.emit_node_event(event, id, NodeId::Peer(peer), "");
            if let Some(primary) = self.primaries.get_mut(&id) {
                primary.peer_views.remove(&peer);
            }
        }
        self.remove_idle_peers();
        self.is_unsaved = true;
    }

    /// Switches to the newer address of a primary that another sentinel has announced.
    fn adopt_address(&mut self, id: PrimaryId, from: PeerId, to: Address) {
        let is_there = |primary: &Primary| self.host_cache.are_same(primary.current_address(), &to);
        if self.primaries.get(&id).is_none_or(is_there) {
            return;
        }
        let event = log_event::PLUS_CONFIG_UPDATE_FROM;
        self.emit_node_event(event, id, NodeId::Peer(from), "");
        self.queue_reconfig_script(id, "observer", &to);
        self.switch_primary(id, to);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_hellos_are_refused() {
        let text = b"10.0.0.1,26379,abc,3,db,10.0.0.2,6379,2";
        let hello = Hello::read(text).unwrap();
        assert_eq!((hello.run_id, hello.primary), ("abc", "db"));
        assert_eq!((hello.epoch, hello.config_epoch), (3, 2));
        assert_eq!(hello.primary_address.to_string(), "10.0.0.2 6379");
        for bad in [
            &b"garbage"[..],
            b"10.0.0.1,26379,abc,3,db,10.0.0.2,6379,2,x",
            b"10.0.0.1,0,abc,3,db,10.0.0.2,6379,2",
            b"10.0.0.1,26379,a c,3,db,10.0.0.2,6379,2",
            b"10.0.0.1,26379,abc,-1,db,10.0.0.2,6379,2",
            b"10.0.0.1,26379,abc,18446744073709551615,db,10.0.0.2,6379,2",
        ] {
            assert_eq!(Hello::read(bad), None, "{}", String::from_utf8_lossy(bad));
        }
    }
}
