//! The properties of a slot migration that clients see: its direction and its stage.

use super::rule::Rule;

/// Whether this node is the source or the target of a slot migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// This node is the source: it gives the slots away.
    Export,
    /// This node is the target: it receives the slots.
    Import,
}

impl Operation {
    /// The name of the operation in CLUSTER GETSLOTMIGRATIONS.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Export => "EXPORT",
            Self::Import => "IMPORT",
        }
    }
}

/// The progress of a slot migration, as clients see it. A stage covers one or more phases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Stage {
    /// The source must still be asked for the slots, or has not begun yet.
    Requested,
    /// The connection from the source to the target is being set up.
    Connecting,
    /// The source is sending the keys, and the changes of keys that it has sent.
    Copying,
    /// The target has all keys, and gets their changes.
    Following,
    /// The source postpones writes to the slots.
    Paused,
    /// The source has permitted the target to take over the slots.
    Granted,
    /// The target owns the slots.
    Succeeded,
    /// The migration has failed, and the source keeps the slots.
    Failed,
    /// A client has cancelled the migration, and the source keeps the slots.
    Cancelled,
}

impl Stage {
    /// Whether the job has ended.
    #[must_use]
    pub const fn is_over(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed | Self::Cancelled)
    }

    /// Whether a client may cancel a running migration: the target cannot be taking over yet.
    #[must_use]
    pub fn may_cancel(self, operation: Operation) -> bool {
        match operation {
            Operation::Export => self != Self::Granted || !Rule::GrantCannotBeCancelled.holds(),
            Operation::Import => !matches!(self, Self::Paused | Self::Granted),
        }
    }

    /// The name of the stage as Valkey reports it, which differs between source and target.
    #[must_use]
    pub const fn name(self, operation: Operation) -> &'static str {
        match (self, operation) {
            (Self::Requested, Operation::Export) => "waiting-to-connect",
            (Self::Requested, Operation::Import) => "waiting-for-source",
            (Self::Connecting, Operation::Export) => "connecting",
            (Self::Connecting, Operation::Import) => "waiting-for-ack",
            (Self::Copying, Operation::Export) => "snapshotting",
            (Self::Copying, Operation::Import) => "receiving-snapshot",
            (Self::Following, Operation::Export) => "replicating",
            (Self::Following, Operation::Import) => "waiting-for-paused",
            (Self::Paused, Operation::Export) => "failover-paused",
            (Self::Paused, Operation::Import) => "failover-requested",
            (Self::Granted, _) => "failover-granted",
            (Self::Succeeded, _) => "success",
            (Self::Failed, _) => "failed",
            (Self::Cancelled, _) => "cancelled",
        }
    }
}
