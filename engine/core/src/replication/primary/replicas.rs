//! The replicas of this server and the progress of their synchronization.

use super::skipped_writes::Verdict;
use crate::replication::quorum::repair::Grouping;
use crate::replication::quorum::{Ballot, Progress};
use crate::replication::seeding::{SEED_CAPA, SEED_PART_CAPA};
use crate::replication::stream::backlog::Backlog;
use crate::replication::stream::history::ReplicationId;
use bytes::Bytes;
use dovetail_base::number::parse_u64;
use dovetail_base::{ConnId, Micros};
use dovetail_seam::disk::FileId;
use dovetail_seam::value_type::TypeName;
use std::collections::VecDeque;

/// A replica announces each of its modules as a capability with this prefix, such as `module:ReJSON`.
pub(in crate::replication) const MODULE_CAPA: &str = "module:";
/// The maximum number of modules that are kept for a replica, and the maximum length of their names.
const MODULES_MAX: usize = 256;
/// A longer format of seeds is ignored.
const SEED_FORMAT_BYTES_MAX: usize = 256;

/// The state of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The replica has sent REPLCONF but has not requested a sync.
    Handshaking,
    /// The replica has sent PSYNC with its replication ID and offset, or without them. It gets a reply at the end of
    /// the iteration.
    PsyncRequested(Option<(ReplicationId, u64)>),
    /// The replica has sent SYNC, the old command, which has no reply but the snapshot.
    SyncRequested,
    /// The replica waits for the reply to PSYNC while the backlog on disk is searched for its offset.
    Searching,
    /// The replica receives changes from the backlog on disk, until it reaches the backlog in memory.
    CatchingUp,
    /// The replica needs a full resync. The snapshot has not begun.
    WaitingForSnapshot(SyncCommand),
    /// The replica waits until it can read what the background save with this number writes.
    WaitingForFile(u64),
    /// The background save with this number streams the snapshot to the replica. It may continue in a file.
    ReceivingSnapshot(u64),
    /// The snapshot is being sent from a file.
    ReceivingFile(FileTransfer),
    /// A checkpoint and the files of the cold store are being sent instead of a snapshot. The replica has been sent this many bytes.
    ReceivingSeed(u64),
    /// The replica has received the snapshot. Changes are sent once it has loaded it and sent an acknowledgement.
    Loading,
    /// The replica receives changes.
    Online,
}

/// The command with which a replica requested a sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncCommand {
    /// PSYNC: the replica is told the replication ID and the offset of the snapshot.
    Psync,
    /// SYNC: the replica gets the snapshot only.
    Sync,
}

/// The parts of the dataset that a snapshot contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotParts {
    /// The libraries of functions.
    pub(crate) functions: bool,
    /// The keys of all databases.
    pub(crate) keys: bool,
}

impl SnapshotParts {
    /// The whole dataset.
    pub(crate) const ALL: Self = Self {
        functions: true,
        keys: true,
    };
}

/// A snapshot file that is being sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileTransfer {
    /// The file, opened for this replica only.
    pub(in crate::replication) file: FileId,
    /// Bytes read so far.
    pub(in crate::replication) at: u64,
    /// The size of the file, when it was last seen.
    pub(in crate::replication) len: u64,
    /// The number of the background save that is still writing the file.
    pub(in crate::replication) writer: Option<u64>,
    /// The mark that follows a transfer file. `None` for the server's own snapshot file, whose length is sent first.
    pub(in crate::replication) eof_mark: Option<ReplicationId>,
}

