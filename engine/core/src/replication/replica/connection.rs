//! The connection of a replica to its primary: connect, handshake, partial or full resync, acknowledge, reconnect.

use super::disconnect::{PrimaryLost, disconnect_replicas, on_primary_lost};
use super::durable_offset::LoggedOffsets;
use super::handshake::{Handshake, HandshakeEvent, ReplicaInfo};
use super::lost_data::continue_setting_aside;
use super::origin::note_synced;
use super::primary_state::PrimaryConn;
use super::receive_snapshot::wants_no_compression;
use super::rewind::restart_handshakes;
use super::sync_request::end_handshake;
use crate::NEVER;
use crate::client::no_socket;
use crate::memory::reason_to_stop_replica;
use crate::outbound::{
    ConnectionEvent, Purpose, cause_text, connect_to_node, connect_to_server, replication_tls_name,
    send_bytes, server_login, set_reading,
};
use crate::persistence::{Loader, ReceivedSeed, ReceivedSnapshot};
use crate::replication::Replication;
use crate::replication::primary::catch_up::Goal;
use crate::replication::primary::failover::{end_promotion, on_promotion_refused};
use crate::replication::quorum::repair::begin_repair;
use crate::replication::quorum::{acknowledged_offset, continue_vote, report_receipt};
use crate::replication::seeding::{note_full_resync, receive_seed, seed_request};
use crate::replication::stream::links::Links;
use crate::server_state::ServerState;
use crate::stats::Counter;
use crate::tiering::ReadAhead;
use dovetail_aof::write::command;
use dovetail_base::Micros;
use dovetail_base::ids::PRIMARY;
use dovetail_base::number::Digits;
use dovetail_config::Config;
use dovetail_seam::host::Lookup;
use dovetail_seam::log_event;
use dovetail_seam::machine::ConnectTicket;
use dovetail_seam::outbound::Target;
use dovetail_seam::poller::{Endpoint, Reading, SocketInfo};
use dovetail_seam::replication::LINK_HOST;

/// While the primary's changes cannot be executed, at most this many bytes are buffered. Then reading stops.
const PENDING_BYTES_MAX: usize = 16 << 20;
/// While the primary's changes wait for the store for cold values, at most this many bytes are buffered.
pub(in crate::replication) const BEHIND_BYTES_MAX: usize = 256 << 10;
/// The server version that this replica announces, to say which snapshots it can read. Valkey sends hashes whose
/// fields have expire times only to replicas of at least this version, and disconnects older ones.
const READABLE_VERSION: &str = "9.0.0";
/// How often the result of a DNS lookup is checked.
const LOOKUP_PERIOD: Micros = Micros::from_millis(20);
/// How late the primary may be with an answer or a PING before its name is looked up again.
const LOOK_UP_AGAIN_AFTER: Micros = Micros::from_secs(2);
/// How often a replica that is not connected because it lacks room checks whether it has room again.
const ROOM_PERIOD: Micros = Micros::from_millis(100);

/// Follows the primary of this server.
#[derive(Debug, Default)]
pub(in crate::replication) struct Follower {
    /// Which of the primary's changes are in this replica's AOF.
    pub(in crate::replication) logged: LoggedOffsets,
    /// The primary's snapshot and its length, once it is received completely and until loading opens it.
    pub(in crate::replication) received_file: Option<(ReceivedSnapshot, u64)>,
    /// The same for a seed.
    pub(in crate::replication) received_seed: Option<ReceivedSeed>,
    /// Set from the beginning of a snapshot until the old dataset is deleted for it, under `repl-diskless-load flushdb`.
    pub(in crate::replication) must_flush: bool,
    /// Fetches the cold values for the primary's changes.
    pub(in crate::replication) ahead: ReadAhead,
    /// Set while the primary's changes wait because memory is full, and the store is full or has failed. Also set while
    /// they wait for room in the buffers of a snapshot.
    pub(in crate::replication) lacks_room: bool,
    /// The connection that is not read at the moment, because its snapshot arrives faster than it is loaded.
    pub(in crate::replication) slowed: Option<ConnectTicket>,
    /// When the last acknowledgement was sent.
    last_ack: Micros,
}

