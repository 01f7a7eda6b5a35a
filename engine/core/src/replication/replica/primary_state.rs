//! A replica's information about its primary, and the state of the connection to it.

use super::handshake::{Handshake, OfferReply};
use super::received_stream::Stream;
use super::snapshot_framing::SnapshotReceiver;
use crate::persistence::ReceivedSnapshot;
use crate::replication::primary::failover::Promotion;
use crate::replication::quorum::repair::Repair;
use crate::replication::roles::{Purpose, Relation};
use crate::replication::seeding::{SeedAttempts, Unpacker};
use crate::replication::stream::history::{Ancestors, ReplicationId};
use crate::replication::trust::{DataLoss, DataLossPolicy, DatasetSummary};
use dovetail_base::{Endpoint, Micros};
use dovetail_config::Text;
use dovetail_dataset::rdb::PushReader;
use dovetail_seam::machine::ConnectTicket;
use dovetail_seam::replication::LINK_HOST;

/// A snapshot that is being received.
#[derive(Debug)]
pub(crate) struct Receiving {
    /// Finds the end of the snapshot and checks it.
    pub(in crate::replication) receiver: SnapshotReceiver,
    /// The temporary file. `None` if the snapshot is loaded while it arrives, or is a seed.
    pub(in crate::replication) file: Option<ReceivedFile>,
    /// Writes the files, if the primary sends a seed.
    pub(in crate::replication) seed: Option<Unpacker>,
    /// The replication ID and offset of the snapshot. `None` after a plain SYNC, which does not
    /// report them.
    position: Option<(ReplicationId, u64)>,
}

/// The temporary file for a snapshot from the primary. It is loaded once it is complete.
#[derive(Debug)]
pub(crate) struct ReceivedFile {
    pub(in crate::replication) snapshot: ReceivedSnapshot,
    /// Parses the snapshot while it arrives, so that the old dataset is discarded only if the new one can be loaded.
    pub(in crate::replication) check: PushReader,
    /// The number of keys that `check` has found.
    pub(in crate::replication) keys: u64,
}

/// The state of the connection to the primary.
#[derive(Debug)]
pub(crate) enum PrimaryConn {
    /// Not connected. The next attempt is at this time.
    Down(Micros),
    /// Connecting.
    Connecting(ConnectTicket),
    /// Exchanging the handshake, or waiting for the snapshot that the primary has announced in it.
    Handshaking(ConnectTicket, Box<Handshake>),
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
    pub(crate) const fn ticket(&self) -> Option<ConnectTicket> {
        match self {
            Self::Down(_) => None,
            Self::Connecting(ticket)
            | Self::Handshaking(ticket, _)
            | Self::Receiving(ticket, _)
            | Self::Loading(ticket, _)
            | Self::Online(ticket, _) => Some(*ticket),
        }
    }

    /// The replication ID and offset of the snapshot that is announced or being received, if the primary has sent them.
    pub(in crate::replication) fn snapshot_position(&self) -> Option<(ReplicationId, u64)> {
        match self {
            Self::Handshaking(_, handshake) => handshake.announced,
            Self::Receiving(_, receiving) => receiving.position,
            _ => None,
        }
    }

    /// The state's name in ROLE.
    #[must_use]
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Down(_) => "connect",
            Self::Connecting(_) => "connecting",
            Self::Handshaking(_, handshake) if handshake.announced.is_none() => "handshake",
            Self::Handshaking(..) | Self::Receiving(..) | Self::Loading(..) => "sync",
            Self::Online(..) => "connected",
        }
    }
}

/// The time until the next attempt to connect. It doubles with each full resync that fails.
const RETRY: Micros = Micros::from_secs(1);
/// How often `RETRY` may double, for each [`FailureKind`].
const TRANSIENT_DOUBLINGS_MAX: u32 = 3;
const UNSUPPORTED_DOUBLINGS_MAX: u32 = 10;
/// After this many failed resyncs, `last_busy` no longer advances. Otherwise broken transfers would prolong a recovery forever.
const TOLERATED_FAILURES_MAX: u32 = 3;

