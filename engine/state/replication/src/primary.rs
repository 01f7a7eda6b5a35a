//! What a replica knows about its primary, and the state of the connection to it.

use super::handover::Promotion;
use super::handshake::Handshake;
use super::history::ReplicationId;
use super::keep_data::{Ancestors, Objection, Sacrifice};
use super::received_stream::Stream;
use super::snapshot_receiver::SnapshotReceiver;
use dovetail_base::{Endpoint, Micros};
use dovetail_config::Text;
use dovetail_dataset::rdb::PushReader;
use dovetail_seam::disk::FileId;
use dovetail_seam::machine::ConnectTicket;
use std::path::PathBuf;

/// A snapshot that is being received.
#[derive(Debug)]
pub struct Receiving {
    /// Finds the end of the snapshot and checks it.
    pub receiver: SnapshotReceiver,
    /// The temporary file. `None` if the snapshot is loaded while it arrives.
    pub file: Option<ReceivedFile>,
    /// The replication ID and offset of the snapshot. `None` after a plain SYNC, which does not
    /// report them.
    pub place: Option<(ReplicationId, u64)>,
}

/// The temporary file for a snapshot from the primary. It is loaded once it is complete.
#[derive(Debug)]
pub struct ReceivedFile {
    /// The file.
    pub id: FileId,
    /// The path of the file.
    pub path: PathBuf,
    /// Parses the snapshot while it arrives, so that the old dataset is discarded only if the new one can be loaded.
    pub check: PushReader,
    /// The number of keys that `check` has found.
    pub keys: u64,
}

/// The state of the connection to the primary.
#[derive(Debug)]
pub enum PrimaryConn {
    /// Not connected. The next attempt is at this time.
    Down(Micros),
    /// Connecting.
    Connecting(ConnectTicket),
    /// Exchanging the handshake.
    Handshaking(ConnectTicket, Box<Handshake>),
    /// The primary has announced a full resync, and the snapshot follows. Its replication ID and offset are
    /// `None` after a plain SYNC.
    SnapshotAnnounced(ConnectTicket, Box<Handshake>, Option<(ReplicationId, u64)>),
    /// Receiving the snapshot.
    Receiving(ConnectTicket, Box<Receiving>),
    /// Loading the snapshot, which has this replication ID and offset.
    Loading(ConnectTicket, Option<(ReplicationId, u64)>),
    /// Receiving changes.
    Online(ConnectTicket, Box<Stream>),
}

impl PrimaryConn {
    /// The connection, if there is one.
    #[must_use]
    pub const fn ticket(&self) -> Option<ConnectTicket> {
        match self {
            Self::Down(_) => None,
            Self::Connecting(ticket)
            | Self::Handshaking(ticket, _)
            | Self::SnapshotAnnounced(ticket, _, _)
            | Self::Receiving(ticket, _)
            | Self::Loading(ticket, _)
            | Self::Online(ticket, _) => Some(*ticket),
        }
    }

    /// The state's name in ROLE.
    #[must_use]
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Down(_) => "connect",
            Self::Connecting(_) => "connecting",
            Self::Handshaking(..) => "handshake",
            Self::SnapshotAnnounced(..) | Self::Receiving(..) | Self::Loading(..) => "sync",
            Self::Online(..) => "connected",
        }
    }
}

/// The time until the next attempt to connect. It doubles with each full resync that fails.
const RETRY: Micros = Micros::from_secs(1);

/// Why the connection to the primary has ended. The kind decides when the next attempt is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The connection was lost, or a resync has failed. The next attempt may succeed.
    Transient,
    /// The primary has data or commands that this version does not support, or more data than fit here. That rarely
    /// changes soon, and each attempt costs the primary a snapshot.
    Unsupported,
}

impl FailureKind {
    /// How many times the delay before reconnecting may double after repeated failures of this kind.
    const fn doublings_max(self) -> u32 {
        match self {
            Self::Transient => 3,
            Self::Unsupported => 10,
        }
    }
}

