//! The turns of the event loop: how they begin and end, and how replies are sent. The work at the end of a
//! turn is in [`duties`](super::duties).

use super::Engine;
use dovetail_base::{ConnId, Micros, Now};
use dovetail_config::ShutdownOptions;
use dovetail_context::conn::{OUTPUT_UNCHECKED_BYTES, SessionFlags};
use dovetail_resp::ReplyBuf;
use dovetail_seam::host::StopSignal;
use dovetail_seam::log_event;
use dovetail_seam::machine::{Action, Machine as _, Outbox};
use dovetail_seam::poller::WaitOptions;

/// Empty output buffers larger than this are freed.
const SPARE_BYTES_MAX: usize = 64 * 1024;
/// The number of empty output buffers that are kept for reuse.
const SPARES_MAX: usize = 1024;

/// How far the shutdown of the process has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Shutdown {
    /// There is no shutdown.
    Running,
    /// The process ends after this turn.
    Requested(ShutdownOptions),
    /// The event loop may end.
    Done,
    /// The event loop ends because of this error.
    Failed(String),
}

impl Engine {
    /// An event loop has started: the first one, or the next one with another poller.
    pub(super) fn on_start(&mut self, now: Now, poller: &'static str, out: &mut Outbox) {
        let before = std::mem::replace(&mut self.observed.stats.poller, poller);
        let is_first = before.is_empty();
        out.actions
            .push(Action::Options(self.host.socket_options(&self.config)));
        let most = self.host.max_connections(poller);
        self.clients.supported = most;
        let wanted = self.config.limits.maxclients as usize;
        if most < wanted {
            let line =
                format!("The poller {poller} supports only {most} clients; maxclients is {wanted}");
            self.host.log(log_event::POLLER_LIMIT, &line);
        }
        if is_first {
            self.observed.stats.started = now.monotonic;
            self.observed.stats.started_unix_secs = now.unix_secs();
            let facts = self.host.process_stats();
            self.observed.stats.startup_memory = facts.used_memory;
            self.replication.available_memory = facts.available_memory;
            self.keyspace.set_now(now);
            self.host.check_io_threads(&self.config);
            self.begin_loading(now, out);
        } else if before != poller {
            self.host.log(
                log_event::POLLER_CHOSEN,
                &format!("Now using the poller {poller}"),
            );
        }
    }

    /// The host has woken the event loop: handles signals.
    pub(super) fn on_woken(&mut self, now: Now) {
        for notice in self.host.take_signals() {
            self.on_notice(now, notice);
        }
    }

    fn on_notice(&mut self, now: Now, notice: StopSignal) {
        let (name, request) = match notice {
            StopSignal::Terminate => ("SIGTERM", self.config.process.shutdown_on_sigterm),
            StopSignal::Interrupt => ("SIGINT", self.config.process.shutdown_on_sigint),
        };
        let line = format!("Received {name} scheduling shutdown...");
        self.host.log(log_event::STOP_REQUESTED, &line);
        if let Some(script) = &mut self.suspended_script
            && !request.nosave
        {
            // A debugged script might never end.
            script.detach_debugger();
            // The script has made only some of its changes: a snapshot now would be inconsistent.
            self.shutdown_after_script = Some(request);
        } else if self.shutdown == Shutdown::Running {
            self.shut_down_by_signal(now, request);
        }
    }

    /// Ends a turn after all its events were handled.
    pub(super) fn finish_turn(&mut self, now: Now, out: &mut Outbox) {
        self.detect_stall(now);
        self.cron.begin_turn(now.monotonic);
        self.run_coalesced(now, out);
        if self.is_shutting_down() {
            self.shutdown = Shutdown::Done;
            if let Some(bus) = &mut self.cluster {
                bus.finish(now);
            }
            return;
        }
        if self.suspended_script.is_some() {
            self.run_script_slice(now, out);
        }
        if self.suspended_script.is_none() {
            self.keyspace.set_now(now);
            self.observed.stats.turns += 1;
            self.observed.stats.counters = out.counters;
            if out.wants_threads {
                self.observed
                    .stats
                    .thread_loads
                    .clone_from(&out.thread_loads);
            }
            self.activity.end_turn(now.monotonic);
        }
        self.run_duties(now, out);
    }

    /// Whether the process ends after this turn: no further request is run.
    pub(super) fn is_shutting_down(&self) -> bool {
        matches!(self.shutdown, Shutdown::Requested(_))
    }

