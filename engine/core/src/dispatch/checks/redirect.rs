//! Sends clients with CLIENT CAPA redirect from a replica to its primary, outside of a cluster, as Valkey does.

use crate::client::SessionFlags;
use crate::ctx::ServerCtx;
use crate::dispatch::request_info::request_flags;
use dovetail_command::{CmdError, CommandId, Flags};
use dovetail_resp::Args;

/// Checks that a client which follows redirections may run this request here. After READONLY it may read on a replica.
///
/// # Errors
/// The redirection to the primary.
#[inline]
pub(crate) fn check_redirect(
    ctx: &mut ServerCtx<'_>,
    flags: SessionFlags,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), CmdError> {
    if !flags.intersects(SessionFlags::CAPA_REDIRECT) || !ctx.server.replication.is_replica() {
        return Ok(());
    }

    let request = request_flags(ctx, command, args).any;
    let writes = request.intersects(Flags::WRITE);
    let reads = request.intersects(Flags::READONLY);
    if writes || (reads && !flags.intersects(SessionFlags::READS_REPLICA)) {
        return redirection(ctx, flags).map_or(Ok(()), Err);
    }
    Ok(())
}

/// The error that sends a client with these flags to the primary. `None` if the client or the server cannot do that.
pub(crate) fn redirection(ctx: &ServerCtx<'_>, flags: SessionFlags) -> Option<CmdError> {
    if !flags.intersects(SessionFlags::CAPA_REDIRECT) || ctx.server.cluster.is_some() {
        return None;
    }
    let (host, port) = ctx.server.replication.primary_for_clients()?;
    Some(CmdError::text(format!("REDIRECT {host}:{port}")))
}