/// How long the first attempt to connect may take. The kernel would keep trying a dead route for minutes, whereas a load
/// balancer gives a new attempt a new route. The time doubles whenever it runs out, so a slow link connects too.
const FIRST_CONNECT_TIMEOUT: Micros = Micros::from_secs(3);

/// After this many connections in a row that have lasted less than `RETRY` and brought no change,
/// the next attempt no longer follows at once.
const SHORT_CONNECTIONS_MAX: u32 = 4;
/// The first such pause. It doubles up to `RETRY`.
const SHORT_CONNECTION_PAUSE: Micros = Micros::from_millis(10);

/// The time between two acknowledgements, and between the first ones after a full resync.
const ACK_PERIOD: Micros = Micros::from_secs(1);
const FIRST_ACK_PERIOD: Micros = Micros::from_millis(5);

/// Why the connection to the primary has ended. The kind decides when the next attempt is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// The connection was lost, or a resync has failed. The next attempt may succeed.
    Transient,
    /// The primary has data or commands that this version does not support, or more data than fit here. That rarely
    /// changes soon, and each attempt costs the primary a snapshot.
    Unsupported,
}

/// Failed attempts to follow the primary.
#[derive(Debug, Default)]
struct SyncFailures {
    /// Failures in a row.
    count: u32,
    /// Why the last attempt failed.
    last_error: String,
    /// How long the replica must stay online until these failures are forgotten.
    probation: Micros,
    /// Connections in a row that the primary has accepted, and that have ended at once without a change.
    short_connections: u32,
    /// The replication offset when the last connection ended.
    last_offset: u64,
}

impl SyncFailures {
    /// Counts a connection that has ended after being online for `lifetime`. Returns the time until the next attempt.
    fn end_connection(&mut self, lifetime: Micros) -> Micros {
        if lifetime >= RETRY {
            self.short_connections = 0;
            return Micros(0);
        }

        self.short_connections = self.short_connections.saturating_add(1);
        let Some(doublings) = self
            .short_connections
            .checked_sub(SHORT_CONNECTIONS_MAX + 1)
        else {
            return Micros(0);
        };
        Micros(SHORT_CONNECTION_PAUSE.0 << doublings.min(RETRY.0.ilog2())).min(RETRY)
    }

    /// Counts a failure. Returns the time until the next attempt.
    fn back_off(&mut self, doublings_max: u32) -> Micros {
        let wait = Micros(RETRY.0 << self.count.min(doublings_max));
        self.count = self.count.saturating_add(1);
        self.probation = self.probation.max(wait);
        wait
    }
}

/// How far a replica is with setting aside the data that its primary has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SetAside {
    NotBegun,
    Running,
    /// The next sync may replace the data: they are set aside, or that has failed.
    Done,
}

