//! The connection to one member, and the heartbeats on it.
//!
//! Shape: `REPLCONF heartbeat` carries the status of the sender, and its reply the status of the receiver. Only one is in
//! flight. A member is up for one timeout from when a heartbeat that it has answered was *sent*, so an old reply that has
//! waited in a buffer proves nothing. A member that cannot answer in time stays up by its notices (`busy`).

pub(super) mod busy;

use super::cluster::ClusterIdentity;
use super::founding::check_data;
use super::lookup::NameLookup;
use super::rollback::{self, Kept};
use super::{heartbeat_period, timeout};
use crate::AT_ONCE;
use crate::ctx::ServerCtx;
use crate::outbound::{
    ConnectionEvent, Purpose, close_connection, connect_to_node, connect_to_server,
    replication_tls_name, send_bytes, server_login, write_login,
};
use crate::replication::quorum::check_member_login;
use crate::replication::quorum::lineage::Lineage;
use crate::replication::quorum::roster::{self, Roster};
use crate::server_state::ServerState;
use dovetail_aof::write::command;
use dovetail_base::{Endpoint, Micros};
use dovetail_cluster::NodeId;
use dovetail_command::{CmdError, Outcome, refuse};
use dovetail_config::MemberAddress;
use dovetail_quorum::{ServerId, Status};
use dovetail_resp::{Value, ValueReader};
use dovetail_seam::host::Lookup;
use dovetail_seam::log_event;
use dovetail_seam::machine::ConnectTicket;
use dovetail_seam::outbound::Target;
use dovetail_seam::poller::Close;
use std::fmt;

/// The maximum length of a reply, in bytes.
const REPLY_BYTES_MAX: usize = 64 << 10;
/// The time between two attempts to connect to a member that is down.
const RECONNECT_PAUSE: Micros = Micros::from_millis(100);
/// The same for a node of a cluster that takes no part in elections.
const FOREIGN_PAUSE: Micros = Micros::from_secs(1);
/// The replies of such a node: one of Dovetail, and one of Redis or Valkey.
const OTHER_MODE: &str = "ERR This node has another replication-mode";
const OTHER_PROGRAM: &str = "ERR Unrecognized REPLCONF option";
/// Why a member is down whose files are a copy of this server's, or their original.
pub(super) const SAME_ID: &str = "it has the same quorum ID as this server, so one of the two has a copy of the other's quorum-config-file";
/// The prefix of [`Heartbeat::entry`].
const ENTRY: &str = "entry=";
/// How often the result of a DNS lookup is checked.
const LOOKUP_PERIOD: Micros = Micros::from_millis(10);

/// A status as it travels between members.
#[derive(Clone, Debug)]
pub(super) struct Heartbeat {
    /// The random name of the sender's process.
    pub(super) run: u64,
    /// Orders the statuses of one process, which arrive on two connections.
    version: u64,
    /// The data of a sender that is in no shard.
    pub(super) lineage: Option<Lineage>,
    /// The sender's list of members, if that has ever changed.
    pub(super) roster: Option<Roster>,
    pub(super) identity: Option<ClusterIdentity>,
    pub(super) status: Status,
    pub(super) kept: Option<Kept>,
    /// The sender's own entry in `quorum-members`, for a receiver that is still loading.
    pub(super) entry: Option<String>,
}

impl Heartbeat {
    pub(super) const fn first(run: u64, identity: Option<ClusterIdentity>, status: Status) -> Self {
        Self {
            run,
            version: 0,
            lineage: None,
            roster: None,
            identity,
            status,
            kept: None,
            entry: None,
        }
    }

    /// Replaces the status of this server. Returns whether the others should hear of it before the next regular heartbeat.
    pub(super) fn update(&mut self, status: Status, does_position_matter: bool) -> bool {
        if !does_position_matter {
            self.status.report.data = status.report.data;
        }
        self.version += 1;
        std::mem::replace(&mut self.status, status) != self.status
    }

    fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text)
            .ok()
            .filter(|text| text.len() <= REPLY_BYTES_MAX)?;
        let entry = text.split(' ').find_map(|word| word.strip_prefix(ENTRY));
        let mut fields = text.splitn(3, ' ');
        Some(Self {
            run: fields.next()?.parse().ok()?,
            version: fields.next()?.parse().ok()?,
            lineage: Lineage::find_in(text),
            roster: Roster::find_in(text),
            identity: ClusterIdentity::find_in(text),
            status: Status::parse(fields.next()?)?,
            kept: Kept::find_in(text.as_bytes(), Kept::OWN),
            entry: entry.map(str::to_owned),
        })
    }
}

impl fmt::Display for Heartbeat {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {} {}", self.run, self.version, self.status)?;
        if let Some(kept) = self.kept {
            write!(out, " {}{kept}", Kept::OWN)?;
        }
        if let Some(entry) = &self.entry {
            write!(out, " {ENTRY}{entry}")?;
        }
        if let Some(lineage) = &self.lineage {
            write!(out, " {lineage}")?;
        }
        if let Some(roster) = &self.roster {
            write!(out, " {roster}")?;
        }
        self.identity
            .map_or(Ok(()), |identity| write!(out, " {identity}"))
    }
}

#[derive(Debug)]
enum Link {
    /// There is no connection. The next attempt is at this time.
    Down(Micros),
    /// A connection has been opening since this time.
    Connecting(ConnectTicket, Micros),
    Open(Connection),
}

#[derive(Debug)]
struct Connection {
    ticket: ConnectTicket,
    reader: ValueReader,
    /// When the last heartbeat was sent. `None` before the first.
    sent_at: Option<Micros>,
    awaits_reply: bool,
    /// Whether the member has answered a heartbeat on this connection.
    has_worked: bool,
}

/// One entry of `quorum-members`, or another node of this shard on the cluster bus.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Listing {
    pub(super) address: MemberAddress,
    pub(super) node: Option<NodeId>,
}

/// A listed server, and what this one knows about it.
#[derive(Debug)]
pub(super) struct Peer {
    listing: Listing,
    /// The address of the last connection, which can be one of an earlier process.
    pub(super) resolved: Option<Endpoint>,
    lookup: NameLookup,
    link: Link,
    /// The newest status of the server at this address.
    last: Option<Heartbeat>,
    up_until: Micros,
    /// When the member last answered a heartbeat.
    answered_at: Micros,
    /// Until when its last notice keeps it up.
    busy_until: Micros,
    /// Since when a disk call has blocked it, according to its notices.
    stalled_since: Option<Micros>,
    /// The status of this server has changed since the last heartbeat.
    has_news: bool,
    /// Why the member is down. It is logged when it changes.
    problem: Option<String>,
    /// The node works, but runs another program or another `replication-mode`.
    is_foreign: bool,
}

impl Peer {
    pub(super) const fn new(listing: Listing) -> Self {
        Self {
            listing,
            resolved: None,
            lookup: NameLookup::Answered,
            link: Link::Down(AT_ONCE),
            last: None,
            up_until: Micros(0),
            answered_at: Micros(0),
            busy_until: Micros(0),
            stalled_since: None,
            has_news: false,
            problem: None,
            is_foreign: false,
        }
    }

    /// A member that is known only by a heartbeat that it has sent.
    pub(super) fn from_heartbeat(listing: Listing, heartbeat: Heartbeat, up_until: Micros) -> Self {
        Self {
            last: Some(heartbeat),
            up_until,
            ..Self::new(listing)
        }
    }

    pub(super) const fn address(&self) -> &MemberAddress {
        &self.listing.address
    }

    pub(super) const fn listing(&self) -> &Listing {
        &self.listing
    }

    pub(super) const fn node(&self) -> Option<NodeId> {
        self.listing.node
    }

    pub(super) const fn is_foreign(&self) -> bool {
        self.is_foreign
    }

    /// The last status of the member, even if it is down.
    pub(super) fn status(&self) -> Option<&Status> {
        self.last.as_ref().map(|heartbeat| &heartbeat.status)
    }

