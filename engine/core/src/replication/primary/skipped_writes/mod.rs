//! Finds the replicas that have skipped a write, so that WAIT does not count them and FAILOVER does not promote them. INFO names
//! them for Sentinel.
//!
//! Redis and Valkey ignore a command of their primary that they do not know, and acknowledge it all the same.
//!
//! Shape: once such a replica has connected, `scanner` finds the commands in the stream that Redis 7.0 lacks, and `inquiry` asks
//! the replica whether it knows them. A replica is kept by its address, because a partial resync brings no skipped write back.
//! Invariants:
//! - A replica that cannot be asked counts, as in Redis.
//! - Anyone who may replicate can announce any address. So `masterauth` goes there only if an operator's FAILOVER may send it
//!   there anyway.

mod inquiry;
mod scanner;

pub(crate) use inquiry::on_inquiry_event;
pub(in crate::replication) use inquiry::{continue_inquiries, next_inquiry_step};

use super::replicas::{Replica, Replicas};
use super::resync::replica_name;
use crate::server_state::ServerState;
use dovetail_base::ConnId;
use dovetail_command::opaque::module_with_type;
use dovetail_command::{CommandTable, Flags, Group};
use dovetail_dataset::rdb::Format;
use inquiry::Inquiry;
use scanner::{MEMBER_TTL, Scanner};
use std::collections::{BTreeMap, BTreeSet};

/// Beyond this many replicas, those that are not connected are forgotten.
const PEERS_MAX: usize = 64;

/// The name of a command, in lower case.
type Name = &'static str;

/// Whether a replica has executed all writes that it has acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::replication) enum Verdict {
    /// It has, or it cannot be asked.
    #[default]
    Counts,
    /// It is about to say whether it knows a command.
    Pending,
    /// It has skipped this command since its last full resync.
    Skipped(Name),
}

/// A replica that is not Dovetail.
#[derive(Debug)]
struct Peer {
    /// Its latest connection, which may be closed.
    conn: ConnId,
    /// The commands that it has said to know since that connection began.
    known: BTreeSet<Name>,
    /// The other commands that it has been sent.
    doubtful: BTreeSet<Name>,
    skipped: Option<Name>,
    inquiry: Inquiry,
}

impl Peer {
    const fn new(conn: ConnId, doubtful: BTreeSet<Name>, skipped: Option<Name>) -> Self {
        Self {
            conn,
            known: BTreeSet::new(),
            doubtful,
            skipped,
            inquiry: Inquiry::Idle,
        }
    }

    fn verdict(&self) -> Verdict {
        match self.skipped {
            Some(name) => Verdict::Skipped(name),
            None if self.doubtful.is_empty() || self.inquiry.has_given_up() => Verdict::Counts,
            None => Verdict::Pending,
        }
    }
}

/// What this server knows of the writes that its replicas may have skipped.
#[derive(Debug, Default)]
pub(in crate::replication) struct SkippedWrites {
    /// By the address and port that they have announced.
    peers: BTreeMap<String, Peer>,
    scanner: Scanner,
    /// All commands that the scanner has found.
    sent: BTreeSet<Name>,
}

impl SkippedWrites {
    /// Whether the stream is scanned for some replica.
    #[inline]
    pub(in crate::replication) fn has_peers(&self) -> bool {
        !self.peers.is_empty()
    }

    /// Takes the next bytes of the stream.
    #[inline]
    pub(in crate::replication) fn scan(&mut self, bytes: &[u8], replicas: &mut Replicas) {
        if self.has_peers() {
            self.scan_for_peers(bytes, replicas);
        }
    }

    #[inline(never)]
    fn scan_for_peers(&mut self, bytes: &[u8], replicas: &mut Replicas) {
        let mut has_news = false;
        self.scanner.scan(bytes, &mut |name| {
            self.sent.insert(name);
            for peer in self.peers.values_mut() {
                has_news |= !peer.known.contains(name) && peer.doubtful.insert(name);
            }
        });
        if has_news {
            self.publish(replicas);
        }
    }

