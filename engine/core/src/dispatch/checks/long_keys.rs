//! Refuses writes to keys that change data capture could not publish.

use crate::ctx::ServerCtx;
use crate::dispatch::request_info::each_arg_with_slot;
use dovetail_command::spec::Flags;
use dovetail_command::{CmdError, CommandId, KeyFlags};
use dovetail_resp::Args;

/// Fails if the command stores data under such a key. It can still be deleted or renamed.
#[inline]
pub(super) fn check_key_lengths(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), CmdError> {
    match ctx.server.stats.cdc().key_bytes_max() {
        Some(bytes_max) if stores_under_longer_key(ctx, command, args, bytes_max) => {
            Err(CmdError::fixed(
                "ERR the key is longer than 8 KiB, so change data capture could not publish it",
            ))
        }
        _ => Ok(()),
    }
}

fn stores_under_longer_key(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
    bytes_max: usize,
) -> bool {
    let is_long = |arg: &[u8]| arg.len() > bytes_max;
    if !ctx.commands.row(command).flags.intersects(Flags::WRITE) || !args.iter_from(1).any(is_long)
    {
        return false;
    }

    let mut is_found = false;
    each_arg_with_slot(ctx, command, args, &mut |key, flags| {
        is_found |= is_long(key) && flags.intersects(KeyFlags::INSERT | KeyFlags::UPDATE);
    });
    is_found
}
