//! DEBUG subcommands that damage or end the process, for tests of crash reports and of recovery.

use crate::acl;
use crate::ctx::ServerCtx;
use crate::persistence::prepare_shutdown;
use dovetail_base::Micros;
use dovetail_command::options::integer;
use dovetail_command::{CmdError, Outcome, refuse};
use dovetail_config::{Config, ShutdownOptions};
use dovetail_resp::Args;
use dovetail_seam::log_event;

const RESTART_FAILED: &str = "ERR failed to restart the server. Check server logs.";

pub(super) fn crash_and_recover(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    exec_again(ctx, pause(args)?)
}

/// Starts the program again after `pause`. Returns only if that fails.
fn exec_again(ctx: &mut ServerCtx<'_>, pause: Micros) -> Outcome {
    let why = ctx.host.restart(pause);
    let line = format!("Can't restart: {why}");
    ctx.host.log(log_event::RESTART_FAILED, &line);
    refuse(RESTART_FAILED)
}

pub(super) fn restart(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let pause = pause(args)?;
    if !ctx.server.identity.config_file.is_empty() {
        // Drop the error's details: the rewrite has already put them in the server's log.
        let done = acl::rewrite_config(ctx, Config::rewrite);
        done.map_err(|_| CmdError::fixed(RESTART_FAILED))?;
    }
    prepare_shutdown(ctx, ShutdownOptions::default()).map_err(|()| RESTART_FAILED)?;
    exec_again(ctx, pause)
}

/// Parses the optional delay of DEBUG RESTART or CRASH-AND-RECOVER, in milliseconds.
fn pause(args: &Args<'_>) -> Result<Micros, CmdError> {
    let millis = args.try_get(2).map_or(Ok(0), integer)?;
    Ok(Micros::from_millis(u64::try_from(millis).unwrap_or(0)))
}

pub(super) fn leak(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    std::mem::forget(args.get(2).to_vec());
    ctx.reply.ok();
    Ok(())
}

/// Runs DEBUG ASSERT, OOM, PANIC or SEGFAULT, which crash the process in the way that their name says. If the host has
/// no process to crash, the reply is OK.
pub(super) fn crash(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let how = String::from_utf8_lossy(args.get(1)).to_ascii_lowercase();
    ctx.host.crash(&how);
    ctx.reply.ok();
    Ok(())
}
