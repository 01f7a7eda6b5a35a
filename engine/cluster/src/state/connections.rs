//! Opens and closes the connections to other nodes, and limits the bytes that wait to be sent on them.

use super::NodeState;
use crate::held::{FileProgress, MessageKind};
use crate::links::LinkId;
use crate::message::{GOSSIP_ENTRY_BYTES, Heartbeat};
use dovetail_base::ConnId;
use dovetail_seam::log_event;

/// The size limit for a message from an unidentified node, before room for gossip about known nodes is added. It
/// fits a heartbeat from a cluster with thousands of nodes that this node has not joined yet.
const STRANGER_BYTES_MAX: usize = 64 * 1024;

impl NodeState {
    /// Greets the other node when a connection that this node has opened is ready.
    pub(crate) fn on_connection_open(&mut self, conn: ConnId) {
        let Some((link, key)) = self.links.on_open(conn) else {
            return;
        };
        let kind = if self.table.is(key, |node| node.needs_meet) {
            Heartbeat::Meet
        } else {
            Heartbeat::Ping
        };
        self.held.expect_greeting(link);
        self.send_heartbeat(link, kind);
    }

    pub(crate) fn on_connection_closed(&mut self, conn: ConnId) {
        if let Some(link) = self.links.find(conn) {
            self.held.forget_link(link);
        }
        if let Some((key, is_own)) = self.links.on_closed(conn)
            && let Some(node) = self.table.get_mut(key)
        {
            match is_own {
                true => node.link = None,
                false if node.inbound == Some(conn) => node.inbound = None,
                false => {}
            }
        }
    }

    /// Closes a connection, and removes it from the entry of its node.
    pub(crate) fn close_link(&mut self, link: LinkId) {
        let node = self.links.node_of(link);
        self.links.close(link);
        self.held.forget_link(link);
        if let Some(node) = node.and_then(|key| self.table.get_mut(key)) {
            match link {
                LinkId::Outbound(_) if node.link == Some(link) => node.link = None,
                LinkId::Inbound(conn) if node.inbound == Some(conn) => node.inbound = None,
                _ => {}
            }
        }
    }

    pub(crate) fn close_bad_link(&mut self, link: LinkId, why: &str) {
        let node = self.links.node_of(link).and_then(|key| self.table.get(key));
        let name = match (node, self.links.addresses(link).0) {
            (Some(node), _) => format!("node {}", node.id),
            (None, Some(ip)) => format!("an unknown node at {ip}"),
            (None, None) => "an unknown node".to_owned(),
        };
        let line = format!("The bus connection of {name} was closed, because {why}");
        self.host.log(log_event::CLUSTER_BAD_INPUT, &line);
        self.close_link(link);
    }

    /// The buffer limit, in each direction, for a connection whose node has not identified itself. It grows with the
    /// cluster, because after a partition a heartbeat lists all unreachable nodes.
    pub(crate) fn stranger_bytes_max(&self) -> usize {
        STRANGER_BYTES_MAX + self.table.len() * GOSSIP_ENTRY_BYTES
    }

    /// Sends a message that says nothing about this node. It waits only for the greeting on `link`, not for
    /// `nodes.conf`.
    pub(super) fn send_in_order(&mut self, link: LinkId, bytes: &[u8]) {
        if self.held.waits_for_greeting(link) {
            self.hold(link, bytes.to_vec(), MessageKind::Neutral)
        } else {
            self.send_bytes(link, bytes)
        }
    }

    pub(super) fn hold(&mut self, link: LinkId, bytes: Vec<u8>, kind: MessageKind) {
        if self.links.is_open(link) {
            let waiting = self.held.hold(link, bytes, kind) + self.links.unsent(link);
            self.limit_unsent(link, waiting);
        }
    }

    /// Sends the held messages that no longer need to wait for `nodes.conf`.
    pub(crate) fn send_saved(&mut self, file: FileProgress) {
        for (link, bytes) in self.held.release(file) {
            self.send_bytes(link, &bytes);
        }
    }

    /// Queues bytes to be sent at the end of this iteration. Closes the connection if too many bytes are queued.
    fn send_bytes(&mut self, link: LinkId, bytes: &[u8]) {
        let Some(waiting) = self.links.send(link, bytes) else {
            return;
        };
        self.sent.note(bytes);
        self.limit_unsent(link, waiting);
    }

    /// Closes a connection if too many bytes wait to be sent on it.
    fn limit_unsent(&mut self, link: LinkId, waiting: usize) {
        let limit = self.settings.unsent_bytes_max;
        if limit > 0 && waiting > limit {
            self.overfull_links += 1;
            let why =
                format!("{waiting} bytes wait to be sent, more than cluster-link-sendbuf-limit");
            self.close_bad_link(link, &why);
        } else if waiting > self.stranger_bytes_max() && self.links.node_of(link).is_none() {
            self.close_bad_link(link, "it does not read the answers");
        }
    }
}
