//! SHUTDOWN: ends the process.

use super::{SHUTDOWN_FAILED, abort_shutdown, wait_for_replicas};
use crate::ctx::{ServerCtx, ServerSpec, server_spec};
use crate::persistence::prepare_shutdown;
use dovetail_command::ctx::BlockedOn;
use dovetail_command::options::is;
use dovetail_command::rows::ADMIN;
use dovetail_command::spec::Traits;
use dovetail_command::{CmdError, Flags, Group, Outcome, Server as _, Wait, refuse};
use dovetail_config::ShutdownOptions;
use dovetail_resp::Args;
use dovetail_seam::log_event;

pub(crate) const SPECS: &[ServerSpec] = &[server_spec("shutdown", -1, shutdown)
    .traits(Traits::SAVES_UNLESS_NOSAVE.union(Traits::LEAVES_PRIMARY))
    .of(Group::Server, "1.0.0", "O(1)")
    .flags(ADMIN.union(Flags::NO_MULTI).union(Flags::ALLOW_BUSY))
    .history(&[("7.0.0", "`NOW`, `FORCE` and `ABORT`.")])
    .doc(
        "[NOSAVE | SAVE] [NOW] [FORCE] [SAFE] [FAILOVER] [ABORT]",
        "Ends the server; ABORT cancels a shutdown in progress.",
    )];

/// `SHUTDOWN [NOSAVE|SAVE] [NOW] [FORCE] [SAFE] [ABORT]`: sends no reply if the server exits.
///
/// It fails if ABORT finds no shutdown in progress. Unless FORCE is given, it also fails if the dataset
/// cannot be saved, or if SAFE forbids the shutdown.
fn shutdown(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let mut options = ShutdownOptions::default();
    let mut abort = false;
    for arg in args.iter_from(1) {
        match options.named(arg) {
            Some(option) => *option = true,
            None if is(arg, "abort") => abort = true,
            None => return Err(CmdError::Syntax),
        }
    }

    let contradicts = abort && options != ShutdownOptions::default();
    if contradicts || (options.save && options.nosave) {
        return Err(CmdError::Syntax);
    }

    if abort {
        return abort_pending_shutdown(ctx);
    }
    if wait_for_replicas(ctx, options) {
        debug_assert!(
            ctx.server.shutdown.pending().is_some(),
            "the client would wait for a shutdown that never comes"
        );
        let wait = Wait::Event(BlockedOn::Shutdown, None);
        return Err(ctx.server.wait(wait).into());
    }

    prepare_shutdown(ctx, options).map_err(|()| SHUTDOWN_FAILED)?;
    ctx.server.shutdown.request();
    // Make the dispatcher notice the shutdown, so that the client's next request does not run.
    ctx.server.effects.recheck_client();
    Ok(())
}

/// `SHUTDOWN ABORT`: cancels a shutdown that waits for replicas or for an AOF rewrite.
fn abort_pending_shutdown(ctx: &mut ServerCtx<'_>) -> Outcome {
    let waits_for_aof = ctx.server.shutdown.after_rewrite.take().is_some();
    if ctx.server.shutdown.pending().is_none() && !waits_for_aof {
        return refuse("ERR No shutdown in progress.");
    }
    ctx.host
        .log(log_event::STOP_ABORTED, "Shutdown manually aborted.");
    abort_shutdown(ctx);
    ctx.reply.ok();
    Ok(())
}
