//! Sends the replication stream to replicas (`replicationFeedSlaves` in Redis), and checks every second whether they are alive.

use super::overruns::overrun_name;
use super::replicas::{Replica, Stage};
use crate::client::{Clients, WritePause, check_output_limit};
use crate::dispatch::update_recording;
use crate::replication::Replication;
use crate::replication::quorum::{begin_round, needs_round};
use crate::replication::roles::replica_name;
use crate::replication::stream::aof_stream::aof_has_id;
use crate::replication::stream::history::ReplicationId;
use crate::server_state::ServerState;
use dovetail_aof::write::command;
use dovetail_base::{ConnId, Micros};
use dovetail_seam::host::Host;
use dovetail_seam::log_event;
use dovetail_seam::poller::CATCH_UP_BYTES;

/// Asks every replica for an acknowledgement.
const GETACK: [&[u8]; 3] = [b"REPLCONF", b"GETACK", b"*"];

/// Sends the stream to the replicas.
#[derive(Debug, Default)]
pub(in crate::replication) struct Sender {
    /// When replicas were last sent a PING. While there are no replicas, it is set to the current time.
    last_ping: Micros,
    /// A PING is sent in this iteration, whatever `repl-ping-replica-period` says.
    needs_ping: bool,
    /// Replicas were asked to acknowledge the changes up to this offset, because replies wait for them.
    acks_requested_up_to: u64,
    /// The end of the stream after the last iteration.
    last_end: u64,
    /// The replicas that lack changes, each with the offset that it was sent. A field only so that its memory is reused.
    lacking: Vec<(ConnId, u64)>,
    /// Some replica has got the maximum bytes of changes for one iteration, and more are ready.
    pub(in crate::replication) has_more_to_send: bool,
}

impl Sender {
    /// Sends a PING in this iteration.
    pub(in crate::replication) const fn ping_now(&mut self) {
        self.needs_ping = true;
    }

    /// Asks the replicas for acknowledgements, through the stream, if replies wait for them.
    #[inline]
    pub(in crate::replication) fn request_acks(&mut self, server: &mut ServerState) {
        // Ask only once per change. Each acknowledgement causes a new iteration, so asking in every iteration would never end.
        let end = server.propagation.last_record_end();
        if server.replication.waits_for_acks()
            && !server.replication.is_linearizable()
            && self.acks_requested_up_to != end
            && server.replication.released() < end
        {
            self.acks_requested_up_to = end;
            server.replication.request_acks();
        }
    }

    /// By how many bytes the stream has grown since the last call of [`Self::send_changes`].
    #[inline]
    pub(in crate::replication) fn growth(&self, replication: &Replication) -> u64 {
        replication.backlog.end().saturating_sub(self.last_end)
    }

    /// Sends every replica the changes that it lacks.
    #[inline]
    pub(in crate::replication) fn send_changes(&mut self, server: &mut ServerState) {
        self.has_more_to_send = false;
        let last_end = std::mem::replace(&mut self.last_end, server.replication.backlog.end());
        // A round is a request for acknowledgements, with which a majority of a linearizable shard
        // confirms the replies of this primary.
        let is_round = needs_round(server);
        if server.replication.replicas.is_empty() && !is_round {
            self.last_ping = server.now.monotonic;
            // Published messages must move on to the backlog, which has a limit.
            if server.replication.has_commands_for_replicas() {
                self.append_replica_only_commands(server, is_round);
            }
            return;
        }

        self.append_replica_only_commands(server, is_round);
        if is_round {
            begin_round(server);
        }

        let end = server.replication.backlog.end();
        // A replica gets more than the stream has grown, or it could never catch up.
        let growth = usize::try_from(end.saturating_sub(last_end)).unwrap_or(usize::MAX);
        let window = growth.saturating_add(CATCH_UP_BYTES);
        let mut lacking = std::mem::take(&mut self.lacking);
        let rows = server.replication.replicas.iter();
        lacking.extend(
            rows.filter(|row| row.is_follower() && row.sent_offset < end)
                .map(|row| (row.conn, row.sent_offset)),
        );
        for (id, sent_offset) in lacking.drain(..) {
            let end = if id.is_link() {
                let released = server.replication.released_to_links();
                let released = released.filter(|_| aof_has_id(server));
                released.map_or(0, |boundary| boundary.offset)
            } else {
                released_to_replicas(server)
            };
            if sent_offset < end {
                self.send_to_replica(server, id, sent_offset, end, window);
            }
        }
        self.lacking = lacking;

        update_unsent_bytes(&mut server.replication, &mut server.clients);
    }