/// The state that a server has only while it is a replica: its primary, and the connection to it.
#[derive(Debug)]
pub(crate) struct Upstream {
    /// The configured host name or address.
    pub(in crate::replication) host: Text,
    /// The port.
    pub(in crate::replication) port: u16,
    /// The resolved address. `None` until the name is resolved.
    pub(in crate::replication) peer: Option<Endpoint>,
    /// The connection.
    pub(in crate::replication) conn: PrimaryConn,
    /// When the primary last sent something, or a connection to it began or ended. Timeouts count from here.
    pub(in crate::replication) last_heard: Micros,
    /// When the primary last sent a change, a PING or a part of its snapshot. `None` if it never has.
    pub(super) last_data: Option<Micros>,
    /// When the primary was last heard while it was busy or sent a snapshot, on a connection that has failed since.
    pub(in crate::replication) last_busy: Micros,
    /// How long an attempt to connect may take, unless `repl-timeout` is shorter.
    connect_timeout: Micros,
    /// Since when the replica has not been online.
    pub(in crate::replication) down_since: Micros,
    /// When the replica last lost its link to this primary or an earlier one. `None` if its data come from no such link.
    pub(in crate::replication) link_lost_at: Option<Micros>,
    /// When the replica last came online.
    pub(in crate::replication) online_since: Micros,
    /// Why this replica cannot execute the next change. The next connection then asks for a full resync.
    pub(in crate::replication) stop_reason: Option<String>,
    /// The changes that were received and not executed when the connection ended. The next connection waits for them.
    pub(in crate::replication) leftover: Option<Box<Stream>>,
    /// Whether this replica has completed a sync with this primary since it was configured. If so, it still has
    /// every write that it has acknowledged.
    pub(in crate::replication) was_online: bool,
    /// Whether the dataset is no state, not even an old one, of the primary's or its predecessors'.
    pub(in crate::replication) lacks_data: bool,
    /// In a cluster: when this replica last heard from its previous primary. Set only while it still has the data of
    /// that primary.
    pub(in crate::replication) predecessor_contact: Option<Micros>,
    /// When the next acknowledgement (REPLCONF ACK) is due.
    pub(in crate::replication) next_ack: Micros,
    /// Set from the end of a full resync until the primary sends something.
    pub(in crate::replication) awaits_first_change: bool,
    pub(in crate::replication) seeds: SeedAttempts,
    failures: SyncFailures,
    /// Changes that arrived while the snapshot was being loaded. They are executed after it.
    unapplied: Vec<u8>,
    pub(in crate::replication) purpose: Purpose,
    /// How much of its own data this replica may lose when it syncs with the primary.
    pub(in crate::replication) data_loss_policy: DataLossPolicy,
    /// The `run_id` of the primary process that this replica followed last.
    pub(in crate::replication) run_id: Option<Vec<u8>>,
    /// Whether the primary takes data back from a replica after a restart.
    pub(in crate::replication) takes_data_back: bool,
    /// The earlier replication IDs of the primary's data.
    pub(in crate::replication) ancestors: Ancestors,
    /// In a linearizable shard: the primary's previous replication ID, and the offset at which that has ended.
    pub(in crate::replication) fork: Option<(ReplicationId, u64)>,
    /// In a linearizable shard: all replication IDs of the primary's stream, each with the offset at which it has ended.
    pub(in crate::replication) forks: Ancestors,
    /// Which data the primary lacks, while this replica keeps its own and does not follow.
    pub(in crate::replication) refusal: Option<String>,
    pub(in crate::replication) set_aside: SetAside,
    /// If the primary has not said what data it has, a snapshot with fewer keys than this shows that it has lost some.
    pub(in crate::replication) keys_min: u64,
    /// Set while this replica undoes writes that its primary lacks. Its data then match no offset of the stream.
    pub(in crate::replication) repair: Option<Box<Repair>>,
    /// The earliest time for the next line in the server's log about a change that this replica has skipped.
    pub(in crate::replication) next_skip_log: Micros,
}

impl Upstream {
    /// A primary to which no connection was made yet.
    #[must_use]
    pub(in crate::replication) fn new(
        (host, port): (Text, u16),
        purpose: Purpose,
        data_loss_policy: DataLossPolicy,
        now: Micros,
    ) -> Self {
        Self {
            host,
            port,
            peer: None,
            conn: PrimaryConn::Down(now),
            last_heard: now,
            last_data: None,
            last_busy: now,
            connect_timeout: FIRST_CONNECT_TIMEOUT,
            down_since: now,
            link_lost_at: None,
            online_since: now,
            stop_reason: None,
            leftover: None,
            was_online: false,
            lacks_data: false,
            predecessor_contact: None,
            next_ack: now,
            awaits_first_change: false,
            seeds: SeedAttempts::default(),
            failures: SyncFailures::default(),
            unapplied: Vec::new(),
            purpose,
            data_loss_policy,
            run_id: None,
            takes_data_back: false,
            ancestors: Ancestors::default(),
            fork: None,
            forks: Ancestors::default(),
            refusal: None,
            set_aside: SetAside::NotBegun,
            keys_min: 0,
            repair: None,
            next_skip_log: now,
        }
    }

    /// Takes over what the `previous` upstream knows about the data of this replica.
    pub(in crate::replication) fn inherit(
        &mut self,
        previous: &mut Self,
        relation: Relation,
        now: Micros,
    ) {
        // A replica that returns to the same primary still has the data that it received from it.
        let is_same = relation == Relation::Same || previous.is_at(&self.host, self.port);
        self.was_online = previous.was_online && is_same;
        self.lacks_data = previous.lacks_data;
        if relation != Relation::Unknown {
            self.predecessor_contact = previous.last_contact(now);
        }
        self.link_lost_at = previous
            .is_online()
            .then_some(now)
            .or(previous.link_lost_at);
        self.run_id = previous.run_id.take();
        self.repair = previous.repair.take();
    }

