//! The flags that nodes have in messages and in the table of nodes.

use dovetail_base::bit_set;

bit_set! {
    /// The role and the abilities of a node, and its health as the reporting node sees it. CLUSTER NODES lists the
    /// flags that have a name, in this order.
    NodeFlags: u16 {
        /// The node is the reporting node itself.
        MYSELF = 4, "myself";
        /// The node is a primary, with or without slots.
        PRIMARY = 0, "master";
        /// The node is a replica.
        REPLICA = 1, "slave";
        /// PFAIL: the reporting node cannot reach the node.
        SUSPECTED = 2, "fail?";
        /// FAIL: a majority of the primaries cannot reach the node.
        FAILED = 3, "fail";
        /// The handshake with the node is not finished, so its ID is still unknown.
        HANDSHAKE = 5, "handshake";
        /// The address of the node is unknown.
        NO_ADDRESS = 6, "noaddr";
        /// The node never starts an automatic failover (`cluster-replica-no-failover`).
        NO_FAILOVER = 9, "nofailover";
    }
}

impl NodeFlags {
    /// The node is a target for replica migration: if it has no replica, one may move to it from another primary.
    pub const TAKES_REPLICAS: Self = Self(0x0100);
    /// The node understands heartbeat extensions.
    pub const EXTENSIONS: Self = Self(0x0400);
    /// The node accepts Pub/Sub messages with the short ("light") header. Only Valkey and Dovetail do.
    pub const LIGHT_PUBLISH: Self = Self(0x0800);
    /// The node is a replica that considers its primary failed.
    pub const PRIMARY_FAILED: Self = Self(0x2000);
    /// PFAIL and FAIL.
    pub(crate) const DOWN: Self = Self::SUSPECTED.union(Self::FAILED);

    /// These flags, with those of `other` added or removed.
    #[must_use]
    pub const fn with(self, other: Self, is_set: bool) -> Self {
        if is_set {
            self.union(other)
        } else {
            self.without(other)
        }
    }
}

bit_set! {
    /// The flags of a single message.
    MessageFlags: u8 {
        /// The sender has paused writes for a manual failover, so its replication offset is final.
        WRITES_PAUSED = 0, "paused";
        /// The sender asks for a vote although its primary has not failed, because this is a manual failover.
        FORCED_VOTE = 1, "forced";
        /// The sender understands heartbeat extensions.
        EXTENSIONS = 2, "extensions";
        /// The sender reads the flag `PROVISIONAL`. Redis and Valkey do not, so they get no provisional claims.
        READS_PROVISIONAL = 6, "reads-provisional";
        /// The sender is in a linearizable shard and is not its confirmed primary, so its claim can include slots that the shard
        /// has given up. Only Dovetail sets and reads this flag.
        PROVISIONAL = 7, "provisional";
    }
}

impl MessageFlags {
    /// These flags if `is_set`, and otherwise none.
    pub(crate) const fn only_if(self, is_set: bool) -> Self {
        if is_set { self } else { Self::none() }
    }
}