impl Follower {
    /// Connects to the primary when an attempt is due, and sends the acknowledgements that the primary waits for.
    pub(in crate::replication) fn continue_following(
        &mut self,
        server: &mut ServerState,
        links: &mut Links,
    ) {
        let durable = server.persistence.progress().durable_offset;
        let is_voter = server.replication.is_linearizable();
        if is_voter && let Err(lost) = continue_vote(server) {
            on_primary_lost(server, &lost);
        }

        continue_setting_aside(server);

        match server.replication.primary_conn_mut() {
            Some(PrimaryConn::Down(again)) if *again <= server.now.monotonic => {
                connect_to_primary(server, links);
                return;
            }
            Some(PrimaryConn::Online(_, stream)) => {
                if let Some(offset) = stream.ack_requested_at.take() {
                    // A replica with an AOF acknowledges again once `awaited` is on disk. For a
                    // voter of a linearizable shard, that must include the request itself: hence
                    // one byte more.
                    let awaited = if is_voter { offset + 1 } else { offset };
                    self.logged.awaited = server.persistence.keeps_aof().then_some(awaited);
                    self.send_ack(server, offset);
                } else if self.logged.has_awaited(durable) {
                    self.send_ack(server, server.replication.backlog.end());
                }
            }
            // The vote may move the offset back.
            Some(PrimaryConn::Handshaking(..)) if is_voter => {
                self.logged = LoggedOffsets::default()
            }
            // So may the handshake of any other replica.
            Some(PrimaryConn::Handshaking(..)) => {
                self.logged.limit_to(server.replication.backlog.end());
            }
            _ => {}
        }

        self.keep_connection_alive(server);
        if is_voter {
            report_receipt(server, &mut self.last_ack);
        }
    }

    /// Whether [`Self::continue_following`] has only its periodic work. That also holds on a primary.
    #[inline]
    pub(in crate::replication) fn only_streams(&self, replication: &Replication) -> bool {
        match replication.primary_conn() {
            None => true,
            Some(PrimaryConn::Online(_, stream)) => {
                stream.ack_requested_at.is_none() && self.logged.awaited.is_none()
            }
            Some(_) => false,
        }
    }

    /// Sends something to the primary every second, and closes the connection if the primary was silent for
    /// too long, or has moved.
    fn keep_connection_alive(&mut self, server: &mut ServerState) {
        if has_primary_moved(server) {
            let line = "MASTER is silent, and its name has a new address: connecting to that one";
            on_primary_lost(server, &PrimaryLost::new(line));
            return;
        }

        let now = server.now.monotonic;
        let timeout = server.repl_timeout();
        let Some(primary) = server.replication.primary_mut() else {
            return;
        };
        let Some(ticket) = primary.conn.ticket() else {
            return;
        };

        let is_loading = matches!(primary.conn, PrimaryConn::Loading(..));
        let is_silent = !is_loading && now.minus(primary.last_heard) > timeout;
        if is_silent || primary.is_connect_overdue(now) {
            let line = match primary.conn {
                PrimaryConn::Online(..) => "MASTER timeout: no data nor PING received...",
                PrimaryConn::Receiving(..) => {
                    "Timeout receiving bulk data from MASTER... If the problem persists try to set the \
                     'repl-timeout' parameter in redis.conf to a larger value."
                }
                _ => "Timeout connecting to the MASTER...",
            };
            on_primary_lost(server, &PrimaryLost::new(line));
            return;
        }

        if now < primary.next_ack {
            return;
        }
        primary.next_ack = now.plus(primary.ack_period(now));
        match primary.conn {
            PrimaryConn::Online(..) => self.send_ack(server, server.replication.backlog.end()),
            // There is no offset to acknowledge yet. A newline shows that this replica is alive.
            PrimaryConn::Receiving(..) | PrimaryConn::Loading(..) => {
                send_bytes(server, ticket, b"\n")
            }
            _ => {}
        }
    }

