//! The ids of watched primaries, replicas and sentinels. Ids are never reused.

/// Names a watched primary, whatever its address is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PrimaryId(pub(crate) u64);

/// Names a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReplicaId(pub(crate) u64);

/// Names another sentinel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PeerId(pub(crate) u64);

/// Names a server within its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerId {
    Primary,
    Replica(ReplicaId),
}

/// Names a watched process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeId {
    Server(PrimaryId, ServerId),
    Peer(PeerId),
}
