//! The replication handshake between a replica and its primary, up to the reply to PSYNC (`syncWithMaster` in Redis).
//!
//! Shape: [`Handshake`] writes the requests and parses the replies line by line; each line results in a
//! [`HandshakeEvent`]. It does no I/O and does not touch the dataset.
//! Source: the PSYNC protocol of Redis 2.8 and later.

use super::snapshot_framing::SnapshotEnd;
use crate::replication::primary::replicas::MODULE_CAPA;
use crate::replication::quorum::repair::RepairPlan;
use crate::replication::seeding::SEED_HEADER;
use crate::replication::stream::history::ReplicationId;
use crate::replication::trust::ServerReport;
use dovetail_aof::write::command;
use dovetail_base::Micros;
use dovetail_base::number::parse_u64;
use std::collections::VecDeque;

/// The reply of a restarted primary that has lost no writes, when a replica offers to give its data back.
pub(crate) const COMPLETE: &str = "+COMPLETE";
/// The end of a line.
const LINE_BREAK: &[u8] = b"\r\n";
/// The highest offset accepted from a primary, so that later offsets cannot overflow.
const OFFSET_MAX: u64 = i64::MAX.unsigned_abs();
/// The maximum length of a reply line.
const LINE_BYTES_MAX: usize = 64 * 1024;
/// The maximum length of the reply to INFO.
const INFO_BYTES_MAX: usize = 4 << 20;
/// Error messages quote at most this many bytes of a reply.
const QUOTED_BYTES_MAX: usize = 256;

/// The facts about a replica that it sends to its primary in the handshake.
#[derive(Clone, Debug, Default)]
pub struct ReplicaInfo {
    /// User and password, or the password alone. Empty without authentication.
    pub auth_args: Vec<Vec<u8>>,
    /// The port on which this replica listens.
    pub port: u16,
    /// The announced address. If it is empty, the primary uses the address of the connection.
    pub address: Vec<u8>,
    /// The version of Redis or Valkey whose snapshots this replica can read.
    pub version: &'static str,
    /// Whether the replica is a cluster node. It then asks for the primary's node ID with CLUSTER MYID.
    pub is_in_cluster: bool,
    /// The replica wants a snapshot and no changes after it.
    pub wants_snapshot_only: bool,
    /// The replica asks for a snapshot without LZF compression, which saves CPU time on both sides.
    pub wants_no_compression: bool,
    /// The replica is a primary that copies its lost data back from its own replica.
    pub is_recovering: bool,
    /// The names of the replica's modules, so that the primary can warn its operator of a missing one.
    pub modules: Vec<&'static str>,
    /// The capabilities with which the replica asks for a seed instead of an RDB snapshot, if it does.
    pub seed_request: Vec<String>,
}

/// Requests in the order in which their replies arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Request {
    Ping,
    Auth,
    /// A REPLCONF, which an old primary may reject.
    Replconf,
    /// This replica's offer to give its data to a primary that has lost them.
    Offer,
    /// This replica's report to another server of a linearizable shard.
    Report,
    /// INFO, which fails if the ACL user is only allowed to replicate.
    Info,
    /// CLUSTER MYID.
    NodeId,
    Psync,
    /// PSYNC with FAILOVER, which asks the other server to become the primary first.
    Promotion,
    /// SYNC, whose only reply is the snapshot.
    Snapshot,
}

/// The outcome of parsing one reply line of the primary during the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HandshakeEvent {
    /// More replies are expected.
    Wait,
    /// The handshake is complete. [`Handshake::send_psync`] can follow.
    Done,
    /// Partial resync: changes follow from the requested offset on. The replication ID is given if it has
    /// changed.
    Continue(Option<ReplicationId>),
    /// Full resync: a snapshot with this replication ID and offset follows.
    FullResync(ReplicationId, u64),
    /// The primary does not support PSYNC, so SYNC was sent.
    SyncSent,
    /// The next byte is the first one of the snapshot.
    Snapshot(SnapshotEnd),
    /// The next byte is the first one of a seed. Only a replica with a [`ReplicaInfo::seed_request`] gets one.
    Seed(SnapshotEnd),
    /// The primary is not ready. Keep the dataset and the offset, and try again later.
    RetryLater(String),
    /// The server refused to promote itself.
    PromotionRejected(String),
    /// The handshake failed.
    Failed(String),
}

