//! Gossip: the entries about other nodes in a heartbeat.

use super::{IP_BYTES, number_u16, read_host};
use crate::flags::NodeFlags;
use crate::nodes_conf::NodeAddress;
use dovetail_base::node_id::{ID_DIGITS, NodeId};
use std::io::Write as _;

/// The length of an entry.
pub(crate) const ENTRY_BYTES: usize = 104;

/// The entries of a heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gossip<'a>(&'a [u8]);

/// The state of another node, as the sender of a heartbeat knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GossipEntry {
    /// The node.
    pub node: NodeId,
    /// When the sender sent the PING that has no answer yet, in unix seconds; 0 if there is none.
    pub ping_sent_secs: u32,
    /// When the sender last got a PONG from the node, in unix seconds.
    pub pong_received_secs: u32,
    /// The IP address and the ports of the node.
    pub address: NodeAddress,
    /// The flags that the sender has for the node.
    pub flags: NodeFlags,
}

impl<'a> Gossip<'a> {
    /// Wraps gossip entries that [`GossipEntry::write`] has encoded.
    #[must_use]
    pub fn new(entries: &'a [u8]) -> Self {
        debug_assert!(entries.len().is_multiple_of(ENTRY_BYTES), "whole entries");
        Self(entries)
    }

    /// Splits `body` into `count` gossip entries and the remaining bytes.
    pub(super) fn split(count: u16, body: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (entries, rest) = body.split_at_checked(usize::from(count) * ENTRY_BYTES)?;
        Some((Self(entries), rest))
    }

    pub(super) fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// The number of entries.
    #[must_use]
    pub fn len(self) -> usize {
        self.0.len() / ENTRY_BYTES
    }

    /// Whether there is no entry.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// The entries. Those with an invalid name are left out.
    pub fn entries(self) -> impl Iterator<Item = GossipEntry> + 'a {
        self.0.as_chunks().0.iter().filter_map(GossipEntry::read)
    }
}

impl GossipEntry {
    fn read(bytes: &[u8; ENTRY_BYTES]) -> Option<Self> {
        let secs = |at: usize| {
            u32::from(number_u16(bytes, at)) << 16 | u32::from(number_u16(bytes, at + 2))
        };
        Some(Self {
            node: NodeId::parse(&bytes[..ID_DIGITS])?,
            ping_sent_secs: secs(40),
            pong_received_secs: secs(44),
            address: NodeAddress {
                port: number_u16(bytes, 94),
                bus_port: number_u16(bytes, 96),
                secondary_port: number_u16(bytes, 100),
                ..read_host(&bytes[48..48 + IP_BYTES])
            },
            flags: NodeFlags::from_bits_retain(number_u16(bytes, 98)),
        })
    }

    /// Appends the entry to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.node.digits());
        out.extend_from_slice(&self.ping_sent_secs.to_be_bytes());
        out.extend_from_slice(&self.pong_received_secs.to_be_bytes());
        let to = self.address;
        let flags = self.flags.bits();
        write_host(out, &to);
        for number in [to.port, to.bus_port, flags, to.secondary_port, 0] {
            out.extend_from_slice(&number.to_be_bytes());
        }
    }
}

/// Appends the host name or the IP address as text, padded with NUL.
pub(super) fn write_host(out: &mut Vec<u8>, address: &NodeAddress) {
    let end = out.len() + IP_BYTES;
    if let Some(name) = &address.name {
        out.extend_from_slice(name.as_str().as_bytes());
    } else if let Some(ip) = address.ip {
        let written = write!(out, "{ip}");
        debug_assert!(written.is_ok(), "a vector takes everything");
    }
    debug_assert!(out.len() < end, "the longest address has 45 characters");
    out.resize(end, 0);
}