    /// Sends REPLCONF ACK: the offset that this replica has executed, the one that is on its disk, and its vote.
    pub(in crate::replication) fn send_ack(&mut self, server: &mut ServerState, offset: u64) {
        let conn = server.replication.primary_conn();
        let Some(ticket) = conn.and_then(PrimaryConn::ticket) else {
            return;
        };

        let durable = server.persistence.progress().durable_offset;
        let durable = server
            .persistence
            .keeps_aof()
            .then(|| self.logged.durable(durable))
            .filter(|_| server.persistence.has_complete_aof());
        let vote = acknowledged_offset(server, durable);

        // During a repair, the data do not have the changes up to the offset.
        let is_repairing = server.replication.repair().is_some();
        let offset = Digits::of_u64(if is_repairing { 0 } else { offset });
        let durable = durable.map(Digits::of_u64);
        let vote = vote.map(Digits::of_u64);
        let mut argv = vec![b"REPLCONF".as_slice(), b"ACK", offset.as_bytes()];
        if let Some(durable) = &durable {
            argv.extend([b"FACK".as_slice(), durable.as_bytes()]);
        }
        if let Some(vote) = &vote {
            argv.extend([b"VOTE".as_slice(), vote.as_bytes()]);
        }
        if let Some(output) = server.outbound.output(ticket) {
            command(output.tail(), argv);
            self.last_ack = server.now.monotonic;
        }
    }

    /// Handles an event of the connection to the primary.
    pub(in crate::replication) fn on_primary_event(
        &mut self,
        server: &mut ServerState,
        loader: &mut Loader,
        ticket: ConnectTicket,
        event: ConnectionEvent<'_>,
    ) {
        let now = server.now;
        let current = server.replication.primary_mut();
        let Some(primary) = current.filter(|primary| primary.conn.ticket() == Some(ticket)) else {
            return;
        };
        // A poller also reports `Drained` for each acknowledgement that it drops because the primary has gone.
        if !matches!(event, ConnectionEvent::Drained) {
            primary.last_heard = now.monotonic;
        }

        let done = match event {
            ConnectionEvent::Open => {
                on_open(server, ticket);
                return;
            }
            ConnectionEvent::Received(bytes) => {
                if primary.is_online() || primary.is_syncing() {
                    primary.last_data = Some(now.monotonic);
                }
                server.stats.add(Counter::ReplBytesIn, bytes.len() as u64);
                if let Some(conn) = server.clients.get_mut(PRIMARY) {
                    conn.session_mut().note_input(bytes.len(), now.monotonic);
                }
                self.on_primary_bytes(server, loader, ticket, bytes)
            }
            ConnectionEvent::Drained => return,
            ConnectionEvent::Ended(error) => {
                let why = cause_text(error);
                Err(PrimaryLost::new(match primary.conn {
                    PrimaryConn::Online(..) => format!("Connection with master lost{why}."),
                    PrimaryConn::Receiving(..) => {
                        format!("I/O error trying to sync with MASTER: connection lost{why}")
                    }
                    _ => format!("Error condition on socket for SYNC{why}"),
                }))
            }
        };

        if let Err(lost) = done {
            on_primary_lost(server, &lost);
        }
    }