/// A primary's answer to a replica that has offered it lost data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::replication) enum OfferReply {
    /// It takes the data, or cannot say yet.
    Wait,
    /// It has lost nothing after all.
    Complete,
    Refused,
}

impl OfferReply {
    fn parse(line: &[u8]) -> Self {
        if line == COMPLETE.as_bytes() {
            Self::Complete
        } else if line.starts_with(b"-ERR") || line.starts_with(b"-NOPERM") {
            Self::Refused
        } else {
            Self::Wait
        }
    }
}

/// Why a primary does not let a replica in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoginRefusal {
    NoPassword,
    WrongPassword,
    NoPermission,
}

/// A handshake in progress.
#[derive(Debug, Default)]
pub struct Handshake {
    requests: VecDeque<Request>,
    line: Vec<u8>,
    /// How many bytes of the current bulk string are still to come, including its line break. 0 outside a bulk
    /// string.
    missing: usize,
    /// The primary's parsed reply to INFO. `None` before the reply, or if the primary has refused the command.
    pub report: Option<ServerReport>,
    /// The primary's cluster node ID, from CLUSTER MYID.
    pub node_id: Option<Vec<u8>>,
    /// The primary's answer, if this replica has offered it data that it seems to have lost.
    pub(in crate::replication) offer_reply: Option<OfferReply>,
    /// The reply to this replica's last report, until it is taken.
    pub(in crate::replication) quorum_reply: Option<Vec<u8>>,
    /// Set if the handshake has failed at the login.
    pub(super) login_refusal: Option<LoginRefusal>,
    /// Whether the primary has shown that it is busy with a save, a script or a load.
    pub(super) is_primary_busy: bool,
    /// Whether this replica has sent a report, and no PSYNC yet.
    is_voting: bool,
    /// Since when this replica has waited for a majority to confirm the primary, in order to repair its keys.
    pub(in crate::replication) unconfirmed_since: Option<Micros>,
    /// The repair that begins with the partial resync.
    pub(in crate::replication) repair: Option<Box<RepairPlan>>,
    /// Whether this replica has asked for a seed.
    pub(in crate::replication) asks_for_seed: bool,
    /// The replication ID and offset of the snapshot, once the primary has announced it with `+FULLRESYNC`.
    pub(in crate::replication) announced: Option<(ReplicationId, u64)>,
}

impl Handshake {
    /// Writes the requests of the handshake to `out`.
    pub fn start(&mut self, replica: &ReplicaInfo, out: &mut Vec<u8>) {
        debug_assert!(
            self.requests.is_empty() && self.line.is_empty(),
            "a reply to another request would be taken for the first one"
        );
        debug_assert!(
            replica.auth_args.len() <= 2,
            "AUTH takes a user and a password"
        );

        self.send(Request::Ping, &[b"PING"], out);
        if !replica.auth_args.is_empty() {
            let mut argv: Vec<&[u8]> = vec![b"AUTH"];
            argv.extend(replica.auth_args.iter().map(Vec::as_slice));
            self.send(Request::Auth, &argv, out);
        }

        let port = replica.port.to_string();
        self.send_replconf(&[b"listening-port", port.as_bytes()], out);
        if !replica.address.is_empty() {
            self.send_replconf(&[b"ip-address", &replica.address], out);
        }

        let modules = replica.modules.iter();
        let modules: Vec<String> = modules.map(|name| format!("{MODULE_CAPA}{name}")).collect();
        let capabilities = ["eof", "psync2", "element-deadlines"].into_iter();
        let capabilities = capabilities.chain(replica.is_recovering.then_some("recovery"));
        let seed = &replica.seed_request;
        self.asks_for_seed = !seed.is_empty();
        let capabilities = capabilities.chain(modules.iter().chain(seed).map(String::as_str));
        let argv = capabilities.flat_map(|name| [b"capa".as_slice(), name.as_bytes()]);
        self.send_replconf(&argv.collect::<Vec<_>>(), out);
        self.send_replconf(&[b"version", replica.version.as_bytes()], out);
        if replica.wants_snapshot_only {
            self.send_replconf(&[b"rdb-only", b"1"], out);
        }
        // Redis also sends `rdb-no-checksum`. Here the checksum decides whether a snapshot may replace the dataset.
        if replica.wants_no_compression {
            self.send_replconf(&[b"rdb-no-compress", b"1"], out);
        }

        self.send(Request::Info, &[b"INFO"], out);
        if replica.is_in_cluster {
            self.send(Request::NodeId, &[b"CLUSTER", b"MYID"], out);
        }
    }

