//! Asks a replica with COMMAND INFO whether it knows some commands, on a connection to the port that it has announced.

use super::{Name, Peer, Verdict};
use crate::NEVER;
use crate::outbound::{
    ConnectionEvent, Purpose, close_connection, open_connection, replication_tls_name, send_bytes,
    server_login, write_login,
};
use crate::replication::primary::failover::needs_verdict;
use crate::replication::roles::replica_address;
use crate::replication::{Replication, ServerReport};
use crate::server_state::ServerState;
use dovetail_aof::write::command;
use dovetail_base::{ConnId, Micros};
use dovetail_resp::{Value, ValueReader};
use dovetail_seam::host::Lookup;
use dovetail_seam::log_event;
use dovetail_seam::machine::ConnectTicket;
use dovetail_seam::outbound::Target;
use dovetail_seam::poller::Close;

/// How long a replica behind a firewall goes uncounted. A later answer is still taken.
const PATIENCE: Micros = Micros::from_secs(2);
/// The same during a FAILOVER, after which a late answer would be useless.
const FAILOVER_PATIENCE: Micros = Micros::from_secs(10);
const REPLY_BYTES_MAX: usize = 1 << 20;

/// The state of the question to one replica.
#[derive(Debug)]
pub(super) enum Inquiry {
    Idle,
    Running(Box<Question>),
    /// The replica cannot be asked. A new connection of it, or a FAILOVER, tries again.
    Failed,
}

#[derive(Debug)]
pub(super) struct Question {
    names: Vec<Name>,
    /// `None` until the replica's host name is resolved.
    ticket: Option<ConnectTicket>,
    /// `None` once it has passed.
    deadline: Option<Micros>,
    reader: ValueReader,
    replies: Vec<Value>,
    /// The number of commands that were sent.
    requests: usize,
}

impl Inquiry {
    pub(super) fn has_given_up(&self) -> bool {
        match self {
            Self::Idle => false,
            Self::Running(question) => question.deadline.is_none(),
            Self::Failed => true,
        }
    }

    fn has_ticket(&self, ticket: ConnectTicket) -> bool {
        matches!(self, Self::Running(question) if question.ticket == Some(ticket))
    }
}

/// Asks the replicas about the commands that are new to them, and stops waiting for those that are silent.
#[inline]
pub(in crate::replication) fn continue_inquiries(server: &mut ServerState) {
    if !server.replication.skipped_writes.peers.is_empty() {
        continue_with_peers(server);
    }
}

#[inline(never)]
fn continue_with_peers(server: &mut ServerState) {
    let now = server.now.monotonic;
    let patience = match server.replication.pending_failover() {
        Some(_) => FAILOVER_PATIENCE,
        None => PATIENCE,
    };
    let (state, replicas) = (
        &mut server.replication.skipped_writes,
        &mut server.replication.replicas,
    );
    let mut unconnected = Vec::new();
    for peer in state.peers.values_mut() {
        let Some(row) = replicas.get_mut(peer.conn) else {
            peer.inquiry = Inquiry::Failed;
            continue;
        };
        // Until it has loaded its snapshot, a replica reports another replication ID. An acknowledgement shows that it has.
        let has_loaded = row.is_follower() && row.acked_offset > 0;
        let is_unasked =
            matches!(peer.inquiry, Inquiry::Idle) && peer.verdict() == Verdict::Pending;
        if has_loaded && is_unasked {
            peer.inquiry = Inquiry::Running(Box::new(Question {
                names: peer.doubtful.iter().copied().collect(),
                ticket: None,
                deadline: Some(now.plus(patience)),
                reader: ValueReader::new(REPLY_BYTES_MAX),
                replies: Vec::new(),
                requests: 0,
            }));
        }
        if let Inquiry::Running(question) = &mut peer.inquiry {
            question.deadline.take_if(|deadline| *deadline <= now);
            unconnected.extend(question.ticket.is_none().then_some(peer.conn));
        }
    }

    for conn in unconnected {
        connect(server, conn);
    }
    close_unused_connections(server);
    let replication = &mut server.replication;
    replication
        .skipped_writes
        .publish(&mut replication.replicas);
}

/// When [`continue_inquiries`] must run next, if no event comes before.
#[inline]
pub(in crate::replication) fn next_inquiry_step(replication: &Replication) -> Micros {
    let peers = replication.skipped_writes.peers.values();
    let deadlines = peers.filter_map(|peer| match &peer.inquiry {
        Inquiry::Running(question) => question.deadline,
        Inquiry::Idle | Inquiry::Failed => None,
    });
    deadlines.min().unwrap_or(NEVER)
}