    /// Lets the replica `conn` be asked again, even if it has not answered before.
    pub(super) fn ask_again(&mut self, conn: ConnId, replicas: &mut Replicas) {
        for peer in self.peers.values_mut().filter(|peer| peer.conn == conn) {
            peer.inquiry = Inquiry::Idle;
        }
        self.publish(replicas);
    }

    /// Copies the verdicts to the rows of the replicas, where WAIT, FAILOVER and INFO read them.
    fn publish(&self, replicas: &mut Replicas) {
        for peer in self.peers.values() {
            if let Some(row) = replicas.get_mut(peer.conn) {
                row.verdict = peer.verdict();
            }
        }
    }
}

/// How a replica gets the data that it lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resync {
    Full,
    Partial,
}

/// Begins to watch the replica `conn`, whose resync has just been granted, unless it is Dovetail or has no port.
pub(super) fn watch_replica(server: &mut ServerState, conn: ConnId, resync: Resync) {
    let is_foreign = |row: &Replica| !row.is_dovetail && !row.wants_snapshot_only && row.port != 0;
    let row = server.replication.replicas.get_mut(conn);
    // A linearizable shard neither counts nor promotes such a replica.
    if conn.is_link()
        || !row.is_some_and(|row| is_foreign(row))
        || server.replication.is_linearizable()
    {
        return;
    }

    let name = replica_name(server, conn);
    let mut doubtful = match resync {
        Resync::Full => BTreeSet::new(),
        Resync::Partial => commands_for_dataset(server),
    };
    let (state, replicas) = (
        &mut server.replication.skipped_writes,
        &mut server.replication.replicas,
    );
    if state.peers.is_empty() {
        state.scanner = Scanner::new(newer_commands(&server.commands));
    }

    let skipped = match (resync, state.peers.remove(&name)) {
        (Resync::Full, _) => None,
        (Resync::Partial, Some(mut earlier)) => {
            doubtful.append(&mut earlier.doubtful);
            earlier.skipped
        }
        // It may have had another address.
        (Resync::Partial, None) => {
            doubtful.extend(&state.sent);
            None
        }
    };

    if state.peers.len() >= PEERS_MAX {
        state
            .peers
            .retain(|_, peer| replicas.get_mut(peer.conn).is_some());
    }
    state.peers.insert(name, Peer::new(conn, doubtful, skipped));
    state.publish(replicas);
}

/// The commands that Redis 7.0 without modules lacks.
fn newer_commands(commands: &CommandTable) -> impl Iterator<Item = Name> {
    let rows = commands.top_level().map(|(_, row)| row);
    rows.filter(|row| row.is_newer || row.module.is_some() || row.spec.group == Group::Array)
        .map(|row| row.spec.name)
}

/// Commands that every server knows if it can hold this dataset. They stand in for the part of the stream that this process has
/// not scanned: that before its start, or before its promotion.
fn commands_for_dataset(server: &ServerState) -> BTreeSet<Name> {
    let modules = server.commands.modules();
    let first_write = |module: &str| {
        let mut rows = server.commands.top_level().map(|(_, row)| row);
        rows.find(|row| {
            row.module.is_some_and(|own| own.name == module) && row.flags.intersects(Flags::WRITE)
        })
    };
    let types = server.keyspace.stored_module_types();
    let mut names: BTreeSet<_> = types
        .iter()
        .filter_map(|stored| first_write(module_with_type(modules, stored.name)?.name))
        .map(|row| row.spec.name)
        .collect();

    names.extend(match server.keyspace.snapshot_format(Format::Redis7) {
        Format::Redis8 => Some("hpexpireat"),
        Format::Redis88 => Some("arset"),
        Format::Redis812 => Some(MEMBER_TTL),
        _ => None,
    });
    names
}
