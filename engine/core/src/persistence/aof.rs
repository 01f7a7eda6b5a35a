//! Flushes each iteration's changes to the AOF (group commit; `flushAppendOnlyFile` in Redis), and switches the backend for
//! CONFIG SET.

use super::bgsave::{save_context, start_save};
use super::received_snapshot::ReceivedSnapshot;
use super::save::SaveContext;
use super::state::{AofMismatch, MissingBase};
use crate::NEVER;
use crate::before_sleep::{Due, Trigger};
use crate::ctx::ServerCtx;
use crate::dispatch::{flush_propagation, flush_units, update_recording};
use crate::persistence::PersistenceState;
use crate::server_state::ServerState;
use crate::stats::{Counter, note_disk_time};
use dovetail_config::{Apply, BackendName, Changes, Config, SetError};
use dovetail_seam::log_event;
use dovetail_seam::persistence::SaveKind;

/// Passes the changes of this iteration to the AOF and to the stream for replicas, and lets the AOF write.
#[inline]
pub(crate) fn flush_aof(server: &mut ServerState) {
    let now = server.now;
    if server.is_loading() {
        return;
    }
    if !server.persistence.keeps_aof() {
        flush_units(
            &mut server.propagation,
            &mut server.persistence,
            &mut server.replication,
            now,
        );
        return;
    }

    // Only DEBUG AOF-FLUSH-SLEEP sets this delay.
    if server.persistence.flush_delay_us > 0 && !server.propagation.complete_units().is_empty() {
        server.host.sleep(server.persistence.flush_delay_us);
    }

    let begun = (server.clock_ns)();
    let was_syncing = server.persistence.progress().pending_syncs > 0;
    flush_units(
        &mut server.propagation,
        &mut server.persistence,
        &mut server.replication,
        now,
    );
    let warning = server.persistence.advance(now, &server.config);

    let elapsed_ns = (server.clock_ns)().saturating_sub(begun);
    server.stats.add(Counter::AofNanos, elapsed_ns);
    // Both take microseconds.
    report_aof_write(server, elapsed_ns / 1000, was_syncing);
    note_disk_time(&mut server.stats, &server.clients, elapsed_ns / 1000);
    if let Some((event, line)) = warning {
        server.host.log(event, &line);
    }
}

/// When [`flush_aof`] must run next, if no event comes before.
#[inline]
pub(crate) fn next_aof_flush(persistence: &PersistenceState) -> Due {
    let aof = persistence.progress();
    // If reads wait for the sync, they must learn which keys it has reached. Running writes and syncs are polled.
    Due::only_at(aof.next_deadline.unwrap_or(NEVER))
        .and_after(Trigger::Change, aof.delays_reads)
        .and_after(Trigger::Request, aof.pending_syncs > 0 || aof.buffered > 0)
}

/// Tells the latency monitor how long writing the append-only file took, and whether an fsync or a save was running.
fn report_aof_write(server: &mut ServerState, micros: u64, was_syncing: bool) {
    let meanwhile = match server.persistence.running_save() {
        _ if was_syncing => "aof-write-pending-fsync",
        Some(_) => "aof-write-active-child",
        None => "aof-write-alone",
    };
    server.stats.note_latency("aof-write", micros, server.now);
    server.stats.note_latency(meanwhile, micros, server.now);
    let sync = std::mem::take(&mut server.persistence.slowest_sync);
    server
        .stats
        .note_latency("aof-fsync-always", sync.0, server.now);
}