/// Connects to the replica `conn`, once its host name is resolved. The resolver wakes the event loop for that.
fn connect(server: &mut ServerState, conn: ConnId) {
    let row = server.replication.replicas.get_mut(conn);
    let address = row.and_then(|row| Some((replica_address(row, &server.clients)?, row.port)));
    let lookup = address.map(|(host, port)| (server.host.resolve(&host, port), host));
    let ticket = match lookup {
        Some((Lookup::Pending, _)) => return,
        Some((Lookup::Known(peer), host)) => {
            let tls_host = replication_tls_name(&server.config, &host);
            Some(open_connection(
                server,
                Purpose::Inquiry,
                Target { peer, tls_host },
            ))
        }
        Some((Lookup::Unknown(_), _)) | None => None,
    };

    let mut peers = server.replication.skipped_writes.peers.values_mut();
    if let Some(peer) = peers.find(|peer| peer.conn == conn) {
        match &mut peer.inquiry {
            Inquiry::Running(question) if ticket.is_some() => question.ticket = ticket,
            inquiry => *inquiry = Inquiry::Failed,
        }
    }
}

/// Closes the connections of the questions that are over, whatever has ended them.
fn close_unused_connections(server: &mut ServerState) {
    let peers = &server.replication.skipped_writes.peers;
    let is_used = |ticket| peers.values().any(|peer| peer.inquiry.has_ticket(ticket));
    let unused: Vec<_> = server
        .outbound
        .iter()
        .filter(|(ticket, outgoing)| outgoing.purpose() == Purpose::Inquiry && !is_used(*ticket))
        .map(|(ticket, _)| ticket)
        .collect();
    for ticket in unused {
        close_connection(server, ticket, Close::Now);
    }
}

/// Handles an event of the connection of a question.
pub(crate) fn on_inquiry_event(
    server: &mut ServerState,
    ticket: ConnectTicket,
    event: &ConnectionEvent<'_>,
) {
    let peers = &mut server.replication.skipped_writes.peers;
    let found = peers
        .extract_if(.., |_, peer| peer.inquiry.has_ticket(ticket))
        .next();
    let Some((name, mut peer)) = found else {
        return close_connection(server, ticket, Close::Now);
    };

    if let Inquiry::Running(question) = &mut peer.inquiry {
        match event {
            ConnectionEvent::Open => question.send(server, ticket, peer.conn),
            ConnectionEvent::Received(bytes) => peer.take_bytes(bytes, &server.replication),
            ConnectionEvent::Drained => {}
            ConnectionEvent::Ended(_) => peer.inquiry = Inquiry::Failed,
        }
    }
    if let Some(command) = peer.skipped {
        let line = format!(
            "Replica {name} lacks data, because it does not know the command {}. WAIT does not count it, and FAILOVER \
             refuses it, until it has had a full resync",
            command.to_ascii_uppercase()
        );
        server.host.log(log_event::REPLICA_NEEDS_MODULE, &line);
    }

    let replication = &mut server.replication;
    replication.skipped_writes.peers.insert(name, peer);
    replication
        .skipped_writes
        .publish(&mut replication.replicas);
}

impl Question {
    fn send(&mut self, server: &mut ServerState, ticket: ConnectTicket, replica: ConnId) {
        let mut request = Vec::new();
        let logs_in = needs_verdict(&server.replication, &server.clients, replica)
            && write_login(&mut request, &server_login(&server.config));
        command(&mut request, ["INFO", "replication"]);
        command(
            &mut request,
            [&["COMMAND", "INFO"], &self.names[..]].concat(),
        );

        self.requests = 2 + usize::from(logs_in);
        send_bytes(server, ticket, &request);
    }

    /// One description for each name, or null for an unknown command. `None` if the replies say nothing of the replica.
    fn descriptions(&self, replication: &Replication) -> Option<&[Value]> {
        let [.., Value::Bulk(info), Value::Array(descriptions)] = &self.replies[..] else {
            return None;
        };
        // Behind NAT, the announced address can be that of any other server.
        let report = ServerReport::read(info)?;
        let is_replica = !report.is_primary && replication.shared_end(report.history.id).is_some();
        (is_replica && descriptions.len() == self.names.len()).then_some(descriptions)
    }
}

impl Peer {
    /// Reads the replies to the running question, and ends it if they are complete.
    fn take_bytes(&mut self, bytes: &[u8], replication: &Replication) {
        let Inquiry::Running(question) = &mut self.inquiry else {
            return;
        };
        question.reader.push(bytes);
        while question.replies.len() < question.requests {
            match question.reader.pull() {
                Ok(Some(reply)) => question.replies.push(reply),
                Ok(None) => return,
                Err(_) => break,
            }
        }

        let Some(descriptions) = question.descriptions(replication) else {
            self.inquiry = Inquiry::Failed;
            return;
        };
        for (name, description) in question.names.iter().zip(descriptions) {
            self.doubtful.remove(name);
            if *description == Value::Null {
                self.skipped = Some(name);
            } else {
                self.known.insert(name);
            }
        }
        self.inquiry = Inquiry::Idle;
    }
}