impl Stage {
    /// The replica's `state` in INFO. As in Redis, only a transfer from a complete file is `send_bulk`, and a replica is
    /// `online` once it has received the snapshot. `None` before the replica has requested a sync.
    #[must_use]
    pub(crate) const fn name(self) -> Option<&'static str> {
        match self {
            Self::Handshaking => None,
            Self::PsyncRequested(_)
            | Self::SyncRequested
            | Self::Searching
            | Self::WaitingForSnapshot(_)
            | Self::WaitingForFile(_)
            | Self::ReceivingFile(FileTransfer {
                writer: Some(_), ..
            })
            | Self::ReceivingSnapshot(_) => Some("wait_bgsave"),
            Self::ReceivingFile(_) | Self::ReceivingSeed(_) | Self::CatchingUp => Some("send_bulk"),
            Self::Loading | Self::Online => Some("online"),
        }
    }

    /// The number of the background save, while it writes the snapshot for this replica.
    #[must_use]
    pub(crate) const fn save_number(self) -> Option<u64> {
        match self {
            Self::WaitingForFile(save) | Self::ReceivingSnapshot(save) => Some(save),
            Self::ReceivingFile(transfer) => transfer.writer,
            _ => None,
        }
    }

    /// Whether the backlog on disk serves the replica.
    #[must_use]
    pub(crate) const fn reads_from_disk(self) -> bool {
        matches!(self, Self::Searching | Self::CatchingUp)
    }

    /// Whether the replica has been assigned an offset in the replication stream: true once its snapshot has begun.
    #[must_use]
    pub(in crate::replication) const fn has_offset(self) -> bool {
        self.save_number().is_some()
            || self.reads_from_disk()
            || matches!(
                self,
                Self::ReceivingFile(_) | Self::ReceivingSeed(_) | Self::Loading | Self::Online
            )
    }
}

/// A full resync, from the start of its snapshot until the replica has caught up with the changes made meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FullResync {
    /// The offset of the snapshot.
    pub(in crate::replication) offset: u64,
    /// So many bytes of changes do not count towards the output limit, because the last attempt has exceeded it.
    pub(in crate::replication) allowance: u64,
    /// The backlog in memory does not keep these changes, so the replica will get them from the AOF.
    pub(in crate::replication) uses_aof: bool,
}

/// One replica.
#[derive(Clone, Debug)]
pub(crate) struct Replica {
    /// The connection of the replica.
    pub(in crate::replication) conn: ConnId,
    /// The progress of the synchronization.
    pub(in crate::replication) stage: Stage,
    /// When the replica requested the sync.
    pub(in crate::replication) sync_since: Micros,
    /// The full resync that is not over yet.
    pub(in crate::replication) full_resync: Option<FullResync>,
    /// The port on which the replica listens. 0 if unknown.
    pub(in crate::replication) port: u16,
    /// The announced address. If it is empty, the address of the connection is used.
    pub(in crate::replication) address: Bytes,
    /// The replica can receive a snapshot whose length is not known in advance (`capa eof`).
    pub(in crate::replication) supports_eof: bool,
    /// The replica is this server's own primary, which wants its lost data back (`capa recovery`).
    pub(in crate::replication) is_recovering: bool,
    /// The replica accepts a new replication ID in the reply to PSYNC (`capa psync2`).
    pub(in crate::replication) supports_psync2: bool,
    /// The replica runs Dovetail, so it reads every RDB format (`capa element-deadlines`).
    pub(in crate::replication) is_dovetail: bool,
    /// The format of the seed that the replica has asked for (`capa seed:FORMAT`), unless it cannot get one.
    pub(in crate::replication) seed_format: Option<Box<[u8]>>,
    /// The mark of a seed, and the number of its bytes that the replica has already (`capa seed-part:MARK:BYTES`).
    pub(in crate::replication) seed_part: Option<(ReplicationId, u64)>,
    /// The modules that the replica has announced. Only Dovetail announces any.
    pub(in crate::replication) modules: Vec<Box<[u8]>>,
    /// The module types for which the primary has checked whether the replica can hold them.
    pub(in crate::replication) checked_types: Vec<TypeName>,
    /// Whether the log has said that the replica must know arrays.
    pub(in crate::replication) is_warned_of_arrays: bool,
    /// The major and minor version that the replica has announced. Valkey does so since version 8, and Redis never does.
    pub(in crate::replication) version: Option<(u64, u64)>,
    /// The replica wants a snapshot but no changes after it.
    pub(in crate::replication) wants_snapshot_only: bool,
    /// The replica loads the snapshot from the socket, and would rather save CPU time than bytes (`rdb-no-compress`).
    pub(in crate::replication) skips_compression: bool,
    /// The replica does not verify the checksum of the snapshot (`rdb-no-checksum`).
    pub(in crate::replication) skips_checksum: bool,
    /// Whether the replica wants the function libraries, the keys, or both in its snapshot.
    pub(in crate::replication) parts: SnapshotParts,
    /// The stream up to this offset has been written to the output of the replica's connection.
    pub(in crate::replication) sent_offset: u64,
    /// The stream up to this offset has come from the backlog on disk. 0 if none of it has.
    pub(in crate::replication) caught_up_offset: u64,
    /// How many of the bytes before `sent_offset` are still in the connection's buffers, not written to the socket
    /// yet.
    pub(in crate::replication) unsent_bytes: u64,
    /// The replica has acknowledged everything before this offset.
    pub(in crate::replication) acked_offset: u64,
    /// Whether it has also executed all that.
    pub(in crate::replication) verdict: Verdict,
    /// The replica has everything before this offset on disk. `None` if it has no append-only file.
    pub(in crate::replication) durable_offset: Option<u64>,
    /// The vote of the replica. `None` if it does not take part in a linearizable shard.
    pub(in crate::replication) ballot: Option<Ballot>,
    /// The names of the keys that the replica repairs, and still needs the values of.
    pub(in crate::replication) keys_to_restate: VecDeque<(Box<[u8]>, Grouping)>,
    /// When the replica last sent something.
    pub(in crate::replication) last_heard: Micros,
    /// How it advances in a linearizable shard.
    pub(in crate::replication) progress: Progress,
}