    /// Writes an offer to a primary that has lost data: this replica still has the stream `id` up to `offset`.
    pub fn send_offer(&mut self, id: ReplicationId, offset: u64, out: &mut Vec<u8>) {
        let position = format!("{id}:{offset}");
        let words = [b"REPLCONF".as_slice(), b"keeps-data", position.as_bytes()];
        self.send(Request::Offer, &words, out);
    }

    /// Writes `REPLCONF` with the `args` of a report. The reply completes the handshake again.
    pub(in crate::replication) fn send_report(&mut self, args: &[String], out: &mut Vec<u8>) {
        self.is_voting = true;
        let mut argv = vec![b"REPLCONF".as_slice()];
        argv.extend(args.iter().map(String::as_bytes));
        self.send(Request::Report, &argv, out);
    }

    /// Whether the last request was a report, and it has been answered.
    pub(in crate::replication) fn is_between_reports(&self) -> bool {
        self.is_voting && self.requests.is_empty()
    }

    /// Writes a PSYNC for the changes after `position` (replication ID and offset), or for a full resync if that is
    /// `None`.
    pub fn send_psync(&mut self, position: Option<(ReplicationId, u64)>, out: &mut Vec<u8>) {
        // PSYNC names the first byte that is wanted, hence `+ 1`. `? -1` asks for a full resync.
        let (id, next) = match &position {
            Some((id, offset)) => (id.as_bytes(), (offset + 1).to_string()),
            None => (b"?".as_slice(), "-1".to_owned()),
        };
        self.send_last(Request::Psync, &[b"PSYNC", id, next.as_bytes()], out);
    }

    /// Writes a PSYNC for the changes after `offset` with the option FAILOVER, so that the other
    /// server becomes the primary first.
    pub(in crate::replication) fn send_failover_psync(
        &mut self,
        id: ReplicationId,
        offset: u64,
        out: &mut Vec<u8>,
    ) {
        let next = (offset + 1).to_string();
        let argv = [
            b"PSYNC".as_slice(),
            id.as_bytes(),
            next.as_bytes(),
            b"FAILOVER",
        ];
        self.send_last(Request::Promotion, &argv, out);
    }

    /// Writes the request that ends the handshake, and any vote in it.
    fn send_last(&mut self, request: Request, argv: &[&[u8]], out: &mut Vec<u8>) {
        debug_assert!(
            self.requests.is_empty(),
            "the primary has not answered the handshake yet"
        );
        self.is_voting = false;
        self.send(request, argv, out);
    }

    fn send_replconf(&mut self, detail: &[&[u8]], out: &mut Vec<u8>) {
        let words = [&[b"REPLCONF".as_slice()], detail].concat();
        self.send(Request::Replconf, &words, out);
    }

    fn send(&mut self, what: Request, argv: &[&[u8]], out: &mut Vec<u8>) {
        self.requests.push_back(what);
        command(out, argv.iter().copied());
    }