/// Applies CONFIG SET: passes the settings to the backend, and switches to another one if that is asked for.
pub(crate) fn apply_config(ctx: &mut ServerCtx<'_>, changes: &Changes) -> Result<(), SetError> {
    if let Some(tier) = ctx.keyspace.tier() {
        let fits = ctx
            .server
            .persistence
            .check_store(ctx.config, &mut **tier.store());
        fits.map_err(|why| SetError::refused("persistence-backend", why))?;
    }

    let persistence = &mut *ctx.server.persistence;
    persistence.follow_file_names(changes, ctx.config)?;
    persistence.apply(ctx.config);
    if !changes.affect(Apply::PersistenceBackend) {
        return Ok(());
    }

    let persistence = &mut *ctx.server.persistence;
    if persistence.is_loading() || persistence.is_async_loading() {
        // The load needs the files of the present backend, and a new AOF must begin with the whole dataset.
        persistence.backend.schedule_switch();
        return Ok(());
    }
    if !ctx.may_block() {
        // The AOF must not begin inside a transaction: turn it on or off at the end of the iteration.
        ctx.server.persistence.backend.schedule_switch();
        if ctx.config.persistence.appendonly && !ctx.server.persistence.keeps_aof() {
            let line = "AOF was enabled during a transaction. An AOF background was scheduled to start \
                        when possible.";
            ctx.host.log(log_event::REWRITE_SCHEDULED, line);
        }
        return Ok(());
    }

    let action = describe_switch(ctx.config, "turn on AOF", "turn off AOF");
    try_switch(ctx).map_err(|why| {
        changes.failure(
            Apply::PersistenceBackend,
            format!("Unable to {action}: {why}"),
        )
    })
}

/// Begins a new AOF after a full resync: the old one belongs to the dataset that was replaced.
///
/// The `received` snapshot is its first base, so a restart has the new data from now on. A rewrite follows all the same, because
/// that file need not have the configured format, and says nothing about this server's snapshot.
pub(crate) fn restart_aof(ctx: &mut ServerCtx<'_>, received: Option<&ReceivedSnapshot>) {
    if !ctx.server.persistence.keeps_aof() {
        return;
    }
    let end = ctx.propagation.end_offset();
    // Records that are still on their way to the AOF may belong to either dataset.
    let is_flushed = ctx.propagation.start_offset() == end;
    let base = received.filter(|file| is_flushed && file.sync().is_ok());
    let base = base.map(ReceivedSnapshot::path);
    ctx.propagation.force_select();

    let (persistence, mut context) = save_context(ctx);
    persistence.kill_rewrite(&mut context);
    let restarted = persistence.restart_aof(context.now, end, base, context.config);
    persistence.schedule_rewrite();

    if let Err(error) = restarted {
        let line = format!("Can't begin a new AOF after a full resync: {error}");
        context.host.log(log_event::AOF_SWITCH_FAILED, &line);
        persistence.end_timeline(AofMismatch::Outdated);
        // The old AOF has the replaced dataset, so it must not get a position in the new stream.
        ctx.server.replication.stop_describing();
    } else if persistence.adopt_received_base(&context) {
        return;
    }

    let persistence = &mut *ctx.server.persistence;
    persistence.missing_base = persistence.keeps_aof().then_some(MissingBase::OnReplica);
    hold_replies_until_base(ctx);
}

impl PersistenceState {
    /// Notes that the new AOF begins with the received snapshot, if it does. Returns whether it does.
    fn adopt_received_base(&mut self, context: &SaveContext<'_>) -> bool {
        // A mismatch would hide that the new AOF is complete.
        let mismatch = self.aof_mismatch.take();
        self.update_progress(context.now);
        if self.progress.needs_base || !self.keeps_aof() {
            self.aof_mismatch = mismatch;
            return false;
        }

        self.checkpoint.on_base_installed(false);
        self.release_obsolete_checkpoint(context.keyspace);
        self.note_received_base(context);
        true
    }
}

/// Makes sure that a restart of a promoted server has the writes that it confirms from now on.
pub(crate) fn prepare_aof_for_promotion(ctx: &mut ServerCtx<'_>) {
    let persistence = &mut *ctx.server.persistence;
    // The AOF may have data that a failed full resync has deleted. A restart would load those, with the new writes on top.
    if persistence.aof_mismatch.is_some() && persistence.keeps_aof() {
        // The records of an open transaction belong into the log in which it has begun.
        let has_open_records = ctx.propagation.start_offset() < ctx.propagation.end_offset();
        if has_open_records || persistence.is_loading() {
            persistence.aof_mismatch = Some(AofMismatch::Outdated);
            persistence.missing_base = Some(MissingBase::OnReplica);
            persistence.schedule_rewrite();
        } else {
            restart_aof(ctx, None);
        }
    }
    hold_replies_until_base(ctx);
}

