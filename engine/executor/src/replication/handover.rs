//! FAILOVER and SHUTDOWN on a primary: both stop writes and wait until replicas have all changes.
//!
//! Invariant: while it is unclear whether this server or the target of a failover is the primary, this
//! server accepts no writes.

use super::super::{CommandRunner, Engine};
use dovetail_base::{Micros, Now};
use dovetail_cluster::ClusterBus;
use dovetail_config::Text;
use dovetail_context::command::ctx::{BlockedOn, UnblockReason};
use dovetail_context::command::roles::{self, replica_address};
use dovetail_context::persist::RunningSave;
use dovetail_context::replication::{Promotion, Replica, Sacrifice};
use dovetail_seam::log_event;
use dovetail_seam::machine::Outbox;
use dovetail_seam::persistence::SaveKind;

/// How often it is checked whether delayed replies were sent.
const LOOK_AGAIN: Micros = Micros::from_millis(1);

impl Engine {
    /// Notes the offset at which the stream ends, now that writes are stopped, and asks the replicas once to
    /// acknowledge it.
    pub(super) fn note_final_offset(&mut self) {
        debug_assert!(
            self.clients.are_writes_paused(),
            "the stream has no end while clients write"
        );
        // A running MIGRATE will still remove keys: the stream has not ended.
        let is_first = self.replication.sealed_offset.is_none() && self.migrating.is_none();
        if is_first {
            self.replication.sealed_offset = Some(self.replication.backlog.end());
        }
        self.replication.wants_acks = is_first;
    }

    /// Whether another node of the cluster has taken over from this one, which was its primary.
    pub(super) fn has_handed_over(&self) -> bool {
        self.cluster.is_some() && self.replication.is_replica()
    }

    /// Saves beside the wait for replicas: whoever has asked for the shutdown may kill the process before the wait is over,
    /// as containers do after ten seconds.
    pub(super) fn begin_last_save(&mut self, now: Now) {
        let end = self.replication.backlog.end();
        let is_sealed = self.replication.sealed_offset.is_some();
        let Some(ending) = &mut self.replication.pending_shutdown else {
            return;
        };
        let is_wanted = self.persist.saves_at_end(ending.options, &self.config);
        if !is_wanted || !is_sealed || ending.saved_at.is_some() || self.cron.paused {
            return;
        }
        // The log may need its new base, and has all changes.
        if self.persist.is_rewriting() {
            return;
        }
        ending.saved_at = Some(end);
        self.as_internal(now, |runner| {
            runner.cancel_running_save();
            // An error was logged. Then the process tries again before it ends.
            let _logged = runner.start_save(SaveKind::Snapshot);
        });
    }

    /// Whether the last snapshot of [`Self::begin_last_save`] has, or will have, all that there is.
    fn has_last_save(&self) -> bool {
        let ending = self.replication.pending_shutdown.as_ref();
        let saved_at = ending.and_then(|ending| ending.saved_at);
        saved_at == Some(self.replication.backlog.end())
    }

    /// Whether the last snapshot is being written.
    pub(super) fn is_saving_for_shutdown(&self) -> bool {
        let running = self.persist.running_save();
        let is_file =
            |save: &RunningSave| save.purpose() == SaveKind::Snapshot && !save.is_for_replicas();
        self.has_last_save() && running.is_some_and(is_file)
    }