    /// Parses the next line and removes it from `bytes`. Returns `None` if the line is incomplete.
    pub fn read_line(&mut self, bytes: &mut &[u8], out: &mut Vec<u8>) -> Option<HandshakeEvent> {
        if self.missing > 0 {
            return self.read_text(bytes);
        }

        // A busy primary sends empty lines to keep the connection alive.
        while self.line.is_empty() && bytes.first().is_some_and(|first| *first == b'\n') {
            *bytes = &bytes[1..];
            self.is_primary_busy = true;
        }

        let Some(end) = memchr::memchr(b'\n', bytes) else {
            self.line.extend_from_slice(bytes);
            *bytes = &[];
            if self.line.len() > LINE_BYTES_MAX {
                return Some(HandshakeEvent::Failed(
                    "The reply line from MASTER is too long".to_owned(),
                ));
            }
            return None;
        };

        self.line.extend_from_slice(&bytes[..end]);
        *bytes = &bytes[end + 1..];
        let mut line = std::mem::take(&mut self.line);
        if line.last() == Some(&b'\r') {
            line.pop();
        }
        Some(self.on_reply(&line, out))
    }

    /// Reads the rest of a bulk string reply, that of INFO or CLUSTER MYID. `None` while it is incomplete.
    fn read_text(&mut self, bytes: &mut &[u8]) -> Option<HandshakeEvent> {
        let len = self.missing.min(bytes.len());
        self.line.extend_from_slice(&bytes[..len]);
        *bytes = &bytes[len..];
        self.missing -= len;
        if self.missing > 0 {
            return None;
        }
        let mut text = std::mem::take(&mut self.line);
        text.truncate(text.len().saturating_sub(LINE_BREAK.len()));
        match self.requests.pop_front() {
            Some(Request::Info) => self.report = ServerReport::read(&text),
            _ => self.node_id = Some(text),
        }
        Some(self.next_step())
    }

    fn next_step(&self) -> HandshakeEvent {
        if self.requests.is_empty() {
            HandshakeEvent::Done
        } else {
            HandshakeEvent::Wait
        }
    }

    /// Handles the reply `line` to the oldest unanswered request, and returns what to do next.
    fn on_reply(&mut self, line: &[u8], out: &mut Vec<u8>) -> HandshakeEvent {
        let line_text =
            || String::from_utf8_lossy(&line[..line.len().min(QUOTED_BYTES_MAX)]).into_owned();
        let bad = || HandshakeEvent::Failed(format!("Bad protocol from MASTER: '{}'", line_text()));
        let is_error = line.first() == Some(&b'-');
        self.is_primary_busy |= line.starts_with(b"-BUSY") || line.starts_with(b"-LOADING");

        match self.requests.pop_front() {
            // The reply to PSYNC would never come: before a login, a server closes the connection at a request with as
            // many arguments as the list of capabilities has.
            Some(Request::Ping)
                if line.starts_with(b"-NOAUTH") && !self.requests.contains(&Request::Auth) =>
            {
                return self.refused(LoginRefusal::NoPassword, &line_text());
            }
            Some(Request::Ping) if is_error && !is_auth_required(line) => {
                return HandshakeEvent::Failed(format!(
                    "Error reply to PING from master: '{}'",
                    line_text()
                ));
            }
            Some(Request::Auth) if is_error => {
                return self.refused(LoginRefusal::WrongPassword, &line_text());
            }
            // Redis omits its error to AUTH while earlier replies are unsent. If it lets anyone in, the other requests
            // succeed, and the gap shows only when the reply to INFO comes one place too early.
            Some(Request::Replconf)
                if line.starts_with(b"$") && self.requests.front() == Some(&Request::Info) =>
            {
                return self.refused(LoginRefusal::WrongPassword, "it has not answered AUTH");
            }
            Some(Request::Promotion) if is_error => {
                return HandshakeEvent::PromotionRejected(line_text());
            }
            Some(Request::Psync | Request::Promotion) => {
                return self.on_psync_reply(line, &line_text(), out);
            }
            None if self.asks_for_seed
                && let Some(mark) = line.strip_prefix(SEED_HEADER.as_bytes()) =>
            {
                let ends = mark.try_into().ok().map(SnapshotEnd::Marker);
                return ends.map_or_else(bad, HandshakeEvent::Seed);
            }
            Some(Request::Snapshot) | None => {
                return SnapshotEnd::parse(line).map_or_else(bad, HandshakeEvent::Snapshot);
            }
            Some(Request::Report) => self.quorum_reply = Some(line.to_vec()),
            Some(Request::Offer) => self.offer_reply = Some(OfferReply::parse(line)),
            Some(request @ (Request::Info | Request::NodeId)) if line.starts_with(b"$") => {
                let len = parse_u64(&line[1..]).and_then(|len| usize::try_from(len).ok());
                let Some(len) = len.filter(|len| *len <= INFO_BYTES_MAX) else {
                    return bad();
                };
                // The reply is a bulk string. Its request stays pending until the text has arrived.
                self.missing = len + LINE_BREAK.len();
                self.requests.push_front(request);
                return HandshakeEvent::Wait;
            }
            _ => {}
        }
        self.next_step()
    }