/// Lets the replies to writes wait if this is a primary whose AOF lacks the data of a full resync. A linearizable shard has its
/// own rule for that.
fn hold_replies_until_base(ctx: &mut ServerCtx<'_>) {
    let replication = &ctx.server.replication;
    let confirms_alone = !replication.is_replica() && !replication.is_linearizable();
    let missing_base = &mut ctx.server.persistence.missing_base;
    if confirms_alone && *missing_base == Some(MissingBase::OnReplica) {
        *missing_base = Some(MissingBase::AwaitedFrom(ctx.propagation.end_offset()));
    }
}

/// Describes the switch to the backend that `config` selects, for a message. Without a name, it is
/// `on` or `off`.
fn describe_switch(config: &Config, on: &str, off: &str) -> String {
    match config.persistence.backend.as_str() {
        BackendName::AUTO if config.persistence.appendonly => on.to_owned(),
        BackendName::AUTO => off.to_owned(),
        name => format!("switch to the persistence backend {name}"),
    }
}

/// Switches to the backend that `appendonly` and `persistence-backend` select.
///
/// # Errors
/// Why that is not possible. The backend and these directives are as before.
fn try_switch(ctx: &mut ServerCtx<'_>) -> Result<(), String> {
    if ctx.server.persistence.needs_switch(ctx.config)
        && let Err(why) = begin_backend(ctx)
    {
        ctx.server.persistence.restore_selection(ctx.config);
        // An AOF whose base file could not be begun cannot be loaded: go back.
        if ctx.server.persistence.needs_switch(ctx.config) {
            let end = ctx.propagation.end_offset();
            if let Err(error) = ctx.server.persistence.switch(ctx.now, end, ctx.config) {
                let line = format!("Can't go back to the previous persistence backend: {error}");
                ctx.host.log(log_event::AOF_SWITCH_FAILED, &line);
            }
            update_recording(ctx);
        }
        return Err(why);
    }
    ctx.server.persistence.confirm_selection(ctx.config);
    Ok(())
}

/// Puts the selected backend to use, and begins or schedules the base file of its AOF.
fn begin_backend(ctx: &mut ServerCtx<'_>) -> Result<(), String> {
    let wants_aof = ctx.config.persistence.appendonly;
    if ctx.server.persistence.is_loading() {
        return Err("the dataset is being loaded".to_owned());
    }

    flush_propagation(ctx);
    if !ctx.server.persistence.keeps_aof() {
        ctx.server.replication.describe_new_aof();
    }
    // A running AOF rewrite belongs to the old AOF: it would become that AOF's base file.
    let (persistence, mut context) = save_context(ctx);
    persistence.kill_rewrite(&mut context);

    let now = ctx.now;
    let end = ctx.propagation.end_offset();
    match ctx.server.persistence.switch(now, end, ctx.config) {
        Ok(None) => {}
        Ok(Some(lost)) => {
            let line = format!(
                "The AOF was turned off, but its last changes could not be written: {lost}"
            );
            ctx.host.log(log_event::AOF_CHANGES_LOST, &line);
        }
        Err(error) => {
            let action = describe_switch(ctx.config, "turn the AOF on", "turn the AOF off");
            let line = format!("Can't {action}: {error}");
            ctx.host.log(log_event::AOF_SWITCH_FAILED, &line);
            return Err(error.to_string());
        }
    }

    ctx.server.persistence.check_locks(ctx.host, ctx.config);
    update_recording(ctx);
    ctx.propagation.force_select();

    if !wants_aof {
        let (persistence, context) = save_context(ctx);
        persistence.note_stopped_aof(&context);
        return Ok(());
    }
    if ctx.server.persistence.running_save().is_some() {
        let line = "AOF was enabled but there is already another background operation. An AOF \
                        background was scheduled to start when possible.";
        ctx.host.log(log_event::REWRITE_SCHEDULED, line);
        ctx.server.persistence.schedule_rewrite();
        return Ok(());
    }
    start_save(ctx, SaveKind::Base)
}

/// Switches the backend at the end of an iteration: CONFIG SET ran inside a transaction or during a load, or the dataset was
/// loaded from another backend than the configured one.
#[inline]
pub(crate) fn run_scheduled_aof_switch(server: &mut ServerState) {
    if server.persistence.is_switch_scheduled() {
        server.persistence.backend.on_scheduled_switch_begun();
        // No client waits for the result, and a failure of the disk is logged.
        drop(try_switch(&mut server.ctx()));
    }
}
