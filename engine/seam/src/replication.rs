//! The seams of replication: how changes travel to other servers, and how many of these must acknowledge a
//! write before the client gets its reply.
//!
//! At the end of an iteration the engine gives the new changes to every [`ReplicationLink`]. The first one is the
//! stream that replicas follow by `PSYNC`; others are added through the parts of the engine.
//!
//! A link that must not miss a change needs more: a snapshot, and all changes since then. It gets them as a replica
//! does, through a [`LinkConnection`]. Such a link can also bring changes from elsewhere: then the engine follows it
//! as it follows a primary. A connection passes bytes through memory, in the protocol of `PSYNC`; so snapshots,
//! offsets, the backlog and reconnecting work as they do between two servers.
//!
//! The engine passes the acknowledgements of replicas to the policy ([`AckPolicy::on_ack`],
//! [`AckPolicy::on_replica_gone`]), and sends the replies to all writes before [`AckPolicy::released_offset`].
//!
//! Guarantees of a policy (the conformance suite tests them for each):
//! 1. A write is released exactly when as many replicas have it as the name of the policy promises.
//! 2. The released offset never falls, except when a replica disconnects.
//! 3. A policy does not time out, send requests or log.
//!
//! Offsets are positions in the stream of changes, in bytes.

use dovetail_base::{ConnId, DbIndex};
use dovetail_resp::ReplyBuf;
use std::fmt;

/// The changes of an iteration.
#[derive(Clone, Copy, Debug)]
pub struct ChangeBatch<'a> {
    /// Complete commands and complete transactions in the Redis protocol, in the order of execution. There is
    /// a `SELECT` where the database changes. [`dovetail_aof::Reader`] reads them.
    pub bytes: &'a [u8],
    /// The offset after the last byte.
    pub end_offset: u64,
    /// The database that is selected at the end.
    pub db: DbIndex,
}

/// A position in the replication stream between two changes: it is outside of commands and transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Boundary {
    /// The number of bytes in the stream before this position.
    pub offset: u64,
    /// The database that is selected at this position of the stream.
    pub db: DbIndex,
}

/// A transport that carries this server's changes to other servers.
///
/// A link that feeds a change data capture in another thread:
///
/// ```
/// use dovetail_base::DbIndex;
/// use dovetail_seam::replication::{ChangeBatch, ReplicationLink};
/// use std::sync::mpsc::{Sender, channel};
///
/// #[derive(Debug)]
/// struct Feed(Sender<Vec<u8>>);
///
/// impl ReplicationLink for Feed {
///     fn name(&self) -> &'static str {
///         "feed"
///     }
///     fn is_active(&self) -> bool {
///         true
///     }
///     fn send(&mut self, changes: ChangeBatch<'_>) {
///         // This channel never blocks. If the consumer is gone, the server goes on without it.
///         self.0.send(changes.bytes.to_vec()).ok();
///     }
/// }
///
/// let (sender, consumer) = channel();
/// let bytes = b"*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n";
/// Feed(sender).send(ChangeBatch { bytes, end_offset: 20, db: DbIndex(0) });
/// assert_eq!(consumer.try_recv(), Ok(bytes.to_vec()));
/// ```
pub trait ReplicationLink: fmt::Debug {
    /// The name of this link, for use in messages.
    fn name(&self) -> &'static str;
    /// Whether the link wants changes. If nothing wants them, the engine does not propagate them. Only the built-in
    /// link for `PSYNC` may change its answer; an added link must not.
    fn is_active(&self) -> bool;
    /// Sends changes. The engine calls it after it has executed them, and before their clients get replies.
    /// This call must not wait for the network.
    fn send(&mut self, changes: ChangeBatch<'_>);
    /// Tells the link this server's role, which decides what the link may ask for. Called when the dataset is
    /// loaded, and after each change of the role.
    fn set_role(&mut self, _role: LinkRole) {}
    /// Whether the link stores changes that a restarted primary may lack. Such a server serves no data until the link
    /// has asked for its changes, which says that they are current, or has offered the data that it has lost.
    fn confirms_primary(&self) -> bool {
        false
    }
    /// The next connection on which the link acts as a replica and asks for this server's changes. The link wakes
    /// the event loop when there is one.
    fn accept(&mut self) -> Option<Box<dyn LinkConnection>> {
        None
    }
    /// Opens a connection on which the link acts as this server's primary. `None` if the link cannot deliver
    /// changes.
    fn connect(&mut self) -> Option<Box<dyn LinkConnection>> {
        None
    }
    /// The state of the link, for INFO. `None` if there is nothing to report.
    fn status(&self) -> Option<LinkStatus> {
        None
    }
    /// Takes the link's next message for the server's log.
    fn take_notice(&mut self) -> Option<LinkNotice> {
        None
    }
}

/// The replication role that the engine reports to a link. It decides whether the link gets changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkRole {
    /// The server has no changes for the link: it is a replica, is loading its data, or waits for a majority to
    /// confirm it as the primary.
    Replica,
    /// The server is a primary, and passes its changes to the link.
    Primary,
    /// The server is a primary that may have lost data since its last write to the link. The link first compares the
    /// server's data with its own.
    ReturnedPrimary,
    /// A majority of a linearizable shard has confirmed the server as the primary of this epoch. A [`LinkConnection`]
    /// gets a change only when a majority has it. A snapshot can be ahead of that: it is confirmed once the first
    /// byte after it arrives.
    Leader(Epoch),
}