impl Replica {
    fn new(conn: ConnId, now: Micros) -> Self {
        Self {
            conn,
            stage: Stage::Handshaking,
            sync_since: now,
            full_resync: None,
            port: 0,
            address: Bytes::new(),
            supports_eof: false,
            is_recovering: false,
            supports_psync2: false,
            is_dovetail: false,
            seed_format: None,
            seed_part: None,
            modules: Vec::new(),
            checked_types: Vec::new(),
            is_warned_of_arrays: false,
            version: None,
            wants_snapshot_only: false,
            skips_compression: false,
            skips_checksum: false,
            parts: SnapshotParts::ALL,
            sent_offset: 0,
            caught_up_offset: 0,
            unsent_bytes: 0,
            acked_offset: 0,
            verdict: Verdict::Counts,
            durable_offset: None,
            ballot: None,
            keys_to_restate: VecDeque::new(),
            last_heard: now,
            progress: Progress::default(),
        }
    }

    /// Notes a capability that the replica has announced with REPLCONF. Unknown ones are ignored.
    pub(in crate::replication) fn add_capability(&mut self, name: &[u8]) {
        self.supports_eof |= name.eq_ignore_ascii_case(b"eof");
        self.is_recovering |= name.eq_ignore_ascii_case(b"recovery");
        self.supports_psync2 |= name.eq_ignore_ascii_case(b"psync2");
        self.is_dovetail |= name.eq_ignore_ascii_case(b"element-deadlines");
        if let Some(format) = name.strip_prefix(SEED_CAPA.as_bytes())
            && format.len() <= SEED_FORMAT_BYTES_MAX
        {
            self.seed_format = Some(format.into());
        }
        if let Some(part) = name.strip_prefix(SEED_PART_CAPA.as_bytes()) {
            let mut fields = part.splitn(2, |byte| *byte == b':');
            let mark = fields.next().and_then(ReplicationId::parse);
            self.seed_part = mark.zip(fields.next().and_then(parse_u64));
        }
        if let Some(module) = name.strip_prefix(MODULE_CAPA.as_bytes())
            && self.modules.len().max(module.len()) < MODULES_MAX
        {
            self.modules.push(module.into());
        }
    }

    /// Whether this client wants only a snapshot, as `redis-cli --rdb` does.
    #[must_use]
    pub(crate) const fn is_backup_client(&self) -> bool {
        self.wants_snapshot_only
    }

    /// Whether the replica is online and receives the replication stream, unlike a client that only wanted a
    /// snapshot.
    #[must_use]
    pub(crate) fn is_follower(&self) -> bool {
        self.stage == Stage::Online && !self.wants_snapshot_only
    }

    /// Whether the replica is online, and has the writes that it has acknowledged.
    fn is_reliable(&self) -> bool {
        self.stage == Stage::Online && self.verdict == Verdict::Counts
    }

    /// The offset from which on the backlog must be kept for this replica. `None` if it needs no changes yet, or
    /// none at all.
    #[must_use]
    pub(in crate::replication) fn needed_offset(&self) -> Option<u64> {
        let reads_from_memory = self.stage.has_offset() && !self.reads_changes_from_aof();
        (reads_from_memory && !self.wants_snapshot_only).then_some(self.sent_offset)
    }