    /// During a FAILOVER: the state of this server's request that its new primary promote itself.
    pub(in crate::replication) const fn promotion(&self) -> Option<Promotion> {
        match self.purpose {
            Purpose::HandOver(promotion) => Some(promotion),
            Purpose::Follow | Purpose::CatchUp(_) => None,
        }
    }

    /// Moves that request to the state `to`, if it is in the state `from`. Returns whether it was.
    pub(in crate::replication) fn advance_promotion(
        &mut self,
        from: Promotion,
        to: Promotion,
    ) -> bool {
        let is_due = self.promotion() == Some(from);
        if is_due {
            self.purpose = Purpose::HandOver(to);
        }
        is_due
    }

    /// Whether this replica follows a replication log instead of a server.
    pub(in crate::replication) fn is_log(&self) -> bool {
        self.host.as_bytes() == LINK_HOST.as_bytes()
    }

    /// Writes the PSYNC that follows the handshake to `out`. `id` and `offset` are this replica's position in the stream.
    /// Returns whether it asks for a partial resync.
    pub(in crate::replication) fn ask_for_sync(
        &mut self,
        dataset_summary: &DatasetSummary,
        id: ReplicationId,
        offset: u64,
        out: &mut Vec<u8>,
    ) -> bool {
        let promotes = self.promotion().is_some();
        self.advance_promotion(Promotion::Pending, Promotion::Requested);
        let PrimaryConn::Handshaking(_, handshake) = &mut self.conn else {
            return false;
        };
        let report = handshake.report.as_ref();

        self.refusal = None;
        self.run_id = report.map(|report| report.run_id.clone());
        self.takes_data_back = report.is_some_and(|report| report.takes_data_back);
        self.ancestors = report
            .map(|report| dataset_summary.ancestors_of(report))
            .unwrap_or_default();

        // Only an operator or a cluster attaches a replica to strange data. Any other primary has merely lost its history.
        let is_new = !self.was_online && self.data_loss_policy == DataLossPolicy::Everything;
        let is_strange = report.is_some_and(|report| dataset_summary.is_unrelated_to(report));
        self.lacks_data |= is_new && is_strange && !promotes;

        if promotes {
            handshake.send_failover_psync(id, offset, out);
            return true;
        }
        // A replica that has stopped at a change which it cannot execute needs a full resync.
        let is_partial = self.stop_reason.is_none();
        handshake.send_psync(is_partial.then_some((id, offset)), out);
        is_partial
    }

    /// The handshake, while it lasts.
    pub(in crate::replication) fn handshake(&self) -> Option<&Handshake> {
        match &self.conn {
            PrimaryConn::Handshaking(_, handshake) => Some(handshake),
            _ => None,
        }
    }

    /// Which data of `dataset_summary` the primary has lost, by what it has said in the handshake.
    pub(in crate::replication) fn loss(
        &self,
        dataset_summary: &DatasetSummary,
    ) -> Option<DataLoss> {
        let handshake = self.handshake()?;
        let is_complete = handshake.offer_reply == Some(OfferReply::Complete);
        if is_complete || self.promotion().is_some() {
            return None;
        }
        dataset_summary.loss(handshake.report.as_ref()?, self.data_loss_policy)
    }

    /// Whether this replica does not follow the primary, in order to keep its own data.
    #[must_use]
    pub(crate) const fn is_refused(&self) -> bool {
        self.refusal.is_some()
    }

    /// Asserts that the flags agree with the state of the connection.
    pub(in crate::replication) fn check(&self) {
        assert!(
            self.unapplied.is_empty()
                || matches!(self.conn, PrimaryConn::Loading(..) | PrimaryConn::Down(_)),
            "{} bytes of an older connection would be executed as changes",
            self.unapplied.len()
        );
        assert!(
            self.leftover.is_none() || matches!(self.conn, PrimaryConn::Down(_)),
            "the primary would send changes again that are still to be executed"
        );
        assert!(
            !self.is_online() || (self.was_online && self.stop_reason.is_none()),
            "this replica follows its primary, but would not continue after a lost connection"
        );
        assert!(
            self.promotion() != Some(Promotion::Requested) || self.conn.ticket().is_some(),
            "the reply to the promotion is expected on a connection that is closed"
        );
        assert!(
            self.promotion().is_none() || !self.is_online(),
            "the target of a failover sends changes, but writes are still paused"
        );
    }

