//! The state that every watched process has, whether primary, replica or sentinel: its address,
//! connections, latest replies and latest INFO.

use crate::address::Address;
use crate::primary::{PrimaryId, ReplicaId};
use crate::server_info::{Role, ServerInfo};
use dovetail_base::Micros;
use dovetail_seam::machine::ConnectTicket;

/// Names another sentinel. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PeerId(pub(crate) u64);

/// Names a watched process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NodeId {
    Primary(PrimaryId),
    Replica(PrimaryId, ReplicaId),
    Peer(PeerId),
}

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionKind {
    /// For commands and their replies.
    Commands,
    /// For the hellos of other sentinels, which arrive as pub/sub messages.
    PubSub,
}

/// The state of a watched process.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) address: Address,
    pub(crate) command_connection: Option<ConnectTicket>,
    pub(crate) pubsub_connection: Option<ConnectTicket>,
    /// When the last connection attempt began.
    pub(crate) connect_attempted_at: Option<Micros>,
    /// When the oldest PING without a valid reply was sent, or when the sentinel began to wait for the
    /// first connection.
    pub(crate) unanswered_since: Option<Micros>,
    pub(crate) pinged_at: Micros,
    /// When the last valid reply to PING arrived.
    pub(crate) last_valid_reply_at: Micros,
    /// When the last reply to PING arrived, valid or not.
    pub(crate) last_reply_at: Micros,
    /// When this sentinel last published a hello there.
    pub(crate) hello_sent_at: Option<Micros>,
    /// When INFO was sent, while its reply is missing.
    pub(crate) info_requested_at: Option<Micros>,
    /// The last INFO reply, parsed, and when it arrived.
    pub(crate) server_info: ServerInfo,
    pub(crate) info_received_at: Option<Micros>,
    /// The last INFO reply as text, for SENTINEL INFO-CACHE.
    pub(crate) info_text: Vec<u8>,
    /// The role that the server last reported, and since when it has that role.
    pub(crate) role: Role,
    pub(crate) role_since: Micros,
    /// Since when neither its primary nor its fence epoch has changed.
    pub(crate) unchanged_since: Micros,
    /// Since when this sentinel sees it as subjectively down (`+sdown`).
    pub(crate) sdown_since: Option<Micros>,
    /// SCRIPT KILL was sent, because a script keeps the node busy.
    pub(crate) is_script_kill_sent: bool,
    /// Its last reply to PING asks for a password.
    pub(crate) is_login_refused: bool,
    /// It has reported the role of a primary at least once.
    pub(crate) was_primary: bool,
}

impl Node {
    /// A node of which only the address and the expected role are known.
    pub(crate) fn new(address: Address, role: Role, now: Micros) -> Self {
        Self {
            address,
            command_connection: None,
            pubsub_connection: None,
            connect_attempted_at: None,
            unanswered_since: Some(now),
            pinged_at: now,
            last_valid_reply_at: now,
            last_reply_at: now,
            hello_sent_at: None,
            info_requested_at: None,
            server_info: ServerInfo::default(),
            info_received_at: None,
            info_text: Vec::new(),
            role,
            role_since: now,
            unchanged_since: now,
            sdown_since: None,
            is_script_kill_sent: false,
            is_login_refused: false,
            was_primary: false,
        }
    }

    /// For how long the server has not answered a PING.
    pub(crate) fn unanswered_for(&self, now: Micros, is_connected: bool) -> Micros {
        match self.unanswered_since {
            Some(since) => now.minus(since),
            None if is_connected => Micros(0),
            None => now.minus(self.last_valid_reply_at),
        }
    }

    /// The ticket of the connection of this kind.
    pub(crate) fn connection_mut(&mut self, kind: ConnectionKind) -> &mut Option<ConnectTicket> {
        match kind {
            ConnectionKind::Commands => &mut self.command_connection,
            ConnectionKind::PubSub => &mut self.pubsub_connection,
        }
    }
}
