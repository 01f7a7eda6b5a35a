//! Stores the dataset before the process ends.

use super::saves::cancel_running_save;
use dovetail_config::ShutdownOptions;
use dovetail_context::command::Ctx;
use dovetail_seam::log_event::{self, LogLevel};

/// Saves the dataset if needed and closes the log, before the process ends.
///
/// # Errors
/// If changes would be lost. The reason was logged, and the server continues.
pub(crate) fn prepare_shutdown(ctx: &mut Ctx<'_>, options: ShutdownOptions) -> Result<(), ()> {
    ctx.host.log(
        log_event::STOP_REQUESTED.at(LogLevel::Notice),
        "User requested shutdown...",
    );
    if options.safe && !options.force && serves_slots(ctx) {
        let line = "This node serves hash slots, and no replica has taken over. Without it, the cluster may fail, so \
                        the server goes on. SHUTDOWN FORCE ends it.";
        ctx.host.log(log_event::STOP_REFUSED, line);
        return Err(());
    }
    if ctx.persist.load.is_none() {
        let progress = ctx.persist.progress();
        if progress.needs_base {
            if !options.force {
                ctx.host
                    .log(log_event::STOP_REFUSED, "Writing initial AOF, can't exit.");
                return Err(());
            }
            ctx.host
                .log(log_event::STOP_FORCED, "Writing initial AOF. Exit anyway.");
        }
        save_before_shutdown(ctx, options)?;
        close_log(ctx, options)?;
    }
    let line = "Redis is now ready to exit, bye bye...";
    ctx.host.log(log_event::STOPPED, line);
    Ok(())
}

/// Whether this server is a cluster primary that owns at least one hash slot.
fn serves_slots(ctx: &Ctx<'_>) -> bool {
    let view = ctx.cluster.as_ref().map(|bus| bus.present_view());
    view.is_some_and(|view| view.me().primary.is_none() && !view.slots_of_me().is_empty())
}

fn save_before_shutdown(ctx: &mut Ctx<'_>, options: ShutdownOptions) -> Result<(), ()> {
    cancel_running_save(ctx);
    let (persist, mut context) = ctx.save_context();
    if !persist.saves_at_end(options, context.config) {
        return Ok(());
    }
    let line = "Saving the final RDB snapshot before exiting.";
    context.host.log(log_event::SAVE_STARTED, line);
    if persist.save_blocking(&mut context).is_ok() {
        return Ok(());
    }
    let (line, done) = match options.force {
        true => ("Error trying to save the DB, exiting anyway.", Ok(())),
        false => ("Error trying to save the DB, can't exit.", Err(())),
    };
    context.host.log(log_event::SAVE_FAILED, line);
    done
}

fn close_log(ctx: &mut Ctx<'_>, options: ShutdownOptions) -> Result<(), ()> {
    if !ctx.persist.keeps_log() {
        return Ok(());
    }
    ctx.flush_propagation();
    let line = "Calling fsync() on the AOF file.";
    ctx.host.log(log_event::AOF_CLOSING, line);
    let Err(error) = ctx.persist.close(ctx.now) else {
        if let Some(position) = ctx.replication.position()
            && !ctx.propagation.has_diverged()
            && let Err(error) = ctx.persist.write_log_position(position, ctx.config)
        {
            let line = format!(
                "The next start needs a full resync, because the replication offset can't be saved: {error}"
            );
            ctx.host.log(log_event::AOF_CLOSE_FAILED, &line);
        }
        return Ok(());
    };
    let line = format!("The AOF can't be closed: {error}");
    ctx.host.log(log_event::AOF_CLOSE_FAILED, &line);
    if options.force { Ok(()) } else { Err(()) }
}