    /// Gives the replies of all connections to the poller, except for those that must wait.
    pub(super) fn send_all_replies(
        &mut self,
        send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize,
    ) {
        if self.cluster.as_ref().is_some_and(|bus| bus.is_finished()) {
            // The replies may show changes of the cluster that `nodes.conf` does not have.
            return;
        }
        let now = self.cron.now();
        let may_delay = self.may_delay_replies();
        if may_delay {
            self.clients.assign_write_replies();
        } else {
            self.clients.forget_write_replies();
        }
        self.outbound.send_output(send);
        if let Some(bus) = &mut self.cluster {
            bus.drain_replies(send);
        }
        self.observed.stats.bytes_out += self.visitors.send_output(now, send) as u64;
        if !self.delayed_conns.is_empty() {
            self.send_delayed_replies(send);
        }
        let mut ids = std::mem::take(&mut self.clients.with_replies);
        for id in ids.drain(..) {
            let Some(conn) = self.clients.get_mut(id) else {
                continue;
            };
            conn.has_replies = false;
            if may_delay && let Some(until) = self.delay_until(id) {
                self.delay_replies(id, until);
                self.check_output_limit(now, id);
                continue;
            }
            let Some(conn) = self.clients.get_mut(id) else {
                continue;
            };
            if conn.output.len() > OUTPUT_UNCHECKED_BYTES {
                self.check_output_limit(now, id);
            }
            let Some(conn) = self.clients.get_mut(id) else {
                continue;
            };
            if conn.session.flags.intersects(SessionFlags::CLOSE_ASAP) {
                continue;
            }
            conn.delayed.clear_turn();
            let output = std::mem::take(&mut conn.output);
            self.send_replies(id, output, send);
        }
        debug_assert!(
            self.clients.with_replies.is_empty(),
            "replies that were written meanwhile would never be sent"
        );
        self.clients.with_replies = ids;
        self.clients.forget_replies();
    }

    /// Gives the replies of one connection to the poller.
    #[inline]
    pub(super) fn send_replies(
        &mut self,
        id: ConnId,
        mut output: ReplyBuf,
        send: &mut dyn FnMut(ConnId, &mut ReplyBuf) -> usize,
    ) {
        let Some(conn) = self.clients.get_mut(id) else {
            return;
        };
        let bytes = output.len();
        conn.session.bytes_out += bytes as u64;
        let is_replica = conn.session.flags.intersects(SessionFlags::REPLICA);
        if is_replica {
            self.observed.stats.repl_bytes_out += bytes as u64;
        }
        self.observed.stats.bytes_out += bytes as u64;
        self.observed.stats.writes += 1;
        self.observed.stats.recent_max_output = self.observed.stats.recent_max_output.max(bytes);
        let (was_unsent, shared) = (conn.unsent, output.spliced());
        conn.unsent = send(id, &mut output);
        debug_assert!(
            conn.unsent <= was_unsent + bytes,
            "the poller has more unsent bytes of {id:?} than it was given"
        );
        if conn.unsent == 0 {
            if was_unsent > 0 || bytes > OUTPUT_UNCHECKED_BYTES {
                // Shorter output was never compared with the limit.
                conn.over_soft_limit_since = Micros::NEVER;
            }
            if was_unsent > 0 {
                self.clients.update_memory(id);
            }
        } else {
            let before = if was_unsent > 0 {
                conn.unsent_shared
            } else {
                0
            };
            conn.unsent_shared = before + shared;
            if is_replica
                && self.is_sending_snapshot_to(id)
                && let Some(conn) = self.clients.get_mut(id)
            {
                // It shares no memory with the dataset.
                conn.unsent_shared = 0;
            }
            self.clients.update_memory(id);
            let now = self.cron.now();
            self.check_output_limit(now, id);
        }
        self.keep_spare_buffer(output);
    }

    /// Keeps an output buffer for reuse, unless it is large or enough are kept.
    pub(super) fn keep_spare_buffer(&mut self, mut output: ReplyBuf) {
        if self.spare_buffers.len() < SPARES_MAX {
            output.clear(SPARE_BYTES_MAX);
            debug_assert!(
                output.capacity() <= SPARE_BYTES_MAX,
                "idle buffers would use much memory"
            );
            self.clients.note_spare(output.capacity());
            self.spare_buffers.push(output);
        }
    }

    /// How long the event loop may wait for events. Ask again after every other call.
    pub(super) fn next_wait_options(&mut self, now: Now) -> WaitOptions {
        if self.observed.stats.turns > 0 && self.suspended_script.is_none() {
            let taken = now.monotonic.minus(self.cron.now());
            self.observed.stats.end_turn(taken);
            if self.observed.late.is_watching() {
                self.log_late_replies(now);
            }
        }
        let is_busy = self.is_script_ready() || self.is_shutting_down();
        let sleep = match is_busy {
            true => Micros(0),
            false => self.next_duty(now).minus(now.monotonic),
        };
        self.expect_wakeup_within(now, sleep);
        let (gather, grace) = self.activity.gather_options(&self.config);
        WaitOptions {
            timeout: Some(sleep),
            min_events: gather,
            max_delay: grace,
        }
    }
}
