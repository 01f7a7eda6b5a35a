//! The seam that decides how many replicas must acknowledge a write before the client gets its reply.

use crate::counters::Counters;
use crate::parameters::{self, Parameter, ParameterValues, Seam, Tunable};
use dovetail_base::ConnId;
use std::fmt;

/// Decides which writes have enough acknowledgements.
///
/// The engine passes the acknowledgements of replicas to the policy ([`AckPolicy::on_ack`],
/// [`AckPolicy::on_replica_gone`]), and sends the replies to all writes before [`AckPolicy::released_offset`].
///
/// Guarantees of a policy (the conformance suite tests them for each):
/// 1. A write is released exactly when as many replicas have it as the name of the policy promises.
/// 2. The released offset never falls, except when a replica disconnects.
/// 3. A policy does not time out, send requests or log.
///
/// Offsets are positions in the stream of changes, in bytes. To a policy that [waits for the
/// link](AckPolicyEntry::waiting_for_link), each connection of the link is a replica, and there are no others.
///
/// Semi-synchronous replication, in which one replica must have each write:
///
/// ```
/// use dovetail_base::ConnId;
/// use dovetail_seam::replication::AckPolicy;
/// use std::collections::BTreeMap;
///
/// #[derive(Debug, Default)]
/// struct AnyReplica(BTreeMap<ConnId, u64>);
///
/// impl AckPolicy for AnyReplica {
///     fn name(&self) -> &'static str {
///         "any"
///     }
///     fn needs_acks(&self) -> bool {
///         true
///     }
///     fn on_ack(&mut self, replica: ConnId, offset: u64) {
///         self.0.insert(replica, offset);
///     }
///     fn on_replica_gone(&mut self, replica: ConnId) {
///         self.0.remove(&replica);
///     }
///     fn released_offset(&self) -> u64 {
///         self.0.values().copied().max().unwrap_or(0)
///     }
/// }
///
/// let mut policy = AnyReplica::default();
/// policy.on_ack(ConnId::from_bits(1), 40);
/// policy.on_ack(ConnId::from_bits(2), 90);
/// assert_eq!(policy.released_offset(), 90);
/// policy.on_replica_gone(ConnId::from_bits(2));
/// assert_eq!(policy.released_offset(), 40);
/// ```
pub trait AckPolicy: fmt::Debug {
    /// The value of `replication-mode` that selects this policy.
    fn name(&self) -> &'static str;
    /// Whether replies wait for replicas. If so, the engine asks replicas to acknowledge each write at once.
    fn needs_acks(&self) -> bool;
    /// The fewest replicas that have a write when it is released. If they are a majority together with the primary, the
    /// engine makes the shard linearizable: only replicas in the same mode count then, and reads wait for them too.
    /// Otherwise this tells a restarted primary how many replicas it must ask for writes that it has lost.
    fn min_acks(&self) -> u32 {
        self.needs_acks().into()
    }
    /// Notes that the replica has everything before `offset`. The offset never falls for one connection.
    fn on_ack(&mut self, replica: ConnId, offset: u64);
    /// Forgets a replica that has disconnected, or is no member of the shard; its acknowledgements no longer count.
    fn on_replica_gone(&mut self, replica: ConnId);
    /// The client may get the replies to all writes before this offset.
    fn released_offset(&self) -> u64;
    /// Reports the policy's own counters. Only `INFO backends` calls it.
    fn report_counters(&self, _counters: &mut Counters) {}
}

/// Makes a policy for a dataset with this many copies, including the copy of the primary.
pub type OpenAckPolicy = fn(copies: u32, ParameterValues) -> Box<dyn AckPolicy>;

/// An entry in the table of policies.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct AckPolicyEntry {
    /// The value of the directive `replication-mode`.
    pub name: &'static str,
    /// Makes a policy.
    pub open: OpenAckPolicy,
    /// See [`Self::with_parameters`].
    pub parameters: &'static [Parameter],
    /// See [`Self::waiting_for_link`].
    pub waits_for_link: bool,
}

impl AckPolicyEntry {
    /// The policy that `replication-mode NAME` selects.
    #[must_use]
    pub const fn new(name: &'static str, open: OpenAckPolicy) -> Self {
        Self {
            name,
            open,
            parameters: &[],
            waits_for_link: false,
        }
    }

    /// Gives the policy the acknowledgements of the server's [link](super::ReplicationLink) instead of those of its
    /// replicas. This is for experiments: `docs/writing-a-link.md` has one.
    ///
    /// The only promise is that a primary confirms or shows a change after the link has acknowledged it. After
    /// `repl-ack-timeout-ms`, or if it becomes a replica first, it replies `UNCERTAIN` instead; in the second case, a writer loses
    /// its connection. Nothing is promised about restarts or failovers: the shard is not linearizable, and its replicas
    /// are asynchronous. Selecting another `replication-mode` ends the promise, also for replies that already wait.
    ///
    /// The start and `CONFIG SET` refuse the policy without a link, in a cluster, and with `replication-log` or
    /// `quorum-members`.
    #[must_use]
    pub const fn waiting_for_link(mut self) -> Self {
        self.waits_for_link = true;
        self
    }

    /// Declares the numbers that tune the backend. [`Self::open`] gets their values.
    ///
    /// # Panics
    /// If there are more than eight. In a constant, that is a compile error.
    #[must_use]
    pub const fn with_parameters(mut self, parameters: &'static [Parameter]) -> Self {
        self.parameters = parameters::declared(parameters);
        self
    }

    /// The backend with its parameters.
    #[must_use]
    pub const fn tunable(&self) -> Tunable {
        Tunable {
            seam: Seam::AckPolicy,
            name: self.name,
            parameters: self.parameters,
        }
    }
}

/// The policy of asynchronous replication: replies never wait for replicas.
#[derive(Clone, Copy, Debug, Default)]
pub struct Asynchronous;

/// The entry of [`Asynchronous`].
pub const ASYNCHRONOUS: AckPolicyEntry =
    AckPolicyEntry::new("async", |_, _| Box::new(Asynchronous));

/// The values of `replication-mode` that select one of `policies`. [`ASYNCHRONOUS`] is always available.
#[must_use]
pub fn replication_modes(policies: &[AckPolicyEntry]) -> Vec<String> {
    let others = policies.iter().filter(|row| row.name != ASYNCHRONOUS.name);
    let all = [&ASYNCHRONOUS].into_iter().chain(others);
    all.map(|row| row.name.to_owned()).collect()
}

impl AckPolicy for Asynchronous {
    fn name(&self) -> &'static str {
        ASYNCHRONOUS.name
    }

    fn needs_acks(&self) -> bool {
        false
    }

    fn on_ack(&mut self, _replica: ConnId, _offset: u64) {}

    fn on_replica_gone(&mut self, _replica: ConnId) {}

    fn released_offset(&self) -> u64 {
        u64::MAX
    }
}