    /// Sends the replica `id` at most `window` bytes of the stream from `sent_before` up to `end`, unless its
    /// connection is closing or has that much unsent output.
    #[inline]
    fn send_to_replica(
        &mut self,
        server: &mut ServerState,
        id: ConnId,
        sent_before: u64,
        end: u64,
        window: usize,
    ) {
        if !server.has_output_room(id, window) || server.clients.conn_to_write_to(id).is_none() {
            return;
        }
        server.provide_output_buffer(id);
        let Some(conn) = server.clients.get_mut(id) else {
            return;
        };

        let backlog = &server.replication.backlog;
        let sent_now = if end == backlog.end() {
            backlog.read(sent_before, window, conn.output_mut())
        } else {
            let until = end.min(sent_before + window as u64);
            backlog.copy(sent_before..until, conn.output_mut().tail());
            until
        };
        debug_assert!(
            sent_before < sent_now && sent_now <= end,
            "{id:?} has the changes up to {sent_before} and was sent those up to {sent_now}"
        );
        if let Some(row) = server.replication.replicas.get_mut(id) {
            row.sent_offset = sent_now;
        }
        self.has_more_to_send |= sent_now < end;
    }

    /// Appends commands that are only for replicas, such as PING, after the changes of this iteration. With `is_round`,
    /// the last one asks for acknowledgements.
    fn append_replica_only_commands(&mut self, server: &mut ServerState, is_round: bool) {
        // The stream of a nominee must not grow: it may have to continue that of a replica. After a restart, the same
        // holds for the stream in the replication log.
        let is_frozen = server.replication.is_nominee() || server.replication.is_undecided();
        let replication = &mut server.replication;
        let Some(leading) = replication.role.leading_mut() else {
            return;
        };
        if !replication.is_streaming || is_frozen {
            leading.replica_only.clear();
            return;
        }
        if let Some(script) = &server.suspended_script {
            // A script is suspended. Send only GETACK: other commands, such as its PUBLISH, must follow its changes.
            let client = script.conn();
            if std::mem::take(&mut leading.wants_acks) || is_round {
                request_acks_before_script(server, client);
            }
            return;
        }

        // During a failover the stream must not grow: a PING would move the offset that replicas must reach.
        let has_final_offset = replication.final_offset.is_some();
        let period = u64::from(server.config.replication.repl_ping_replica_period_secs);
        let since_ping = server.now.monotonic.minus(self.last_ping);
        let pings =
            (self.needs_ping || since_ping >= Micros::from_secs(period)) && !has_final_offset;
        if pings {
            self.last_ping = server.now.monotonic;
            self.needs_ping = false;
            command(&mut leading.replica_only, [b"PING"]);
        }

        // Send no GETACK during a cluster failover: the replica waits for exactly the offset that it was told.
        let is_takeover = has_final_offset && server.clients.has_write_pause(WritePause::Takeover);
        let wants_acks = !is_takeover && std::mem::take(&mut leading.wants_acks);
        if wants_acks || is_round {
            command(&mut leading.replica_only, GETACK);
        }

        if !leading.replica_only.is_empty() {
            debug_assert!(
                !server.propagation.has_open_records(),
                "a PING would stand in the middle of a transaction"
            );
            replication.backlog.append(&leading.replica_only);
            server.propagation.skip_bytes(leading.replica_only.len());
            leading.replica_only.clear();
        }
        if pings || (replication.withholds_much() && !has_final_offset) {
            replication.release_heartbeats();
        }
    }
}

/// The end of the changes that replicas may get now.
///
/// Under `appendfsync always`, a restarted primary takes nothing back from its replicas, so one that is ahead of the AOF would
/// need a full resync. Replicas therefore wait for the sync, unless replies wait for them and would be delayed twice.
fn released_to_replicas(server: &ServerState) -> u64 {
    let (replication, aof) = (&server.replication, server.persistence.progress());
    let waits_for_sync = aof.delays_reads
        && aof.failure.is_none()
        && aof.released < server.propagation.last_record_end();

    let end = replication.backlog.end();
    if waits_for_sync && replication.streams() && !replication.waits_for_replicas() {
        replication.stream_offset(aof.released).min(end)
    } else {
        let gathered_from = replication.gathered_from(server.now.monotonic);
        gathered_from.map_or(end, |offset| offset.min(end))
    }
}

/// Logs why and closes the connection of a replica.
pub(in crate::replication) fn drop_replica(
    host: &mut dyn Host,
    clients: &mut Clients,
    id: ConnId,
    line: &str,
) {
    host.log(log_event::REPLICA_DROPPED, line);
    clients.close_now(id);
}

/// Updates, for each replica, how many bytes of changes are still unsent in its connection's buffers.
fn update_unsent_bytes(replication: &mut Replication, clients: &mut Clients) {
    for row in replication.replicas.iter_mut() {
        let conn = clients.get(row.conn);
        row.unsent_bytes = match row.stage {
            Stage::Online => conn.map_or(0, |conn| conn.output_bytes() as u64),
            _ => 0,
        };
    }
}

/// Asks for acknowledgements of the changes made before the suspended script of `client`. This shifts the offsets of
/// the script's own changes by the length of the request.
fn request_acks_before_script(server: &mut ServerState, client: ConnId) {
    let mut request = Vec::new();
    command(&mut request, GETACK);
    server.replication.backlog.append(&request);
    let begin = server.propagation.start_offset();
    server.propagation.skip_bytes(request.len());
    if let Some(conn) = server.clients.get_mut(client)
        && conn.session().last_write_offset() > begin
    {
        let end = conn.session().last_write_offset() + request.len() as u64;
        conn.session_mut().note_write(end);
    }
}

