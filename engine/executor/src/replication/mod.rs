//! Replication: what the engine does for its replicas and with its primary at the end of each turn.
//!
//! Shape: as a primary the engine sends every replica the changes after that replica's offset
//! ([`send_changes`]), and a snapshot first if it needs one ([`resync`]). As a replica it talks to its primary
//! ([`follow`]) and executes the changes that it receives ([`apply`]).
//! Invariant: changes are passed on to replicas before the client gets its reply, in the same order as to
//! the log.

mod apply;
mod deadlines;
mod follow;
mod handover;
mod keep_data;
mod restart;
mod resync;
mod role;
mod send_changes;
mod stall;

use super::persist::INTERNAL;
use super::{Engine, NEVER};
use dovetail_base::{ConnId, Micros, Now};
use dovetail_context::command::ctx::{BlockedOn, UnblockReason};
use dovetail_context::conn::SessionFlags;
use dovetail_resp::ReplyBuf;
use dovetail_seam::log_event;
use dovetail_seam::machine::Outbox;
use std::collections::VecDeque;
use std::path::PathBuf;

/// The state of replication work that continues over several turns.
#[derive(Debug, Default)]
pub(super) struct ReplicationTasks {
    /// The bytes that mark the end of the diskless snapshot that is being sent.
    eof_mark: Option<[u8; 40]>,
    /// Which of the primary's changes are in this replica's log.
    logged: LoggedOffsets,
    /// When the work of every second is due.
    next_second: Micros,
    /// The file with the complete snapshot of this server's primary, and its length. It was not opened yet.
    received_file: Option<(PathBuf, u64)>,
    /// The child that writes a snapshot into a file only because replicas need it.
    file_child: Option<u64>,
    /// The deadlines of elements that are still to be sent; see [`deadlines`].
    deadline_walk: Option<deadlines::DeadlineWalk>,
    /// When replicas were last sent a PING. Without replicas: now.
    last_ping: Micros,
    /// A PING is sent in this turn, whatever `repl-ping-replica-period` says.
    needs_ping: bool,
    /// If the next turn begins later than this, the process was suspended.
    stall_deadline: Micros,
    /// Replicas were asked to acknowledge the changes up to this offset, because replies wait for them.
    acks_requested_up_to: u64,
    /// Writes wait, because this server has restarted and may lack data.
    pub(super) holds_writes: bool,
    /// A replica got as many bytes as fit into one turn, and there are more.
    has_more_to_send: bool,
}

/// Maps offsets in a replica's log to offsets in the primary's stream, to report which changes are on disk.
#[derive(Debug, Default)]
struct LoggedOffsets {
    marks: VecDeque<(u64, u64)>,
    durable: u64,
    /// The primary asked for an acknowledgement at this offset. It gets another one when all changes before
    /// that are on disk.
    awaited: Option<u64>,
}

/// The maximum number of pairs of offsets that are kept. When they are full, the newest pair is replaced.
const MARKS_MAX: usize = 256;

impl LoggedOffsets {
    /// The log up to `end` contains the stream up to `place`.
    fn add(&mut self, end: u64, place: u64) {
        let last = self.marks.back().copied().unwrap_or_default();
        debug_assert!(
            last.0 <= end && last.1 <= place,
            "offsets went back from {last:?} to {:?}: changes would count as being on disk too early",
            (end, place)
        );
        if self.marks.len() >= MARKS_MAX {
            self.marks.pop_back();
        }
        self.marks.push_back((end, place));
    }

    /// The offset up to which the stream is on disk, if the log is on disk up to `durable`.
    fn durable(&mut self, durable: u64) -> u64 {
        while let Some((end, place)) = self.marks.front()
            && *end <= durable
        {
            debug_assert!(
                self.durable <= *place,
                "changes that were on disk are no longer there"
            );
            self.durable = *place;
            self.marks.pop_front();
        }
        self.awaited = self.awaited.filter(|place| self.durable < *place);
        self.durable
    }

    /// Whether the changes that the primary asked for have just reached the disk.
    fn has_awaited(&mut self, durable: u64) -> bool {
        self.awaited.is_some() && {
            self.durable(durable);
            self.awaited.is_none()
        }
    }
}

impl Engine {
    /// Does all replication work at the end of a turn. Must run after [`Self::propagate_changes`], which
    /// adds the turn's changes to the stream.
    pub(super) fn run_replication_tasks(&mut self, now: Now, out: &mut Outbox) {
        self.request_acks();
        if self.replication.primary.is_some() {
            self.continue_following(now, out);
        }
        self.continue_after_stall(now);
        self.continue_restart_check(now, out);
        if self.replication.handover.is_some() || self.replication.pending_shutdown.is_some() {
            self.note_final_offset();
            self.continue_failover(now, out);
            self.continue_shutdown(now, out);
        }
        self.replication_tasks.has_more_to_send = false;
        self.end_unneeded_snapshot(now);
        if self.replication.replicas.is_empty() {
            self.replication_tasks.last_ping = now.monotonic;
        } else {
            self.answer_psync_requests(now);
            self.continue_sending_snapshots(now);
            self.send_changes_to_replicas(now);
            self.update_unsent_bytes();
        }
        self.begin_last_save(now);
        if !self.replication.backlog.is_empty() {
            self.replication.trim(&self.config);
        }
        if now.monotonic >= self.replication_tasks.next_second {
            self.replication_tasks.next_second = now.monotonic.plus(Micros::from_secs(1));
            self.check_replicas(now);
        }
    }