/// Failed attempts to follow the primary.
#[derive(Debug, Default)]
pub struct SyncFailures {
    /// Failures in a row.
    count: u32,
    /// Why the last attempt failed.
    last_error: String,
    /// The time between the last failure and the next attempt.
    last_wait: Micros,
}

impl SyncFailures {
    /// Notes a failure. Returns the time until the next attempt, and whether the error differs from the last one.
    fn note(&mut self, kind: FailureKind, error: &str) -> (Micros, bool) {
        self.last_wait = Micros(RETRY.0 << self.count.min(kind.doublings_max()));
        self.count = self.count.saturating_add(1);
        (self.last_wait, self.note_error(error))
    }

    fn note_error(&mut self, error: &str) -> bool {
        let is_new = self.last_error != error;
        if is_new {
            error.clone_into(&mut self.last_error);
        }
        is_new
    }
}

/// The state of a primary that has lost data and temporarily replicates from one of its own replicas to get them
/// back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loan {
    /// The replication ID of the lost data that this server gets back.
    pub id: ReplicationId,
    /// The offset at which this server has all the lost data back.
    pub offset: u64,
    /// When this server asked the replica for the data.
    pub since: Micros,
}

/// The primary of a replica.
#[derive(Debug)]
pub struct Primary {
    /// The configured host name or address.
    pub host: Text,
    /// The port.
    pub port: u16,
    /// The resolved address. `None` until the name is resolved.
    pub peer: Option<Endpoint>,
    /// The connection.
    pub conn: PrimaryConn,
    /// When the primary last sent something.
    pub last_heard: Micros,
    /// Since when the replica has not been online.
    pub down_since: Micros,
    /// When the replica last came online.
    pub online_since: Micros,
    /// Whether the next connection must ask for a full resync, because this replica cannot execute the next changes.
    pub needs_snapshot: bool,
    /// Whether this replica has completed a sync with this primary since it was configured. If so, it still has
    /// every write that it has acknowledged.
    pub was_online: bool,
    /// In a cluster: when this replica last heard from its previous primary. Set only while it still has the data of
    /// that primary.
    pub predecessor_contact: Option<Micros>,
    /// When the next acknowledgement (REPLCONF ACK) is due.
    pub next_ack: Micros,
    /// Failed full resyncs.
    pub failures: SyncFailures,
    /// Changes that arrived while the snapshot was being loaded. They are executed after it.
    pub unapplied: Vec<u8>,
    /// During a FAILOVER: the state of this server's request that its new primary promote itself.
    pub promotion: Promotion,
    /// How much of its own data this replica may lose when it syncs with the primary.
    pub sacrifice: Sacrifice,
    /// The `run_id` of the primary process that this replica followed last.
    pub run_id: Option<Vec<u8>>,
    /// The earlier replication IDs of the primary's data.
    pub ancestors: Ancestors,
    /// Why this replica keeps its data and does not follow the primary.
    pub objection: Option<Objection>,
    /// The minimum number of keys in the primary's snapshot. A smaller one is refused, so that this replica keeps
    /// its data.
    pub keys_min: u64,
    /// Set while this server temporarily replicates from one of its own replicas, to get back data that it has lost.
    pub loan: Option<Loan>,
}

impl Primary {
    /// A primary to which no connection was made yet.
    #[must_use]
    pub fn new(host: Text, port: u16, now: Micros) -> Self {
        Self {
            host,
            port,
            peer: None,
            conn: PrimaryConn::Down(now),
            last_heard: now,
            down_since: now,
            online_since: now,
            needs_snapshot: false,
            was_online: false,
            predecessor_contact: None,
            next_ack: now,
            failures: SyncFailures::default(),
            unapplied: Vec::new(),
            promotion: Promotion::NotNeeded,
            sacrifice: Sacrifice::Nothing,
            run_id: None,
            ancestors: Ancestors::default(),
            objection: None,
            keys_min: 0,
            loan: None,
        }
    }

    /// Whether the primary has lost data that this replica can give back. The replica then offers them instead of
    /// syncing.
    #[must_use]
    pub fn needs_data(&self) -> bool {
        let objection = self.objection.as_ref();
        objection.is_some_and(|objection| objection.is_offer)
    }