    /// Handles the reply `line` to PSYNC. `line_text` is the same line, shortened for messages.
    fn on_psync_reply(
        &mut self,
        line: &[u8],
        line_text: &str,
        out: &mut Vec<u8>,
    ) -> HandshakeEvent {
        debug_assert!(
            self.requests.is_empty(),
            "the stream or a snapshot follows, and no reply to {:?}",
            self.requests
        );

        let argv: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
        let bad = || {
            HandshakeEvent::Failed(format!(
                "Unexpected reply to PSYNC from MASTER: '{line_text}'"
            ))
        };
        match argv.as_slice() {
            [b"+FULLRESYNC", id, offset] => match (ReplicationId::parse(id), parse_u64(offset)) {
                (Some(id), Some(offset @ 0..=OFFSET_MAX)) => {
                    self.announced = Some((id, offset));
                    HandshakeEvent::FullResync(id, offset)
                }
                _ => bad(),
            },
            [b"+CONTINUE"] => HandshakeEvent::Continue(None),
            [b"+CONTINUE", id] => {
                ReplicationId::parse(id).map_or_else(bad, |id| HandshakeEvent::Continue(Some(id)))
            }
            [b"-NOMASTERLINK" | b"-LOADING", ..] => {
                HandshakeEvent::RetryLater(line_text.to_owned())
            }
            [b"-NOAUTH", ..] => self.refused(LoginRefusal::NoPassword, line_text),
            [b"-NOPERM", ..] => self.refused(LoginRefusal::NoPermission, line_text),
            // Any other error may mean that the primary does not know PSYNC: fall back to SYNC.
            [code, ..] if code.starts_with(b"-") => {
                out.extend_from_slice(b"SYNC\r\n");
                self.requests.push_back(Request::Snapshot);
                HandshakeEvent::SyncSent
            }
            _ => bad(),
        }
    }

    /// Ends the handshake because the primary has refused the login with `reply`.
    fn refused(&mut self, refusal: LoginRefusal, reply: &str) -> HandshakeEvent {
        self.login_refusal = Some(refusal);
        HandshakeEvent::Failed(match refusal {
            LoginRefusal::WrongPassword => format!("Unable to AUTH to MASTER: {reply}"),
            LoginRefusal::NoPassword | LoginRefusal::NoPermission => {
                format!("MASTER refuses replication: '{reply}'")
            }
        })
    }
}

/// Whether an error reply to PING only says that a login or permission is missing, so that the handshake can go on.
fn is_auth_required(line: &[u8]) -> bool {
    let known: [&[u8]; 3] = [b"-NOAUTH", b"-NOPERM", b"-ERR operation not permitted"];
    known.iter().any(|known| line.starts_with(known))
}
