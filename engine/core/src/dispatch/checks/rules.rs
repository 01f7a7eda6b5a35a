//! The ACL check: tests commands against the permissions of the client's user.

use crate::acl::note_denial;
use crate::client::SessionFlags;
use crate::ctx::{Caller as _, ServerCtx};
use dovetail_acl::{DeniedIn, User};
use dovetail_command::acl::{Denial, Request, error_at_exec};
use dovetail_command::spec::Traits;
use dovetail_command::{CmdError, CommandId};
use dovetail_resp::Args;
use std::rc::Rc;

/// Refuses a command that the ACL rules of the client's user do not allow.
pub(crate) fn check_rules(
    ctx: &mut ServerCtx<'_>,
    flags: SessionFlags,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), CmdError> {
    let context = if flags.intersects(SessionFlags::MULTI) {
        DeniedIn::Transaction
    } else {
        DeniedIn::Request
    };
    match denial(ctx, flags, command, args, context) {
        None => Ok(()),
        Some((request, denial, user)) => Err(request.error(denial, &user)),
    }
}

/// Checks at EXEC whether the ACL rules still allow a queued command.
pub(super) fn check_rules_at_exec(
    ctx: &mut ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), CmdError> {
    let flags = ctx.session().flags();
    match denial(ctx, flags, command, args, DeniedIn::Transaction) {
        None => Ok(()),
        Some((_, denial, _)) => Err(error_at_exec(denial)),
    }
}

/// Returns why the client's ACL rules forbid a command, and adds that to ACL LOG. `None` if they allow it.
#[inline]
pub(super) fn denial<'r, 'c: 'r>(
    ctx: &mut ServerCtx<'c>,
    flags: SessionFlags,
    command: CommandId,
    args: &'r Args<'r>,
    context: DeniedIn,
) -> Option<(Request<'r>, Denial, Rc<User>)> {
    if !flags.intersects(SessionFlags::RESTRICTED) {
        return None;
    }
    let conn = ctx.server.clients.get(ctx.conn)?;
    let user = conn.session().user()?;
    let row = ctx.commands.row(command);

    // A queued SELECT applies to the commands queued after it, but not to EXEC itself: the SELECT has not run yet.
    let is_queued = !row.spec.traits.intersects(Traits::RUNS_INSIDE_MULTI);
    let multi = if is_queued {
        conn.session().transaction().multi()
    } else {
        None
    };
    let request = Request {
        command,
        row,
        args,
        db: multi.and_then(|multi| multi.db()).unwrap_or(ctx.db),
    };

    let denial = request.denial(user)?;
    let user = Rc::clone(user);
    note_denial(ctx, &request, denial, context);
    Some((request, denial, user))
}

/// Whether a script may run this command, for `redis.acl_check_cmd`.
pub(crate) fn is_allowed_by_rules(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> bool {
    let request = Request {
        command,
        row: ctx.commands.row(command),
        args,
        db: ctx.db,
    };
    let user = ctx.user();
    user.is_none_or(|user| request.denial(user).is_none())
}
