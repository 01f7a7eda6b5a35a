//! Sends clients with CLIENT CAPA redirect from a replica to its primary, outside of a cluster, as Valkey does.

use crate::client::SessionFlags;
use crate::ctx::ServerCtx;
use crate::dispatch::request_info::{effective_flags, request_flags};
use dovetail_base::ConnId;
use dovetail_command::ctx::BlockedOn;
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

/// The outcome for a blocked client when its server becomes a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AfterDemotion {
    /// Its wait ends, usually with the error `UNBLOCKED`.
    Fails,
    /// It is sent to the primary.
    IsRedirected,
    /// It has sent READONLY and only reads, so the replica can serve it.
    KeepsWaiting,
}

/// Decides the outcome for the blocked client `conn` when this server becomes a replica.
pub(crate) fn after_demotion(ctx: &ServerCtx<'_>, conn: ConnId) -> AfterDemotion {
    let server = &ctx.server;
    let waits_for_keys = matches!(
        server.blocked.awaited_by(conn),
        Some(BlockedOn::Keys { .. })
    );
    let follows_redirections = server.clients.has_flag(conn, SessionFlags::CAPA_REDIRECT);
    if !waits_for_keys || !follows_redirections || server.cluster.is_some() {
        return AfterDemotion::Fails;
    }

    let request = server.blocked.request_of(conn);
    let writes = request.is_some_and(|(command, args)| {
        effective_flags(ctx, command, &args.args()).intersects(Flags::WRITE)
    });
    if !writes && server.clients.has_flag(conn, SessionFlags::READS_REPLICA) {
        AfterDemotion::KeepsWaiting
    } else {
        AfterDemotion::IsRedirected
    }
}
