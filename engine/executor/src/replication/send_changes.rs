//! Sending changes to replicas, and checking every second whether they are alive.

use super::super::Engine;
use crate::world::world;
use dovetail_aof::write::command;
use dovetail_base::{ConnId, Micros, Now};
use dovetail_context::replication::{Replica, Replication, ResyncCounts, Stage};
use dovetail_seam::log_event;

/// The limit for unsent bytes of a connection. Below it, the replica gets more changes, at most
/// this many bytes at a time.
const WINDOW_BYTES: usize = 1 << 20;
/// Asks every replica for an acknowledgement.
const GETACK: [&[u8]; 3] = [b"REPLCONF", b"GETACK", b"*"];

impl Engine {
    /// Sends every replica the changes that it lacks.
    pub(super) fn send_changes_to_replicas(&mut self, now: Now) {
        self.append_replica_only_commands(now);
        let end = self.replication.backlog.end();
        let mut lacking = Vec::new();
        for row in self.replication.replicas.iter() {
            if row.is_follower() && row.sent_offset < end {
                lacking.push((row.conn, row.sent_offset));
            }
        }
        for (id, place) in lacking {
            if !self.has_output_room(id, WINDOW_BYTES) {
                continue;
            }
            let Some(conn) = self.clients.conn_to_write_to(id) else {
                continue;
            };
            let read = (self.replication.backlog).read(place, WINDOW_BYTES, &mut conn.output);
            debug_assert!(
                place < read && read <= end,
                "{id:?} has the changes up to {place} and was sent those up to {read}"
            );
            if let Some(row) = self.replication.replicas.get_mut(id) {
                row.sent_offset = read;
            }
            self.replication_tasks.has_more_to_send |= read < end;
        }
    }

    /// Notes how much of the changes still waits in the buffers of each connection.
    pub(super) fn update_unsent_bytes(&mut self) {
        for row in self.replication.replicas.iter_mut() {
            let conn = self.clients.get(row.conn);
            row.unsent_bytes = match row.stage {
                Stage::Online => conn.map_or(0, |conn| conn.output_bytes() as u64),
                _ => 0,
            };
        }
    }

    /// Whether the output of this connection is a snapshot.
    pub(crate) fn is_sending_snapshot_to(&self, id: ConnId) -> bool {
        let mut rows = self.replication.replicas.iter();
        let row = rows.find(|row| row.conn == id);
        row.is_some_and(|row| !row.is_follower())
    }

    /// Appends commands that are only for replicas, such as PING, after the changes of this turn.
    fn append_replica_only_commands(&mut self, now: Now) {
        if !self.replication.streams() {
            self.replication.replica_only.clear();
            return;
        }
        if let Some(script) = &self.suspended_script {
            // Other commands, such as messages of the script, must follow its changes.
            let client = script.conn;
            if std::mem::take(&mut self.replication.wants_acks) {
                self.request_acks_before_script(client);
            }
            return;
        }
        let mut replica_only = std::mem::take(&mut self.replication.replica_only);
        // The stream is sealed for a handover: a PING would move the offset that replicas must reach.
        let is_last = self.replication.sealed_offset.is_some();
        let period = u64::from(self.config.replication.repl_ping_replica_period_secs);
        let tasks = &mut self.replication_tasks;
        let since_ping = now.monotonic.minus(tasks.last_ping);
        if (tasks.needs_ping || since_ping >= Micros::from_secs(period)) && !is_last {
            (tasks.last_ping, tasks.needs_ping) = (now.monotonic, false);
            command(&mut replica_only, [b"PING"]);
        }
        // A replica that takes over in a cluster waits for exactly the offset that it was told.
        let is_final = is_last && self.cluster_tasks.has_paused_writes;
        if !is_final && std::mem::take(&mut self.replication.wants_acks) {
            command(&mut replica_only, GETACK);
        }
        if !replica_only.is_empty() {
            debug_assert!(
                !self.propagation.has_open_records(),
                "a PING would stand in the middle of a transaction"
            );
            self.replication.backlog.append(&replica_only);
            self.propagation.skip_bytes(replica_only.len());
            replica_only.clear();
        }
        self.replication.replica_only = replica_only;
    }

