//! Graceful shutdown: after a signal, or after SHUTDOWN has waited for the replicas.

pub(crate) mod command;
mod state;

pub(crate) use state::Shutdown;

use crate::before_sleep::{Due, Trigger};
use crate::client::{
    Requests, WritePause, pause_writes, resume_writes, run_ready_clients, wake_paused_clients,
};
use crate::ctx::ServerCtx;
use crate::dispatch::flush_propagation;
use crate::persistence::{
    PersistenceState, RunningSave, cancel_running_save, is_all_in_aof, prepare_shutdown, start_save,
};
use crate::replication::{Replica, keep_vote, replica_address};
use crate::server_state::ServerState;
use crate::{AT_ONCE, NEVER};
use dovetail_base::Micros;
use dovetail_cluster::ClusterBus;
use dovetail_config::ShutdownOptions;
use dovetail_seam::host::StopSignal;
use dovetail_seam::log_event;
use dovetail_seam::persistence::SaveKind;
use state::PendingShutdown;

/// The error of SHUTDOWN when the process cannot end.
pub(crate) const SHUTDOWN_FAILED: &str = "ERR Errors trying to SHUTDOWN. Check logs.";

/// Handles the signals that the host has received, after it has woken the event loop.
pub(crate) fn handle_signals(server: &mut ServerState) {
    for signal in server.host.take_signals() {
        let (name, options) = match signal {
            StopSignal::Terminate => ("SIGTERM", server.config.process.shutdown_on_sigterm),
            StopSignal::Interrupt => ("SIGINT", server.config.process.shutdown_on_sigint),
        };
        let line = format!("Received {name} scheduling shutdown...");
        server.host.log(log_event::STOP_REQUESTED, &line);

        let must_wait = match &mut server.suspended_script {
            Some(_) if options.nosave => false,
            // The script has made only some of its changes: a snapshot now would be inconsistent.
            Some(script) => {
                // A debugged script might never end.
                script.detach_debugger();
                true
            }
            // A replica executes all changes that it has received before it ends.
            None => server.replication.has_unexecuted_changes(),
        };
        if must_wait {
            server.shutdown.deferred = Some(options);
        } else if server.shutdown.is_running() {
            shut_down_by_signal(server, options);
        }
    }
}

/// Begins a shutdown that was waiting for a script, for the primary's changes, or for the AOF's first base file to be
/// written.
pub(crate) fn begin_deferred_shutdown(server: &mut ServerState) {
    if let Some(options) = server.shutdown.deferred.take() {
        shut_down_by_signal(server, options);
    }
    if has_awaited_base(&server.shutdown, &server.persistence)
        && let Some(options) = server.shutdown.after_rewrite.take()
    {
        shut_down_by_signal(server, options);
    }
}

/// When [`begin_deferred_shutdown`] must run next.
pub(crate) fn next_deferred_shutdown(
    shutdown: &Shutdown,
    persistence: &PersistenceState,
) -> Micros {
    if shutdown.deferred.is_some() || has_awaited_base(shutdown, persistence) {
        AT_ONCE
    } else {
        NEVER
    }
}

/// Asserts that writes are paused exactly while a shutdown waits for replicas, and that one waits for a script only while a script is running.
pub(crate) fn check(server: &ServerState) {
    assert_eq!(
        server.clients.has_write_pause(WritePause::Shutdown),
        server.shutdown.pending.is_some(),
        "whether writes are paused for a shutdown"
    );
    assert!(
        server.shutdown.deferred.is_none() || server.is_unit_suspended(),
        "a signal has asked for a shutdown, but nothing will begin it"
    );
}

/// Whether a shutdown was waiting for the AOF's first base file, and that file is written now.
fn has_awaited_base(shutdown: &Shutdown, persistence: &PersistenceState) -> bool {
    shutdown.after_rewrite.is_some() && !persistence.progress().needs_base
}