/// Runs once a second: sends newlines to waiting replicas, disconnects silent ones, checks output limits, and
/// decides whether enough replicas are connected to accept writes.
pub(in crate::replication) fn check_replicas(server: &mut ServerState) {
    let timeout = server.repl_timeout();
    let used = server.used_memory();
    server.replication.sample_stream(server.now.monotonic, used);

    let rows: Vec<_> = server.replication.replicas.iter().cloned().collect();
    if !rows.is_empty() {
        // `CONFIG SET maxmemory auto` makes the host read the limit of its container again.
        server.replication.available_memory = server.host.process_stats().available_memory;
    }

    for row in rows {
        let Some(conn) = server.clients.get(row.conn) else {
            continue;
        };
        let active = conn.session().last_active().max(row.last_heard);
        let is_silent = server.now.monotonic.minus(active) > timeout;
        let replica = conn.session().peer_text();

        match row.stage {
            Stage::Searching | Stage::WaitingForSnapshot(_) | Stage::WaitingForFile(_) => {
                // A newline keeps the waiting replica from timing out.
                server.append_output(row.conn, b"\n");
            }
            // Some replicas send nothing while they receive a snapshot: they are alive if they read it.
            Stage::ReceivingSnapshot(_) | Stage::ReceivingFile(_) | Stage::ReceivingSeed(_)
                if is_silent && !server.has_output_room(row.conn, CATCH_UP_BYTES) =>
            {
                let line = format!("Disconnecting timedout replica (full sync): {replica}");
                drop_replica(&mut *server.host, &mut server.clients, row.conn, &line);
            }
            Stage::Loading | Stage::CatchingUp | Stage::Online if is_silent => {
                let line = format!("Disconnecting timedout replica (streaming sync): {replica}");
                drop_replica(&mut *server.host, &mut server.clients, row.conn, &line);
            }
            _ => {}
        }

        check_output_limit(server, row.conn);
        end_full_resync(server, &row);
    }

    server.update_restriction();
    free_unused_backlog(server);
}

/// Ends the full resync of a replica that executes changes, and has been sent all of them.
fn end_full_resync(server: &mut ServerState, row: &Replica) {
    let replication = &mut server.replication;
    let is_loaded = row
        .full_resync
        .is_some_and(|resync| row.acked_offset > resync.offset);
    if is_loaded
        && row.sent_offset == replication.backlog.end()
        && let Some(known) = replication.replicas.get_mut(row.conn)
    {
        known.full_resync = None;
        replication
            .overruns
            .forget(&overrun_name(row, &server.clients));
    }
}

/// Frees the backlog if there has been no replica for `repl-backlog-ttl`.
fn free_unused_backlog(server: &mut ServerState) {
    let (replication, now) = (&mut server.replication, server.now.monotonic);
    // A replication log comes back, however long its broker is down.
    let is_wanted = replication.replicas.iter().next().is_some()
        || replication.waits_for_acks()
        || replication.has_confirming_link();
    let Some(leading) = replication.role.leading_mut() else {
        return;
    };
    if is_wanted || !replication.is_streaming {
        leading.backlog_unused_since = None;
        return;
    }

    let ttl = server.config.replication.repl_backlog_ttl_secs;
    let since = *leading.backlog_unused_since.get_or_insert(now);
    if ttl > 0 && now.minus(since) >= Micros::from_secs(ttl) {
        // After a restart, this shows a replica of the old stream that the keys which only it has were deleted, and not lost.
        let end = replication.backlog.end();
        replication.ancestors.add(replication.history.id, end);
        replication.end_stream(ReplicationId::draw(&mut server.rng));
        update_recording(&mut server.ctx());
        let line =
            format!("Replication backlog freed after {ttl} seconds without connected replicas.");
        server.host.log(log_event::BACKLOG_FREED, &line);
    }
}

/// If the client `id`, whose changes this server no longer keeps, is a replica in a full resync, keeps the next one from failing too.
pub(crate) fn note_overrun(server: &mut ServerState, id: ConnId) {
    let mut rows = server.replication.replicas.iter();
    let Some(row) = rows.find(|row| row.conn == id && row.full_resync.is_some()) else {
        return;
    };
    let replica = replica_name(row, &server.clients);
    let name = overrun_name(row, &server.clients);
    let overruns = &mut server.replication.overruns;
    let next = match overruns.add(name, server.now.monotonic).as_secs() {
        0 => "The next attempt will be allowed to buffer more, if there is room".to_owned(),
        secs => format!(
            "The next attempt is delayed by {secs} s. Raise the limit, or reduce the write rate"
        ),
    };
    let line = format!(
        "The writes buffered during the full resync of replica {replica} exceed client-output-buffer-limit or the free memory. {next}"
    );
    server.host.log(log_event::REPLICA_DROPPED, &line);
}