    /// Asks for acknowledgements of the changes before those of the suspended script of `client`, which come later
    /// by the length of this request.
    fn request_acks_before_script(&mut self, client: ConnId) {
        let mut request = Vec::new();
        command(&mut request, GETACK);
        self.replication.backlog.append(&request);
        let begin = self.propagation.start_offset();
        self.propagation.skip_bytes(request.len());
        if let Some(conn) = self.clients.get_mut(client)
            && conn.session.last_write_offset > begin
        {
            conn.session.last_write_offset += request.len() as u64;
        }
    }

    /// Bytes of output that are in memory only for this connection: its `unsent` bytes, and the changes that a replica
    /// still lacks, as far as they exceed the usual size of the backlog.
    pub(crate) fn unshared_output_bytes(&self, id: ConnId, unsent: u64) -> u64 {
        let replication = &self.replication;
        let row = replication.replicas.iter().find(|row| row.conn == id);
        row.and_then(Replica::needed_offset)
            .map_or(unsent, |place| {
                let lacks = replication.backlog.end().saturating_sub(place) + unsent;
                lacks.saturating_sub(replication.backlog_bytes(&self.config))
            })
    }

    /// The work of every second: sends newlines to waiting replicas, disconnects silent ones, checks limits on
    /// output, and decides whether enough replicas are connected to accept writes.
    pub(super) fn check_replicas(&mut self, now: Now) {
        let timeout = Micros::from_secs(u64::from(self.config.replication.repl_timeout_secs));
        let used = world!(self, now).used_memory();
        let Replication {
            backlog_sizer,
            backlog,
            ..
        } = &mut self.replication;
        let dataset = used.saturating_sub(backlog.memory() as u64);
        backlog_sizer.sample(now.monotonic, backlog.end(), dataset);
        let rows: Vec<_> = self.replication.replicas.iter().cloned().collect();
        for row in rows {
            let Some(conn) = self.clients.get(row.conn) else {
                continue;
            };
            let active = conn.session.last_active.max(row.last_heard);
            let is_silent = now.monotonic.minus(active) > timeout;
            let replica = conn.session.peer_text();
            match row.stage {
                Stage::WaitingForSnapshot(_) | Stage::WaitingForFile(_) => {
                    self.append_output(row.conn, b"\n");
                }
                // Some replicas send nothing while they receive a snapshot: they are alive if they read it.
                Stage::ReceivingSnapshot(_) | Stage::ReceivingFile(_)
                    if is_silent && !self.has_output_room(row.conn, WINDOW_BYTES) =>
                {
                    let line = format!("Disconnecting timedout replica (full sync): {replica}");
                    self.drop_replica(row.conn, &line);
                }
                Stage::Loading | Stage::Online if is_silent => {
                    let line =
                        format!("Disconnecting timedout replica (streaming sync): {replica}");
                    self.drop_replica(row.conn, &line);
                }
                _ => {}
            }
            self.check_output_limit(now.monotonic, row.conn);
        }
        self.replication
            .update_restriction(now.monotonic, &self.config);
        self.free_unused_backlog(now);
    }

    /// Frees the backlog if there has been no replica for `repl-backlog-ttl`.
    fn free_unused_backlog(&mut self, now: Now) {
        let ttl = self.config.replication.repl_backlog_ttl_secs;
        let is_old = |since: Micros| now.monotonic.minus(since) > Micros::from_secs(ttl);
        let is_alone = self.replication.replicas.iter().next().is_none();
        let is_wanted = !is_alone || self.replication.waits_for_acks();
        if ttl == 0 || is_wanted || !self.replication.streams() {
            return;
        }
        if self.replication.no_replicas_since.is_some_and(is_old) {
            let id = dovetail_context::replication::ReplicationId::draw(&mut self.rng);
            self.replication.end_stream(id);
            self.as_internal(now, |runner| runner.ctx.update_recording());
            let line = format!(
                "Replication backlog freed after {ttl} seconds without connected replicas."
            );
            self.host.log(log_event::BACKLOG_FREED, &line);
        }
    }

    /// Counts a full resync, and keeps the reason for INFO.
    pub(super) fn count_full_resync(&mut self, reason: String) {
        let served: &mut ResyncCounts = &mut self.replication.resyncs;
        served.full += 1;
        served.last_reason = reason;
    }
}