    /// Ends the process if all replicas have all changes or the time is up. In a cluster, a replica takes over first.
    pub(super) fn continue_shutdown(&mut self, now: Now, out: &mut Outbox) {
        if self.cron.paused {
            return;
        }
        if self.has_handed_over() {
            return self.end_after_handover(now, out);
        }
        let bus = self.cluster.as_deref();
        let is_handing_over = bus.is_some_and(ClusterBus::is_handing_over);
        let (Some(ending), Some(offset)) = (
            self.replication.pending_shutdown,
            self.replication.sealed_offset,
        ) else {
            return;
        };
        debug_assert!(
            offset <= self.replication.backlog.end(),
            "replicas cannot reach offset {offset}"
        );
        if is_handing_over && now.monotonic < ending.deadline {
            return;
        }
        let followers = self.replication.replicas.iter();
        let count = followers.filter(|row| row.is_follower()).count();
        let lagging: Vec<_> = self.replication.lagging(offset).collect();
        if !lagging.is_empty() && now.monotonic < ending.deadline || self.is_saving_for_shutdown() {
            return;
        }
        let mut lines: Vec<_> = (lagging.iter())
            .map(|row| {
                let address = replica_address(row, &self.clients).unwrap_or_default();
                let (port, behind) = (row.port, offset - row.acked_offset);
                let (lag, state) = (row.lag_secs(now.monotonic), row.stage.word());
                format!(
                    "Lagging replica {address}:{port} reported offset {behind} behind master, lag={lag}, \
                     state={}.",
                    state.unwrap_or_default()
                )
            })
            .collect();
        let good = count - lagging.len();
        lines.push(format!(
            "{good} of {count} replicas are in sync when shutting down."
        ));
        for line in lines {
            self.host.log(log_event::STOP_WAITS, &line);
        }
        let mut options = ending.options;
        if self.has_last_save() && self.persist.has_saved(self.keyspace.change_count()) {
            (options.save, options.nosave) = (false, true);
        }
        self.shut_down_now(now, options);
        if !self.is_shutting_down() {
            self.as_internal(now, |runner| runner.abort_shutdown());
        }
    }

    /// Sends the clients that wait for their writes to the new primary, and ends the process.
    fn end_after_handover(&mut self, now: Now, out: &mut Outbox) {
        let Some(ending) = self.replication.pending_shutdown.take() else {
            return;
        };
        let line = "A replica has taken over: the server can end.";
        self.host.log(log_event::STOP_WAITS, line);
        self.as_internal(now, |runner| runner.resume_writes());
        self.resume_paused_clients(now, out);
        self.shut_down_now(now, ending.options);
        if !self.is_shutting_down() {
            self.as_internal(now, |runner| runner.answer_shutdown_callers());
        }
    }

    /// Fails over if a suitable replica has all changes. Aborts, or forces it, if the time is up.
    pub(super) fn continue_failover(&mut self, now: Now, out: &mut Outbox) {
        let Some(handover) = self.replication.handover.clone() else {
            return;
        };
        let (heir, is_late) = (
            self.synced_failover_target(),
            handover.deadline <= now.monotonic,
        );
        let (line, heir) = match (heir, handover.target) {
            (Some(_), _) if !self.delayed_conns.is_empty() && !is_late => {
                // First send the delayed replies: those writes are acknowledged now.
                self.replication_tasks.next_second = now.monotonic.plus(LOOK_AGAIN);
                return;
            }
            (Some((address, port)), _) => (
                format!("Failover target {address}:{port} is synced, failing over."),
                (address, port),
            ),
            (None, Some((address, port))) if is_late && handover.is_forced => (
                format!("Failover target {address}:{port} time out exceeded, failing over."),
                (address, port),
            ),
            (None, _) if is_late => {
                let line = "FAILOVER aborted: no replica has caught up before the timeout";
                self.host.log(log_event::FAILOVER_ABORTED, line);
                return self.as_internal(now, |runner| runner.abort_failover(out));
            }
            (None, _) => return,
        };
        self.host.log(log_event::FAILOVER_STARTED, &line);
        self.fail_over_to(now, heir, out);
    }

    /// A replica that has all changes and may become the primary: its address and port.
    fn synced_failover_target(&self) -> Option<(String, u16)> {
        let handover = self.replication.handover.as_ref()?;
        let offset = self.replication.sealed_offset?;
        let has_all = |row: &&Replica| row.is_follower() && row.acked_offset >= offset;
        let rows = self.replication.replicas.servers().filter(has_all);
        let mut rows =
            rows.filter_map(|row| Some((replica_address(row, &self.clients)?, row.port)));
        rows.find(|row| handover.target.as_ref().is_none_or(|heir| heir == row))
    }