    /// Whether this is the primary at `host` and `port`.
    #[must_use]
    pub(crate) fn is_at(&self, host: &Text, port: u16) -> bool {
        self.port == port && self.host.as_bytes().eq_ignore_ascii_case(host.as_bytes())
    }

    /// Whether the primary has the IP address of `peer` and listens on `port`.
    #[must_use]
    pub(in crate::replication) fn is_served_by(&self, peer: &Endpoint, port: u16) -> bool {
        match (&self.peer, peer) {
            (Some(Endpoint::Ip(own)), Endpoint::Ip(other)) => {
                own.ip().to_canonical() == other.ip().to_canonical() && own.port() == port
            }
            _ => false,
        }
    }

    /// Notes that the connection `ticket` to `peer` is being opened. A replication link has no `peer`.
    pub(in crate::replication) fn begin_connecting(
        &mut self,
        ticket: ConnectTicket,
        peer: Option<Endpoint>,
        now: Micros,
    ) {
        self.conn = PrimaryConn::Connecting(ticket);
        self.peer = peer;
        self.last_heard = now;
        // These changes follow a snapshot that was not loaded.
        self.unapplied = Vec::new();
    }

    /// Whether an attempt to connect has taken so long that a new one should replace it. A FAILOVER has only
    /// one attempt, which gets the full `repl-timeout`.
    pub(super) fn is_connect_overdue(&self, now: Micros) -> bool {
        matches!(self.conn, PrimaryConn::Connecting(_))
            && self.promotion().is_none()
            && now.minus(self.last_heard) > self.connect_timeout
    }

    /// Ends the handshake: the next byte from the primary belongs to its snapshot.
    pub(in crate::replication) fn begin_receiving(
        &mut self,
        receiver: SnapshotReceiver,
        file: Option<ReceivedFile>,
    ) {
        self.seeds.discard_part();
        let ticket = self.conn.ticket();
        let position = self.conn.snapshot_position();
        debug_assert!(ticket.is_some(), "a snapshot arrives without a connection");
        if let Some(ticket) = ticket {
            let receiving = Receiving {
                receiver,
                file,
                seed: None,
                position,
            };
            self.conn = PrimaryConn::Receiving(ticket, Box::new(receiving));
        }
    }

    /// Like [`Self::begin_receiving`], for a seed.
    pub(in crate::replication) fn begin_receiving_seed(
        &mut self,
        receiver: SnapshotReceiver,
        seed: Unpacker,
    ) {
        self.begin_receiving(receiver, None);
        if let PrimaryConn::Receiving(_, receiving) = &mut self.conn {
            receiving.seed = Some(seed);
        }
    }

    /// Notes that the snapshot is complete and will replace the dataset. Returns the connection and what was received.
    pub(in crate::replication) fn end_receiving(
        &mut self,
    ) -> Option<(ConnectTicket, Box<Receiving>)> {
        let loading = PrimaryConn::Loading(self.conn.ticket()?, self.conn.snapshot_position());
        let PrimaryConn::Receiving(ticket, receiving) = std::mem::replace(&mut self.conn, loading)
        else {
            debug_assert!(false, "there is no snapshot to load");
            return None;
        };
        self.forget_contact();
        Some((ticket, receiving))
    }

    /// Forgets that this replica was in sync, because its data are being replaced.
    pub(super) const fn forget_contact(&mut self) {
        self.was_online = false;
        self.predecessor_contact = None;
        self.link_lost_at = None;
    }

    /// Keeps changes that arrive while the snapshot is being loaded, until [`Self::go_online`].
    pub(in crate::replication) fn keep_early_changes(&mut self, bytes: &[u8]) {
        self.unapplied.extend_from_slice(bytes);
    }