    pub(super) const fn heartbeat(&self) -> Option<&Heartbeat> {
        self.last.as_ref()
    }

    pub(super) const fn up_until(&self) -> Micros {
        self.up_until
    }

    pub(super) fn is_up(&self, now: Micros) -> bool {
        now < self.up_until
    }

    /// Whether `client` has the IP address of this member.
    pub(super) fn runs_at(&self, client: &Endpoint) -> bool {
        match (&self.resolved, client) {
            (Some(Endpoint::Ip(own)), Endpoint::Ip(other)) => {
                own.ip().to_canonical() == other.ip().to_canonical()
            }
            _ => false,
        }
    }

    /// The address of the last connection.
    pub(super) const fn resolved(&self) -> Option<&Endpoint> {
        self.resolved.as_ref()
    }

    pub(super) fn problem(&self) -> Option<&str> {
        self.problem.as_deref()
    }

    const fn ticket(&self) -> Option<ConnectTicket> {
        match &self.link {
            Link::Down(_) => None,
            Link::Connecting(ticket, _) | Link::Open(Connection { ticket, .. }) => Some(*ticket),
        }
    }

    /// When the link needs its next step: a connection attempt, a heartbeat, or giving up.
    fn link_due(&self, server: &ServerState) -> Micros {
        let config = &server.config;
        match &self.link {
            Link::Down(again) => *again,
            Link::Connecting(_, since) => since.plus(timeout(config)).max(self.busy_until),
            Link::Open(connection) => match connection.sent_at {
                Some(at) if connection.awaits_reply => {
                    at.plus(timeout(config)).max(self.busy_until)
                }
                Some(at) if !self.has_news => at.plus(heartbeat_period(config)),
                _ => AT_ONCE,
            },
        }
    }

    /// When the election must look at this member next.
    pub(super) fn due(&self, server: &ServerState) -> Micros {
        if self.is_up(server.now.monotonic) {
            self.link_due(server).min(self.up_until)
        } else {
            self.link_due(server)
        }
    }

    /// Connects when an attempt is due. Gives up a silent connection, because TCP could take a minute to notice that the
    /// network works again.
    pub(super) fn maintain_connection(&mut self, server: &mut ServerState) {
        let last = self.resolved.as_ref();
        if self.lookup.has_moved(server, &self.listing.address, last) {
            self.close(server);
        }
        if server.now.monotonic < self.link_due(server) {
            return;
        }
        match &self.link {
            Link::Down(_) => self.connect(server),
            Link::Open(connection) if !connection.awaits_reply => {}
            Link::Connecting(..) | Link::Open(_) => {
                self.fail(server, "no reply within quorum-election-timeout-ms");
            }
        }
    }

    fn connect(&mut self, server: &mut ServerState) {
        let now = server.now.monotonic;
        let host = &self.listing.address.host;
        let last = self.resolved.as_ref();
        match self.lookup.resolve(server, &self.listing.address, last) {
            Lookup::Pending => self.link = Link::Down(now.plus(LOOKUP_PERIOD)),
            Lookup::Unknown(why) => self.fail(server, &why.to_string()),
            Lookup::Known(peer) => {
                self.resolved = Some(peer.clone());
                let tls_host = replication_tls_name(&server.config, host);
                let target = Target { peer, tls_host };
                let ticket = match self.listing.node {
                    Some(node) => connect_to_node(server, Purpose::Member, node, target),
                    None => connect_to_server(server, Purpose::Member, target),
                };
                self.link = Link::Connecting(ticket, now);
            }
        }
    }

