//! Graceful shutdown: after a signal, or after SHUTDOWN has waited for the replicas.

pub(crate) mod command;

use crate::client::{Requests, WritePause, resume_writes};
use crate::persistence::{RunningSave, cancel_running_save, prepare_shutdown, start_save};
use crate::replication::{abort_shutdown, replica_address, roles};
use crate::server_state::{ServerState, Shutdown};
use crate::{AT_ONCE, NEVER};
use dovetail_base::Micros;
use dovetail_cluster::ClusterBus;
use dovetail_config::ShutdownOptions;
use dovetail_seam::host::StopSignal;
use dovetail_seam::log_event;
use dovetail_seam::persistence::SaveKind;

/// Handles the signals that end the process.
#[derive(Debug, Default)]
pub(crate) struct Signals {
    /// The shutdown that a signal has asked for while a script was suspended, or changes of the primary were waiting.
    deferred: Option<ShutdownOptions>,
}

impl Signals {
    /// Handles the signals that the host has received, after it has woken the event loop.
    pub(crate) fn on_woken(&mut self, server: &mut ServerState) {
        for signal in server.host.take_signals() {
            let (name, options) = match signal {
                StopSignal::Terminate => ("SIGTERM", server.config.process.shutdown_on_sigterm),
                StopSignal::Interrupt => ("SIGINT", server.config.process.shutdown_on_sigint),
            };
            let line = format!("Received {name} scheduling shutdown...");
            server.host.log(log_event::STOP_REQUESTED, &line);
            if let Some(script) = &mut server.suspended_script
                && !options.nosave
            {
                // A debugged script might never end.
                script.detach_debugger();
                // The script has made only some of its changes: a snapshot now would be inconsistent.
                self.deferred = Some(options);
            } else if server.scripts.busy.is_none() && server.replication.has_unexecuted_changes() {
                self.deferred = Some(options);
            } else if server.pending.shutdown == Shutdown::Running {
                shut_down_by_signal(server, options);
            }
        }
    }

    /// Begins a shutdown that was waiting for a script, for the primary's changes, or for the AOF's first base file to be
    /// written.
    pub(crate) fn tick(&mut self, server: &mut ServerState) {
        if let Some(options) = self.deferred.take() {
            shut_down_by_signal(server, options);
        }
        if has_awaited_base(server)
            && let Some(options) = server.persistence.take_deferred_shutdown()
        {
            shut_down_by_signal(server, options);
        }
    }

    /// When [`Self::tick`] must run next.
    pub(crate) fn due(&self, server: &ServerState) -> Micros {
        if self.deferred.is_some() || has_awaited_base(server) {
            AT_ONCE
        } else {
            NEVER
        }
    }

    /// Asserts that a shutdown waits for a script only while a script is running.
    pub(crate) fn check(&self, server: &ServerState) {
        assert!(
            self.deferred.is_none() || server.scripts.busy.is_some(),
            "a signal has asked for a shutdown, but nothing will begin it"
        );
    }
}

/// Whether a shutdown was waiting for the AOF's first base file, and that file is written now.
fn has_awaited_base(server: &ServerState) -> bool {
    server.persistence.has_deferred_shutdown() && !server.persistence.progress().needs_base
}

/// When [`continue_shutdown`] must run next, if no event comes before.
pub(crate) fn next_shutdown_step(server: &ServerState) -> Micros {
    match server.replication.pending_shutdown() {
        Some(_) if server.pending.is_cron_paused || is_saving_for_shutdown(server) => NEVER,
        Some(_) if has_handed_over(server) => AT_ONCE,
        Some(ending) => ending.deadline,
        None => NEVER,
    }
}

/// Ends the process after a signal. First waits until the replicas have all changes, and until DEBUG PAUSE-CRON is
/// lifted. If the AOF has no base file yet, waits for it instead of refusing: systemd would not see a refusal.
fn shut_down_by_signal(server: &mut ServerState, options: ShutdownOptions) {
    let progress = server.persistence.progress();
    let is_first_base = progress.needs_base && progress.failure.is_none();
    if is_first_base && !options.force && !server.persistence.is_loading() {
        let line = "Writing initial AOF. The server stops when the log is complete, or at once after \
                        SHUTDOWN FORCE.";
        server.host.log(log_event::STOP_WAITS, line);
        server.persistence.defer_shutdown(options);
        return;
    }
    if server.pending.is_cron_paused && server.replication.pending_shutdown().is_none() {
        roles::schedule_shutdown(&mut server.ctx(), options, Micros(0));
        return;
    }
    if !roles::defer_shutdown(&mut server.ctx(), options) {
        shut_down_now(server, options);
    }
}