/// The time in which one server is the primary of a linearizable shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Epoch {
    /// The random name of the shard.
    pub shard: u64,
    /// Grows with each election.
    pub number: u64,
    /// The random name of the primary. It orders two epochs that have the same number.
    pub primary: u64,
}

impl Epoch {
    /// Whether this epoch has replaced `other`. Epochs of different shards have no order.
    #[must_use]
    pub fn supersedes(self, other: Self) -> bool {
        self.shard == other.shard && (self.number, self.primary) > (other.number, other.primary)
    }

    /// Parses `SHARD:NUMBER@PRIMARY`, as [`fmt::Display`] writes it.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (shard, rest) = text.split_once(':')?;
        let (number, primary) = rest.split_once('@')?;
        Some(Self {
            shard: u64::from_str_radix(shard, 16).ok()?,
            number: number.parse().ok()?,
            primary: u64::from_str_radix(primary, 16).ok()?,
        })
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{:016x}:{}@{:016x}",
            self.shard, self.number, self.primary
        )
    }
}

/// A transaction that begins with a `PING` of this argument belongs to a slot migration. It adds or deletes keys on
/// this server, but changes nothing in the cluster as a whole. Only servers with a replication log write it.
pub const MIGRATION_TAG: &[u8] = b"slot-migration";

/// The host name that makes a replica follow a link instead of a server: `replicaof replication-log 0`.
pub const LINK_HOST: &str = "replication-log";

/// A connection between the engine and a link in the same process. Dropping it closes it.
///
/// A connection that asks for a full resync, as a new replica does, and keeps what it gets:
///
/// ```
/// use dovetail_resp::ReplyBuf;
/// use dovetail_seam::replication::{Boundary, LinkConnection, LinkEvent};
///
/// #[derive(Debug)]
/// struct Recorder {
///     request: Option<Vec<u8>>,
///     stream: Vec<u8>,
/// }
///
/// impl LinkConnection for Recorder {
///     fn next_event(&mut self) -> Option<LinkEvent> {
///         self.request.take().map(LinkEvent::Received)
///     }
///     fn send(&mut self, output: &ReplyBuf, _: Option<Boundary>) {
///         self.stream.extend(output.to_vec());
///     }
///     fn unsent(&self) -> usize {
///         0
///     }
/// }
///
/// let mut conn = Recorder { request: Some(b"PSYNC ? -1\r\n".to_vec()), stream: Vec::new() };
/// assert!(matches!(conn.next_event(), Some(LinkEvent::Received(_))));
/// assert_eq!(conn.next_event(), None);
/// ```
pub trait LinkConnection: fmt::Debug {
    /// The next event. The link wakes the event loop when there is one.
    fn next_event(&mut self) -> Option<LinkEvent>;
    /// Passes output of the engine to the link. It must not wait for the network. `boundary` is the stream position
    /// at the end of `output`, if that is known to be between two changes.
    fn send(&mut self, output: &ReplyBuf, boundary: Option<Boundary>);
    /// How many of the sent bytes the link may need again. The engine keeps them in its backlog, and sends little
    /// more until the number falls.
    fn unsent(&self) -> usize;
}

/// An event of a connection with a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkEvent {
    /// Bytes from the link to the engine; never empty.
    Received(Vec<u8>),
    /// A heartbeat: the link has no changes to deliver, but can still reach the other servers.
    Alive,
    /// The link has closed the connection. This is the last event.
    Closed,
}

/// The state of a replication link, as INFO shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkStatus {
    /// The state of the link, in one word.
    pub state: &'static str,
    /// The number of the last message that the link has written or read.
    pub sequence: u64,
    /// The problem of the link, and its remedy. Empty if there is no problem.
    pub problem: String,
}

impl LinkStatus {
    /// The `state` of a link that refuses this server's changes until an operator intervenes.
    pub const REFUSED: &'static str = "refused";
}

/// A message of a link for the server's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkNotice {
    /// Whether this needs the attention of an operator.
    pub is_problem: bool,
    /// The text of the message.
    pub text: String,
}

/// Decides which writes have enough acknowledgements.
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
    /// Forgets a replica that has disconnected; its acknowledgements no longer count.
    fn on_replica_gone(&mut self, replica: ConnId);
    /// The client may get the replies to all writes before this offset.
    fn released_offset(&self) -> u64;
}

/// An entry in the table of policies.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct AckPolicyEntry {
    /// The value of the directive `replication-mode`.
    pub name: &'static str,
    /// Makes a policy for a dataset with this many copies, including the copy of the primary.
    pub open: fn(copies: u32) -> Box<dyn AckPolicy>,
}

impl AckPolicyEntry {
    /// The policy that `replication-mode NAME` selects.
    #[must_use]
    pub const fn new(name: &'static str, open: fn(copies: u32) -> Box<dyn AckPolicy>) -> Self {
        Self { name, open }
    }
}

/// The policy of asynchronous replication: replies never wait for replicas.
#[derive(Clone, Copy, Debug, Default)]
pub struct Asynchronous;

/// The entry of [`Asynchronous`].
pub const ASYNCHRONOUS: AckPolicyEntry = AckPolicyEntry::new("async", |_| Box::new(Asynchronous));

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

/// Whether the AOF and the replicas get the changes of a script. The script chooses with `redis.set_repl`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeTargets {
    /// The append-only file.
    pub log: bool,
    /// The replicas.
    pub replicas: bool,
}

impl ChangeTargets {
    /// Both.
    pub const ALL: Self = Self {
        log: true,
        replicas: true,
    };
}

impl Default for ChangeTargets {
    fn default() -> Self {
        Self::ALL
    }
}