    /// Consumes `bytes` from the primary. One read may span several states of the connection: the
    /// end of the handshake, the snapshot, and the changes after it.
    fn on_primary_bytes(
        &mut self,
        server: &mut ServerState,
        loader: &mut Loader,
        ticket: ConnectTicket,
        mut bytes: &[u8],
    ) -> Result<(), PrimaryLost> {
        // How many received bytes may wait before reading pauses: changes wait either for a script,
        // a pause or a computation, or (`has_stopped`) for values on disk.
        let pending_max = if server.must_stream_wait() {
            Some(PENDING_BYTES_MAX)
        } else if self.has_stopped() {
            Some(BEHIND_BYTES_MAX)
        } else {
            None
        };

        while !bytes.is_empty() {
            let Some(primary) = server.replication.primary_mut() else {
                return Ok(());
            };
            match &mut primary.conn {
                PrimaryConn::Handshaking(_, handshake) => {
                    let mut answer = Vec::new();
                    let event = handshake.read_line(&mut bytes, &mut answer);
                    send_bytes(server, ticket, &answer);
                    if let Some(event) = event {
                        on_handshake_event(self, server, loader, ticket, event)?;
                    }
                }
                PrimaryConn::Receiving(_, receiving) if receiving.seed.is_some() => {
                    self.on_seed_bytes(server, &mut bytes)?;
                }
                PrimaryConn::Receiving(..) => self.on_snapshot_bytes(server, loader, &mut bytes)?,
                PrimaryConn::Online(_, stream) => {
                    stream.take(std::mem::take(&mut bytes));
                    primary.awaits_first_change = false;
                    // While changes cannot be executed (during CLIENT PAUSE, for example), stop reading once enough
                    // are buffered, so that the primary buffers the rest.
                    if !stream.is_paused
                        && pending_max.is_some_and(|max| stream.pending_bytes() > max)
                    {
                        stream.is_paused = true;
                        set_reading(server, ticket, Reading::Off);
                    }
                }
                // These changes follow the snapshot, and arrived before reading was paused. Keep them until it is
                // loaded.
                PrimaryConn::Loading(..) => primary.keep_early_changes(std::mem::take(&mut bytes)),
                PrimaryConn::Down(_) | PrimaryConn::Connecting(_) => return Ok(()),
            }
        }
        Ok(())
    }
}

/// When the next attempt to connect to the primary is due, or the next acknowledgement.
pub(in crate::replication) fn next_contact(replication: &Replication) -> Micros {
    let Some(primary) = replication.primary() else {
        return NEVER;
    };
    match primary.conn {
        PrimaryConn::Down(again) if primary.leftover.is_none() => again,
        PrimaryConn::Online(..) if primary.awaits_first_change => primary.next_ack,
        _ => NEVER,
    }
}

/// Whether the primary is late, and its name now resolves to another address. A machine that vanishes closes no
/// connection, and silence alone could also mean a slow link or a busy primary.
fn has_primary_moved(server: &mut ServerState) -> bool {
    let Some(primary) = server.replication.primary() else {
        return false;
    };
    let usual_silence = match primary.conn {
        PrimaryConn::Down(_) | PrimaryConn::Loading(..) => return false,
        PrimaryConn::Connecting(_) => Micros(0),
        PrimaryConn::Handshaking(..) | PrimaryConn::Receiving(..) | PrimaryConn::Online(..) => {
            Micros::from_secs(
                server
                    .config
                    .replication
                    .repl_ping_replica_period_secs
                    .into(),
            )
        }
    };
    let silence = server.now.monotonic.minus(primary.last_heard);
    let is_late = silence > usual_silence.plus(LOOK_UP_AGAIN_AFTER);
    let Some(old) = primary.peer.as_ref().filter(|_| is_late) else {
        return false;
    };

    let found = match server.replication.endpoint_of_primary() {
        Some(of_member) => Lookup::Known(of_member),
        None => server.host.resolve(&primary.host.to_text(), primary.port),
    };
    matches!(found, Lookup::Known(new) if new != *old)
}

/// Resolves the primary's address and opens a connection, or schedules another attempt.
fn connect_to_primary(server: &mut ServerState, links: &mut Links) {
    // The request for a partial resync names the offset after the last executed change.
    if server.is_loading_any() || server.replication.received().is_some() {
        return;
    }

    // Memory is full, and the store for cold values accepts no more.
    let lacks_room = reason_to_stop_replica(&mut server.ctx()).is_some();
    let of_member = server.replication.endpoint_of_primary();
    let Some(primary) = server.replication.primary_mut() else {
        return;
    };
    if lacks_room {
        // The primary might send a snapshot. This replica would delete its data, and then fail to
        // load it.
        primary.conn = PrimaryConn::Down(server.now.monotonic.plus(ROOM_PERIOD));
        return;
    }

    let name = primary.host.to_text();
    let port = primary.port;
    // This reserved host name stands for a replication log instead of a server.
    if name == LINK_HOST {
        follow_link(server, links);
        return;
    }

    match of_member.map_or_else(|| server.host.resolve(&name, port), Lookup::Known) {
        // The resolver wakes the event loop when it has the address. Check now and then anyway.
        Lookup::Pending => {
            primary.conn = PrimaryConn::Down(server.now.monotonic.plus(LOOKUP_PERIOD))
        }
        Lookup::Known(peer) => begin_connecting(server, &name, port, peer),
        Lookup::Unknown(refusal) => {
            let line = format!("Unable to connect to MASTER: {refusal}");
            on_primary_lost(server, &PrimaryLost::new(line));
        }
    }
}

