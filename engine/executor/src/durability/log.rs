//! Passes each turn's changes to the append-only log, and switches the persistence backend for CONFIG SET.

use super::saves::start_save;
use crate::NEVER;
use crate::monitoring::{note_disk_time, reply_with_error};
use crate::world::World;
use dovetail_base::Micros;
use dovetail_config::{BackendName, Changes, Config};
use dovetail_connections::SessionFlags;
use dovetail_context::{CmdError, Ctx};
use dovetail_seam::log_event;
use dovetail_seam::persistence::SaveKind;

/// Passes the changes of this turn to the log and to the stream for replicas, and lets the log write.
pub(crate) fn write_log(world: &mut World) {
    let now = world.now;
    if world.is_loading() {
        return;
    }
    if !world.persist.keeps_log() {
        return (world.propagation).flush(&mut world.persist, &mut world.replication, now);
    }
    if world.persist.flush_delay_us > 0 && !world.propagation.complete_units().is_empty() {
        world.host.sleep(world.persist.flush_delay_us);
    }
    let begun = (world.stopwatch)();
    let was_syncing = world.persist.progress().pending_syncs > 0;
    (world.propagation).flush(&mut world.persist, &mut world.replication, now);
    let warning = world.persist.advance(now, &world.config);
    let taken = (world.stopwatch)().saturating_sub(begun);
    world.observed.stats.log_nanos += taken;
    report_log_write(world, taken / 1000, was_syncing);
    note_disk_time(world, taken / 1000);
    if let Some((event, line)) = warning {
        world.host.log(event, &line);
    }
}

/// When [`write_log`] must run next, if no event comes before.
pub(crate) fn next_log_write(world: &World) -> Micros {
    world.persist.progress().next_deadline.unwrap_or(NEVER)
}

/// Tells the latency monitor how long writing the append-only file took, and whether an fsync or a save was running.
fn report_log_write(world: &mut World, micros: u64, was_syncing: bool) {
    let now = world.now;
    let meanwhile = match world.persist.running_save() {
        _ if was_syncing => "aof-write-pending-fsync",
        Some(_) => "aof-write-active-child",
        None => "aof-write-alone",
    };
    let latency = &mut world.observed.latency;
    latency.note("aof-write", micros, now.unix_secs());
    latency.note(meanwhile, micros, now.unix_secs());
    let sync = std::mem::take(&mut world.persist.slowest_sync);
    latency.note("aof-fsync-always", sync.0, now.unix_secs());
}

/// Runs CONFIG SET appendonly or persistence-backend, and replies. If the backend cannot be switched, undoes all
/// `changes` of that command.
pub(crate) fn switch_log(ctx: &mut Ctx<'_>, changes: Changes) {
    if ctx.session().flags.intersects(SessionFlags::EXECUTING) {
        // The log must not begin inside a transaction: turn it on or off at the end of the turn.
        ctx.persist.switch_scheduled = true;
        if ctx.config.persistence.appendonly && !ctx.persist.keeps_log() {
            let line = "AOF was enabled during a transaction. An AOF background was scheduled to start \
                            when possible.";
            ctx.host.log(log_event::REWRITE_SCHEDULED, line);
        }
        return ctx.reply.ok();
    }
    let directive = if changes.contains("persistence-backend") {
        "persistence-backend"
    } else {
        "appendonly"
    };
    let action = describe_switch(ctx.config, "turn on AOF", "turn off AOF");
    let Err(why) = try_switch(ctx) else {
        return ctx.reply.ok();
    };
    let has_new_password = changes.contains("requirepass");
    changes.revert(ctx.config);
    if has_new_password {
        ctx.apply_requirepass();
    }
    if let Err(refusal) = ctx.host.reconfigure(ctx.config) {
        let line = format!("Cannot restore the old configuration: {refusal}");
        ctx.host.log(log_event::CONFIG_RESTORE_FAILED, &line);
    }
    ctx.persist.apply(ctx.config);
    ctx.keyspace.configure(ctx.config);
    ctx.replication.apply(ctx.config);
    let text = format!(
        "ERR CONFIG SET failed (possibly related to argument '{directive}') - Unable to {action}: {why}"
    );
    reply_with_error(ctx, &CmdError::text(text));
}

/// Begins a new log after a full resync: the old one belongs to the dataset that was replaced.
pub(crate) fn restart_log(ctx: &mut Ctx<'_>) {
    if !ctx.persist.keeps_log() {
        return;
    }
    let end = ctx.propagation.end_offset();
    let (persist, mut context) = ctx.save_context();
    persist.kill_rewrite(&mut context);
    if let Err(error) = persist.restart_log(context.now, end, context.config) {
        let line = format!("Can't begin a new AOF after a full resync: {error}");
        context.host.log(log_event::AOF_SWITCH_FAILED, &line);
    }
    persist.rewrite_scheduled = true;
}

/// What the switch to the backend that `config` selects does, for a message. Without a name, it is `on` or `off`.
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
fn try_switch(ctx: &mut Ctx<'_>) -> Result<(), String> {
    if ctx.persist.needs_switch(ctx.config)
        && let Err(why) = begin_backend(ctx)
    {
        ctx.persist.restore_selection(ctx.config);
        // A log whose base file could not be begun cannot be loaded: go back.
        if ctx.persist.needs_switch(ctx.config) {
            let end = ctx.propagation.end_offset();
            if let Err(error) = ctx.persist.switch(ctx.now, end, ctx.config) {
                let line = format!("Can't go back to the previous persistence backend: {error}");
                ctx.host.log(log_event::AOF_SWITCH_FAILED, &line);
            }
            ctx.update_recording();
        }
        return Err(why);
    }
    ctx.persist.confirm_selection(ctx.config);
    Ok(())
}

/// Puts the selected backend to use, and begins or schedules the base file of its log.
fn begin_backend(ctx: &mut Ctx<'_>) -> Result<(), String> {
    let is_on = ctx.config.persistence.appendonly;
    if ctx.persist.load.is_some() {
        return Err("the dataset is being loaded".to_owned());
    }
    ctx.flush_propagation();
    // A running AOF rewrite belongs to the old log: it would become that log's base file.
    let (persist, mut context) = ctx.save_context();
    persist.kill_rewrite(&mut context);
    let (now, end) = (ctx.now, ctx.propagation.end_offset());
    match ctx.persist.switch(now, end, ctx.config) {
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
    ctx.update_recording();
    ctx.propagation.force_select();
    if !is_on {
        return Ok(());
    }
    if ctx.persist.running_save().is_some() {
        let line = "AOF was enabled but there is already another background operation. An AOF \
                        background was scheduled to start when possible.";
        ctx.host.log(log_event::REWRITE_SCHEDULED, line);
        ctx.persist.rewrite_scheduled = true;
        return Ok(());
    }
    start_save(ctx, SaveKind::Base)
}

/// Switches the backend at the end of a turn: CONFIG SET ran inside a transaction, or the dataset was loaded from
/// another backend than the configured one.
pub(crate) fn run_scheduled_log_switch(world: &mut World) {
    if std::mem::take(&mut world.persist.switch_scheduled) {
        // No client waits for the result, and a failure of the disk is logged.
        drop(try_switch(&mut world.ctx()));
    }
}
