//! The end of the process: after a signal, or after SHUTDOWN has waited for the replicas.

use crate::connections::Requests;
use crate::durability::{cancel_running_save, prepare_shutdown, start_save};
use crate::run::abort_shutdown;
use crate::world::{Shutdown, World};
use crate::{AT_ONCE, NEVER};
use dovetail_base::Micros;
use dovetail_cluster::ClusterBus;
use dovetail_config::ShutdownOptions;
use dovetail_connections::WritePause;
use dovetail_context::roles::{self, replica_address};
use dovetail_durability::RunningSave;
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
    pub(crate) fn on_woken(&mut self, world: &mut World) {
        for signal in world.host.take_signals() {
            let (name, options) = match signal {
                StopSignal::Terminate => ("SIGTERM", world.config.process.shutdown_on_sigterm),
                StopSignal::Interrupt => ("SIGINT", world.config.process.shutdown_on_sigint),
            };
            let line = format!("Received {name} scheduling shutdown...");
            world.host.log(log_event::STOP_REQUESTED, &line);
            if let Some(script) = &mut world.suspended_script
                && !options.nosave
            {
                // A debugged script might never end.
                script.detach_debugger();
                // The script has made only some of its changes: a snapshot now would be inconsistent.
                self.deferred = Some(options);
            } else if world.scripts.busy.is_none() && world.replication.has_unexecuted_changes() {
                self.deferred = Some(options);
            } else if world.orders.shutdown == Shutdown::Running {
                shut_down_by_signal(world, options);
            }
        }
    }

    /// Begins a shutdown that was waiting for a script, for the primary's changes, or for the log's first base file to be written.
    pub(crate) fn turn(&mut self, world: &mut World) {
        if let Some(options) = self.deferred.take() {
            shut_down_by_signal(world, options);
        }
        if has_awaited_base(world)
            && let Some(options) = world.persist.shutdown_after_rewrite.take()
        {
            shut_down_by_signal(world, options);
        }
    }

    /// When [`Self::turn`] must run next.
    pub(crate) fn due(&self, world: &World) -> Micros {
        match self.deferred.is_some() || has_awaited_base(world) {
            true => AT_ONCE,
            false => NEVER,
        }
    }

    /// Asserts that a shutdown waits for a script only while a script is running.
    pub(crate) fn check(&self, world: &World) {
        assert!(
            self.deferred.is_none() || world.scripts.busy.is_some(),
            "a signal has asked for a shutdown, but nothing will begin it"
        );
    }
}

/// Whether a shutdown was waiting for the log's first base file, and that file is written now.
fn has_awaited_base(world: &World) -> bool {
    world.persist.shutdown_after_rewrite.is_some() && !world.persist.progress().needs_base
}

/// When [`continue_shutdown`] must run next, if no event comes before.
pub(crate) fn next_shutdown_step(world: &World) -> Micros {
    match &world.replication.pending_shutdown {
        Some(_) if world.orders.is_cron_paused || is_saving_for_shutdown(world) => NEVER,
        Some(_) if has_handed_over(world) => AT_ONCE,
        Some(ending) => ending.deadline,
        None => NEVER,
    }
}

/// Ends the process after a signal. First waits until the replicas have all changes, and until DEBUG PAUSE-CRON is
/// lifted. If the log has no base file yet, waits for it instead of refusing: systemd would not see a refusal.
fn shut_down_by_signal(world: &mut World, options: ShutdownOptions) {
    let progress = world.persist.progress();
    let is_first_base = progress.needs_base && progress.failure.is_none();
    if is_first_base && !options.force && world.persist.load.is_none() {
        let line = "Writing initial AOF. The server stops when the log is complete, or at once after \
                        SHUTDOWN FORCE.";
        world.host.log(log_event::STOP_WAITS, line);
        world.persist.shutdown_after_rewrite = Some(options);
        return;
    }
    if world.orders.is_cron_paused && world.replication.pending_shutdown.is_none() {
        roles::schedule_shutdown(&mut world.ctx(), options, Micros(0));
        return;
    }
    if !roles::defer_shutdown(&mut world.ctx(), options) {
        shut_down_now(world, options);
    }
}

/// Saves the dataset if needed, and ends the process after this turn.
pub(crate) fn shut_down_now(world: &mut World, options: ShutdownOptions) {
    if prepare_shutdown(&mut world.ctx(), options).is_ok() {
        world.orders.shutdown = Shutdown::Requested(options);
    } else {
        let line = "Errors trying to shut down the server. Check the logs for more information.";
        world.host.log(log_event::STOP_REFUSED, line);
    }
}