    /// Asserts that the flags agree with the state of the connection.
    pub(super) fn check(&self) {
        assert!(
            self.unapplied.is_empty() || matches!(self.conn, PrimaryConn::Loading(..)),
            "{} bytes of an older connection would be executed as changes",
            self.unapplied.len()
        );
        assert!(
            !self.is_online() || (self.was_online && !self.needs_snapshot),
            "this replica follows its primary, but would not continue after a lost connection"
        );
        assert!(
            self.promotion != Promotion::Requested || self.conn.ticket().is_some(),
            "the reply to the promotion is expected on a connection that is closed"
        );
        assert!(
            self.promotion == Promotion::NotNeeded || !self.is_online(),
            "the target of a failover sends changes, but writes are still paused"
        );
    }

    /// Whether this is the primary at `host` and `port`.
    #[must_use]
    pub fn is_at(&self, host: &Text, port: u16) -> bool {
        self.port == port && (self.host.as_bytes()).eq_ignore_ascii_case(host.as_bytes())
    }

    /// Whether the primary has the IP address of `peer` and listens on `port`.
    #[must_use]
    pub fn is_served_by(&self, peer: &Endpoint, port: u16) -> bool {
        match (&self.peer, peer) {
            (Some(Endpoint::Ip(own)), Endpoint::Ip(other)) => {
                own.ip().to_canonical() == other.ip().to_canonical() && own.port() == port
            }
            _ => false,
        }
    }

    /// Disconnects, and schedules the next attempt at `again`. Returns the old connection, which the caller
    /// closes.
    pub fn disconnect(&mut self, now: Micros, again: Micros) -> PrimaryConn {
        debug_assert!(now <= again, "the next attempt to connect is in the past");
        if self.is_online() {
            self.down_since = now;
        }
        self.unapplied.clear();
        std::mem::replace(&mut self.conn, PrimaryConn::Down(again))
    }

    /// Notes why the connection has ended; call it before [`Self::disconnect`]. Returns the time until the next
    /// attempt, and whether the error differs from the last one.
    pub fn note_failure(&mut self, now: Micros, kind: FailureKind, error: &str) -> (Micros, bool) {
        debug_assert!(
            !error.is_empty(),
            "the log would not say why the connection has ended"
        );
        if self.is_online() {
            // Reset the backoff if the replica stayed online for at least as long as the last backoff delay.
            if now.minus(self.online_since) >= self.failures.last_wait {
                self.failures = SyncFailures::default();
            }
            if kind == FailureKind::Transient {
                return (Micros(0), self.failures.note_error(error));
            }
        }
        if self.is_syncing() || kind == FailureKind::Unsupported {
            return self.failures.note(kind, error);
        }
        (RETRY, self.failures.note_error(error))
    }

    /// Whether a connection or an attempt to connect has failed since the backoff was last reset.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        !self.failures.last_error.is_empty()
    }

    /// When the data of this replica were last up to date. `None` if that is not known.
    #[must_use]
    pub fn last_contact(&self, now: Micros) -> Option<Micros> {
        match (self.was_online, self.is_online()) {
            (true, true) => Some(now),
            (true, false) => Some(self.down_since),
            (false, _) => self.predecessor_contact,
        }
    }

    /// Whether the replica receives changes.
    #[must_use]
    pub const fn is_online(&self) -> bool {
        matches!(self.conn, PrimaryConn::Online(..))
    }

    /// Whether a full resync is in progress.
    #[must_use]
    pub const fn is_syncing(&self) -> bool {
        matches!(
            self.conn,
            PrimaryConn::SnapshotAnnounced(..)
                | PrimaryConn::Receiving(..)
                | PrimaryConn::Loading(..)
        )
    }

    /// How long the replica has not been online, in seconds. `None` while it is.
    #[must_use]
    pub fn down_secs(&self, now: Micros) -> Option<u64> {
        (!self.is_online()).then(|| now.minus(self.down_since).as_secs())
    }
}