    /// Begins to read the primary's changes, from `offset` on.
    pub(in crate::replication) fn go_online(
        &mut self,
        ticket: ConnectTicket,
        offset: u64,
        now: Micros,
    ) {
        debug_assert!(
            self.unapplied.is_empty() || matches!(self.conn, PrimaryConn::Loading(..)),
            "these changes belong to another connection"
        );
        self.conn = PrimaryConn::Online(ticket, self.take_early_changes(offset));
        self.was_online = true;
        self.lacks_data = false;
        self.seeds = SeedAttempts::default();
        self.stop_reason = None;
        self.data_loss_policy = DataLossPolicy::Nothing;
        self.set_aside = SetAside::NotBegun;
        self.online_since = now;
        self.last_data = Some(now);
        self.last_heard = now;
    }

    /// Notes that the snapshot at `offset` is loaded. The connection may have ended meanwhile.
    pub(in crate::replication) fn end_loading(&mut self, offset: u64, now: Micros) {
        self.stop_reason = None;
        self.set_aside = SetAside::NotBegun;
        self.awaits_first_change = true;
        self.next_ack = now.plus(FIRST_ACK_PERIOD);
        if !self.unapplied.is_empty() {
            self.leftover = Some(self.take_early_changes(offset));
        }
    }

    /// A stream that begins at `offset` with the changes that have arrived while the snapshot was being loaded.
    fn take_early_changes(&mut self, offset: u64) -> Box<Stream> {
        let mut stream = Stream::new(offset);
        stream.take(&std::mem::take(&mut self.unapplied));
        Box::new(stream)
    }

    /// The received changes: those of the present connection, or those that the last one has left.
    #[must_use]
    pub(in crate::replication) fn stream(&self) -> Option<&Stream> {
        match &self.conn {
            PrimaryConn::Online(_, stream) => Some(stream),
            _ => self.leftover.as_deref(),
        }
    }

    /// Like [`Self::stream`], to execute the changes.
    pub(in crate::replication) fn stream_mut(&mut self) -> Option<&mut Stream> {
        match &mut self.conn {
            PrimaryConn::Online(_, stream) => Some(stream),
            _ => self.leftover.as_deref_mut(),
        }
    }

    /// Disconnects, and schedules the next attempt at `again`. Returns the old connection, which the caller
    /// closes. The received changes stay: this replica may have their only copy.
    pub(in crate::replication) fn disconnect(&mut self, now: Micros, again: Micros) -> PrimaryConn {
        debug_assert!(now <= again, "the next attempt to connect is in the past");
        if let PrimaryConn::Online(_, stream) = &mut self.conn {
            self.down_since = now;
            self.link_lost_at = Some(now);
            self.leftover = stream.has_unexecuted().then(|| Box::new(stream.lend()));
        }
        std::mem::replace(&mut self.conn, PrimaryConn::Down(again))
    }

    /// Notes the replication `offset` at the end of a connection. One that has brought changes is no reason to back off.
    pub(in crate::replication) fn note_progress(&mut self, offset: u64) {
        if offset != self.failures.last_offset {
            self.failures.last_offset = offset;
            self.failures.short_connections = 0;
        }
    }

    /// Disconnects because of `error`, and schedules the next attempt. Returns the old connection, which the caller
    /// closes, and whether the error differs from the last one.
    pub(crate) fn fail(
        &mut self,
        now: Micros,
        kind: FailureKind,
        error: &str,
    ) -> (PrimaryConn, bool) {
        debug_assert!(
            !error.is_empty(),
            "the log would not say why the connection has ended"
        );

        let is_busy = self.is_syncing() || self.handshake().is_some_and(|it| it.is_primary_busy);
        if is_busy && self.failures.count < TOLERATED_FAILURES_MAX {
            self.last_busy = self.last_heard;
        }
        self.connect_timeout = if self.is_connect_overdue(now) {
            self.connect_timeout.times(2)
        } else {
            FIRST_CONNECT_TIMEOUT
        };

        let lifetime = now.minus(self.online_since);
        // A connection that has outlasted its probation resets the backoff.
        if self.is_online() && lifetime >= self.failures.probation {
            self.failures = SyncFailures {
                short_connections: self.failures.short_connections,
                last_offset: self.failures.last_offset,
                ..SyncFailures::default()
            };
        }

        // Reconnect after a fixed pause if only the connection attempt has failed. A failed full
        // resync is expensive, so the pause doubles each time.
        let wait = match kind {
            FailureKind::Transient if self.is_online() => self.failures.end_connection(lifetime),
            FailureKind::Transient if !self.is_syncing() => RETRY,
            FailureKind::Transient => self.failures.back_off(TRANSIENT_DOUBLINGS_MAX),
            FailureKind::Unsupported => {
                // Otherwise a change that fails every few seconds would cost a full resync each time.
                self.failures.probation = Micros(RETRY.0 << UNSUPPORTED_DOUBLINGS_MAX);
                self.failures.back_off(UNSUPPORTED_DOUBLINGS_MAX)
            }
        };

        let is_new_error = self.failures.last_error != error;
        error.clone_into(&mut self.failures.last_error);
        (self.disconnect(now, now.plus(wait)), is_new_error)
    }