/// Opens a connection to the primary `name:port`, which has resolved to `peer`.
fn begin_connecting(server: &mut ServerState, name: &str, port: u16, peer: Endpoint) {
    let line = format!("Connecting to MASTER {name}:{port}");
    server.host.log(log_event::PRIMARY_CONNECTING, &line);

    // The pseudo-client of the primary has no socket, so only its peer address is real.
    server.clients.set_primary_address(SocketInfo {
        peer: peer.clone(),
        local: Endpoint::Ip(([0, 0, 0, 0], 0).into()),
        descriptor: -1,
    });

    let target = Target {
        peer: peer.clone(),
        tls_host: replication_tls_name(&server.config, name),
    };
    let ticket = open_to_primary(server, target);
    if let Some(primary) = server.replication.primary_mut() {
        primary.begin_connecting(ticket, Some(peer), server.now.monotonic);
    }
    let line = "MASTER <-> REPLICA sync started";
    server.host.log(log_event::PRIMARY_CONNECTING, line);
}

/// The port that this replica announces: `replica-announce-port`, or else the port on which it
/// listens. In the configuration, 0 means that a port is not set.
fn announced_port(config: &Config) -> u16 {
    if config.replication.replica_announce_port != 0 {
        config.replication.replica_announce_port
    } else if config.tls.tls_replication && config.tls.tls_port != 0 {
        config.tls.tls_port
    } else {
        config.network.port
    }
}

fn open_to_primary(server: &mut ServerState, target: Target) -> ConnectTicket {
    let Some(me) = server.cluster.as_deref().map(|bus| bus.present_view().me()) else {
        return connect_to_server(server, Purpose::Primary, target);
    };
    // If the bus has just made this node a primary, no other server can give the proof, and the attempt fails.
    let node = match server.replication.catch_up_goal() {
        Some(Goal::Position {
            node: Some(node), ..
        }) => node,
        _ => me.primary.unwrap_or(me.id),
    };
    connect_to_node(server, Purpose::Primary, node, target)
}

/// Follows a replication link (the log between the servers) as if it were the primary.
fn follow_link(server: &mut ServerState, links: &mut Links) {
    let Some((ticket, conn)) = links.connect_to_link(server) else {
        let line = format!(
            "Unable to follow the replication log: the directive {LINK_HOST} does not name a server"
        );
        on_primary_lost(server, &PrimaryLost::new(line));
        return;
    };
    if let Some(primary) = server.replication.primary_mut() {
        primary.begin_connecting(ticket, None, server.now.monotonic);
    }
    server.clients.set_primary_address(no_socket(LINK_HOST));
    let line = "Following the log between the servers";
    server.host.log(log_event::PRIMARY_CONNECTING, line);
    server.outbound.on_open(conn);
    on_open(server, ticket);
}

/// Begins the handshake, now that the connection to the primary is open.
fn on_open(server: &mut ServerState, ticket: ConnectTicket) {
    server.clients.on_primary_connected(server.now.monotonic);
    let settings = &server.config.replication;
    let introduction = ReplicaInfo {
        auth_args: server_login(&server.config),
        port: announced_port(&server.config),
        address: settings.replica_announce_ip.as_bytes().to_vec(),
        version: READABLE_VERSION,
        is_in_cluster: server.cluster.is_some(),
        wants_snapshot_only: false,
        wants_no_compression: wants_no_compression(server),
        is_recovering: server.replication.is_copying_lost_data(),
        seed_request: seed_request(server),
        modules: server
            .commands
            .modules()
            .iter()
            .map(|module| module.name)
            .collect(),
    };

    let mut handshake = Handshake::default();
    if let Some(output) = server.outbound.output(ticket) {
        handshake.start(&introduction, output.tail());
    }
    if let Some(conn) = server.replication.primary_conn_mut() {
        debug_assert!(
            matches!(conn, PrimaryConn::Connecting(_)),
            "the handshake comes first"
        );
        *conn = PrimaryConn::Handshaking(ticket, Box::new(handshake));
    }

    let line = "Non blocking connect for SYNC fired the event.";
    server.host.log(log_event::PRIMARY_CONNECTED, line);
}

