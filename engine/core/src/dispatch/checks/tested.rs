//! The checks for the clients of a server with `enable-test-commands`.

use super::{Refusal, admit_client, check_modes, check_rules};
use crate::admin::locality;
use crate::client::SessionFlags;
use crate::ctx::ServerCtx;
use crate::evict::Eviction;
use crate::testing::{close_behind_lost_reply, close_during_outage, inject_fault, is_test_command};
use dovetail_command::{CmdError, CommandId};
use dovetail_resp::Args;

/// Does the work of [`admit_client`], and then lets a fault hit the request. No fault or pause holds back a test command.
///
/// # Errors
/// Why the request may not run.
pub(crate) fn admit_tested_client(
    ctx: &mut ServerCtx<'_>,
    eviction: &mut Eviction,
    flags: SessionFlags,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), Refusal> {
    if flags.intersects(SessionFlags::CLOSING) || close_behind_lost_reply(ctx) {
        return Err(Refusal::Closing);
    }
    if is_test_command(ctx, command) {
        check_controller(ctx, flags, command, args)?;
        return check_modes(ctx, flags, command, args);
    }
    if close_during_outage(ctx, command) {
        return Err(Refusal::Closing);
    }

    admit_client(ctx, eviction, flags, command, args)?;
    inject_fault(ctx, command, args)
}

/// Checks that the client may run test commands. Once it may, it keeps that right.
fn check_controller(
    ctx: &mut ServerCtx<'_>,
    flags: SessionFlags,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), CmdError> {
    let testing = ctx.server.clients.testing();
    if testing.is_some_and(|testing| testing.is_controller(ctx.conn)) {
        return Ok(());
    }

    if flags.intersects(SessionFlags::AUTH_REQUIRED) {
        return Err(CmdError::NoAuth);
    }
    let permission = ctx.config.security.enable_test_commands;
    if !permission.allows(locality(ctx)) {
        return Err(CmdError::fixed(
            "ERR enable-test-commands allows this command only for local clients",
        ));
    }
    check_rules(ctx, flags, command, args)?;

    // A user who may run only some of the test commands is checked each time, and so is a client without a login.
    if !flags.intersects(SessionFlags::RESTRICTED | SessionFlags::UNAUTHENTICATED)
        && let Some(testing) = ctx.server.clients.testing_mut()
    {
        testing.add_controller(ctx.conn);
    }
    Ok(())
}