    /// Lets the stream ask for acknowledgements if replies wait for them.
    fn request_acks(&mut self) {
        // Ask once per change: every acknowledgement ends in a new turn, which would ask again,
        // without end.
        if self.replication.waits_for_acks()
            && self.replication_tasks.acks_requested_up_to != self.propagation.last_record_end()
            && self.has_unreplicated_changes()
        {
            self.replication_tasks.acks_requested_up_to = self.propagation.last_record_end();
            self.replication.wants_acks = true;
        }
    }

    /// While a slow script is suspended, sends the changes that were complete before it. Other clients wait for the
    /// acknowledgement of these.
    pub(super) fn replicate_during_script(&mut self, now: Now) {
        if self.suspended_script.is_some() && !self.replication.replicas.is_empty() {
            self.request_acks();
            self.send_changes_to_replicas(now);
        }
    }

    /// Whether too few replicas have acknowledged the latest changes.
    fn has_unreplicated_changes(&self) -> bool {
        self.replication.released() < self.propagation.last_record_end()
    }

    /// Unblocks the clients whose WAIT or WAITAOF is satisfied.
    pub(super) fn unblock_satisfied_waits(&mut self) {
        let (persist, replication) = (&self.persist, &self.replication);
        let replicas = &replication.replicas;
        let has = |count: usize, wanted: u64| count as u64 >= wanted;
        let done = self.blocked.satisfied(&|on| match *on {
            BlockedOn::Replicas { offset, wanted } => has(replicas.count_acked(offset), wanted),
            BlockedOn::SlotChange { offset, .. } => {
                let there = replication.stream_offset(offset);
                replication.lagging(there).next().is_none()
            }
            BlockedOn::Durability {
                offset,
                local,
                replicas: wanted,
            } => {
                // If the log was turned off meanwhile, waiting for it would never end.
                let is_here = local == 0
                    || !persist.keeps_log()
                    || persist.progress().durable_offset >= offset;
                is_here
                    && has(
                        replicas.count_durable(replication.stream_offset(offset)),
                        wanted,
                    )
            }
            _ => false,
        });
        for conn in done {
            self.blocked.unblock(conn, UnblockReason::Satisfied);
        }
    }

    /// When replication work is due next, if no event comes before.
    pub(super) fn next_replication_wakeup(&self) -> Micros {
        if self.replication_tasks.has_more_to_send {
            // There is no event if the poller could send everything at once: run again immediately.
            return Micros(0);
        }
        let handover = self.replication.handover.as_ref();
        let due = handover.map_or(NEVER, |handover| handover.deadline);
        let ending = self.replication.pending_shutdown.as_ref();
        let ending = ending.filter(|_| !self.cron.paused && !self.is_saving_for_shutdown());
        let due = due.min(ending.map_or(NEVER, |ending| match self.has_handed_over() {
            true => Micros(0),
            false => ending.deadline,
        }));
        let due = due
            .min(self.next_stall_wakeup())
            .min(self.next_restart_check());
        if self.replication.primary.is_some() || !self.replication.replicas.is_empty() {
            due.min(self.replication_tasks.next_second)
                .min(self.next_reconnect())
        } else {
            due
        }
    }

    /// Logs why and closes the connection of a replica.
    fn drop_replica(&mut self, id: ConnId, line: &str) {
        self.host.log(log_event::REPLICA_DROPPED, line);
        self.clients.close_now(id);
    }

    /// Adds bytes to a connection's output; returns false if the connection does not exist.
    pub(super) fn append_output(&mut self, id: ConnId, bytes: &[u8]) -> bool {
        let Some(conn) = self.clients.conn_to_write_to(id) else {
            return false;
        };
        conn.output.tail().extend_from_slice(bytes);
        true
    }

    /// Whether a connection has less than `most` bytes of unsent output, so that it can be given more.
    fn has_output_room(&self, id: ConnId, most: usize) -> bool {
        let conn = self.clients.get(id);
        conn.is_some_and(|conn| {
            conn.output_bytes() < most && !conn.session.flags.intersects(SessionFlags::CLOSE_ASAP)
        })
    }

    /// Calls `run` with a runner for the server itself, without a client. Replies are discarded.
    pub(super) fn as_internal<T>(
        &mut self,
        now: Now,
        run: impl FnOnce(&mut super::CommandRunner<'_>) -> T,
    ) -> T {
        let mut unused = ReplyBuf::new();
        let mut runner = self.runner_for(now, INTERNAL, &mut unused);
        run(&mut runner)
    }

    /// Calls `run` with a runner for a client, outside of its requests. Replies are sent to the client.
    pub(super) fn as_client<T>(
        &mut self,
        now: Now,
        id: ConnId,
        run: impl FnOnce(&mut super::CommandRunner<'_>) -> T,
    ) -> T {
        let mut output = self.take_output(id);
        let mut runner = self.runner_for(now, id, &mut output);
        let result = run(&mut runner);
        self.return_output(id, output);
        result
    }
}