/// Handles a reply of the primary in the handshake.
fn on_handshake_event(
    follower: &mut Follower,
    server: &mut ServerState,
    loader: &mut Loader,
    ticket: ConnectTicket,
    event: HandshakeEvent,
) -> Result<(), PrimaryLost> {
    match event {
        HandshakeEvent::Wait | HandshakeEvent::SyncSent => {}
        HandshakeEvent::Done => end_handshake(server, ticket)?,
        HandshakeEvent::Continue(id) => {
            server.stats.alerts_mut().note_successful_login();
            end_promotion(server);
            begin_repair(server);
            if let Some(id) = id.filter(|id| *id != server.replication.history.id) {
                let left = server.replication.history.id;
                let primary = server.replication.primary();
                let is_promotion =
                    primary.is_some_and(|primary| primary.ancestors.has_promotion_from(left));
                server.replication.change_id(id, is_promotion);
                let line = format!("Master replication ID changed to {id}");
                server.host.log(log_event::REPLICATION_ID_CHANGED, &line);
                // This server's own replicas learn the new id when they reconnect.
                disconnect_replicas(&server.replication, &mut server.clients);
                restart_handshakes(server);
            }

            let line = "MASTER <-> REPLICA sync: Master accepted a Partial Resynchronization.";
            server.host.log(log_event::PRIMARY_SYNCED, line);
            let line = "Successful partial resynchronization with master.";
            server.host.log(log_event::PRIMARY_SYNCED, line);
            begin_streaming(server, ticket);
        }
        HandshakeEvent::FullResync(id, offset) => {
            server.stats.alerts_mut().note_successful_login();
            end_promotion(server);
            let own_id = server.replication.id();
            if let Some(primary) = server.replication.primary_mut() {
                // With a new replication id, this replica no longer counts as having synced with this primary.
                primary.was_online &= id == own_id;
            }
            let line = format!("Full resync from master: {id}:{offset}");
            server.host.log(log_event::PRIMARY_SYNC_STARTED, &line);
            note_full_resync(server);
        }
        HandshakeEvent::Snapshot(ends) => follower.receive_snapshot(server, loader, ends)?,
        HandshakeEvent::Seed(ends) => receive_seed(server, ends)?,
        HandshakeEvent::RetryLater(why) => {
            let line =
                format!("Master is currently unable to PSYNC but should be in the future: {why}");
            return Err(PrimaryLost::new(line));
        }
        HandshakeEvent::PromotionRejected(why) => {
            on_promotion_refused(server);
            let line = format!("Failover target rejected psync request: {why}");
            return Err(PrimaryLost::new(line));
        }
        HandshakeEvent::Failed(why) => {
            report_refused_login(server);
            return Err(PrimaryLost::new(why));
        }
    }
    Ok(())
}

/// Raises an alert if the handshake has failed at the login.
fn report_refused_login(server: &mut ServerState) {
    if let Some(primary) = server.replication.primary()
        && let Some(refusal) = primary.handshake().and_then(|it| it.login_refusal)
    {
        let address = format!("{}:{}", primary.host.to_text(), primary.port);
        let alerts = server.stats.alerts_mut();
        alerts.note_failed_login(address, refusal, server.now.monotonic);
    }
}

/// Begins to read the stream of changes from the primary.
pub(in crate::replication) fn begin_streaming(server: &mut ServerState, ticket: ConnectTicket) {
    server.replication.note_following();
    note_synced(&mut server.ctx());
    let offset = server.replication.backlog.end();
    if let Some(primary) = server.replication.primary_mut() {
        primary.go_online(ticket, offset, server.now.monotonic);
    }
    server.update_restriction();
}