/// When [`continue_shutdown`] must run next, if no event comes before.
pub(crate) fn next_shutdown_step(server: &ServerState) -> Due {
    let deadline = match server.shutdown.pending() {
        Some(_) if server.cron.is_paused() || is_saving_for_shutdown(server) => NEVER,
        Some(_) if has_handed_over(server) => AT_ONCE,
        Some(ending) => ending.deadline,
        None => NEVER,
    };
    // Each change moves the offset that the replicas must reach.
    Due::only_at(deadline).and_after(Trigger::Change, server.shutdown.pending().is_some())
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
        server.shutdown.after_rewrite = Some(options);
        return;
    }
    if server.cron.is_paused() && server.shutdown.pending().is_none() {
        schedule_shutdown(&mut server.ctx(), options, Micros(0));
        return;
    }
    if !wait_for_replicas(&mut server.ctx(), options) {
        shut_down_now(server, options);
    }
}

/// Makes SHUTDOWN wait if a replica lacks some changes or, in a cluster, if a replica can take over as primary.
/// Returns whether the shutdown waits.
fn wait_for_replicas(ctx: &mut ServerCtx<'_>, options: ShutdownOptions) -> bool {
    let timeout = u64::from(ctx.config.process.shutdown_timeout_secs);
    flush_propagation(ctx);

    // While a slow script blocks the server, nothing is sent to replicas: waiting would be useless.
    if options.now
        || timeout == 0
        || ctx.server.is_unit_suspended()
        || ctx.server.replication.is_replica()
    {
        return false;
    }

    let end = ctx.server.replication.backlog().end();
    // A replica that is still loading a snapshot could not take over in time.
    let replicas = ctx.server.replication.replicas();
    let has_follower = replicas.servers().any(Replica::is_follower);
    let hands_over = match &mut ctx.server.cluster {
        Some(bus) if has_follower => bus.offer_takeover(),
        _ => false,
    };
    if !hands_over && ctx.server.replication.lagging(end).next().is_none() {
        return false;
    }

    if ctx.server.shutdown.pending.is_none() {
        let line = "Waiting for replicas before shutting down.";
        ctx.host.log(log_event::STOP_WAITS, line);
        schedule_shutdown(ctx, options, Micros::from_secs(timeout));
    }
    true
}

/// Pauses writes, and ends the server after `timeout` or when all replicas have all changes. SHUTDOWN ABORT
/// cancels that.
fn schedule_shutdown(ctx: &mut ServerCtx<'_>, options: ShutdownOptions, timeout: Micros) {
    pause_writes(ctx, WritePause::Shutdown);
    ctx.server.shutdown.pending = Some(PendingShutdown {
        options,
        deadline: ctx.now.monotonic.plus(timeout),
        saved_at: None,
    });
}

/// Aborts a shutdown that waits for replicas. Clients that called SHUTDOWN get an error.
fn abort_shutdown(ctx: &mut ServerCtx<'_>) {
    if ctx.server.shutdown.pending.take().is_some() {
        ctx.server.blocked.fail_shutdown_callers();
        resume_writes(ctx, WritePause::Shutdown);
    }
}

/// Does the last work of the process, at the end of the iteration in which the shutdown was requested.
pub(crate) fn finish_shutdown(server: &mut ServerState) {
    server.shutdown.finish();
    if let Some(bus) = &mut server.cluster {
        bus.finish(server.now);
    }
    if is_all_in_aof(server) {
        keep_vote(server);
    }
}