    /// Whether the replica gets its next changes from the AOF, now or after its snapshot.
    fn reads_changes_from_aof(&self) -> bool {
        let uses_aof = self.full_resync.is_some_and(|resync| resync.uses_aof);
        self.stage.reads_from_disk() || (uses_aof && self.stage != Stage::Online)
    }

    /// Whether the replica needs files that an AOF rewrite would replace: those with its changes, or those of its seed.
    pub(crate) fn needs_aof(&self) -> bool {
        let is_seeded = self.seed_format.is_some() && self.full_resync.is_some();
        self.reads_changes_from_aof() || (is_seeded && self.stage != Stage::Online)
    }

    /// Lets the replica receive the changes after its snapshot.
    pub(in crate::replication) fn begin_changes(&mut self, backlog: &Backlog) {
        self.stage = if self.reads_changes_from_aof() && !backlog.covers(self.sent_offset) {
            Stage::CatchingUp
        } else {
            Stage::Online
        };
    }

    /// Whether the replica counts as a copy in a linearizable shard.
    pub(in crate::replication) fn is_identified(&self) -> bool {
        self.ballot.is_some_and(|ballot| ballot.is_identified)
    }

    /// The offset that counts for the acknowledgement policy, if any. In a linearizable shard, that is the one of the vote.
    pub(in crate::replication) fn counted_offset(&self, is_linearizable: bool) -> Option<u64> {
        if is_linearizable {
            let ballot = self.ballot.filter(|ballot| ballot.is_identified)?;
            Some(ballot.offset)
        } else {
            Some(self.acked_offset)
        }
    }

    /// Seconds since it last sent something.
    #[must_use]
    pub(crate) fn lag_secs(&self, now: Micros) -> u64 {
        now.minus(self.last_heard).as_secs()
    }

    /// The port on which the replica listens. 0 if unknown.
    pub(crate) const fn port(&self) -> u16 {
        self.port
    }

    /// The connection of the replica.
    pub(crate) const fn conn(&self) -> ConnId {
        self.conn
    }

    /// The replica executes CLUSTER SETSLOT in the replication stream, as Valkey does since version 8.
    pub(crate) const fn follows_slot_changes(&self) -> bool {
        matches!(self.version, Some((8.., _)))
    }

    /// Whether the replica runs Dovetail.
    pub(crate) const fn is_dovetail(&self) -> bool {
        self.is_dovetail
    }

    /// The progress of the synchronization.
    pub(crate) const fn stage(&self) -> Stage {
        self.stage
    }

    /// The replica has acknowledged everything before this offset.
    pub(crate) const fn acked_offset(&self) -> u64 {
        self.acked_offset
    }
}

/// All replicas, in the order of their connection.
#[derive(Debug, Default)]
pub(crate) struct Replicas {
    rows: Vec<Replica>,
    /// The shard is linearizable, so only the identified replicas are its copies.
    pub(in crate::replication) counts_only_voters: bool,
}

impl Replicas {
    /// The row of `conn`, created if there is none.
    pub(crate) fn get_or_insert(&mut self, conn: ConnId, now: Micros) -> &mut Replica {
        let known = self.rows.iter().position(|row| row.conn == conn);
        let at = known.unwrap_or_else(|| {
            self.rows.push(Replica::new(conn, now));
            self.rows.len() - 1
        });
        &mut self.rows[at]
    }

    /// Removes the row of `conn`.
    pub(in crate::replication) fn remove(&mut self, conn: ConnId) -> Option<Replica> {
        let at = self.rows.iter().position(|row| row.conn == conn)?;
        Some(self.rows.remove(at))
    }

    /// The row of `conn`.
    pub(crate) fn get_mut(&mut self, conn: ConnId) -> Option<&mut Replica> {
        self.rows.iter_mut().find(|row| row.conn == conn)
    }

    /// The replicas that have requested a sync. Omits replication links, such as a shared log, which are not
    /// servers.
    pub(crate) fn servers(&self) -> impl Iterator<Item = &Replica> {
        self.iter().filter(|row| !row.conn.is_link())
    }