/// Whether another node of the cluster has replaced this node as the primary.
fn has_handed_over(world: &World) -> bool {
    world.cluster.is_some() && world.replication.is_replica()
}

/// Begins the final snapshot while the shutdown still waits for replicas, because the process may be killed before
/// that wait ends. Containers, for example, are killed after ten seconds.
pub(crate) fn begin_last_save(world: &mut World) {
    let end = world.replication.backlog.end();
    let is_sealed = world.replication.sealed_offset.is_some();
    let Some(ending) = &mut world.replication.pending_shutdown else {
        return;
    };
    let is_wanted = world.persist.saves_at_end(ending.options, &world.config);
    if !is_wanted || !is_sealed || ending.saved_at.is_some() || world.orders.is_cron_paused {
        return;
    }
    // Do not cancel an AOF rewrite for the snapshot: the log may need the new base file, and has all changes anyway.
    if world.persist.is_rewriting() {
        return;
    }
    ending.saved_at = Some(end);
    cancel_running_save(&mut world.ctx());
    // `start_save` logs any error. The save is then tried again just before the process ends.
    let _logged = start_save(&mut world.ctx(), SaveKind::Snapshot);
}

/// Whether the final snapshot of a shutdown is being written, and will have all changes.
fn is_saving_for_shutdown(world: &World) -> bool {
    let running = world.persist.running_save();
    let is_file =
        |save: &RunningSave| save.purpose() == SaveKind::Snapshot && !save.is_for_replicas();
    world.replication.has_last_save() && running.is_some_and(is_file)
}

/// Ends the process if all replicas have all changes or the time is up. In a cluster, a replica takes over first.
pub(crate) fn continue_shutdown(world: &mut World, requests: &mut Requests) {
    let now = world.now;
    if world.replication.pending_shutdown.is_none() || world.orders.is_cron_paused {
        return;
    }
    if has_handed_over(world) {
        return end_after_handover(world, requests);
    }
    let bus = world.cluster.as_deref();
    let is_handing_over = bus.is_some_and(ClusterBus::is_handing_over);
    let replication = &world.replication;
    let Some((ending, offset)) = replication.pending_shutdown.zip(replication.sealed_offset) else {
        return;
    };
    debug_assert!(
        offset <= world.replication.backlog.end(),
        "replicas cannot reach offset {offset}"
    );
    if is_handing_over && now.monotonic < ending.deadline {
        return;
    }
    let followers = world.replication.replicas.iter();
    let count = followers.filter(|row| row.is_follower()).count();
    let lagging: Vec<_> = world.replication.lagging(offset).collect();
    if !lagging.is_empty() && now.monotonic < ending.deadline || is_saving_for_shutdown(world) {
        return;
    }
    for row in &lagging {
        let address = replica_address(row, &world.clients).unwrap_or_default();
        let (port, behind) = (row.port, offset - row.acked_offset);
        let lag = row.lag_secs(now.monotonic);
        let state = row.stage.word().unwrap_or_default();
        let line = format!(
            "Lagging replica {address}:{port} reported offset {behind} behind master, lag={lag}, state={state}."
        );
        world.host.log(log_event::STOP_WAITS, &line);
    }
    let good = count - lagging.len();
    let line = format!("{good} of {count} replicas are in sync when shutting down.");
    world.host.log(log_event::STOP_WAITS, &line);
    let mut options = ending.options;
    if world.replication.has_last_save() && world.persist.has_saved(world.keyspace.change_count()) {
        (options.save, options.nosave) = (false, true);
    }
    shut_down_now(world, options);
    if !world.is_shutting_down() {
        let mut server = world.server();
        abort_shutdown(&mut server.ctx, server.blocked);
    }
}

/// Redirects the clients with postponed writes to the new primary, and then ends the process.
fn end_after_handover(world: &mut World, requests: &mut Requests) {
    let Some(ending) = world.replication.pending_shutdown.take() else {
        return;
    };
    let line = "A replica has taken over: the server can end.";
    world.host.log(log_event::STOP_WAITS, line);
    world.ctx().resume_writes(WritePause::Shutdown);
    requests.resume_postponed(world);
    shut_down_now(world, ending.options);
    if !world.is_shutting_down() {
        world.blocked.fail_shutdown_callers();
    }
}