/// Saves the dataset if needed, and ends the process after this iteration.
pub(crate) fn shut_down_now(server: &mut ServerState, options: ShutdownOptions) {
    if prepare_shutdown(&mut server.ctx(), options).is_ok() {
        server.shutdown.request();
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
    // The end of the replication stream is fixed once writes are paused.
    let is_stream_end_fixed = server.replication.final_offset().is_some();
    let Some(pending) = server.shutdown.pending() else {
        return;
    };

    let is_wanted = server
        .persistence
        .saves_at_end(pending.options, &server.config);
    if !is_wanted || !is_stream_end_fixed || pending.saved_at.is_some() || server.cron.is_paused() {
        return;
    }
    // Do not cancel an AOF rewrite for the snapshot: the AOF may need the new base file, and has all changes anyway.
    if server.persistence.is_rewriting() || server.replication.has_diverged_keys() {
        return;
    }

    server.shutdown.pending = Some(PendingShutdown {
        saved_at: Some(server.replication.backlog().end()),
        ..pending
    });
    cancel_running_save(&mut server.ctx());
    // `start_save` logs any error. The save is then tried again just before the process ends.
    let _logged = start_save(&mut server.ctx(), SaveKind::Snapshot);
}

/// Whether the final snapshot has begun, and has all changes so far.
fn has_last_save(server: &ServerState) -> bool {
    server
        .shutdown
        .has_last_save(server.replication.backlog().end())
}

/// Whether the final snapshot of a shutdown is being written, and will have all changes.
fn is_saving_for_shutdown(server: &ServerState) -> bool {
    let running = server.persistence.running_save();
    let is_file =
        |save: &RunningSave| save.purpose() == SaveKind::Snapshot && !save.is_for_replicas();
    has_last_save(server) && running.is_some_and(is_file)
}

/// Ends the process if all replicas have all changes or the time is up. In a cluster, a replica takes over first.
pub(crate) fn continue_shutdown(server: &mut ServerState, requests: &mut Requests) {
    let now = server.now;
    if server.shutdown.pending().is_none() || server.cron.is_paused() {
        return;
    }

    if has_handed_over(server) {
        end_after_takeover(server, requests);
        return;
    }

    let bus = server.cluster.as_deref();
    let is_handing_over = bus.is_some_and(ClusterBus::is_handing_over);
    // The final offset is the end of the replication stream, fixed since writes were paused.
    let final_offset = server.replication.final_offset();
    let (Some(pending), Some(offset)) = (server.shutdown.pending, final_offset) else {
        return;
    };
    debug_assert!(
        offset <= server.replication.backlog().end(),
        "replicas cannot reach offset {offset}"
    );
    if is_handing_over && now.monotonic < pending.deadline {
        return;
    }

    let has_lagging_replica = server.replication.lagging(offset).next().is_some();
    let waits_for_replicas = has_lagging_replica && now.monotonic < pending.deadline;
    if waits_for_replicas || is_saving_for_shutdown(server) {
        return;
    }
    log_lagging_replicas(server, offset);

    // A snapshot that was taken during the wait is still current, so no second one is needed.
    let mut options = pending.options;
    if has_last_save(server) && server.persistence.has_saved(server.keyspace.change_count()) {
        options.save = false;
        options.nosave = true;
    }
    shut_down_now(server, options);
    // The shutdown has failed, for example because the dataset could not be saved.
    if !server.shutdown.is_requested() {
        abort_shutdown(&mut server.ctx());
    }
}

/// Logs each replica that has not acknowledged `offset`, and how many replicas are in sync.
fn log_lagging_replicas(server: &mut ServerState, offset: u64) {
    let lagging: Vec<_> = server.replication.lagging(offset).collect();
    for replica in &lagging {
        let address = replica_address(replica, &server.clients).unwrap_or_default();
        let port = replica.port();
        let behind = offset - replica.acked_offset();
        let lag = replica.lag_secs(server.now.monotonic);
        let state = replica.stage().name().unwrap_or_default();
        let line = format!(
            "Lagging replica {address}:{port} reported offset {behind} behind master, lag={lag}, state={state}."
        );
        server.host.log(log_event::STOP_WAITS, &line);
    }

    let replicas = server.replication.replicas().iter();
    let count = replicas.filter(|replica| replica.is_follower()).count();
    let in_sync = count - lagging.len();
    let line = format!("{in_sync} of {count} replicas are in sync when shutting down.");
    server.host.log(log_event::STOP_WAITS, &line);
}

/// Redirects the clients with postponed writes to the new primary, and then ends the process.
fn end_after_takeover(server: &mut ServerState, requests: &mut Requests) {
    let Some(ending) = server.shutdown.pending.take() else {
        return;
    };
    let line = "A replica has taken over, so the shutdown continues.";
    server.host.log(log_event::STOP_WAITS, line);
    resume_writes(&mut server.ctx(), WritePause::Shutdown);
    wake_paused_clients(server);
    run_ready_clients(server, requests);
    shut_down_now(server, ending.options);
    if !server.shutdown.is_requested() {
        server.blocked.fail_shutdown_callers();
    }
}