    fn fail_over_to(&mut self, now: Now, (address, port): (String, u16), out: &mut Outbox) {
        self.replication.handover = None;
        self.as_internal(now, |runner| {
            let address = Text::from(address.as_str());
            roles::become_replica_of(&mut runner.ctx, address, port, Sacrifice::Everything);
            runner.apply_own_role_change(out);
        });
        debug_assert!(
            self.replication.is_replica(),
            "writes would stay stopped: there is no new primary"
        );
        if let Some(primary) = &mut self.replication.primary {
            primary.promotion = Promotion::Pending;
        }
        self.replication
            .update_restriction(now.monotonic, &self.config);
    }

    /// The target replies as a primary: the failover is complete, and clients get READONLY errors here.
    pub(super) fn end_promotion(&mut self, now: Now) {
        if let Some(primary) = &mut self.replication.primary
            && std::mem::take(&mut primary.promotion) != Promotion::NotNeeded
        {
            self.replication
                .update_restriction(now.monotonic, &self.config);
            self.as_internal(now, |runner| runner.resume_writes());
        }
    }

    /// The target has refused to become the primary.
    pub(super) fn on_promotion_refused(&mut self, now: Now) {
        match &mut self.replication.primary {
            Some(primary) if primary.promotion == Promotion::Requested => {
                primary.promotion = Promotion::Pending;
            }
            // It was asked before the connection was lost. It refuses because it is the primary already.
            _ => self.end_promotion(now),
        }
    }

    /// The connection to the target of a failover was lost. If it was not asked to become the primary yet,
    /// this server stays the primary.
    pub(super) fn on_promotion_link_lost(&mut self, now: Now, out: &mut Outbox) {
        let timeout = Micros::from_secs(u64::from(self.config.replication.repl_timeout_secs));
        let Some(primary) = &mut self.replication.primary else {
            return;
        };
        match primary.promotion {
            // The target cannot be reached: an operator or Sentinel must decide which server is the primary.
            Promotion::Unknown if now.monotonic.minus(primary.down_since) > timeout => {
                self.end_promotion(now);
            }
            Promotion::NotNeeded | Promotion::Unknown => {}
            Promotion::Requested => primary.promotion = Promotion::Unknown,
            Promotion::Pending => self.as_internal(now, |runner| runner.abort_failover(out)),
        }
    }
}

impl CommandRunner<'_> {
    /// Aborts a failover: this server stays the primary, or becomes it again.
    pub(crate) fn abort_failover(&mut self, out: &mut Outbox) {
        if self.ctx.replication.handover.take().is_none() {
            let line = "MASTER MODE enabled (failover aborted)";
            self.ctx.host.log(log_event::FAILOVER_ABORTED, line);
            roles::become_primary(&mut self.ctx);
            self.apply_own_role_change(out);
        }
        self.resume_writes();
    }

    /// Aborts a shutdown that waits for replicas. Clients that called SHUTDOWN get an error.
    pub(crate) fn abort_shutdown(&mut self) {
        if self.ctx.replication.pending_shutdown.take().is_some() {
            self.answer_shutdown_callers();
            self.resume_writes();
        }
    }

    /// The clients that have called SHUTDOWN get an error.
    fn answer_shutdown_callers(&mut self) {
        for conn in self.blocked.satisfied(&|on| *on == BlockedOn::Shutdown) {
            self.blocked.unblock(conn, UnblockReason::Satisfied);
        }
    }

    /// Lets writing commands run again, after a failover, shutdown or MIGRATE that had stopped them.
    pub(crate) fn resume_writes(&mut self) {
        self.ctx.clients.resume_writes();
        if !self.ctx.clients.are_writes_paused() {
            self.ctx.replication.sealed_offset = None;
        }
        self.ctx.keyspace.keeps_expired = self.ctx.keeps_expired();
        self.blocked.pause_ended = true;
    }
}