    /// Sends `own` if a heartbeat is due. With `is_news`, one is due as soon as the last has its reply.
    pub(super) fn send_if_due(&mut self, server: &mut ServerState, own: &Heartbeat, is_news: bool) {
        self.has_news |= is_news;
        let is_due = server.now.monotonic >= self.link_due(server);
        let Link::Open(connection) = &mut self.link else {
            return;
        };
        if connection.awaits_reply || !is_due {
            return;
        }

        let mut request = Vec::new();
        if connection.sent_at.is_none() {
            write_login(&mut request, &server_login(&server.config));
        }
        let text = match self.last.as_ref().and_then(|last| last.kept) {
            Some(kept) => format!("{own} {}{kept}", Kept::REPEATED),
            None => own.to_string(),
        };
        command(
            &mut request,
            [b"REPLCONF", b"heartbeat".as_slice(), text.as_bytes()],
        );
        send_bytes(server, connection.ticket, &request);

        connection.sent_at = Some(server.now.monotonic);
        connection.awaits_reply = true;
        self.has_news = false;
    }

    pub(super) fn close(&mut self, server: &mut ServerState) {
        if let Some(ticket) = self.ticket() {
            close_connection(server, ticket, Close::Now);
        }
        self.link = Link::Down(AT_ONCE);
    }

    /// Marks the member as down, and plans the next attempt to connect.
    pub(super) fn fail(&mut self, server: &mut ServerState, why: &str) {
        self.close(server);
        let is_refusal = why.contains(OTHER_MODE) || why.contains(OTHER_PROGRAM);
        self.is_foreign = self.listing.node.is_some() && is_refusal;
        let pause = if self.is_foreign {
            FOREIGN_PAUSE
        } else {
            RECONNECT_PAUSE
        };
        self.link = Link::Down(server.now.monotonic.plus(pause));
        self.up_until = self.up_until.min(server.now.monotonic);

        if self.problem.as_deref() != Some(why) {
            let line = format!("The member {} is down: {why}", self.address());
            server.host.log(log_event::QUORUM_PROBLEM, &line);
            self.problem = Some(why.to_owned());
        }
    }

    fn on_event(
        &mut self,
        server: &mut ServerState,
        known: &KnownServers<'_>,
        event: ConnectionEvent<'_>,
    ) {
        match (event, &mut self.link) {
            (ConnectionEvent::Open, Link::Connecting(ticket, _)) => {
                self.link = Link::Open(Connection {
                    ticket: *ticket,
                    reader: ValueReader::new(REPLY_BYTES_MAX),
                    sent_at: None,
                    awaits_reply: false,
                    has_worked: false,
                });
            }
            (ConnectionEvent::Received(bytes), Link::Open(connection)) => {
                connection.reader.push(bytes);
                if let Err(why) = self.read_replies(server, known) {
                    self.fail(server, &why);
                }
            }
            // CLIENT KILL must not cause a failover. If the process has died, the next attempt fails within a round trip.
            (ConnectionEvent::Ended(_), Link::Open(connection)) if connection.has_worked => {
                self.link = Link::Down(AT_ONCE);
            }
            (ConnectionEvent::Ended(error), _) => {
                self.link = Link::Down(AT_ONCE);
                self.fail(
                    server,
                    error.as_deref().unwrap_or("it has closed the connection"),
                );
            }
            _ => {}
        }
    }

    /// Handles the complete replies. An error says why the member cannot take part.
    fn read_replies(
        &mut self,
        server: &mut ServerState,
        known: &KnownServers<'_>,
    ) -> Result<(), String> {
        while let Link::Open(connection) = &mut self.link
            && let Some(reply) = connection.reader.pull().map_err(|bad| bad.to_string())?
        {
            let text = match reply {
                // The reply to AUTH.
                Value::Status(_) => continue,
                Value::Bulk(text) => text,
                Value::Error(line) => return Err(format!("it replies '{}'", line.escape_ascii())),
                _ => Vec::new(),
            };
            let heartbeat = Heartbeat::parse(&text).ok_or("its reply is not a heartbeat")?;
            check_identity(known, &heartbeat, self.listing.node)?;

            connection.awaits_reply = false;
            connection.has_worked = true;
            let sent_at = connection.sent_at.unwrap_or_default();
            self.up_until = sent_at.plus(timeout(&server.config)).max(self.busy_until);
            self.answered_at = server.now.monotonic;
            self.stalled_since = None;
            self.is_foreign = false;
            if let (Some(roster), Some(_)) = (&heartbeat.roster, &heartbeat.status.members) {
                roster::adopt(server, roster);
            }
            self.store(heartbeat);

            if self.problem.take().is_some() {
                let line = format!("The member {} is up", self.address());
                server.host.log(log_event::QUORUM_CHANGED, &line);
            }
        }
        Ok(())
    }

