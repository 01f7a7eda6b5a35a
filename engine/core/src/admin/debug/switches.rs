//! DEBUG subcommands that switch a check or a limit off, so that tests reach the code that it protects.

use super::is_on;
use crate::ctx::ServerCtx;
use dovetail_command::Outcome;
use dovetail_command::options::{integer, is};
use dovetail_config::parse_memory;
use dovetail_resp::Args;

/// Redis refuses values of DEBUG QUICKLIST-PACKED-THRESHOLD from this size on.
const PACKED_THRESHOLD_END: u64 = u32::MAX as u64;

pub(super) fn aof_flush_sleep(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    ctx.server
        .persistence
        .set_flush_delay_us(u64::try_from(integer(args.get(2))?).unwrap_or(0));
    ctx.reply.ok();
    Ok(())
}

/// Has no effect: tables are resized in small steps by each insertion or removal, so there is nothing to switch off.
pub(super) fn dict_resizing(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    integer(args.get(2))?;
    ctx.reply.ok();
    Ok(())
}

/// Has no effect: all elements of lists are stored in the same way, whatever their size.
pub(super) fn quicklist_packed_threshold(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let size = parse_memory(args.get(2)).filter(|size| *size < PACKED_THRESHOLD_END);
    size.ok_or("ERR argument must be a memory value bigger than 1 and smaller than 4gb")?;
    ctx.reply.ok();
    Ok(())
}

/// Has no effect: no timer resizes the reply buffers of clients.
pub(super) fn reply_buffer(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let value = args.get(3);
    if is(args.get(2), "peak-reset-time") {
        if !is(value, "never") && !is(value, "reset") {
            integer(value)?;
        }
    } else if !is(args.get(2), "resizing") {
        return Err(ctx.usage_error(args));
    }
    ctx.reply.ok();
    Ok(())
}

pub(super) fn set_active_expire(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    ctx.keyspace.active_expire = is_on(args.get(2));
    ctx.reply.ok();
    Ok(())
}

/// Allows scripts to call DEBUG. All other commands that are forbidden in scripts stay forbidden: they would change
/// the connection or the Lua VM while the script uses them.
pub(super) fn set_disable_deny_scripts(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    ctx.server.scripts.may_call_debug = is_on(args.get(2));
    ctx.reply.ok();
    Ok(())
}

pub(super) fn set_skip_checksum_validation(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    ctx.server.persistence.skip_checksums(is_on(args.get(2)));
    ctx.reply.ok();
    Ok(())
}
