//! The flags that nodes have in messages and in the table of nodes.

/// The role and the abilities of a node, and its health as the reporting node sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeFlags(pub u16);

impl NodeFlags {
    /// The node is a primary, with or without slots.
    pub const PRIMARY: Self = Self(0x0001);
    /// The node is a replica.
    pub const REPLICA: Self = Self(0x0002);
    /// The reporting node cannot reach the node.
    pub const SUSPECTED: Self = Self(0x0004);
    /// A majority of the primaries cannot reach the node.
    pub const FAILED: Self = Self(0x0008);
    /// The node is the reporting node itself.
    pub const MYSELF: Self = Self(0x0010);
    /// The node has not told its name yet.
    pub const HANDSHAKE: Self = Self(0x0020);
    /// The address of the node is unknown.
    pub const NO_ADDRESS: Self = Self(0x0040);
    /// Replicas of other primaries may move to the node when it has no replica.
    pub const TAKES_REPLICAS: Self = Self(0x0100);
    /// The node never replaces its primary by itself.
    pub const NO_FAILOVER: Self = Self(0x0200);
    /// The node understands extensions.
    pub const EXTENSIONS: Self = Self(0x0400);
    /// The node accepts light messages with published texts. Only Valkey and Dovetail do.
    pub const LIGHT_PUBLISH: Self = Self(0x0800);
    /// A replica that believes that its primary has failed.
    pub const PRIMARY_FAILED: Self = Self(0x2000);

    /// Whether any flag of `other` is set.
    #[must_use]
    pub const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// The flags of both.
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
    /// The sender holds back writes for a manual failover, so its offset stays as it is.
    pub const WRITES_PAUSED: Self = Self(0x01);
    /// Vote for the sender although its primary works: an operator has asked for the failover.
    pub const FORCED_VOTE: Self = Self(0x02);
    /// The sender understands extensions.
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
