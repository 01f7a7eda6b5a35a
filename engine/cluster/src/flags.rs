//! The flags that nodes have in messages and in the table of nodes.

/// The role and the abilities of a node, and its health as the reporting node sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeFlags(pub u16);

impl NodeFlags {
    /// The node is a primary, with or without slots.
    pub const PRIMARY: Self = Self(0x0001);
    /// The node is a replica.
    pub const REPLICA: Self = Self(0x0002);
    /// PFAIL: the reporting node cannot reach the node.
    pub const SUSPECTED: Self = Self(0x0004);
    /// FAIL: a majority of the primaries cannot reach the node.
    pub const FAILED: Self = Self(0x0008);
    /// The node is the reporting node itself.
    pub const MYSELF: Self = Self(0x0010);
    /// The handshake with the node is not finished, so its ID is still unknown.
    pub const HANDSHAKE: Self = Self(0x0020);
    /// The address of the node is unknown.
    pub const NO_ADDRESS: Self = Self(0x0040);
    /// The node is a target for replica migration: if it has no replica, one may move to it from another primary.
    pub const TAKES_REPLICAS: Self = Self(0x0100);
    /// The node never starts an automatic failover (`cluster-replica-no-failover`).
    pub const NO_FAILOVER: Self = Self(0x0200);
    /// The node understands heartbeat extensions.
    pub const EXTENSIONS: Self = Self(0x0400);
    /// The node accepts Pub/Sub messages with the short ("light") header. Only Valkey and Dovetail do.
    pub const LIGHT_PUBLISH: Self = Self(0x0800);
    /// The node is a replica that considers its primary failed.
    pub const PRIMARY_FAILED: Self = Self(0x2000);

    /// Whether any flag of `other` is set.
    #[must_use]
    pub const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// The flags that are set in `self` or in `other`.
    #[must_use]
    pub const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// These flags without those of `other`.
    #[must_use]
    pub const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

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

/// The flags of a single message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageFlags(pub u8);

impl MessageFlags {
    /// The sender has paused writes for a manual failover, so its replication offset is final.
    pub const WRITES_PAUSED: Self = Self(0x01);
    /// The sender asks for a vote although its primary has not failed, because this is a manual failover.
    pub const FORCED_VOTE: Self = Self(0x02);
    /// The sender understands heartbeat extensions.
    pub const EXTENSIONS: Self = Self(0x04);

    /// Whether any flag of `other` is set.
    #[must_use]
    pub const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// These flags, with those of `other` added if `is_set`.
    #[must_use]
    pub const fn with(self, other: Self, is_set: bool) -> Self {
        Self(if is_set { self.0 | other.0 } else { self.0 })
    }
}
