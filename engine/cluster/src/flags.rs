//! The flags that nodes have in messages and in the table of nodes.

use bitflags::bitflags;

bitflags! {
    /// The role and the abilities of a node, and its health as the reporting node sees it. CLUSTER NODES lists the
    /// flags that have a name, in this order.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct NodeFlags: u16 {
        /// The node is the reporting node itself.
        #[bitflags(flag_name = "myself")]
        const MYSELF = 1 << 4;
        /// The node is a primary, with or without slots.
        #[bitflags(flag_name = "master")]
        const PRIMARY = 1 << 0;
        /// The node is a replica.
        #[bitflags(flag_name = "slave")]
        const REPLICA = 1 << 1;
        /// PFAIL: the reporting node cannot reach the node.
        #[bitflags(flag_name = "fail?")]
        const SUSPECTED = 1 << 2;
        /// FAIL: a majority of the primaries cannot reach the node.
        #[bitflags(flag_name = "fail")]
        const FAILED = 1 << 3;
        /// The handshake with the node is not finished, so its ID is still unknown.
        #[bitflags(flag_name = "handshake")]
        const HANDSHAKE = 1 << 5;
        /// The address of the node is unknown.
        #[bitflags(flag_name = "noaddr")]
        const NO_ADDRESS = 1 << 6;
        /// The node never starts an automatic failover (`cluster-replica-no-failover`).
        #[bitflags(flag_name = "nofailover")]
        const NO_FAILOVER = 1 << 9;
    }
}

/// These flags have no name in CLUSTER NODES. `all`, `!` and `from_bits_truncate` leave them out.
impl NodeFlags {
    /// The node is a target for replica migration: if it has no replica, one may move to it from another primary.
    pub const TAKES_REPLICAS: Self = Self::from_bits_retain(0x0100);
    /// The node understands heartbeat extensions.
    pub const EXTENSIONS: Self = Self::from_bits_retain(0x0400);
    /// The node accepts Pub/Sub messages with the short ("light") header. Only Valkey and Dovetail do.
    pub const LIGHT_PUBLISH: Self = Self::from_bits_retain(0x0800);
    /// The node is a replica that considers its primary failed.
    pub const PRIMARY_FAILED: Self = Self::from_bits_retain(0x2000);
    /// PFAIL and FAIL.
    pub(crate) const DOWN: Self = Self::SUSPECTED.union(Self::FAILED);

    /// These flags, with those of `other` added or removed.
    #[must_use]
    pub const fn with(self, other: Self, is_set: bool) -> Self {
        if is_set {
            self.union(other)
        } else {
            self.difference(other)
        }
    }
}

bitflags! {
    /// The flags of a single message.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct MessageFlags: u8 {
        /// The sender has paused writes for a manual failover, so its replication offset is final.
        const WRITES_PAUSED = 1 << 0;
        /// The sender asks for a vote although its primary has not failed, because this is a manual failover.
        const FORCED_VOTE = 1 << 1;
        /// The sender understands heartbeat extensions.
        const EXTENSIONS = 1 << 2;
        /// The sender reads the flag `PROVISIONAL`. Redis and Valkey do not, so they get no provisional claims.
        const READS_PROVISIONAL = 1 << 6;
        /// The sender is in a linearizable shard and is not its confirmed primary, so its claim can include slots that the shard
        /// has given up. Only Dovetail sets and reads this flag.
        const PROVISIONAL = 1 << 7;
    }
}

impl MessageFlags {
    /// These flags if `is_set`, and otherwise none.
    pub(crate) const fn only_if(self, is_set: bool) -> Self {
        if is_set { self } else { Self::empty() }
    }
}
