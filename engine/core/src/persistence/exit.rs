//! Saves the dataset at shutdown, before the process ends.

use super::bgsave::{cancel_running_save, save_context};
use crate::ctx::ServerCtx;
use crate::dispatch::flush_propagation;
use crate::replication::describe_heartbeats;
use crate::server_state::ServerState;
use dovetail_config::ShutdownOptions;
use dovetail_seam::log_event::{self, LogLevel};

/// Saves the dataset if needed and closes the AOF, before the process ends.
///
/// # Errors
/// If changes would be lost. The reason was logged, and the server continues.
pub(crate) fn prepare_shutdown(
    ctx: &mut ServerCtx<'_>,
    options: ShutdownOptions,
) -> Result<(), ()> {
    let event = log_event::STOP_REQUESTED.at(LogLevel::Notice);
    ctx.host.log(event, "User requested shutdown...");

    if options.safe && !options.force && serves_slots(ctx) {
        let line = "This node serves hash slots, and no replica has taken over. Without it, the cluster may fail, so \
                        the server goes on. SHUTDOWN FORCE ends it.";
        ctx.host.log(log_event::STOP_REFUSED, line);
        return Err(());
    }

    // A dataset that is still being loaded is incomplete, and must not replace the stored one.
    if !ctx.server.persistence.is_loading() {
        if ctx.server.persistence.progress().needs_base {
            if !options.force {
                let line = "Writing initial AOF, can't exit.";
                ctx.host.log(log_event::STOP_REFUSED, line);
                return Err(());
            }
            let line = "Writing initial AOF. Exit anyway.";
            ctx.host.log(log_event::STOP_FORCED, line);
        }

        save_before_shutdown(ctx, options)?;
        if !options.nosave {
            checkpoint_before_shutdown(ctx);
        }
        // The AOF lacks the records of a script that has not ended.
        let is_complete = close_aof(ctx, options)?
            && !ctx.propagation.has_open_records()
            && !ctx.server.persistence.is_debug_child();
        ctx.server.persistence.aof_closed_at = is_complete.then(|| change_counters(ctx));
    }

    let line = "Redis is now ready to exit, bye bye...";
    ctx.host.log(log_event::STOPPED, line);
    Ok(())
}

/// Whether the shutdown has closed an AOF with all changes, and nothing has changed since.
pub(crate) fn is_all_in_aof(server: &mut ServerState) -> bool {
    let counters = change_counters(&server.ctx());
    server.persistence.keeps_aof() && server.persistence.aof_closed_at == Some(counters)
}

/// Numbers of which at least one changes with the dataset, or with its position in the replication stream.
fn change_counters(ctx: &ServerCtx<'_>) -> [u64; 3] {
    let keys = ctx.keyspace.iter().map(|db| db.len() as u64).sum();
    let changes = ctx.keyspace.change_count();
    let offset = ctx.server.replication.backlog().end();
    [changes, keys, offset]
}

/// Whether this server is a cluster primary that owns at least one hash slot.
fn serves_slots(ctx: &ServerCtx<'_>) -> bool {
    let view = ctx.server.cluster.as_ref().map(|bus| bus.present_view());
    view.is_some_and(|view| view.me().primary.is_none() && !view.slots_of_me().is_empty())
}

/// Writes the final snapshot if one is wanted.
fn save_before_shutdown(ctx: &mut ServerCtx<'_>, options: ShutdownOptions) -> Result<(), ()> {
    cancel_running_save(ctx);
    let has_diverged = ctx.server.replication.has_diverged_keys();
    let (persistence, mut context) = save_context(ctx);
    if !persistence.saves_at_end(options, context.config) {
        return Ok(());
    }
    if has_diverged {
        let line = "Keeping the previous RDB snapshot, because this server is still undoing writes that its primary lacks.";
        context.host.log(log_event::STOP_REQUESTED, line);
        return Ok(());
    }

    let line = "Saving the final RDB snapshot before exiting.";
    context.host.log(log_event::SAVE_STARTED, line);
    if persistence.save_blocking(&mut context).is_ok() {
        return Ok(());
    }

    if options.force {
        let line = "Error trying to save the DB, exiting anyway.";
        context.host.log(log_event::SAVE_FAILED, line);
        Ok(())
    } else {
        let line = "Error trying to save the DB, can't exit.";
        context.host.log(log_event::SAVE_FAILED, line);
        Err(())
    }
}

/// Writes a checkpoint if that makes the next start faster. A failure does not stop the shutdown, because the AOF has all changes.
fn checkpoint_before_shutdown(ctx: &mut ServerCtx<'_>) {
    // A checkpoint would have changes that the AOF lacks on purpose, such as those of a suspended script.
    let differs_from_aof = ctx.propagation.has_open_records() || ctx.propagation.has_diverged();
    let persistence = &mut *ctx.server.persistence;
    if differs_from_aof || !persistence.wants_final_checkpoint(ctx.keyspace, ctx.config) {
        return;
    }

    let line = "Writing a checkpoint before exiting, so that the next start has nothing to replay.";
    ctx.host.log(log_event::SAVE_STARTED, line);
    flush_propagation(ctx);
    let (persistence, mut context) = save_context(ctx);
    match persistence.write_final_checkpoint(&mut context) {
        Ok(()) => context.log(log_event::SAVE_ENDED, "Checkpoint saved on disk"),
        Err(why) => context.log_failure(
            "The next start replays the AOF, because the checkpoint has failed",
            why.message(),
        ),
    }
    // The shutdown can still be refused. The AOF then goes on in a new file.
    ctx.propagation.force_select();
}

/// Closes the AOF, if there is one. Returns whether it has all changes.
fn close_aof(ctx: &mut ServerCtx<'_>, options: ShutdownOptions) -> Result<bool, ()> {
    if !ctx.server.persistence.keeps_aof() {
        return Ok(false);
    }

    flush_propagation(ctx);
    describe_heartbeats(ctx);
    // The next start would not know that an erasure waits for the replicas.
    if ctx.server.persistence.erases_backlog() {
        ctx.server.persistence.keep_backlog(0, ctx.config);
    }

    let line = "Calling fsync() on the AOF file.";
    ctx.host.log(log_event::AOF_CLOSING, line);
    if let Err(error) = ctx.server.persistence.close(ctx.now) {
        let line = format!("The AOF can't be closed: {error}");
        ctx.host.log(log_event::AOF_CLOSE_FAILED, &line);
        return if options.force { Ok(false) } else { Err(()) };
    }

    if let Some(position) = ctx.server.replication.aof_position(ctx.keyspace)
        && !ctx.propagation.has_diverged()
        && let Err(error) = ctx
            .server
            .persistence
            .write_aof_position(position, ctx.config)
    {
        let line = format!(
            "The next start needs a full resync, because the replication offset can't be saved: {error}"
        );
        ctx.host.log(log_event::AOF_CLOSE_FAILED, &line);
    }

    let progress = ctx.server.persistence.progress();
    let is_intact = !progress.needs_base && progress.failure.is_none();
    Ok(is_intact && !ctx.propagation.has_diverged())
}
