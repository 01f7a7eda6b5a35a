//! The ids of watched primaries, replicas and sentinels. Ids are never reused.

/// Identifies a watched primary. The id stays the same when a failover changes the address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PrimaryId(pub(crate) u64);

/// Identifies a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReplicaId(pub(crate) u64);

/// Identifies another sentinel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PeerId(pub(crate) u64);

/// Identifies the primary or one of the replicas within a `Group`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerId {
    Primary,
    Replica(ReplicaId),
}

/// Identifies a watched process: a primary, a replica or another sentinel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeId {
    Server(PrimaryId, ServerId),
    Peer(PeerId),
}