    /// Whether a connection or an attempt to connect has failed since the backoff was last reset.
    #[must_use]
    pub(crate) fn has_failed(&self) -> bool {
        !self.failures.last_error.is_empty()
    }

    /// When the data of this replica were last up to date. `None` if that is not known.
    #[must_use]
    pub(crate) fn last_contact(&self, now: Micros) -> Option<Micros> {
        match (self.was_online, self.is_online()) {
            (true, true) => Some(now),
            (true, false) => Some(self.down_since),
            (false, _) => self.predecessor_contact,
        }
    }

    /// The time between two acknowledgements. After a diskless snapshot, Redis and Valkey hold back their changes until
    /// an acknowledgement arrives after their child has ended. So it is short while no change has come.
    #[must_use]
    pub(in crate::replication) fn ack_period(&self, now: Micros) -> Micros {
        if self.is_online() && self.awaits_first_change {
            Micros(now.minus(self.online_since).0 / 4).clamp(FIRST_ACK_PERIOD, ACK_PERIOD)
        } else {
            ACK_PERIOD
        }
    }

    /// Whether the replica receives changes.
    #[must_use]
    pub(in crate::replication) const fn is_online(&self) -> bool {
        matches!(self.conn, PrimaryConn::Online(..))
    }

    /// Whether a full resync is in progress.
    #[must_use]
    pub(crate) const fn is_syncing(&self) -> bool {
        match &self.conn {
            PrimaryConn::Handshaking(_, handshake) => handshake.announced.is_some(),
            conn => matches!(conn, PrimaryConn::Receiving(..) | PrimaryConn::Loading(..)),
        }
    }

    /// How long the replica has not been online, in seconds. `None` while it is.
    #[must_use]
    pub(crate) fn down_secs(&self, now: Micros) -> Option<u64> {
        (!self.is_online()).then(|| now.minus(self.down_since).as_secs())
    }

    /// How long ago the primary last sent data, in seconds. `None` if it never has.
    #[must_use]
    pub(crate) fn silent_secs(&self, now: Micros) -> Option<u64> {
        self.last_data.map(|then| now.minus(then).as_secs())
    }

    /// Whether the replica is online and has not paused reading, so that a silence is not its own doing.
    #[must_use]
    pub(crate) fn is_reading_changes(&self) -> bool {
        matches!(&self.conn, PrimaryConn::Online(_, stream) if !stream.is_paused)
    }

    /// Why this replica cannot execute the next change. The next connection then asks for a full resync.
    pub(crate) fn stop_reason(&self) -> Option<&str> {
        self.stop_reason.as_deref()
    }

    /// Whether this replica has completed a sync with this primary since it was configured. If so, it still has
    /// every write that it has acknowledged.
    pub(crate) const fn was_online(&self) -> bool {
        self.was_online
    }

    /// The configured host name or address.
    pub(crate) const fn host(&self) -> &Text {
        &self.host
    }

    /// The port.
    pub(crate) const fn port(&self) -> u16 {
        self.port
    }

    /// The connection.
    pub(crate) const fn conn(&self) -> &PrimaryConn {
        &self.conn
    }

    /// When the primary last sent something, or a connection to it began or ended.
    pub(crate) const fn last_heard(&self) -> Micros {
        self.last_heard
    }
}