/// Saves the dataset if needed, and ends the process after this iteration.
pub(crate) fn shut_down_now(server: &mut ServerState, options: ShutdownOptions) {
    if prepare_shutdown(&mut server.ctx(), options).is_ok() {
        server.pending.shutdown = Shutdown::Requested(options);
    } else {
        let line = "Errors trying to shut down the server. Check the logs for more information.";
        server.host.log(log_event::STOP_REFUSED, line);
    }
}

/// Whether another node of the cluster has replaced this node as the primary.
fn has_handed_over(server: &ServerState) -> bool {
    server.cluster.is_some() && server.replication.is_replica()
}

/// Begins the final snapshot while the shutdown still waits for replicas, because the process may be killed before
/// that wait ends. Containers, for example, are killed after ten seconds.
pub(crate) fn begin_last_save(server: &mut ServerState) {
    let is_sealed = server.replication.sealed_offset().is_some();
    let Some(ending) = server.replication.pending_shutdown() else {
        return;
    };
    let is_wanted = server
        .persistence
        .saves_at_end(ending.options, &server.config);
    if !is_wanted || !is_sealed || ending.saved_at.is_some() || server.pending.is_cron_paused {
        return;
    }
    // Do not cancel an AOF rewrite for the snapshot: the AOF may need the new base file, and has all changes anyway.
    if server.persistence.is_rewriting() {
        return;
    }
    server.replication.note_last_save();
    cancel_running_save(&mut server.ctx());
    // `start_save` logs any error. The save is then tried again just before the process ends.
    let _logged = start_save(&mut server.ctx(), SaveKind::Snapshot);
}

/// Whether the final snapshot of a shutdown is being written, and will have all changes.
fn is_saving_for_shutdown(server: &ServerState) -> bool {
    let running = server.persistence.running_save();
    let is_file =
        |save: &RunningSave| save.purpose() == SaveKind::Snapshot && !save.is_for_replicas();
    server.replication.has_last_save() && running.is_some_and(is_file)
}

/// Ends the process if all replicas have all changes or the time is up. In a cluster, a replica takes over first.
pub(crate) fn continue_shutdown(server: &mut ServerState, requests: &mut Requests) {
    let now = server.now;
    if server.replication.pending_shutdown().is_none() || server.pending.is_cron_paused {
        return;
    }
    if has_handed_over(server) {
        return end_after_handover(server, requests);
    }
    let bus = server.cluster.as_deref();
    let is_handing_over = bus.is_some_and(ClusterBus::is_handing_over);
    let replication = &server.replication;
    let Some((ending, offset)) = replication
        .pending_shutdown()
        .zip(replication.sealed_offset())
    else {
        return;
    };
    debug_assert!(
        offset <= server.replication.backlog().end(),
        "replicas cannot reach offset {offset}"
    );
    if is_handing_over && now.monotonic < ending.deadline {
        return;
    }
    let followers = server.replication.replicas().iter();
    let count = followers.filter(|row| row.is_follower()).count();
    let lagging: Vec<_> = server.replication.lagging(offset).collect();
    if !lagging.is_empty() && now.monotonic < ending.deadline || is_saving_for_shutdown(server) {
        return;
    }
    for row in &lagging {
        let address = replica_address(row, &server.clients).unwrap_or_default();
        let port = row.port;
        let behind = offset - row.acked_offset;
        let lag = row.lag_secs(now.monotonic);
        let state = row.stage.word().unwrap_or_default();
        let line = format!(
            "Lagging replica {address}:{port} reported offset {behind} behind master, lag={lag}, state={state}."
        );
        server.host.log(log_event::STOP_WAITS, &line);
    }
    let good = count - lagging.len();
    let line = format!("{good} of {count} replicas are in sync when shutting down.");
    server.host.log(log_event::STOP_WAITS, &line);
    let mut options = ending.options;
    if server.replication.has_last_save()
        && server.persistence.has_saved(server.keyspace.change_count())
    {
        options.save = false;
        options.nosave = true;
    }
    shut_down_now(server, options);
    if !server.is_shutting_down() {
        let mut dispatcher = server.own_dispatcher();
        abort_shutdown(&mut dispatcher.ctx, dispatcher.blocked);
    }
}

/// Redirects the clients with postponed writes to the new primary, and then ends the process.
fn end_after_handover(server: &mut ServerState, requests: &mut Requests) {
    let Some(ending) = server.replication.take_pending_shutdown() else {
        return;
    };
    let line = "A replica has taken over: the server can end.";
    server.host.log(log_event::STOP_WAITS, line);
    resume_writes(&mut server.ctx(), WritePause::Shutdown);
    requests.resume_postponed(server);
    shut_down_now(server, ending.options);
    if !server.is_shutting_down() {
        server.blocked.fail_shutdown_callers();
    }
}
