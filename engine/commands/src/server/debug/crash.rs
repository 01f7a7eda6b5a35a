//! DEBUG subcommands that damage or end the process, for tests of crash reports and of recovery.

use super::super::config;
use dovetail_base::Micros;
use dovetail_base::number::parse_i64;
use dovetail_config::Config;
use dovetail_context::ctx::{HostError, RESTART_FAILED};
use dovetail_context::{CmdError, Ctx, Outcome};
use dovetail_resp::Args;
use dovetail_seam::log_event;

pub(super) fn assert(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    crash(ctx, "assert")
}

pub(super) fn crash_and_recover(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let HostError(why) = ctx.host.restart(pause(args)?);
    let line = format!("Can't restart: {why}");
    ctx.host.log(log_event::RESTART_FAILED, &line);
    Err(CmdError::fixed(RESTART_FAILED))
}

pub(super) fn restart(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let pause = pause(args)?;
    if !ctx.identity.config_file.is_empty() {
        // Drop the error's details: the rewrite has already put them in the server's log.
        let done = config::rewrite_quietly(ctx, Config::rewrite);
        done.map_err(|_| CmdError::fixed(RESTART_FAILED))?;
    }
    ctx.effects().restart = Some(pause);
    Ok(())
}

/// Parses the optional delay of DEBUG RESTART or CRASH-AND-RECOVER, in milliseconds.
fn pause(args: &Args<'_>) -> Result<Micros, CmdError> {
    let Some(word) = args.try_get(2) else {
        return Ok(Micros(0));
    };
    let millis = parse_i64(word).ok_or(CmdError::NotInteger)?;
    Ok(Micros::from_millis(u64::try_from(millis).unwrap_or(0)))
}

pub(super) fn leak(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    std::mem::forget(args.get(2).to_vec());
    ctx.reply.ok();
    Ok(())
}

pub(super) fn oom(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    crash(ctx, "oom")
}

pub(super) fn panic(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    crash(ctx, "panic")
}

pub(super) fn segfault(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    crash(ctx, "segfault")
}

/// Crashes the process. If the host has no process to crash, the reply is OK.
fn crash(ctx: &mut Ctx<'_>, how: &str) -> Outcome {
    ctx.host.crash(how);
    ctx.reply.ok();
    Ok(())
}