    /// Those of [`Self::servers`] that count as copies of the data.
    pub(crate) fn counted(&self) -> impl Iterator<Item = &Replica> {
        self.servers()
            .filter(|row| row.is_identified() || !self.counts_only_voters)
    }

    /// All replicas and replication links that have requested a sync.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Replica> {
        let is_replica = |row: &&Replica| row.stage != Stage::Handshaking;
        self.rows.iter().filter(is_replica)
    }

    /// The clients that have sent REPLCONF, and have not requested a sync.
    pub(in crate::replication) fn in_handshake(&self) -> impl Iterator<Item = &Replica> {
        self.rows
            .iter()
            .filter(|row| row.stage == Stage::Handshaking)
    }

    /// The connections of those rows of [`Self::iter`] that are `wanted`.
    #[must_use]
    pub(crate) fn conns(&self, wanted: &dyn Fn(&Replica) -> bool) -> Vec<ConnId> {
        let rows = self.iter().filter(|row| wanted(row));
        rows.map(|row| row.conn).collect()
    }

    /// The replicas that have requested a sync, to change them.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Replica> {
        let is_replica = |row: &&mut Replica| row.stage != Stage::Handshaking;
        self.rows.iter_mut().filter(is_replica)
    }

    /// All ballots, including those of replicas in the handshake.
    pub(in crate::replication) fn ballots_mut(&mut self) -> impl Iterator<Item = &mut Ballot> {
        self.rows.iter_mut().filter_map(|row| row.ballot.as_mut())
    }

    /// Number of servers that have requested a sync.
    #[must_use]
    pub(crate) fn count(&self) -> usize {
        self.servers().count()
    }

    /// Whether there is no replica at all, not even one in the handshake.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Number of replicas that have acknowledged `offset`.
    #[must_use]
    pub(crate) fn count_acked(&self, offset: u64) -> usize {
        let has = |row: &&Replica| row.is_reliable() && row.acked_offset >= offset;
        self.counted().filter(has).count()
    }

    /// Number of replicas that have everything before `offset` on disk.
    #[must_use]
    pub(crate) fn count_durable(&self, offset: u64) -> usize {
        let has = |row: &&Replica| row.is_reliable() && row.durable_offset >= Some(offset);
        self.counted().filter(has).count()
    }

    /// Asserts that the offsets of each replica are consistent with the range of `backlog`.
    pub(in crate::replication) fn check(
        &self,
        backlog: &Backlog,
        is_open: &dyn Fn(ConnId) -> bool,
    ) {
        for (index, row) in self.rows.iter().enumerate() {
            let conn = row.conn;
            assert!(
                self.rows[..index].iter().all(|other| other.conn != conn),
                "replica {conn:?} is listed twice"
            );

            if let Stage::ReceivingFile(transfer) = row.stage {
                assert!(
                    transfer.at < transfer.len || transfer.eof_mark.is_some(),
                    "replica {conn:?} has the whole snapshot, but gets no changes"
                );
            }

            if let Some(needed) = row.needed_offset()
                && is_open(conn)
            {
                assert!(
                    backlog.covers(needed),
                    "replica {conn:?} needs the changes from offset {needed}, but the backlog has {} to {}",
                    backlog.begin(),
                    backlog.end()
                );
                assert!(
                    row.durable_offset <= Some(row.sent_offset),
                    "replica {conn:?} has offset {:?} on disk, but was sent only {}",
                    row.durable_offset,
                    row.sent_offset
                );
                assert!(
                    row.acked_offset <= row.sent_offset,
                    "replica {conn:?} has acknowledged offset {}, but was sent only {}",
                    row.acked_offset,
                    row.sent_offset
                );
            }
        }
    }

    /// The oldest offset that the backlog must keep for a replica. Bytes that still wait in a connection's output
    /// count as needed: they share the backlog's memory, and would otherwise be counted as data.
    pub(in crate::replication) fn oldest_needed_offset(&self) -> Option<u64> {
        self.slowest().map(|(offset, _)| offset)
    }

    /// That offset, and the replica that needs it.
    pub(in crate::replication) fn slowest(&self) -> Option<(u64, ConnId)> {
        let needed = self.iter().filter_map(|row| {
            let needed = row.needed_offset()?;
            Some((needed.saturating_sub(row.unsent_bytes), row.conn))
        });
        needed.min()
    }
}