    fn store(&mut self, new: Heartbeat) {
        let is_newer = |last: &Heartbeat| last.run == new.run && last.version > new.version;
        if !self.last.as_ref().is_some_and(is_newer) {
            self.last = Some(new);
        }
    }
}

/// The servers that the member at an address must differ from.
struct KnownServers<'a> {
    own: &'a Heartbeat,
    /// The members that are up at other addresses.
    others: Vec<ServerId>,
}

/// Checks that the sender of `other` can be in the same shard as this server. In a cluster, it must be the `node`.
fn check_identity(
    KnownServers { own, others }: &KnownServers<'_>,
    other: &Heartbeat,
    node: Option<NodeId>,
) -> Result<(), &'static str> {
    let expected = own
        .identity
        .zip(node)
        .map(|(own, node)| ClusterIdentity { node, ..own });
    if other.identity != expected {
        Err("the server at that address is not a node of this shard")
    } else if other.status.id() == own.status.id() && other.run != own.run {
        Err(SAME_ID)
    } else if others.contains(&other.status.id()) {
        Err(
            "it has the same quorum ID as the member at another address: it is listed twice, or has a copy of that member's files",
        )
    } else if own.status.is_in_other_shard(&other.status) {
        Err(
            "it has the data of another shard. To let it join this one, restart it with an empty directory",
        )
    } else {
        check_data(own, other)
    }
}

/// Handles an event of the connection to a member.
pub(crate) fn on_member_event(
    server: &mut ServerState,
    ticket: ConnectTicket,
    event: ConnectionEvent<'_>,
) {
    let Some(mut election) = server.replication.election.take() else {
        return;
    };

    let is_sender = |peer: &Peer| peer.ticket() == Some(ticket);
    let others = election
        .answering(server.now.monotonic)
        .filter(|(peer, _)| !is_sender(peer));
    let others = others.map(|(_, status)| status.id()).collect();
    let own = &election.own;

    if let Some(peer) = election.peers.iter_mut().find(|peer| is_sender(peer)) {
        peer.on_event(server, &KnownServers { own, others }, event);
        election.due = AT_ONCE;
    }
    server.replication.election = Some(election);
}

/// Handles `REPLCONF heartbeat status`, and replies with the status of this server.
pub(in crate::replication) fn on_heartbeat(ctx: &mut ServerCtx<'_>, text: &[u8]) -> Outcome {
    check_member_login(ctx)?;
    let heartbeat = Heartbeat::parse(text).ok_or(CmdError::Syntax)?;
    rollback::check(ctx, text);
    let Some(election) = ctx.server.replication.election.as_deref_mut() else {
        super::startup::record_heartbeat(ctx, heartbeat);

        let is_in_cluster = ctx.server.cluster.is_some();
        let is_starting = is_in_cluster && ctx.server.replication.is_linearizable();
        return if is_starting || ctx.server.persistence.is_loading() {
            Err(CmdError::LOADING)
        } else if is_in_cluster {
            refuse(OTHER_MODE)
        } else {
            refuse("ERR This server has no quorum-members")
        };
    };

    // Only a reply shows which process is at an address, so the status of an unknown one is ignored.
    let is_sender = |peer: &&mut Peer| {
        peer.last
            .as_ref()
            .is_some_and(|last| last.run == heartbeat.run)
    };
    if let Some(peer) = election.peers.iter_mut().find(is_sender) {
        peer.store(heartbeat);
    }
    election.due = AT_ONCE;
    ctx.reply.bulk(election.own.to_string().as_bytes());
    Ok(())
}
